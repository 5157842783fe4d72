//! When the sidecar closes TCP connections and tunnels, and that it says so.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use callboard_tests::node::Node;
use callboard_tests::wait;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::stage::{LIMIT, Lines, Sidecar, instance, register, resolve_to_tag};

fn connected(sidecar: &Sidecar, upstream: &str) -> io::Result<Lines> {
    let mut lines = Lines::open(sidecar.port(upstream))?;
    lines.ask("?")?;
    Ok(lines)
}

#[test]
fn the_end_of_an_idle_connection_is_logged() -> io::Result<()> {
    let node = Node::dev();
    instance(&node, "pg", "one", &[]);
    let sidecar = Sidecar::start(
        &node,
        "upstreams = ['pg=0,protocol=tcp']\ntimeouts.idle = '2s'",
    )
    .ready();
    assert!(connected(&sidecar, "pg")?.ends());
    sidecar.logs(&["closed a connection", "idle", "pg", "one"]);
    Ok(())
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn each_upstream_has_its_idle_limit_and_keepalive() -> io::Result<()> {
    let node = Node::dev();
    let probed = instance(&node, "pg", "one", &[]);
    let unprobed = instance(&node, "plain", "two", &[]);
    let settings =
        r#"upstreams = ["pg=0", "plain=0,keepalive=0s", "pg=0,name=short,idle-timeout=2s"]"#;
    let sidecar = Sidecar::start(&node, settings).ready();
    assert_eq!(
        sidecar.admin().get("/config").json()["timeouts"]["tunnel_idle"],
        "0s"
    );
    let mut kept = connected(&sidecar, "pg")?;
    let _plain = connected(&sidecar, "plain")?;
    assert!(connected(&sidecar, "short")?.ends());
    for port in [probed, sidecar.port("pg").port()] {
        wait::until_true("a keepalive timer", LIMIT, || has_keepalive(port));
    }
    assert!(!has_keepalive(unprobed));
    assert_eq!(kept.ask("?")?, "one");
    Ok(())
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn a_tunnel_over_mutual_tls_carries_data_and_has_keepalive() -> io::Result<()> {
    let node = Node::dev();
    let port = instance(&node, "application", "one", &[]);
    let service =
        |name| format!("service = {{ name = '{name}', address = '127.0.0.1', port = {port} }}\n");
    let callee = Sidecar::start(
        &node,
        &(service("chat") + "inbound = { listen = 0, mesh = true }"),
    )
    .ready();
    let caller = Sidecar::start(
        &node,
        &(service("web") + "upstreams = ['chat=0']\ncalls.mesh = true"),
    )
    .ready();
    let mut tunnel = Lines::tunnel(
        caller.port("chat"),
        "GET /upgrade HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: lines",
    )?;
    assert_eq!(tunnel.ask(&("x".repeat(1_000_000) + "\n?"))?, "one");
    wait::until_true("a keepalive timer", LIMIT, || {
        has_keepalive(callee.port("inbound").port())
    });
    tunnel.0.get_ref().shutdown(std::net::Shutdown::Write)?;
    assert!(tunnel.ends());
    Ok(())
}

/// Returns whether the kernel runs its keepalive timer, number 2, for an established connection
/// from or to a port.
fn has_keepalive(port: u16) -> bool {
    let sockets =
        std::fs::read_to_string("/proc/net/tcp").expect("reading the table of sockets succeeds");
    let address = format!("0100007F:{port:04X}");
    let mut rows = sockets
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.any(|row| {
        row[1..3].contains(&address.as_str()) && row[3] == "01" && row[5].starts_with("02:")
    })
}

#[test]
fn connections_to_an_instance_that_left_end_after_the_grace() -> io::Result<()> {
    let node = Node::dev();
    let tagged = instance(&node, "pg", "pg", &["primary"]);
    for name in ["gone", "ruled", "edited", "drained", "stays"] {
        instance(&node, name, name, &[]);
    }
    let settings = r#"
        outbound = 0
        timeouts.removed_grace = "1s"
        upstreams = ["pg=0,tag=primary", "gone=0", "ruled=0", "edited=0", "drained=0", "stays=0", "gone=0,name=patient,removed-grace=1h"]"#;
    let sidecar = Sidecar::start(&node, settings).ready();
    let ending = [
        connected(&sidecar, "primary.pg")?,
        connected(&sidecar, "gone")?,
        connected(&sidecar, "ruled")?,
        connected(&sidecar, "edited")?,
        connected(&sidecar, "drained")?,
        Lines::tunnel(
            sidecar.port("outbound"),
            "CONNECT gone.service.consul:1 HTTP/1.1",
        )?,
        Lines::tunnel(
            sidecar.port("gone"),
            "GET /upgrade HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: lines",
        )?,
    ];
    let mut stays = connected(&sidecar, "stays")?;
    let mut patient = connected(&sidecar, "patient")?;

    register(&node, "pg", "pg", tagged, &[]);
    // The SDK withholds the removal of a service's last instance while that accepts connections.
    instance(&node, "gone", "next", &[]);
    wait::until_true("the second instance", LIMIT, || {
        sidecar.admin().get("/upstreams").text().contains("next")
    });
    let _ = node.http.put("/v1/agent/service/deregister/gone", "").ok();
    let _ = node
        .http
        .put("/v1/agent/service/maintenance/drained?enable=true", "")
        .ok();
    let failing = r#"{"Name": "failing", "ServiceID": "stays", "TTL": "1h", "Status": "critical"}"#;
    let _ = node.http.put("/v1/agent/check/register", failing).ok();
    resolve_to_tag(&node, "ruled", "other");
    let edited = settings
        .replace("edited=0", "edited=0,name=edited,tag=other")
        .replace("stays=0", "stays=0,policy=random");
    sidecar.reload(&edited, "new settings applied");
    for (place, mut connection) in ending.into_iter().enumerate() {
        assert!(connection.ends(), "connection {place}");
    }
    wait::until_true("a log line for each", LIMIT, || {
        sidecar
            .process
            .stderr()
            .matches("left the upstream")
            .count()
            == 7
    });
    assert_eq!([stays.ask("?")?, patient.ask("?")?], ["stays", "gone"]);
    Ok(())
}

/// Kills a process that is not a child of the test.
struct Successor(Pid);

impl Drop for Successor {
    fn drop(&mut self) {
        // It has ended already if the test failed for that reason.
        let _ = kill_process(self.0, Signal::KILL);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: hot restart")]
fn a_replaced_process_ends_at_its_deadline() -> io::Result<()> {
    let node = Node::dev();
    instance(&node, "pg", "one", &[]);
    let settings = "upstreams = ['pg=0']\ntimeouts = { handover = '500ms', drain = '100ms', \
                    discover = '30s' }";
    let mut sidecar = Sidecar::start(&node, settings).ready();
    let mut connection = connected(&sidecar, "pg")?;
    sidecar.process.signal(Signal::USR2);
    let printed: Value = serde_json::from_str(&sidecar.process.line(LIMIT))?;
    let _new = Successor(Pid::from_raw(serde_json::from_value(printed["pid"].clone())?).unwrap());
    assert!(connection.ends());
    sidecar.logs(&["closed a connection", "stopping"]);
    wait::until_true("the old process to end", LIMIT, || {
        !sidecar.process.is_alive()
    });
    connected(&sidecar, "pg").map(drop)
}

#[test]
fn connections_leave_an_instance_that_closes_where_its_peer_speaks_first() {
    let node = Node::dev();
    for greeting in ["hello", ""] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        register(
            &node,
            "db",
            &format!("db{greeting}"),
            listener.local_addr().unwrap().port(),
            &[],
        );
        std::thread::spawn(move || {
            listener
                .incoming()
                .try_for_each(|stream| stream?.write_all(greeting.as_bytes()))
        });
    }
    let sidecar = Sidecar::start(&node, "upstreams = ['db=0,protocol=tcp']").ready();
    let greets = |_| {
        TcpStream::connect(sidecar.port("db"))
            .unwrap()
            .read(&mut [0; 5])
            .unwrap()
            > 0
    };
    wait::until_true("twenty greetings in a row", LIMIT, || (0..20).all(greets));
}
