//! The sidecar: its start, calls and changes with every policy, and every page of its admin port.
//!
//! The policies and the pages are those that the sidecar itself lists when it refuses another one.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use callboard_tests::http::{Connection, Http};
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use super::callee::{CALLS, Callee, Change};
use super::meter::{Meter, Sheet};
use super::rows::{SIZES, Writer, guarded_node};
use super::verdict::{Costs, judge};

const LIMIT: Duration = Duration::from_secs(60);

const WHOLE: &[(&str, &str)] = &[
    ("sidecar: CheckOfInstance", NEW_PICKER),
    ("sidecar: WeightOfInstance", NEW_PICKER),
    ("sidecar: InstanceJoinsAndLeaves", NEW_PICKER),
];
const NEW_PICKER: &str = "a balancer builds its picker anew";

/// The pages that never end.
const STREAMS: [&str; 2] = ["/events", "/requests"];

/// A sidecar of the service `shop`.
struct Sidecar {
    process: Process,
    printed: Value,
}

impl Sidecar {
    /// Returns once it is ready.
    fn start(node: &Node, token: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(binaries::sidecar());
        command
            .args(["--control", &node.http.address.to_string()])
            .args(["--threads", "1", "--service", "shop"])
            .args(arguments)
            .env("CONSUL_HTTP_TOKEN", token);
        let process = Process::start(&mut command);
        let printed = serde_json::from_str(&process.line(LIMIT)).expect("the first line is JSON");

        let sidecar = Self { process, printed };
        let is_ready = || sidecar.admin().get("/ready").status == 200;
        wait::until_true("the sidecar to be ready", LIMIT, is_ready);
        sidecar
    }

    fn address(&self, pointer: &str) -> SocketAddr {
        let text = self.printed.pointer(pointer).and_then(Value::as_str);
        text.and_then(|text| text.parse().ok())
            .unwrap_or_else(|| panic!("no {pointer} in {}", self.printed))
    }

    fn admin(&self) -> Http {
        Http::new(self.address("/admin"))
    }

    fn meter(&self) -> Meter {
        Meter::of("sidecar", self.process.pid())
    }

    /// Calls an upstream on one connection, each time with another path, which a hash policy takes
    /// as its key.
    fn call(&self, upstream: &str, calls: usize) {
        let address = self.address(&format!("/upstreams/{upstream}"));
        let mut connection = Connection::open(address).expect("the sidecar listens");
        for number in 0..calls {
            let reply = connection.request_with(&[], "GET", &format!("/{number}"), b"");
            assert_eq!(reply.expect("the sidecar responds").status, 200);
        }
    }
}

/// The words of a list in a message, which follows `start` and ends with `end`.
fn listed(message: &str, start: &str, end: &str) -> Vec<String> {
    let list = message
        .split_once(start)
        .and_then(|it| it.1.split_once(end));
    let (list, _) = list.unwrap_or_else(|| panic!("no list in {message}"));
    let words = list.split([',', ' ']).filter(|it| !["", "or"].contains(it));
    words.map(str::to_owned).collect()
}

/// Each policy as an option of an upstream.
fn policies() -> Vec<String> {
    let mut command = Command::new(binaries::sidecar());
    let refusal = command.args(["--upstream", "web,policy=none"]).output();
    let refusal = String::from_utf8(refusal.unwrap().stderr).unwrap();

    let plain = listed(&refusal, "expected", ", or ");
    let keyed = listed(&refusal, ", or ", ", each with");
    let keyed = keyed.into_iter().map(|name| name + ":path");
    plain.into_iter().chain(keyed).collect()
}

fn measure_policy(sheet: &mut Sheet, node: &Node, callee: &mut Callee, policy: &str) {
    let upstream = format!("web=0,protocol=http,policy={policy}");
    let sidecar = Sidecar::start(node, &callee.token, &["--upstream", &upstream]);
    sheet.meters = vec![sidecar.meter()];

    // The first calls open the connections.
    sidecar.call("web", 4 * callee.ports.len());
    sheet.fixed(&format!("calls by {policy}"), || sidecar.call("web", CALLS));
    for change in [Change::CheckOfInstance, Change::InstanceJoinsAndLeaves] {
        sheet.fixed(&format!("{change:?} with {policy}"), || {
            callee.change(change);
            sidecar.call("web", 1);
        });
    }
}

fn measure_defaults(sheet: &mut Sheet, node: &Node, callee: &mut Callee) {
    let sidecar = Sidecar::start(node, &callee.token, &["--upstream", "web=0"]);
    sheet.meters = vec![sidecar.meter(), Meter::of_node(node)];
    sidecar.call("web", callee.ports.len());
    for change in Change::ALL {
        sheet.fixed(&format!("{change:?}"), || callee.change(change));
    }

    sheet.meters.pop();
    let admin = sidecar.admin();
    let pages = listed(&admin.get("/none").text(), "available:", "\n");
    for page in pages.iter().filter(|it| !STREAMS.contains(&it.as_str())) {
        sheet.sized(&format!("GET {page}"), || admin.get(page).body.len());
    }
}

/// Calls with mutual TLS to a service whose intentions have as many sources as `web` has instances.
fn measure_mesh(sheet: &mut Sheet, node: &Node, callee: &Callee) {
    let source = |name: String| json!({"Name": name, "Action": "allow"});
    let others = (1..callee.ports.len()).map(|number| format!("fill-{number}"));
    let sources: Value = others.chain(["shop".to_owned()]).map(source).collect();
    let entry = json!({"Kind": "service-intentions", "Name": "shop", "Sources": sources});
    Writer::open(node.http).put("/v1/config", &entry);

    let port = callee.ports[0].to_string();
    let inbound = ["--port", &port, "--inbound", "127.0.0.1:0", "--mesh"];
    let arguments = [&inbound[..], &["--upstream", "shop=0,protocol=http"]].concat();
    let sidecar = Sidecar::start(node, &callee.token, &arguments);
    let upstream = Http::new(sidecar.address("/upstreams/shop"));
    wait::until_true("a call", LIMIT, || upstream.get("/").status == 200);

    sheet.meters = vec![sidecar.meter()];
    sheet.fixed("calls in the mesh", || sidecar.call("shop", CALLS));
}

fn costs(policies: &[String], size: usize) -> Costs {
    let node = guarded_node();
    let mut callee = Callee::start(&node, size);

    let mut sheet = Sheet::new(Vec::new());
    measure_defaults(&mut sheet, &node, &mut callee);
    for policy in policies {
        measure_policy(&mut sheet, &node, &mut callee, policy);
    }
    measure_mesh(&mut sheet, &node, &callee);
    sheet.costs
}

#[test]
#[ignore = "takes minutes: cargo verify long growth"]
fn long_no_work_of_a_sidecar_grows_faster_than_its_input_and_output() {
    let policies = policies();
    assert!(policies.len() >= 9, "there are few policies: {policies:?}");

    let costs = SIZES.map(|size| costs(&policies, size));
    judge(costs, WHOLE, Duration::from_millis(5));
}
