//! Fixed names: what a sidecar writes into its hosts file, and when it refuses to.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::stage::{LIMIT, by_http, by_tcp, instance, write};

const ORIGINAL: &str = "127.0.0.1 localhost\n10.0.0.5 taken\n";

/// The files of a sidecar that has its own `/etc/hosts`.
struct Unit(TempDir);

impl Unit {
    fn new(upstreams: &[String]) -> Self {
        let unit = Self(tempfile::tempdir().expect("creating a directory succeeds"));
        fs::write(unit.path("hosts"), ORIGINAL).expect("writing the file succeeds");
        unit.configure(upstreams);
        unit
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn hosts(&self) -> String {
        fs::read_to_string(self.path("hosts")).expect("reading the file succeeds")
    }

    fn configure(&self, upstreams: &[String]) {
        let settings = json!({"hosts_file": self.path("hosts"), "upstreams": upstreams});
        fs::write(self.path("new"), settings.to_string()).expect("writing the file succeeds");
        fs::rename(self.path("new"), self.path("sidecar.json")).expect("renaming succeeds");
    }

    /// Returns the command of a sidecar that alone sees `mounted` at `/etc/hosts`.
    fn command(&self, node: &Node, mounted: &str) -> Command {
        let mount = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        let mut command = Command::new(needs::program("unshare"));
        command.args(["--map-root-user", "--mount", "sh", "-c", mount]);
        command.arg(self.path(mounted)).arg(binaries::sidecar());
        command.args(["--control", &format!("http://{}", node.http.address)]);
        command.args(["--settle", "0s", "--config"]);
        command.arg(self.path("sidecar.json"));
        command
    }
}

#[test]
#[ignore = "needs namespaces: cargo verify"]
fn a_reload_changes_the_names_and_a_failed_one_keeps_them() {
    let node = Node::dev();
    instance(&node, "pg", "one", &[]);
    let port = free_port();
    let first = format!("pg=db:{port}");
    let unit = Unit::new(std::slice::from_ref(&first));
    let sidecar = Process::start(&mut unit.command(&node, "hosts"));
    let _addresses = sidecar.line(LIMIT);

    let reached = |name: &str| by_tcp(address_of(&unit.hosts(), name, port));
    assert_eq!(reached("db"), "one");
    let at_start = unit.hosts();

    unit.configure(&[first.clone(), format!("pg=other:{port},name=other")]);
    wait::until_true("the new settings", LIMIT, || {
        sidecar.stderr().contains("new settings applied")
    });
    assert_eq!(reached("other"), "one");
    assert!(unit.hosts().starts_with(&at_start));

    // The control node has this port.
    let before = unit.hosts();
    let in_use = format!("pg={},name=in-use", node.http.address);
    unit.configure(&[format!("pg=third:{port}"), in_use]);
    wait::until_true("the refusal", LIMIT, || {
        sidecar.stderr().contains("keeping the earlier ones")
    });
    assert_eq!(unit.hosts(), before);

    unit.configure(&[first]);
    wait::until_true("the name to go", LIMIT, || unit.hosts() == at_start);
}

fn address_of(hosts: &str, name: &str, port: u16) -> std::net::SocketAddr {
    let line = hosts.lines().find(|it| it.contains(&format!(" {name} ")));
    let ip = line.and_then(|line| line.split(' ').next()?.parse().ok());
    std::net::SocketAddr::new(ip.expect("the file has the name"), port)
}

#[test]
#[ignore = "needs namespaces: cargo verify"]
fn a_name_that_would_lead_elsewhere_stops_the_start() {
    let node = Node::dev();
    for (name, mounted, reason) in [
        ("db", "other", "not mounted at /etc/hosts"),
        ("taken", "hosts", "taken has another address already"),
    ] {
        let unit = Unit::new(&[format!("pg={name}:{}", free_port())]);
        fs::write(unit.path("other"), ORIGINAL).unwrap();
        let ended = unit.command(&node, mounted).output().unwrap();

        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(
            ended.status.code() == Some(1) && said.contains(reason),
            "{said}"
        );
        assert_eq!(unit.hosts(), ORIGINAL);
    }
}

#[test]
#[ignore = "needs namespaces: cargo verify"]
fn a_sidecar_does_not_call_itself_by_its_fixed_name() {
    let node = Node::dev();
    let port = free_port();
    let row = json!({"Name": "pg", "Address": "db", "Port": port});
    write(&node, "PUT", "/v1/agent/service/register", &row);
    let unit = Unit::new(&[format!("pg=db:{port}")]);
    let sidecar = Process::start(&mut unit.command(&node, "hosts"));

    let printed: Value = serde_json::from_str(&sidecar.line(LIMIT)).unwrap();
    let address = printed["upstreams"]["pg"].as_str().unwrap();
    let error = by_http(address.parse().unwrap(), "/");
    assert!(error.contains("`an address other than db`"), "{error}");
}
