//! The dialogs that write: at a client agent, behind a proxy with a path, and across datacenters.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::datacenter::{WanServer, tls};
use callboard_tests::member::{LONG, Member, RECOVERY, wait_for_leader};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::{free_port, with_fixed_ports};
use callboard_tests::process::Process;
use callboard_tests::{needs, wait};
use serde_json::{Value, json};

use crate::harness::{command, converse};

/// An nginx with the configuration of the manual.
struct Proxy {
    _process: Process,
    /// The URL that stands for the root of the node.
    url: String,
}

impl Proxy {
    fn before(node: SocketAddr, folder: &Path) -> Proxy {
        let manual = std::fs::read_to_string(workspace().join("control/docs/console.md"))
            .expect("reading the manual succeeds");
        let location = manual
            .split("```")
            .find_map(|block| block.strip_prefix("nginx"))
            .expect("the manual configures nginx")
            .replace("127.0.0.1:8500", &node.to_string());

        let address = format!("127.0.0.1:{}", free_port());
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};"))
            .concat();
        let settings = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}}
             http {{ access_log off; {temporary} server {{ listen {address}; {location} }} }}"
        );
        let path = folder.join("nginx.conf");
        std::fs::write(&path, settings).expect("writing the file succeeds");

        let mut nginx = Command::new(needs::program("nginx"));
        nginx.arg("-p").arg(folder);
        let process = Process::start(nginx.args(["-e", "stderr", "-c"]).arg(path));
        wait::until_true("nginx to listen", LONG, || {
            TcpStream::connect(&address).is_ok()
        });
        Proxy {
            _process: process,
            url: format!("http://{address}/callboard"),
        }
    }
}

fn access_control() -> Value {
    let tokens = json!({
        "initial_management": MANAGEMENT,
        "agent": MANAGEMENT,
        "replication": MANAGEMENT,
        "agent_recovery": RECOVERY,
    });
    json!({"enabled": true, "default_policy": "deny", "tokens": tokens})
}

#[test]
#[ignore = "needs Chromium and nginx: cargo verify"]
fn no_dialog_loses_a_change_of_another_client_at_an_agent_behind_a_proxy() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let settings = json!({
        "ui_config": {"enabled": true},
        "acl": access_control(),
        "ports": {"serf_wan": -1},
    });
    let mut members = ["n1", "n2", "n3", "agent", "spare"].map(|name| {
        let flags = if name.starts_with('n') {
            with_fixed_ports(&["-server", "-bootstrap-expect", "3"])
        } else {
            with_fixed_ports(&[])
        };
        let mut member = Member::configured(name, folder.path(), &flags, &settings.to_string());
        // No other token works before there is a leader.
        member.http = member.http.with_token(RECOVERY);
        member
    });
    for member in &members[1..] {
        member.join(&members[0]);
    }
    members.iter().for_each(wait_for_leader);

    let [.., agent, spare] = &mut members;
    let proxy = Proxy::before(agent.http.address, folder.path());
    let mut script = command("dialogs.mjs", agent.http.address);
    converse(script.args([MANAGEMENT, &proxy.url, "dc1"]), |words| {
        match words {
            ["kill", "spare"] => spare.process.kill(),
            ["start", "spare"] => {
                spare.restart();
                spare.http = spare.http.with_token(RECOVERY);
                spare.join(agent);
            }
            _ => return None,
        }
        Some("true".to_owned())
    });
}

/// Access control, rules and intentions are written in the primary, which has other indexes.
#[test]
#[ignore = "needs Chromium: cargo verify"]
fn no_dialog_loses_a_change_of_another_client_in_a_secondary_datacenter() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let [one, two] = ["dc1", "dc2"].map(|name| {
        let settings = json!({
            "primary_datacenter": "dc1",
            "acl": access_control(),
            "tls": tls(folder.path(), name, "server"),
        });
        let mut server = WanServer::alone(name, folder.path(), &settings);
        server.member.http = server.member.http.with_token(MANAGEMENT);
        server
    });
    one.link(&two);

    let node = one.member.http.address;
    let url = format!("http://{node}");
    let mut script = command("dialogs.mjs", node);
    converse(script.args([MANAGEMENT, &url, "dc2"]), |_| None);
}

#[test]
#[ignore = "needs Chromium and nginx: cargo verify"]
fn dialogs_write_what_they_show_behind_a_proxy() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::guarded(
        &folder.path().join("data"),
        json!({"default_policy": "deny"}),
    );
    let proxy = Proxy::before(node.http.address, folder.path());
    let mut script = command("shown.mjs", node.http.address);
    converse(script.args([MANAGEMENT, &proxy.url]), |_| None);
}
