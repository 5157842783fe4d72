//! What an Envoy costs its node: its first configuration, and changes while it is connected.

use std::process::Command;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools, wait};
use serde_json::{Value, json};

use super::callee::{Callee, Change};
use super::meter::{Meter, Sheet};
use super::rows::{SIZES, Writer, guarded_node_with};
use super::verdict::{Costs, judge};

const LIMIT: Duration = Duration::from_secs(60);

/// The proxy of `shop`.
struct Envoy {
    admin: Http,
    _process: Process,
}

impl Envoy {
    /// Returns once it has its configuration.
    fn start(node: &Node, grpc_port: u16, token: &str) -> Self {
        let admin = Http::new(([127, 0, 0, 1], free_port()).into());
        let mut command = Command::new(binaries::control());
        command
            .args(["connect", "envoy", "-sidecar-for", "shop", "-token", token])
            .args(["-http-addr", &node.http.address.to_string()])
            .args(["-grpc-addr", &format!("127.0.0.1:{grpc_port}")])
            .args(["-admin-bind", &admin.address.to_string(), "-envoy-binary"])
            .arg(tools::ENVOY.program())
            .args(["--", "--log-level", "warning", "--concurrency", "1"]);

        let envoy = Self {
            admin,
            _process: Process::start(&mut command),
        };
        let is_ready = || envoy.stat("listener_manager.total_listeners_active") == 2;
        wait::until_true("Envoy's configuration", LIMIT, is_ready);
        envoy
    }

    /// The sum of the statistics whose names end so.
    fn stat(&self, end: &str) -> u64 {
        let path = format!("/stats?filter={end}$");
        let reply = self.admin.request("GET", &path, b"");
        let text = reply.map(|reply| reply.text()).unwrap_or_default();
        let values = text.lines().filter_map(|line| line.rsplit_once(": "));
        values.filter_map(|it| it.1.parse::<u64>().ok()).sum()
    }
}

/// An instance of `db`, which is in the mesh.
fn mesh_instance(number: usize) -> Value {
    let service = json!({"Service": "db", "Port": 1 + number, "Connect": {"Native": true}});
    json!({"Node": format!("db-{number}"), "Address": "127.0.0.1", "Service": service})
}

fn costs(size: usize) -> Costs {
    let grpc_port = free_port();
    let node = guarded_node_with(&["-grpc-port", &grpc_port.to_string()]);
    let mut callee = Callee::start(&node, size);

    let mut writer = Writer::open(node.http);
    writer.put("/v1/catalog/register", &mesh_instance(0));
    let upstreams = json!([{"DestinationName": "db", "LocalBindPort": free_port()}]);
    let proxy = json!({"Port": free_port(), "Proxy": {"Upstreams": upstreams}});
    let shop =
        json!({"Name": "shop", "Port": callee.ports[0], "Connect": {"SidecarService": proxy}});
    writer.put("/v1/agent/service/register", &shop);

    let mut sheet = Sheet::new(vec![Meter::of_node(&node)]);
    sheet.fixed("an Envoy starts", || {
        Envoy::start(&node, grpc_port, &callee.token);
    });

    // None of these changes concerns it.
    let envoy = Envoy::start(&node, grpc_port, &callee.token);
    for change in Change::ALL {
        sheet.fixed(&format!("{change:?}"), || callee.change(change));
    }

    let mut instances = 1;
    let mut add_instances = |count| {
        for _ in 0..count {
            writer.put("/v1/catalog/register", &mesh_instance(instances));
            instances += 1;
        }
        let knows_all = || envoy.stat("db.*membership_total") == instances as u64;
        wait::until_true("Envoy to know all instances", LIMIT, knows_all);
        instances
    };
    add_instances(size);

    // xDS sends all endpoints of a cluster at each change.
    sheet.sized("an instance of its upstream joins", || add_instances(1));
    sheet.costs
}

#[test]
#[ignore = "takes minutes: cargo verify long growth"]
fn long_an_envoy_costs_its_own_configuration() {
    judge(SIZES.map(costs), &[], Duration::from_millis(5));
}
