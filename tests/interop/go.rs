//! Programs in Go: one of this suite that uses Consul's official client, and consul-template with
//! all its functions for Consul. Each meets a node with access control that is killed and started
//! again in the middle.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::datacenter::WanServer;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::tools;
use callboard_tests::wait;
use rustix::process::Signal;
use serde_json::json;

use crate::file;
use crate::guarded::{TOKEN, node_for, restarted};
use crate::page::Client;

/// The client retries after five seconds, then after twenty.
const STEP: Duration = Duration::from_secs(40);

#[test]
#[ignore = "needs Go: cargo verify"]
fn the_go_client_registers_locks_configures_and_watches() {
    let program = tools::GO_CLIENTS.file("bin/interop");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for("Go client", folder.path());
    let mut command = Command::new(program);
    command
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string())
        .env("CONSUL_HTTP_TOKEN", TOKEN);
    let mut process = Process::start(&mut command);
    for step in ["registration", "locks", "entries", "first"] {
        assert_eq!(process.line(STEP), step, "{}", process.stderr());
    }
    let node = restarted(node);
    let _ = node.http.put("/v1/kv/go/watched", "second").ok();
    for step in ["second", "done"] {
        assert_eq!(process.line(STEP), step, "{}", process.stderr());
    }
    assert!(process.wait(STEP).success(), "{}", process.stderr());

    let module =
        std::fs::read_to_string(file("go_client/go.mod")).expect("reading go.mod succeeds");
    let version = module
        .lines()
        .find_map(|line| line.split_once("hashicorp/consul/api/v2 v"))
        .expect("go.mod has it")
        .1;
    let mut client = Client::new("Go client").version(version);
    client.did(
        "registers services without weights, by the agent, the catalog and a transaction; they \
         get the weights 1 and 1",
    );
    client.did("of two contenders for a lock, the second acquires it when it is free");
    client.did(
        "writes service-defaults, a service-resolver and an api-gateway, and reads them with the \
         same durations",
    );
    client.did(
        "a watch goes on after the node was killed and started again, and registrations and locks \
         are there",
    );
    client.hold();
}

#[test]
#[ignore = "needs Go: cargo verify"]
fn the_go_client_calls_another_datacenter() {
    let mut command = Command::new(tools::GO_CLIENTS.file("bin/interop"));
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let [near, far] = ["dc1", "dc2"].map(|name| WanServer::alone(name, folder.path(), &json!({})));
    near.link(&far);
    let mut process = Process::start(
        command
            .arg("datacenters")
            .env("CONSUL_HTTP_ADDR", near.member.http.address.to_string()),
    );
    assert!(process.wait(STEP).success(), "{}", process.stderr());
}

/// Terraform plans a change of every value that comes back in another form.
#[test]
#[ignore = "needs Go: cargo verify"]
fn terraform_reads_each_resource_as_it_was_written() {
    let program = tools::GO_CLIENTS.file("bin/interop");
    let tokens = format!("tokens {{ initial_management = \"{MANAGEMENT}\" }}");
    let node = Node::dev_with(&[
        "-hcl",
        &format!("acl {{ enabled = true default_policy = \"deny\" {tokens} }}"),
    ]);
    let mut command = Command::new(program);
    command
        .arg("resources")
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string());
    let mut process = Process::start(command.env("CONSUL_HTTP_TOKEN", MANAGEMENT));
    assert!(process.wait(STEP).success(), "{}", process.stderr());

    let mut client = Client::new("Terraform provider, the calls of its resources");
    client.did(
        "creates, reads, changes and deletes keys, key prefixes, nodes, services with checks, and \
         prepared queries",
    );
    client.did("writes config entries of 13 kinds and intentions, and reads them in the same form");
    client.did("manages policies, roles, tokens with attachments, auth methods and binding rules");
    client.did("changes the settings of autopilot and of the certificate authority");
    client.hold();
}

#[test]
#[ignore = "needs Go: cargo verify long clients"]
fn long_consul_template_renders_all_functions() {
    let program = tools::CONSUL_TEMPLATE.program();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for("consul-template", folder.path());
    let put =
        |key: &str, value: &str| drop(node.http.put(&format!("/v1/kv/template/{key}"), value).ok());
    put("colour", "red");
    put("deep/size", "7");
    let web =
        json!({"Name": "web", "Port": 80, "Address": "10.0.0.1", "Connect": {"Native": true}});
    node.http.put_json("/v1/agent/service/register", &web);
    let rendered = folder.path().join("rendered");
    let mut command = Command::new(&program);
    command
        .arg(format!("-consul-addr={}", node.http.address))
        .arg(format!("-consul-token={TOKEN}"));
    command.arg(format!(
        "-template={}:{}",
        file("template.ctmpl").display(),
        rendered.display()
    ));
    let mut process = Process::start(&mut command);
    let has = |text: &str| {
        wait::until_true(text, STEP, || {
            lines(&rendered).iter().any(|line| line == text)
        });
    };
    has("key red");
    let expected =
        std::fs::read_to_string(file("template.txt")).expect("reading the expected text succeeds");
    // A client agent lists its server as well.
    let found: Vec<String> = lines(&rendered)
        .into_iter()
        .filter(|line| line != "nodes server")
        .collect();
    assert_eq!(
        found,
        expected.lines().collect::<Vec<_>>(),
        "{}",
        process.stderr()
    );
    put("colour", "green");
    has("key green");

    let node = restarted(node);
    let _ = node.http.put("/v1/kv/template/colour", "blue").ok();
    has("key blue");
    // consul-template passes SIGTERM on to its command.
    process.signal(Signal::INT);
    let _ = process.wait(STEP);
    let mut client = Client::new("consul-template").installed(&program, "-version");
    client.did(
        "renders every function that reads from Consul, except `partitions`, which needs Consul \
         Enterprise",
    );
    client.did("renders a changed key, also after the node was killed and started again");
    client.hold();
}

/// The lines of a rendered file that are not empty.
fn lines(rendered: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(rendered).unwrap_or_default();
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect()
}
