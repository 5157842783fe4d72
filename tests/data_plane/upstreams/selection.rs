//! Upstreams by tag, filter and prepared query.

use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::json;

use super::stage::{
    LIMIT, Sidecar, by_http, by_tcp, instance, register, resolve_to_tag, resolver, write,
};

#[test]
fn selections_hold_with_access_control_without_the_registry_and_from_the_cache() {
    let data = tempfile::tempdir().unwrap();
    let cache = tempfile::tempdir().unwrap();
    let mut node = Node::guarded(data.path(), json!({"default_policy": "deny"}));
    let token = "7c1f0a52-3b64-4d1e-9a77-0c5e2f8b6d10";
    let rules = r#"service "pg" { policy = "read" } node_prefix "" { policy = "read" }"#;
    write(
        &node,
        "PUT",
        "/v1/acl/policy",
        &json!({"Name": "pg", "Rules": rules}),
    );
    write(
        &node,
        "PUT",
        "/v1/acl/token",
        &json!({"SecretID": token, "Policies": [{"Name": "pg"}]}),
    );
    let one = instance(&node, "pg", "one", &["primary"]);
    let two = instance(&node, "pg", "two", &[]);
    write(
        &node,
        "POST",
        "/v1/query",
        &json!({"Name": "writer", "Service": {"Service": "pg", "Tags": ["primary"]}}),
    );
    let settings = r#"
        outbound = 0
        timeouts.discover = "30s"
        upstreams = [
            { service = "pg", listen = 0, tag = "primary" },
            { service = "pg", listen = 0, filter = '"primary" in Service.Tags' },
            { query = "writer", listen = 0 },
        ]"#;
    let start = |node: &Node| {
        Sidecar::with(node, settings, |it| {
            it.env("CONSUL_HTTP_TOKEN", token)
                .arg("--cache-dir")
                .arg(cache.path())
        })
        .ready()
    };
    let reached = |sidecar: &Sidecar| {
        let ports = ["primary.pg", "pg", "writer"].map(|name| sidecar.port(name));
        let shared = by_http(sidecar.port("outbound"), "http://writer.query.consul/");
        [
            &ports.map(by_tcp)[..],
            &ports.map(|port| by_http(port, "/")),
            &[shared],
        ]
        .concat()
    };
    let mut sidecar = start(&node);
    assert_eq!(reached(&sidecar), ["one"; 7]);

    register(&node, "pg", "one", one, &[]);
    register(&node, "pg", "two", two, &["primary"]);
    wait::until_true("the calls to follow the tag", LIMIT, || {
        reached(&sidecar) == ["two"; 7]
    });

    node.process.kill();
    sidecar.logs(&["watch failed", "writer.query"]);
    assert_eq!(reached(&sidecar), ["two"; 7]);
    sidecar.process.terminate();
    assert!(sidecar.process.wait(LIMIT).success());
    assert_eq!(reached(&start(&node)), ["two"; 7]);
}

#[test]
fn a_tag_or_filter_narrows_the_targets_of_rules() {
    let node = Node::dev();
    instance(&node, "pg", "one", &["replica", "east"]);
    instance(&node, "pg", "two", &["replica", "a,b"]);
    instance(&node, "pg", "three", &["east", "a,b"]);
    resolve_to_tag(&node, "pg", "replica");
    instance(&node, "db", "four", &[]);
    resolver(&node, "db", json!({"Failover": {"*": {"Service": "pg"}}}));
    let upstreams = [
        "pg=0,tag=east",
        r#"pg=0,filter="a,b" in Service.Tags,name=other"#,
        "db=0,tag=east",
    ];
    let flags = upstreams.map(|upstream| format!("--upstream={upstream},policy=round-robin"));
    let sidecar = Sidecar::with(&node, "", |command| command.args(flags)).ready();
    for (name, id) in [("east.pg", "one"), ("other", "two"), ("east.db", "one")] {
        assert_eq!(
            [by_http(sidecar.port(name), "/"), by_tcp(sidecar.port(name))],
            [id; 2],
            "{name}"
        );
    }
}

#[test]
fn readiness_names_a_selection_without_instances() {
    let node = Node::dev();
    instance(&node, "pg", "one", &[]);
    let sidecar = Sidecar::start(
        &node,
        r#"upstreams = ["pg=0,tag=primary", "pg=0,query=missing"]"#,
    );
    wait::until_true("both reasons", LIMIT, || {
        let reasons = sidecar.admin().get("/ready").text();
        reasons.contains("upstream primary.pg: no healthy instance")
            && reasons.contains("Query not found")
    });
}

#[test]
fn an_error_and_readiness_name_the_condition_that_removed_the_last_instance() {
    let node = Node::dev();
    instance(&node, "pg", "one", &["replica"]);
    instance(&node, "pg", "two", &[]);
    let settings = r#"upstreams = [
        "pg,name=tag,tag=primary",
        "pg,name=port,port=admin",
        "pg,name=filter,tag=replica,filter=v2 in Service.Tags",
    ]"#;
    let sidecar = Sidecar::start(&node, settings);

    for (upstream, cause) in [
        ("tag", "none of its 2 instances matches `tag primary`"),
        ("port", "none of its 2 instances matches `port admin`"),
        (
            "filter",
            "none of its 1 instances with `tag replica` matches `filter v2 in Service.Tags`",
        ),
    ] {
        wait::until_true(cause, LIMIT, || {
            sidecar.admin().get("/ready").text().contains(cause)
        });
        let error = by_http(sidecar.port(upstream), "/");
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn the_variable_of_a_kubernetes_service_is_not_a_port() {
    let node = Node::dev();
    let settings = r#"service = { name = "web", port = 8080 }"#;
    let sidecar = Sidecar::with(&node, settings, |it| {
        it.env("CALLBOARD_SIDECAR_PORT", "tcp://127.0.0.1:9100")
    });
    assert_eq!(
        sidecar.admin().get("/config").json()["service"]["port"],
        8080
    );
}
