//! The last responses of a client agent never go back in time, and are no older than the caller
//! accepts.

use callboard_tests::dns::Dns;
use callboard_tests::http::Connection;
use callboard_tests::member::{LONG, Member, text, wait_for_leader};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::wait;
use serde_json::json;

#[test]
fn an_agent_without_servers_gives_nothing_that_is_refuted_or_too_old() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let settings =
        json!({"acl": {"enabled": true, "default_policy": "allow", "tokens": {"initial_management": MANAGEMENT}}}).to_string();
    let mut server =
        Member::configured("server", dir.path(), &["-server", "-bootstrap"], &settings);
    let agent = Member::configured("agent", dir.path(), &["-dns-port", "0"], &settings);
    agent.join(&server);
    wait_for_leader(&agent);
    // The agent shows the effect of its own writes at once.
    let root = agent.http.with_token(MANAGEMENT);
    wait::until_true("the management token", LONG, || {
        root.get("/v1/acl/token/self").status == 200
    });
    let tokens = [(); 4].map(|()| root.put_json("/v1/acl/token", &json!({})).ok().json());
    let [valid, refused, revoked, of_dns] = tokens.each_ref().map(|token| text(&token["SecretID"]));
    let read = |token: &str, key: &str, cache_control: &str| {
        let mut connection = Connection::open(agent.http.address).expect("connecting succeeds");
        let headers = [("X-Consul-Token", token), ("Cache-Control", cache_control)];
        connection
            .request_with(&headers, "GET", &format!("/v1/kv/{key}"), b"")
            .expect("the agent responds")
    };
    for key in ["kept", "gone", "changed"] {
        agent.put(&format!("/v1/kv/{key}"), b"old");
        for (token, form) in [
            (&valid, "&raw"),
            (&valid, ""),
            (&refused, ""),
            (&revoked, ""),
        ] {
            assert_eq!(read(token, &format!("{key}?stale{form}"), "").status, 200);
        }
    }
    for token in &tokens[1..3] {
        let _ = root
            .delete(&format!("/v1/acl/token/{}", text(&token["AccessorID"])))
            .ok();
    }
    assert_eq!(read(&refused, "kept", "").status, 403);
    let _ = root.delete("/v1/kv/gone").ok();
    assert_eq!(read(&valid, "gone", "").status, 404);
    agent.put("/v1/kv/changed", b"new");
    assert_eq!(read(&valid, "changed?raw", "").text(), "new");
    let dns = Dns::new(agent.dns.expect("the agent serves DNS"));
    for (node, port) in [("a", 1), ("b", 2)] {
        let row = json!({
            "Node": node,
            "Address": "10.0.0.1",
            "Service": {"Service": "web", "Port": port, "Tags": ["v1"]},
        });
        let _ = root.put_json("/v1/catalog/register", &row).ok();
    }
    assert_eq!(dns.services("v1.web.service.consul").len(), 2);
    agent.put("/v1/catalog/deregister", br#"{"Node": "b"}"#);
    assert_eq!(dns.services("web.service.consul"), [(1, 1)]);

    server.process.kill();
    assert_eq!(read(&valid, "changed?raw&stale", "").text(), "new");
    let cases = [
        (&valid, "kept?stale", "", 200),
        (&refused, "kept?stale", "", 500),
        (&revoked, "kept?stale", "", 500),
        (&valid, "gone?stale", "", 404),
        (&valid, "gone?stale&raw", "", 500),
        (&valid, "changed?stale", "", 500),
        (&valid, "kept?max_stale=1h", "", 200),
        (&valid, "kept?max_stale=100ms", "", 500),
        (&valid, "kept?cached", "max-age=3600", 200),
        (&valid, "kept?cached", "max-age=1", 500),
        (&valid, "kept?cached", "max-age=1, stale-if-error=3600", 200),
        (&valid, "kept?cached", "stale-if-error=1", 500),
        (&valid, "kept?cached", "max-age=3600, must-revalidate", 500),
        (
            &valid,
            "kept?cached",
            "must-revalidate, stale-if-error=3600",
            200,
        ),
        (&valid, "kept?cached", "max-age=soon", 400),
    ];
    // Together, because each failure first waits for a server.
    std::thread::scope(|scope| {
        for (token, key, header, status) in cases {
            scope.spawn(move || {
                assert_eq!(read(token, key, header).status, status, "{key} {header}");
            });
        }
    });
    assert_eq!(dns.services("v1.web.service.consul"), [(1, 1)]);
    agent.put(
        "/v1/agent/token/dns",
        json!({"Token": of_dns}).to_string().as_bytes(),
    );
    assert_eq!(
        dns.services("web.service.consul"),
        [],
        "the rows were read with another token"
    );
}
