//! Instances that the registry hears nothing from. They keep their calls while the application is
//! well, and lose them with their host, their port or their place in the site.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod lost_host;
mod lost_node;
mod moved;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use callboard_tests::consul::Consul;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::silent_host::SilentHost;
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::upstreams::stage::{LIMIT, Lines, Sidecar};

/// How long a test watches a connection that must stay. A caller looks at it once a second.
const WATCHED_FOR: Duration = Duration::from_secs(8);
/// A loose bound on the time until a registry removes a critical instance.
const REMOVAL_LIMIT: Duration = Duration::from_secs(180);

/// Starts a server that responds to each line with its name, and returns its port.
fn application(name: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    serve(listener, name);
    port
}

fn serve(listener: TcpListener, name: &'static str) {
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || {
                let mut lines = BufReader::new(&stream).lines();
                lines.try_for_each(|line| line.and_then(|_| writeln!(&stream, "{name}")))
            });
        }
    });
}

/// Returns the name of the application that a new connection reaches.
fn reached(port: SocketAddr) -> Option<String> {
    Lines::open(port).unwrap().ask("?").ok()
}

fn register(registry: &Http, service: &str, id: &str, port: u16, mut fields: Value) {
    fields["Name"] = service.into();
    fields["ID"] = id.into();
    fields["Port"] = port.into();
    registry.put_json("/v1/agent/service/register", &fields);
}

/// Registers an instance that sends no heartbeat.
fn register_silent(registry: &Http, service: &str, port: u16) {
    let check = json!({"TTL": "2s", "Status": "passing", "DeregisterCriticalServiceAfter": "1m"});
    register(registry, service, service, port, json!({"Check": check}));
}

/// Returns whether all checks of an instance pass; none if it is not listed.
fn is_passing(registry: &Http, service: &str, id: &str) -> Option<bool> {
    let path = format!("/v1/health/service/{service}?stale");
    let rows = registry.get(&path).json();
    let row = rows
        .as_array()?
        .iter()
        .find(|row| row["Service"]["ID"] == id)?;
    let mut checks = row["Checks"].as_array()?.iter();
    Some(checks.all(|check| check["Status"] == "passing"))
}

fn until_critical(registry: &Http, service: &str, id: &str) {
    wait::until_true(&format!("{id} to be critical"), LIMIT, || {
        is_passing(registry, service, id) == Some(false)
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a full accept queue")]
fn a_query_outlasts_checks_that_time_out_at_the_full_accept_queue_of_its_server() {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket
        .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
        .unwrap();
    socket.listen(1).unwrap();
    let listener = TcpListener::from(socket);
    let address = listener.local_addr().unwrap();

    let node = Node::dev();
    register(&node.http, "db", "busy", address.port(), json!({}));
    let caller = Sidecar::start(&node, "upstreams = ['db=0,protocol=tcp']").ready();
    let mut query = TcpStream::connect(caller.port("db")).unwrap();
    query.write_all(b"query").unwrap();
    let (mut served, _) = listener.accept().unwrap();

    // Other clients fill the queue, in which checks take no place.
    let connect = |_| TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok();
    let _waiting: Vec<TcpStream> = (0..10).map_while(connect).collect();

    register(&node.http, "db", "idle", application("idle"), json!({}));
    let check = json!({"Name": "port", "ServiceID": "busy", "TCP": address.to_string(),
        "Interval": "1s", "Timeout": "500ms", "Status": "passing"});
    node.http.put_json("/v1/agent/check/register", &check);
    until_critical(&node.http, "db", "busy");
    thread::sleep(WATCHED_FOR);

    served.write_all(b"!").unwrap();
    query.read_exact(&mut [0]).unwrap();
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a full accept queue")]
fn a_connection_to_the_only_instance_outlasts_one_timeout() {
    let busy = SilentHost::start();
    let node = Node::dev();
    register(&node.http, "db", "busy", busy.address.port(), json!({}));
    let settings = "upstreams = ['db=0,protocol=tcp']\ntimeouts.connect = '3s'";
    let caller = Sidecar::start(&node, settings).ready();

    let mut client = Lines::open(caller.port("db")).unwrap();
    caller.logs(&["instance ejected"]);
    serve(busy.into_listener(), "busy");
    assert_eq!(client.ask("?").unwrap(), "busy");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a full accept queue")]
fn a_connection_waits_for_a_place_at_the_only_instance_while_that_is_busy() {
    let node = Node::dev();
    let [direct, behind] = [(); 2].map(|()| SilentHost::start());
    let check = json!({"TCP": direct.address.to_string(), "Interval": "1s", "Timeout": "200ms",
        "Status": "passing"});
    let fields = json!({"Check": check});
    register(&node.http, "db", "db", direct.address.port(), fields);
    until_critical(&node.http, "db", "db");

    let inbound = callboard_tests::port::free_port();
    let settings = format!(
        "upstreams = ['db=0,protocol=tcp']
        timeouts.connect = '1s'
        service = {{ name = 'cache', port = {} }}
        inbound = {{ listen = '127.0.0.1:{inbound}', protocol = 'tcp' }}",
        behind.address.port()
    );
    let sidecar = Sidecar::start(&node, &settings);
    let ports = [sidecar.port("db"), ([127, 0, 0, 1], inbound).into()];
    let mut clients = ports.map(|port| wait::until("the port", LIMIT, || Lines::open(port).ok()));

    // Longer than three connect timeouts.
    thread::sleep(Duration::from_secs(4));
    serve(direct.into_listener(), "served");
    serve(behind.into_listener(), "served");
    for client in &mut clients {
        assert_eq!(client.ask("?").unwrap(), "served");
    }
}

#[test]
fn a_silent_instance_is_given_up_when_another_service_registers_its_port() {
    let node = Node::dev();
    let port = application("same port");
    register_silent(&node.http, "db", port);
    until_critical(&node.http, "db", "db");
    let caller = Sidecar::start(&node, "upstreams = ['db=0,protocol=tcp']").ready();
    assert!(reached(caller.port("db")).is_some());

    register(&node.http, "cache", "cache", port, json!({}));
    wait::until_true("the end of the calls", LIMIT, || {
        reached(caller.port("db")).is_none()
    });
}

#[test]
#[ignore = "needs Consul, and takes minutes: cargo verify long unheard"]
fn long_calls_go_on_after_consul_has_removed_a_silent_instance() {
    let consul = Consul::dev();
    register_silent(&consul.http, "db", application("db"));
    let settings = "upstreams = ['db=0,protocol=tcp']\ntimeouts.removed_grace = '1s'";
    let caller = Sidecar::at(consul.http.address, settings, |command| command).ready();
    let mut pooled = Lines::open(caller.port("db")).unwrap();
    assert_eq!(pooled.ask("?").unwrap(), "db");

    wait::until_true("the removal", REMOVAL_LIMIT, || {
        is_passing(&consul.http, "db", "db").is_none()
    });
    thread::sleep(WATCHED_FOR);
    assert_eq!(reached(caller.port("db")).unwrap(), "db");
    assert_eq!(pooled.ask("?").unwrap(), "db");
}
