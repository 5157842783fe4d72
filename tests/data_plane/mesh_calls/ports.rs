//! Several named ports behind one sidecar, and calls to one particular peer.

use callboard::watch::at_port;
use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::wait;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::stage::{LIMIT, Sidecar, Stage, until_ends_with, until_greeted};

/// Starts the sidecar of a member of `db` with a TCP port, and a further one for HTTP.
fn member(stage: &Stage, id: &str, port: u16, admin: &Backend, more: &str) -> Sidecar {
    let settings = format!(
        "service.name = 'db'
        service.id = '{id}'
        service.port = {port}
        service.ports = ['admin={},protocol=http']
        service.check_interval = '100ms'
        inbound.mesh = true
        inbound.protocol = 'tcp'
        {more}",
        admin.address.port()
    );
    stage.sidecar("db", &settings).ready()
}

/// The process that has replaced a sidecar. It is killed when this is dropped.
struct Successor(Pid);

impl Successor {
    fn of(old: &Sidecar) -> Self {
        let printed: Value = serde_json::from_str(&old.process.line(LIMIT)).unwrap();
        let pid = i32::try_from(printed["pid"].as_i64().unwrap()).unwrap();
        Self(Pid::from_raw(pid).unwrap())
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        // Fails if it has ended.
        let _ = kill_process(self.0, Signal::KILL);
    }
}

fn registered(stage: &Stage) -> Value {
    stage.http.get("/v1/health/service/db").ok().json()[0]["Service"].take()
}

fn allow(stage: &Stage, caller: &str) {
    let (code, said) = stage.command_as(
        callboard_tests::node::MANAGEMENT,
        &format!("intention create -allow {caller} db"),
    );
    assert_eq!(code, 0, "{said}");
}

#[test]
fn each_named_port_has_its_protocol_and_needs_an_intention() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let admin = Backend::start("admin");
    let _db = member(&stage, "db1", stage.application("tcp"), &admin, "");

    // Only `strict` names the mesh. The others follow the registration.
    let upstreams = "service.name = 'shop'
        upstreams = ['db', 'db,destination-port=admin', 'db,port=default',
            { name = 'strict', service = 'db', destination_port = 'admin', calls.mesh = true }]";
    let shop = stage.sidecar("shop", upstreams).ready();
    for name in ["db:admin", "strict"] {
        let refusal = Http::new(shop.port(name)).get("/");
        assert_eq!(refusal.status, 403, "{name}: {}", refusal.text());
    }

    let ports = registered(&stage)["Ports"].take();
    assert_eq!(ports[0]["Default"], true, "{ports}");
    let inbound_port = u16::try_from(ports[1]["Port"].as_u64().unwrap()).unwrap();
    let in_plaintext = Http::new(([127, 0, 0, 1], inbound_port).into()).get("/");
    assert!(in_plaintext.text().contains("mutual TLS"));
    assert_eq!(admin.requests(), 0);

    allow(&stage, "shop");
    for name in ["db:admin", "strict"] {
        until_ends_with(name, "admin", || stage.call(shop.port(name), "http"));
    }
    for name in ["db", "db:default"] {
        until_greeted(name, || stage.call(shop.port(name), "tcp"));
    }
    until_ends_with("the SDK", "admin", || {
        stage.call_by_sdk("shop", &at_port("db", "admin"), "http")
    });
}

#[test]
fn a_peer_is_reached_by_its_id_even_while_it_is_critical() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let [one, two] = ["one", "two"].map(Backend::start);
    let peers = "upstreams = ['db,instance=db2', 'db,instance=db1,port=admin',
        'db,instance=db2,port=admin']";

    // The first member is ready without its peer. Its own default port does not listen.
    let db1 = member(&stage, "db1", free_port(), &one, peers);
    let db2 = member(&stage, "db2", stage.application("tcp"), &two, peers);

    for caller in [&db1, &db2] {
        for (upstream, body) in [("db@db1:admin", "one"), ("db@db2:admin", "two")] {
            let call = || stage.call(caller.port(upstream), "http");
            until_ends_with(upstream, body, call);
            for _ in 0..10 {
                assert_eq!(call().unwrap(), body);
            }
        }
    }
    until_greeted("the default port", || stage.call(db1.port("db@db2"), "tcp"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn named_ports_keep_their_numbers_in_a_hot_restart() {
    for place in ["service.address = '127.0.0.2'", "inbound.listen = 0"] {
        let node = Node::dev();
        let stage = Stage::at(node.http);
        let admin = Backend::start("admin");
        let mut old = member(&stage, "db1", stage.application("tcp"), &admin, place);
        let caller = "service.name = 'shop'\nupstreams = ['db,port=admin']";
        let shop = stage.sidecar("shop", caller).ready();
        let call = || stage.call(shop.port("db:admin"), "http");
        until_ends_with(place, "admin", call);
        let before = registered(&stage);

        old.process.signal(Signal::USR2);
        let _new = Successor::of(&old);
        assert!(old.process.wait(LIMIT).success());
        wait::until_true("the new registration", LIMIT, || {
            registered(&stage)["Meta"] != before["Meta"]
        });
        assert_eq!(registered(&stage)["Ports"], before["Ports"]);
        assert_eq!(call().unwrap(), "admin");
    }
}

#[test]
fn without_an_inbound_port_the_own_numbers_are_registered() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let settings = "service.name = 'db'
        service.ports = [{ name = 'sql', port = 5432, default = true }, 'admin=8008']
        service.check_tcp = false";
    let _db = stage.sidecar("db", settings).ready();

    let expected = json!([
        {"Name": "sql", "Port": 5432, "Default": true},
        {"Name": "admin", "Port": 8008, "Default": false},
    ]);
    assert_eq!(registered(&stage)["Ports"], expected);
}
