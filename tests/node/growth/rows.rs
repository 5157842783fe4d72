//! Fills every table of a registry, under names that the measured requests do not use.

use callboard_tests::http::{Connection, Http};
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::{Value, json};

/// The number of services in a registry of the usual size, and in the large one.
pub(super) const SIZES: [usize; 2] = [100, 1000];

/// A node in memory that denies by default.
pub(super) fn guarded_node() -> Node {
    guarded_node_with(&[])
}

pub(super) fn guarded_node_with(flags: &[&str]) -> Node {
    let tokens =
        format!(r#"tokens {{ initial_management = "{MANAGEMENT}" dns = "{MANAGEMENT}" }}"#);
    let acl = format!(r#"acl {{ enabled = true default_policy = "deny" {tokens} }}"#);
    Node::dev_with(&[&["-hcl", &acl], flags].concat())
}

/// A connection that writes with the management token.
pub(super) struct Writer(Connection);

impl Writer {
    pub(super) fn open(http: Http) -> Writer {
        Writer(Connection::open(http.address).expect("the node listens"))
    }

    pub(super) fn send(&mut self, method: &str, path: &str, body: &Value) -> Value {
        let token = [("X-Consul-Token", MANAGEMENT)];
        let reply = self
            .0
            .request_with(&token, method, path, body.to_string().as_bytes());
        let reply = reply.expect("the node responds").ok();
        serde_json::from_slice(&reply.body).unwrap_or_default()
    }

    pub(super) fn put(&mut self, path: &str, body: &Value) -> Value {
        self.send("PUT", path, body)
    }
}

/// Adds so many services, each with a node, five instances, ten keys, rules, a token and more.
pub(super) fn fill(http: Http, services: usize) {
    // Concurrent writers share the writes to disk.
    const WRITERS: usize = 8;
    std::thread::scope(|scope| {
        for first in 0..WRITERS {
            scope.spawn(move || {
                let mut writer = Writer::open(http);
                for number in (first..services).step_by(WRITERS) {
                    add_to_catalog(&mut writer, number);
                    add_rules(&mut writer, &format!("fill-{number}"));
                }
            });
        }
    });
}

fn add_to_catalog(writer: &mut Writer, number: usize) {
    let name = format!("fill-{number}");
    let node = json!({"Node": name, "Address": "192.0.2.1"});
    let mut operations = vec![json!({"Node": {"Verb": "set", "Node": node}})];
    for position in 0..5 {
        let id = format!("{name}-{position}");
        let service = json!({"Service": name, "ID": id, "Port": 80, "Tags": ["v1"]});
        let check =
            json!({"Node": name, "CheckID": id, "Name": id, "ServiceID": id, "Status": "passing"});
        operations.extend([
            json!({"Service": {"Verb": "set", "Node": name, "Service": service}}),
            json!({"Check": {"Verb": "set", "Check": check}}),
        ]);
    }
    operations.extend((0..10).map(
        |key| json!({"KV": {"Verb": "set", "Key": format!("{name}/{key}"), "Value": "dg=="}}),
    ));
    writer.put("/v1/txn", &operations.into());

    let place = json!({"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Height": 1e-5});
    writer.put(
        "/v1/coordinate/update",
        &json!({"Node": name, "Coord": place}),
    );
    writer.put("/v1/session/create", &json!({"Node": name, "Checks": []}));
    writer.send(
        "POST",
        "/v1/query",
        &json!({"Name": name, "Service": {"Service": name}}),
    );
    if number.is_multiple_of(10) {
        let own = json!({"Name": name, "Check": {"TTL": "1h", "Status": "passing"}});
        writer.put("/v1/agent/service/register", &own);
    }
}

fn add_rules(writer: &mut Writer, name: &str) {
    let sources = json!([{"Name": "fill-0", "Action": "allow"}]);
    for entry in [
        json!({"Kind": "service-defaults", "Name": name, "Protocol": "http"}),
        json!({"Kind": "service-resolver", "Name": name, "ConnectTimeout": "3s"}),
        json!({"Kind": "service-intentions", "Name": name, "Sources": sources}),
    ] {
        writer.put("/v1/config", &entry);
    }

    let rules = format!(r#"key_prefix "{name}/" {{ policy = "write" }}"#);
    writer.put("/v1/acl/policy", &json!({"Name": name, "Rules": rules}));
    let token = json!({"Policies": [{"Name": name}], "ServiceIdentities": [{"ServiceName": name}]});
    writer.put("/v1/acl/token", &token);
}
