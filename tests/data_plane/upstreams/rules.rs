//! The registry's rules at TCP ports, on the status pages, and against the sidecar's own time
//! limits.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::wait;
use serde_json::json;

use super::stage::{
    LIMIT, Lines, Sidecar, by_http, by_tcp, distinct, instance, register, resolve_to_tag, resolver,
    write,
};

#[test]
fn tcp_ports_and_tunnels_follow_a_resolver() {
    let node = Node::dev();
    instance(&node, "pg", "one", &["primary"]);
    instance(&node, "pg", "two", &[]);
    resolve_to_tag(&node, "pg", "primary");
    resolver(&node, "db", json!({"Redirect": {"Service": "pg"}}));
    let settings = r#"
        outbound = 0
        timeouts.discover = "30s"
        upstreams = ["pg=0,protocol=tcp,policy=round-robin", "db=0,protocol=tcp"]"#;
    let sidecar = Sidecar::start(&node, settings);
    assert_eq!(by_tcp(sidecar.port("pg")), "one");
    assert_eq!(by_tcp(sidecar.port("db")), "one");
    let tunnel = || {
        Lines::tunnel(
            sidecar.port("outbound"),
            "CONNECT db.service.consul:1 HTTP/1.1",
        )?
        .ask("?")
    };
    assert_eq!(distinct(tunnel), "one");
}

#[test]
fn the_status_pages_show_the_targets_of_redirects_and_failover() {
    let node = Node::dev();
    instance(&node, "spare", "one", &[]);
    resolver(&node, "moved", json!({"Redirect": {"Service": "spare"}}));
    resolver(
        &node,
        "down",
        json!({"Failover": {"*": {"Service": "spare"}}}),
    );
    let sidecar = Sidecar::start(&node, r#"upstreams = ["down=0", "moved=0"]"#).ready();
    let admin = sidecar.admin();
    for (place, name) in ["down", "moved"].into_iter().enumerate() {
        assert_eq!(
            [by_http(sidecar.port(name), "/"), by_tcp(sidecar.port(name))],
            ["one", "one"]
        );
        let shown = &admin.get("/upstreams").json()[place];
        assert_eq!(
            [
                &shown["instances"][0]["id"],
                &shown["instances"][0]["service"]
            ],
            ["one", "spare"],
            "{shown}"
        );
        let healthy =
            format!("callboard_client_endpoints{{service=\"{name}\",state=\"healthy\"}} 1");
        assert!(admin.get("/metrics").text().contains(&healthy));
    }
    resolve_to_tag(&node, "spare", "missing");
    wait::until_true("an empty subset to end the readiness", LIMIT, || {
        admin.get("/ready").status == 503
    });
}

#[test]
fn attempts_and_their_metrics_apply_to_tcp() {
    let node = Node::dev();
    for (service, id) in [("once", "one"), ("again", "two")] {
        instance(&node, service, id, &[]);
        register(&node, service, &format!("dead-{id}"), free_port(), &[]);
    }
    let settings = r#"upstreams = [
        "again=0,protocol=tcp,policy=round-robin",
        { service = "once", listen = 0, protocol = "tcp", policy = "round-robin", calls.attempts = 1 },
    ]"#;
    let sidecar = Sidecar::start(&node, settings).ready();
    assert_eq!(by_tcp(sidecar.port("again")), "two");
    assert_ne!(by_tcp(sidecar.port("once")), "one");
    let metrics = sidecar.admin().get("/metrics").text();
    assert!(
        metrics.contains("retries_total{service=\"once\"} 0"),
        "{metrics}"
    );
    assert!(
        !metrics.contains("retries_total{service=\"again\"} 0"),
        "{metrics}"
    );
}

#[test]
fn the_timeout_of_a_route_wins_over_the_general_ones() {
    let node = Node::dev();
    instance(&node, "web", "one", &[]);
    write(
        &node,
        "PUT",
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
    );
    let route = json!({
        "Match": {"HTTP": {"PathPrefix": "/poll"}},
        "Destination": {"RequestTimeout": "1m"},
    });
    write(
        &node,
        "PUT",
        "/v1/config",
        &json!({"Kind": "service-router", "Name": "web", "Routes": [route]}),
    );
    let settings = r#"
        upstreams = ["web=0"]
        timeouts = { response_header = "100ms", stream_idle = "100ms" }"#;
    let sidecar = Sidecar::start(&node, settings).ready();
    let web = Http::new(sidecar.port("web"));
    assert_eq!(web.get("/poll/slow").text(), "one");
    assert_eq!(web.get("/poll/pause").text(), "one");
    assert_eq!(web.get("/slow").status, 504);
}

#[test]
fn the_metadata_of_the_target_selects_http2() -> io::Result<()> {
    let node = Node::dev();
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let new =
        json!({"Name": "new", "Address": "127.0.0.1", "Port": port, "Meta": {"protocol": "grpc"}});
    write(&node, "PUT", "/v1/agent/service/register", &new);
    instance(&node, "web", "one", &[]);
    let sidecar = Sidecar::start(&node, "upstreams = ['web=0']").ready();
    assert_eq!(by_http(sidecar.port("web"), "/"), "one");
    resolver(&node, "web", json!({"Redirect": {"Service": "new"}}));
    wait::until_true("the redirect", LIMIT, || {
        sidecar.admin().get("/upstreams").json()[0]["targets"][0]["service"] == "new"
    });
    let mut client = TcpStream::connect(sidecar.port("web"))?;
    client.write_all(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")?;
    listener.set_nonblocking(true)?;
    let mut preface = [0; 14];
    wait::until("a connection", LIMIT, || listener.accept().ok())
        .0
        .read_exact(&mut preface)?;
    assert_eq!(&preface, b"PRI * HTTP/2.0");
    Ok(())
}

#[test]
fn a_request_timeout_does_not_end_a_silent_connection() -> io::Result<()> {
    let node = Node::dev();
    instance(&node, "pg", "one", &[]);
    resolver(&node, "pg", json!({"RequestTimeout": "490ms"}));
    let sidecar = Sidecar::start(&node, "upstreams = ['pg=0,protocol=tcp']").ready();
    let mut connection = Lines::open(sidecar.port("pg"))?;
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_eq!(connection.ask("?")?, "one");
    Ok(())
}
