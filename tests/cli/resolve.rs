//! `resolve`: the instances that a client would call, and why not the others.

use callboard_tests::node::Node;
use serde_json::{Value, json};

use crate::run::{check_error, run};

/// Registers an instance in the catalog, each on a node of its own.
fn register(node: &Node, id: &str, service: &str, more: Value) {
    let mut body = json!({"Node": format!("host-{id}"), "Address": "10.0.0.1",
        "Service": {"ID": id, "Service": service, "Port": 80, "Address": format!("{id}.example")}});
    for (part, fields) in more.as_object().into_iter().flatten() {
        match fields {
            Value::Object(fields) => fields
                .iter()
                .for_each(|(name, value)| body[part][name] = value.clone()),
            other => body[part] = other.clone(),
        }
    }
    let _ = node.http.put_json("/v1/catalog/register", &body).ok();
}

fn write(node: &Node, entry: Value) {
    let _ = node.http.put_json("/v1/config", &entry).ok();
}

/// The share of each instance in percent, and why it is not called.
#[track_caller]
fn shares(node: &Node, line: &str) -> Vec<(String, u64, String)> {
    let printed = run(node, &format!("resolve {line} -o json"));
    let found: Value = serde_json::from_str(&printed.stdout)
        .unwrap_or_else(|error| panic!("{error} in {printed:?}"));
    let text = |row: &Value, name: &str| row[name].as_str().unwrap_or_default().to_owned();
    let share = |row: &Value| (row["Share"].as_f64().expect("a share") * 100.0).round() as u64;
    let mut rows: Vec<_> = found["Instances"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|row| (text(row, "ID"), share(row), text(row, "Reason")))
        .collect();
    rows.sort();
    rows
}

#[track_caller]
fn check(node: &Node, line: &str, expect: &[(&str, u64, &str)]) {
    let found = shares(node, line);
    let is_equal = found.len() == expect.len()
        && found
            .iter()
            .zip(expect)
            .all(|(found, (id, share, reason))| {
                found.0 == *id
                    && found.1 == *share
                    && found.2.contains(reason)
                    && found.2.is_empty() == reason.is_empty()
            });
    assert!(is_equal, "{line}: {found:#?}");
}

#[test]
#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
fn calls_are_divided_by_the_rules_of_the_registry() {
    let node = Node::dev();
    check_error(&node, "resolve web", 3, "there is no service \"web\"");
    let version = |version: &str| json!({"Service": {"Meta": {"version": version}}});
    register(&node, "a", "web", version("1"));
    register(
        &node,
        "b",
        "web",
        json!({"Service": {"Meta": {"version": "1"}, "Weights": {"Passing": 3, "Warning": 1}}}),
    );
    register(&node, "c", "web", version("2"));
    register(&node, "old", "legacy", json!({}));
    check(&node, "web", &[("a", 20, ""), ("b", 60, ""), ("c", 20, "")]);
    let down = json!({
        "Check": {
            "CheckID": "up",
            "Name": "alive",
            "Status": "critical",
            "ServiceID": "a",
            "Output": "refused\nmore",
        },
    });
    register(&node, "a", "web", down);
    check(
        &node,
        "web",
        &[
            ("a", 0, "critical: alive: refused"),
            ("b", 75, ""),
            ("c", 25, ""),
        ],
    );
    check_error(&node, "resolve wbe", 3, "did you mean web?");

    write(
        &node,
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
    );
    write(
        &node,
        json!({"Kind": "service-defaults", "Name": "legacy", "Protocol": "http"}),
    );
    write(
        &node,
        json!({
            "Kind": "service-resolver",
            "Name": "web",
            "Subsets": {
                "v1": {"Filter": "Service.Meta.version == 1"},
                "v2": {"Filter": "Service.Meta.version == 2"},
                "v3": {"Filter": "Service.Meta.version == 3"},
            },
            "Failover": {"v3": {"Service": "legacy"}},
        }),
    );
    write(
        &node,
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [
        {"Weight": 95, "ServiceSubset": "v1"}, {"Weight": 5, "ServiceSubset": "v2"}]}),
    );
    write(
        &node,
        json!({
            "Kind": "service-router",
            "Name": "web",
            "Routes": [
                {"Match": {"HTTP": {"PathPrefix": "/new"}}, "Destination": {"ServiceSubset": "v2"}},
                {
                    "Match": {"HTTP": {"Header": [{"Name": "x-beta", "Present": true}]}},
                    "Destination": {"ServiceSubset": "v3"},
                },
            ],
        }),
    );
    let other_route = "the rules do not lead this call to legacy";
    let refused = "critical: alive: refused";
    check(
        &node,
        "web",
        &[
            ("a", 0, refused),
            ("b", 95, ""),
            ("c", 5, ""),
            ("old", 0, other_route),
        ],
    );
    register(&node, "d", "web", version("4"));
    let neither = "not in subset v1 or v2";
    check(
        &node,
        "web",
        &[
            ("a", 0, refused),
            ("b", 95, ""),
            ("c", 5, ""),
            ("d", 0, neither),
            ("old", 0, other_route),
        ],
    );
    let _ = node
        .http
        .put_json("/v1/catalog/deregister", &json!({"Node": "host-d"}))
        .ok();
    let to_new = [
        ("a", 0, refused),
        ("b", 0, "not in subset v2"),
        ("c", 100, ""),
        ("old", 0, other_route),
    ];
    check(&node, "web -path /new/page", &to_new);
    register(&node, "e", "web", version("3"));
    check(
        &node,
        "web -header x-beta:1",
        &[
            ("a", 0, refused),
            ("b", 0, "not in subset v3"),
            ("c", 0, "not in subset v3"),
            ("e", 100, ""),
            ("old", 0, "legacy is a failover, which is not needed"),
        ],
    );
    let _ = node
        .http
        .put_json("/v1/catalog/deregister", &json!({"Node": "host-e"}))
        .ok();
    let explained = run(&node, "resolve web -explain -header 'x-beta: 1'").stdout;
    for part in [
        "route 2 of 2 matches: {\"Header\":[{\"Name\":\"x-beta\",\"Present\":true}]}",
        "web, subset v3 has no healthy instance: its failover legacy is used",
        "100 %  old (legacy)",
        "NOT CALLED",
    ] {
        assert!(explained.contains(part), "{part} in {explained}");
    }
}

#[test]
fn the_own_zone_and_healthy_instances_come_first() {
    let node = Node::dev();
    let zone = |zone: &str| json!({"Service": {"Meta": {"zone": zone}}});
    register(&node, "a", "web", zone("east"));
    register(&node, "b", "web", zone("west"));
    check(
        &node,
        "web -zone east",
        &[("a", 100, ""), ("b", 0, "in another zone")],
    );
    register(&node, "c", "web", json!({}));
    for id in ["a", "c"] {
        let check = json!({
            "Check": {"CheckID": "up", "Name": "up", "Status": "critical", "ServiceID": id},
        });
        register(&node, id, "web", check);
    }
    check(
        &node,
        "web",
        &[
            ("a", 0, "critical: up"),
            ("b", 100, ""),
            ("c", 0, "critical: up"),
        ],
    );
    let _ = node
        .http
        .put_json("/v1/catalog/deregister", &json!({"Node": "host-a"}))
        .ok();
    let maintenance =
        json!({"Check": {"CheckID": "_node_maintenance", "Name": "m", "Status": "critical"}});
    register(&node, "b", "web", maintenance);
    let none = run(&node, "resolve web");
    assert!(
        none.code == 8 && none.stdout.contains("no instance of web can be called"),
        "{none:?}"
    );
    check_error(&node, "resolve web -path page", 2, "it begins with /");
    check_error(&node, "resolve web -header page", 2, "NAME: VALUE");
}

#[test]
fn calls_to_an_instance_that_hangs_are_no_failover() {
    let node = Node::dev();
    let output = "Get http://10.0.0.1/: context deadline exceeded";
    let timed_out =
        json!({"Name": "http", "ServiceID": "a", "Status": "critical", "Output": output});
    register(&node, "a", "web", json!({"Check": timed_out}));

    check(&node, "web", &[("a", 100, "has only timed out")]);
    let status = run(&node, "status");
    assert_eq!(status.code, 8, "{status:?}");

    register(&node, "b", "spare", json!({}));
    let failover = json!({"*": {"Service": "spare"}});
    write(
        &node,
        json!({"Kind": "service-resolver", "Name": "web", "Failover": failover}),
    );
    let status = run(&node, "status");
    assert_eq!(status.code, 0, "{status:?}");
}

#[test]
fn every_name_of_a_caller_is_resolved() {
    let node = Node::dev();
    let primary = json!({"Tags": ["primary"], "Meta": {"callboard-ports": "sql=80,admin=81"}});
    register(&node, "a", "db", json!({"Service": primary}));
    register(&node, "b", "db", json!({}));
    let redirect = json!({"Service": "db"});
    write(
        &node,
        json!({"Kind": "service-resolver", "Name": "old", "Redirect": redirect}),
    );
    let query = json!({"Name": "best", "Service": {"Service": "db", "Tags": ["primary"]}});
    let created = node
        .http
        .request("POST", "/v1/query", query.to_string().as_bytes());
    let _ = created.expect("the node responds").ok();

    for name in [
        "db.service.consul",
        "DB.service.dc1.consul.",
        "old.service.dc1.consul",
    ] {
        check(&node, name, &[("a", 50, ""), ("b", 50, "")]);
    }
    let tagged = [("a", 100, ""), ("b", 0, "lacks the tag primary")];
    for name in [
        "primary.db.service.consul",
        "primary.old.service.consul:5432",
        "_db._primary.consul",
        "primary.db",
    ] {
        check(&node, name, &tagged);
    }
    for name in ["best.query.consul", "best.query.dc1.consul"] {
        check(&node, name, &[("a", 100, "")]);
    }

    let at_port = "db.service.admin.port.consul";
    check(
        &node,
        at_port,
        &[("a", 100, ""), ("b", 0, "lacks the port admin")],
    );
    let from_api = node.http.get(&format!("/v1/resolve/{at_port}")).json();
    assert_eq!(from_api["Instances"][0]["Address"], "a.example:81");
    assert_eq!(node.http.get("/v1/resolve/best.query.consul").status, 400);

    let none = run(&node, "resolve backup.db.service.consul -explain");
    assert!(
        none.code == 8 && none.stdout.contains("lacks the tag backup"),
        "{none:?}"
    );
    let far = run(&node, "resolve db.service.dc9.consul -explain");
    assert!(
        far.code == 8 && far.stdout.contains("cannot be read from its datacenter"),
        "{far:?}"
    );
    check_error(
        &node,
        "resolve primary.bd.service.consul",
        3,
        "no service \"bd\"",
    );
    check_error(&node, "resolve primary.bd", 3, "no service \"primary.bd\"");
    check_error(&node, "resolve worst.query.consul", 3, "Query not found");
}
