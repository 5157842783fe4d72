//! What linked datacenters have stored: links, copies of remote services, replicated entries, and
//! facts.

use std::path::Path;
use std::process::Command;

use callboard_tests::datacenter::WanServer;
use callboard_tests::member::{LONG, Member, wait_for_leader};
use callboard_tests::port::free_port;
use callboard_tests::stored::{Fixture, since};
use callboard_tests::{binaries, wait};
use serde_json::json;

const DATACENTERS: &str = "/v1/operator/datacenters";

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn links_and_copies_survive_while_the_other_datacenter_is_away() {
    let present = binaries::control();
    for release in since("ed799add") {
        let fixture = Fixture::open(*release, "datacenters", |fixture| {
            let [primary, secondary] = start_linked(fixture);
            register(&secondary, 80);
            until_copied(&primary, 80);
            until_copy_is_saved(&fixture.path().join("dc1/copies"));
        });

        let primary = start(&present, "dc1", &fixture);
        until_copied(&primary, 80);

        // Both have other ports than when they were recorded.
        let secondary = start(&present, "dc2", &fixture);
        assert!(has_entry(&secondary, "before"));
        primary.link(&secondary);
        register(&secondary, 81);
        until_copied(&primary, 81);
        replicate(&primary, &secondary, "after");
    }
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn an_expulsion_survives_in_the_data_directory_and_in_a_snapshot() {
    let present = binaries::control();
    for release in since("a75944dd") {
        let fixture = Fixture::open(*release, "expulsion", |fixture| {
            let [primary, _secondary] = start_linked(fixture);
            primary.member.put(&format!("{DATACENTERS}/expel/dc2"), b"");
            let snapshot = primary.member.http.get("/v1/snapshot").ok().body;
            fixture.write("snapshot", snapshot);
        });

        let [primary, secondary] = ["dc1", "dc2"].map(|name| start(&present, name, &fixture));
        until_expelled(&primary);
        let join = format!("/v1/agent/join/{}?wan=1", secondary.wan);
        let refusal = primary.member.http.put(&join, "").text();
        assert!(refusal.contains("expelled"), "{refusal}");

        let settings = json!({"primary_datacenter": "dc1"});
        let restored = WanServer::alone("dc1", fixture.path(), &settings);
        restored
            .member
            .put("/v1/snapshot", &fixture.read("snapshot"));
        until_expelled(&restored);
    }
}

/// Starts the only server of a datacenter. They have no TLS, and 0.3.1 links them although each has
/// a gossip key of its own. Such a link needs `insecure`.
fn start(program: &Path, datacenter: &str, fixture: &Fixture) -> WanServer {
    let has_common_key = fixture.release.is_since("a75944dd");
    let key = if has_common_key { "dc1" } else { datacenter };
    let settings = json!({"primary_datacenter": "dc1", "encrypt": format!("{}A=", key.repeat(14))});

    // A server drops a copy that has not been read for days.
    let mut command = Command::new(program);
    command.envs(fixture.clock());
    command.env("CALLBOARD_INSECURE", (!has_common_key).to_string());

    let port = free_port().to_string();
    let flags = format!("-server -bootstrap -datacenter {datacenter} -serf-wan-port {port}");
    let member = Member::at(
        "127.0.0.1",
        command,
        datacenter,
        fixture.path(),
        &Vec::from_iter(flags.split(' ')),
        &settings.to_string(),
    );
    wait_for_leader(&member);
    WanServer {
        member,
        datacenter: datacenter.to_owned(),
        wan: format!("127.0.0.1:{port}"),
    }
}

/// Starts a released primary and secondary, which have replicated the entry `before`.
fn start_linked(fixture: &Fixture) -> [WanServer; 2] {
    let program = fixture.release.control();
    let [primary, secondary] = ["dc1", "dc2"].map(|name| start(&program, name, fixture));
    secondary.link(&primary);
    replicate(&primary, &secondary, "before");
    [primary, secondary]
}

fn replicate(from: &WanServer, to: &WanServer, name: &str) {
    let entry = json!({"Kind": "service-defaults", "Name": name});
    from.member.http.put_json("/v1/config", &entry);
    wait::until_true("the entry", LONG, || has_entry(to, name));
}

fn has_entry(server: &WanServer, name: &str) -> bool {
    let path = format!("/v1/config/service-defaults/{name}");
    server.member.get(&path).is_some()
}

fn register(server: &WanServer, port: u16) {
    let row = json!({
        "Node": "external",
        "Address": "127.0.0.1",
        "Service": {"Service": "web", "Port": port},
    });
    server.member.http.put_json("/v1/catalog/register", &row);
}

fn until_copied(server: &WanServer, port: u16) {
    let what = format!("the remote instance with port {port}");
    wait::until_true(&what, LONG, || {
        let rows = server.member.get("/v1/health/service/web?dc=dc2&stale");
        rows.is_some_and(|rows| rows[0]["Service"]["Port"] == port)
    });
}

fn until_copy_is_saved(directory: &Path) {
    wait::until_true("the copy to be saved", LONG, || {
        let mut files = std::fs::read_dir(directory).into_iter().flatten().flatten();
        files.any(|file| file.path().extension() == Some("copy".as_ref()))
    });
}

fn until_expelled(server: &WanServer) {
    wait::until_true("dc2 to be listed as expelled", LONG, || {
        let rows = server.member.get(DATACENTERS).unwrap_or_default();
        rows[1]["Name"] == "dc2" && rows[1]["Expelled"] == true
    });
}
