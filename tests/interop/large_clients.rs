//! Clients that take minutes to install or to run.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::process::Command;
use std::time::Duration;

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools};
use serde_json::json;

use crate::guarded::restarted;
use crate::page::{Client, version_of};
use crate::{file, free_port};

const LIMIT: Duration = Duration::from_secs(180);
const PY_CONSUL: &str = "1.9.0";

#[track_caller]
fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("starting the program succeeds");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {said}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    said
}

#[test]
#[ignore = "needs a large client: cargo verify long clients"]
fn long_ansible_creates_changes_and_removes_everything() {
    let python = tools::ANSIBLE.python();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let key = succeed(Command::new("sh").args(["-c", "openssl genrsa 2048 | openssl rsa -pubout"]));
    let agent = json!({"host": "127.0.0.1", "port": node.http.address.port(), "token": MANAGEMENT});
    let mut play = Command::new(&python);
    play.args([
        "-m",
        "ansible",
        "playbook",
        "-e",
        &json!({"agent": agent, "public_key": key}).to_string(),
    ]);
    let said = succeed(
        play.arg(file("ansible.yml"))
            .env("ANSIBLE_HOME", folder.path())
            .env("LC_ALL", "C.UTF-8"),
    );
    let mut client =
        Client::new("Ansible, community.general").version(&version_of(&python, "ansible"));
    for task in said
        .lines()
        .filter_map(|line| line.strip_prefix("TASK [")?.split(']').next())
    {
        client.did(task);
    }
    client.hold();
}

#[test]
#[ignore = "needs a large client: cargo verify long clients"]
fn long_the_suite_of_py_consul_passes() {
    let python = tools::PYTEST.python();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let download = [
        "-m",
        "pip",
        "download",
        "--no-deps",
        "--no-binary=py-consul",
        &format!("py-consul=={PY_CONSUL}"),
    ];
    succeed(Command::new(&python).args(download).current_dir(&folder));
    let archive = format!("py_consul-{PY_CONSUL}.tar.gz");
    succeed(
        Command::new("tar")
            .args(["--strip-components=1", "-xf", &archive])
            .current_dir(&folder),
    );
    std::fs::copy(
        file("py_consul_nodes.py"),
        folder.path().join("conftest.py"),
    )
    .expect("copying succeeds");
    // Its checks name a fixed port, so it gets a network of its own.
    let network = callboard_tests::namespace::Namespace::make("py-consul");
    let mut suite = network.inside(&python);
    suite
        .args(["-m", "pytest", "-q", "--tb=short", "-o", "addopts="])
        .env("CALLBOARD", binaries::control());
    let said = succeed(suite.current_dir(&folder));
    println!(
        "figure: the suite of py-consul {PY_CONSUL}: {}",
        said.lines().last().unwrap_or_default()
    );
}

#[test]
#[ignore = "needs a large client: cargo verify long clients"]
fn long_the_java_client_works_over_tls_and_through_an_outage() {
    let libraries = tools::JAVA_CONSUL.file("*");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    for line in ["tls ca create", "tls cert create -server"] {
        succeed(
            Command::new(binaries::control())
                .args(line.split(' '))
                .current_dir(&folder),
        );
    }
    let path = |name: &str| folder.path().join(name);
    let settings = json!({
        "ports": {"https": free_port()},
        "tls": {
            "https": {
                "cert_file": path("dc1-server-consul-0.pem"),
                "key_file": path("dc1-server-consul-0-key.pem"),
            },
        },
        "acl": {
            "enabled": true,
            "default_policy": "deny",
            "tokens": {"initial_management": MANAGEMENT},
        },
    });
    let node = Node::durable_with(&path("data"), &["-hcl", &settings.to_string()]);
    let mut java = Command::new("java");
    java.arg("-cp")
        .arg(libraries)
        .arg(file("java_client/Uses.java"));
    java.arg(format!("https://127.0.0.1:{}", node.https_port()))
        .arg(path("consul-agent-ca.pem"))
        .arg(MANAGEMENT);
    let mut process = Process::start(&mut java);
    let mut client = Client::new("consul-client, Java").version("1.5.3");
    let mut read_until = |end: &str| {
        std::iter::repeat_with(|| process.line(LIMIT))
            .take_while(|line| line != end)
            .for_each(|line| client.did(&line));
    };
    read_until("waiting");
    let node = restarted(node);
    let _ = node.http.put("/v1/kv/config/greeting", "after").ok();
    read_until("done");
    assert!(process.wait(LIMIT).success());
    client.hold();
}
