//! Open connections through two Envoys while servers, certificates and intentions change.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader, wait_for_voters};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::wait;
use serde_json::json;

use super::stage::{
    Echo, Envoy, application, deny, node, register, set_protocol, until_status, upstream,
};
use crate::free_port;

/// `web` calls `api` by HTTP and `db` by TCP, and holds a connection of each kind.
struct Calls {
    /// The proxies of `api`, `db` and `web`.
    proxies: [Envoy; 3],
    api: u16,
    db: u16,
    open: [Echo; 3],
}

impl Calls {
    fn start(http: &Http) -> Calls {
        set_protocol(http, "api", "http");
        let api = free_port();
        let db = free_port();
        let local = json!({"LocalServicePort": application()});
        let web = json!({"Upstreams": [upstream("api", api), upstream("db", db)]});
        let proxies = [("api", local.clone()), ("db", local), ("web", web)]
            .map(|(service, proxy)| Envoy::start(http, service, free_port(), proxy));
        until_status(api, "/", 200);
        let open = [
            wait::until("db", LONG, || Echo::tcp(db)),
            Echo::websocket(api),
            Echo::stream(api),
        ];
        Calls {
            proxies,
            api,
            db,
            open,
        }
    }

    /// Denies another caller, and waits until the called proxies know it.
    fn deny_other(&self, http: &Http, caller: &str) {
        deny(http, caller);
        self.proxies[..2]
            .iter()
            .for_each(|proxy| proxy.until_config_has(&format!("/svc/{caller}")));
    }

    /// A changed listener would close its connections only after the drain time, so changes are
    /// counted, too.
    fn assert_untouched(&mut self) {
        assert_eq!(self.open.each_mut().map(Echo::is_alive), [true; 3]);
        for stat in [
            "listener_modified",
            "listener_removed",
            "cluster_modified",
            "update_rejected",
        ] {
            assert_eq!(
                self.proxies.each_ref().map(|proxy| proxy.stat(stat)),
                [0; 3],
                "{stat}"
            );
        }
    }
}

fn agent_of(server: &Member, directory: &std::path::Path) -> Member {
    let agent = Member::start(
        "agent",
        directory,
        &["-grpc-port", &free_port().to_string()],
    );
    agent.join(server);
    wait_for_leader(&agent);
    agent
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn connections_outlive_a_new_root_and_intentions() {
    let node = node();
    let mut calls = Calls::start(&node.http);
    calls.deny_other(&node.http, "other");
    calls.assert_untouched();

    let serial = |proxy: &Envoy| {
        proxy.admin.get("/certs").json()["certificates"][0]["cert_chain"][0]["serial_number"]
            .clone()
    };
    let before = calls.proxies.each_ref().map(serial);
    let root =
        json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}});
    node.http.put_json("/v1/connect/ca/configuration", &root);
    for (proxy, before) in calls.proxies.iter().zip(before) {
        wait::until_true("a new certificate", LONG, || {
            proxy.stat("sds.leaf.update_success") > 1 && serial(proxy) != before
        });
    }
    assert!(
        Echo::tcp(calls.db).is_some(),
        "the new certificates are accepted"
    );
    calls.assert_untouched();

    // A denial applies to the next request of an open connection and to new connections. Running
    // streams stay.
    until_status(calls.api, "/", 200);
    let handshakes = calls.proxies[0].stat("ssl.handshake");
    deny(&node.http, "web");
    until_status(calls.api, "/", 403);
    assert_eq!(calls.proxies[0].stat("ssl.handshake"), handshakes);
    wait::until_true("the denial of TCP", LONG, || Echo::tcp(calls.db).is_none());
    calls.assert_untouched();
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn connections_outlive_a_rolling_restart_of_the_servers() {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut servers = ["s1", "s2", "s3"].map(|name| {
        Member::start(
            name,
            directory.path(),
            &with_fixed_ports(&["-server", "-bootstrap-expect", "3"]),
        )
    });
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    wait_for_voters(&servers);
    let agent = agent_of(&servers[0], directory.path());
    let mut calls = Calls::start(&agent.http);
    for server in &mut servers {
        server.restart();
        wait::until_true("a write", LONG, || {
            [server.http, agent.http]
                .iter()
                .all(|http| http.put("/v1/kv/restarted", "").status == 200)
        });
        calls.deny_other(&agent.http, &format!("after_{}", server.name));
        calls.assert_untouched();
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn a_proxy_at_a_client_agent_gets_the_registration_of_that_agent() {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("s1", directory.path());
    let agent = agent_of(&server, directory.path());
    register(&server.http, "api", free_port(), json!({}));
    let port = free_port();
    Envoy::start(&agent.http, "api", port, json!({}))
        .until_config_has(&format!("\"port_value\": {port}"));
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn only_allowed_callers_hear_an_application_that_speaks_first() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
    let local = listener
        .local_addr()
        .expect("a bound listener has an address")
        .port();
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|mut stream| _ = stream.write_all(b"hello"));
    });
    let node = node();
    let port = free_port();
    deny(&node.http, "*");
    let proxy = json!({"LocalServicePort": local, "Upstreams": [upstream("db", port)]});
    let envoy = Envoy::start(&node.http, "db", free_port(), proxy);
    let hears = || {
        TcpStream::connect(("127.0.0.1", port))
            .and_then(|mut stream| stream.read_exact(&mut [0; 5]))
            .is_ok()
    };
    assert!(!hears());
    for action in ["allow", "deny"] {
        node.http.put_json(
            "/v1/connect/intentions/exact?source=db&destination=db",
            &json!({"Action": action}),
        );
        wait::until_true(action, LONG, || hears() == (action == "allow"));
    }
    assert_eq!(envoy.stat("listener_modified"), 0);
}
