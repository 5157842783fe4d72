//! Bodies of requests in any size, which the test of growth and the benchmark share.

use serde_json::{Value, json};

/// A resolver and a splitter for each service, of which the splitters also lead to a common one.
/// The entries are in an order in which each can be written.
#[must_use]
pub fn split_services(services: usize) -> Vec<Value> {
    let mut entries =
        vec![json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})];
    for name in (0..services).map(|number| format!("s{number}")) {
        let splits = json!([
            {"Weight": 90, "ServiceSubset": "v1"},
            {"Weight": 10, "Service": "common"},
        ]);
        entries.extend([
            json!({"Kind": "service-resolver", "Name": name, "Subsets": {"v1": {}}}),
            json!({"Kind": "service-splitter", "Name": name, "Splits": splits}),
        ]);
    }
    entries
}

/// The registration of an instance whose passing check has a number as its output.
#[must_use]
pub fn with_check(node: &str, service: &str, output: usize) -> Value {
    json!({
        "Node": node, "Address": "192.0.2.1", "Service": {"Service": service, "Port": 80},
        "Check": {
            "CheckID": "up", "Name": "up", "ServiceID": service, "Status": "passing",
            "Output": output.to_string(),
        },
    })
}
