//! The documentation lists each metric of a control node, and no other. Servers that collect
//! metrics get the same.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::node::{Node, START_LIMIT};
use callboard_tests::wait;

#[test]
fn every_metric_is_documented() {
    let page = std::fs::read_to_string(workspace().join("control/docs/metrics.md"))
        .expect("the page exists");
    let (metrics, _alerts) = page
        .split_once("\n## Prometheus")
        .expect("the section after the metrics");
    let names = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once(" | "))
        .map(|(names, _)| names);
    let listed: BTreeSet<String> = names
        .flat_map(|names| names.split(", "))
        .map(|name| name.trim_matches('`').to_owned())
        .collect();
    let node = Node::dev();
    let own = node.http.get("/metrics").ok().text();
    let own = own
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .map(|(name, _)| name.to_owned());
    // The leader knows the health of the servers a moment after its start.
    let consul = wait::until("the health of the servers", START_LIMIT, || {
        let metrics = node.http.get("/v1/agent/metrics").ok();
        metrics
            .text()
            .contains("autopilot.healthy")
            .then(|| metrics.json())
    });
    let of_kind = |kind: &str| consul[kind].as_array().expect("a list").clone();
    let name = |metric: &serde_json::Value| metric["Name"].as_str().expect("a name").to_owned();
    let gauges = of_kind("Gauges").iter().map(name).collect::<Vec<_>>();
    // Each gauge has one name with the host and one with the node.
    let gauges = gauges
        .iter()
        .filter_map(|name| Some(format!("consul.{}", name.strip_prefix("consul.n1.")?)));
    let others = ["Counters", "Samples"]
        .into_iter()
        .flat_map(of_kind)
        .map(|metric| name(&metric));
    let found: BTreeSet<String> = own.chain(gauges).chain(others).collect();
    assert_eq!(found, listed);
}

#[test]
fn the_labels_of_every_metric_are_documented() {
    let page = std::fs::read_to_string(workspace().join("control/docs/metrics.md")).unwrap();
    let node = Node::dev();
    let _ = node.dns().addresses("consul.service.consul");

    for row in page
        .lines()
        .filter(|line| line.starts_with("| `callboard_"))
    {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        // The leader counts problems and releases a moment after its start.
        wait::until_true(row, START_LIMIT, || {
            let metrics = node.http.get("/metrics").ok().text();
            callboard_tests::metrics::labels(&metrics, cells[1].trim_matches('`')) == cells[3]
        });
    }
}

/// Longer than two intervals of ten seconds.
const SENT_LIMIT: Duration = Duration::from_secs(40);

/// The metrics that arrive until one begins with `last`.
fn datagrams_until(socket: &UdpSocket, last: &str) -> Vec<String> {
    socket
        .set_read_timeout(Some(SENT_LIMIT))
        .expect("a timeout is possible");
    let mut lines = Vec::new();
    let mut buffer = [0; 2048];
    while !lines.iter().any(|line: &String| line.starts_with(last)) {
        let length = socket.recv(&mut buffer).expect("metrics arrive");
        lines.extend(
            String::from_utf8_lossy(&buffer[..length])
                .lines()
                .map(str::to_owned),
        );
    }
    lines
}

#[test]
fn statsd_dogstatsd_and_statsite_get_the_metrics() {
    let bind = || UdpSocket::bind("127.0.0.1:0").expect("a port is free");
    let statsd = bind();
    let dogstatsd = bind();
    let statsite = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let settings = serde_json::json!({"telemetry": {
        "statsd_address": statsd.local_addr().unwrap().to_string(),
        "dogstatsd_addr": dogstatsd.local_addr().unwrap().to_string(),
        "dogstatsd_tags": ["env:test"],
        "statsite_address": statsite.local_addr().unwrap().to_string(),
    }});
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("telemetry.json");
    std::fs::write(&file, settings.to_string()).unwrap();
    let node = Node::dev_with(&["-config-file", file.to_str().unwrap()]);
    let _ = node.http.put("/v1/kv/a", "1").ok();

    let lines = datagrams_until(&statsd, "consul.kvs.apply:");
    let shown = node.http.get("/v1/agent/metrics").ok().json();
    for gauge in shown["Gauges"].as_array().expect("a list") {
        let name = format!("{}:", gauge["Name"].as_str().expect("a name"));
        // The health of the servers is known a moment after the start.
        let sent = lines
            .iter()
            .any(|line| line.starts_with(&name) && line.ends_with("|g"));
        assert!(sent || name.contains("autopilot"), "{name} in {lines:#?}");
    }
    let has = |lines: &[String], begin: &str, end: &str| {
        assert!(
            lines
                .iter()
                .any(|line| line.starts_with(begin) && line.ends_with(end)),
            "{begin}…{end} in {lines:#?}"
        );
    };
    has(&lines, "consul.n1.state.kv_entries:1", "|g");
    has(&lines, "consul.client.rpc:", "|c");
    has(&lines, "consul.api.http.v1.kv._:", "|ms");

    let lines = datagrams_until(&dogstatsd, "consul.kvs.apply:");
    has(&lines, "consul.state.kv_entries:1", "|g|#env:test");
    has(&lines, "consul.api.http:", "|ms|#path:v1.kv._,env:test");

    let mut lines = String::new();
    while !lines.contains("\nconsul.kvs.apply:") {
        // Each interval has its connection.
        let (mut stream, _) = statsite.accept().expect("the node connects");
        stream
            .read_to_string(&mut lines)
            .expect("the lines are text");
    }
    assert!(
        lines.contains("\nconsul.n1.state.kv_entries:1|g\n"),
        "{lines}"
    );
}

#[test]
fn the_metrics_have_the_format_that_their_content_type_names() {
    let reply = Node::dev().http.get("/metrics").ok();
    assert_eq!(
        reply.header("content-type"),
        Some("text/plain; version=0.0.4; charset=utf-8")
    );
    let text = reply.text();
    for line in text
        .lines()
        .filter(|line| !line.starts_with("# HELP ") && !line.starts_with("# TYPE "))
    {
        let name = line.split([' ', '{']).next().unwrap();
        let family = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|end| name.strip_suffix(end))
            .unwrap_or(name);
        assert!(
            text.contains(&format!("# HELP {family} "))
                && text.contains(&format!("# TYPE {family} ")),
            "{line}"
        );
    }
}

#[test]
fn scrape_targets_are_the_ports_that_prometheus_can_reach() {
    let node = Node::dev();
    let targets = |path: &str| node.http.get(&format!("/v1/prometheus/{path}")).ok().json();
    for (address, admin_host, expected) in [
        ("", None, Some("192.0.2.1:9102")),
        ("2001:db8::1", None, Some("[2001:db8::1]:9102")),
        ("192.0.2.2", Some("192.0.2.3"), Some("192.0.2.3:9102")),
        ("192.0.2.2", Some("::1"), None),
        ("localhost", Some("127.0.0.1"), Some("127.0.0.1:9102")),
    ] {
        let mut row = serde_json::json!({
            "Node": "far",
            "Address": "192.0.2.1",
            "Service": {
                "ID": "web-1",
                "Service": "web",
                "Address": address,
                "Port": 80,
                "Tags": ["metrics"],
                "Meta": {"callboard-admin-port": "9102"},
            },
        });
        if let Some(host) = admin_host {
            row["Service"]["Meta"]["callboard-admin-host"] = host.into();
        }
        let _ = node.http.put_json("/v1/catalog/register", &row).ok();
        assert_eq!(
            targets("sidecars")[0]["targets"][0].as_str(),
            expected,
            "{row}"
        );
    }
    let labels =
        serde_json::json!({"node": "far", "instance": "web-1", "__meta_callboard_service": "web"});
    assert_eq!(
        targets("services?tag=metrics"),
        serde_json::json!([{"targets": ["localhost:80"], "labels": labels}])
    );
    assert_eq!(
        node.http.get("/v1/prometheus/agents?port=https").status,
        400
    );
}
