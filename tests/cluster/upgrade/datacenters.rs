//! A released server's links and its copies of remote services outlast its upgrade.

use std::path::Path;
use std::process::Command;

use callboard_tests::datacenter::WanServer;
use callboard_tests::member::{LONG, Member, wait_for_leader};
use callboard_tests::port::free_port;
use callboard_tests::{binaries, wait};
use serde_json::json;

pub(super) fn links_and_copies_survive_while_the_other_datacenter_is_away(release: &str) {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let port = free_port().to_string();
    let start = |program: &Path| {
        let flags = ["-server", "-bootstrap", "-serf-wan-port", &port];
        let member = Member::at(
            "127.0.0.1",
            Command::new(program),
            "s1",
            directory.path(),
            &flags,
            "{}",
        );
        wait_for_leader(&member);
        WanServer {
            member,
            datacenter: "dc1".to_owned(),
            wan: format!("127.0.0.1:{port}"),
        }
    };
    let register = |server: &WanServer, port: u16| {
        let row = json!({
            "Node": "external",
            "Address": "127.0.0.1",
            "Service": {"Service": "web", "Port": port},
        });
        server.member.http.put_json("/v1/catalog/register", &row);
    };
    let until_copied = |server: &WanServer, port: u16| {
        wait::until_true(
            &format!("the remote instance with port {port}"),
            LONG,
            || {
                let rows = server.member.get("/v1/health/service/web?dc=dc2&stale");
                rows.is_some_and(|rows| rows[0]["Service"]["Port"] == port)
            },
        );
    };

    let old = start(&binaries::released(release));
    let mut remote = WanServer::alone(
        "dc2",
        directory.path(),
        &json!({"primary_datacenter": "dc1"}),
    );
    old.link(&remote);
    register(&remote, 80);
    until_copied(&old, 80);
    wait::until_true("the copy to be saved", LONG, || {
        let mut files = std::fs::read_dir(directory.path().join("s1/copies"))
            .into_iter()
            .flatten()
            .flatten();
        files.any(|file| {
            file.path()
                .extension()
                .is_some_and(|extension| extension == "copy")
        })
    });
    drop(old);
    remote.member.process.kill();

    let upgraded = start(&binaries::control());
    until_copied(&upgraded, 80);
    remote.member.restart();
    upgraded.until_reached("dc2");
    register(&remote, 81);
    until_copied(&upgraded, 81);
}

/// They have no TLS. Release 0.3.1 links them although each has a gossip key of its own.
pub(super) fn two_datacenters_replicate_while_either_is_upgraded_first(release: &str) {
    for order in [[0, 1], [1, 0]] {
        let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let ports = [free_port(), free_port()].map(|port| port.to_string());
        let start = |program: &Path, at: usize| {
            let name = ["dc1", "dc2"][at];
            let flags = [
                "-server",
                "-bootstrap",
                "-datacenter",
                name,
                "-serf-wan-port",
                &ports[at],
            ];
            let key = if release == "ed799add" { name } else { "dc1" };
            let key = format!("{}A=", key.repeat(14));
            let settings = json!({"primary_datacenter": "dc1", "encrypt": key}).to_string();
            let member = Member::at(
                "127.0.0.1",
                Command::new(program),
                name,
                directory.path(),
                &flags,
                &settings,
            );
            wait_for_leader(&member);
            WanServer {
                member,
                datacenter: name.to_owned(),
                wan: format!("127.0.0.1:{}", ports[at]),
            }
        };
        let replicate = |from: &WanServer, to: &WanServer, name: &str| {
            from.member.http.put_json(
                "/v1/config",
                &json!({"Kind": "service-defaults", "Name": name}),
            );
            wait::until("the entry", LONG, || {
                to.member
                    .get(&format!("/v1/config/service-defaults/{name}"))
            });
            from.until_reached(&to.datacenter);
        };
        let mut servers = [0, 1].map(|at| start(&binaries::released(release), at));
        servers[1].link(&servers[0]);
        replicate(&servers[0], &servers[1], "before");
        for at in order {
            servers[at].member.process.kill();
            servers[at] = start(&binaries::control(), at);
            replicate(&servers[0], &servers[1], &format!("after-{at}"));
        }
        _ = servers[1]
            .member
            .http
            .put("/v1/operator/datacenters/promote", "")
            .ok();
        replicate(&servers[1], &servers[0], "promoted");
    }
}

/// Facts make a checkpoint one of format 10.
pub(super) fn facts_survive_in_the_data_directory_and_in_a_snapshot(release: &str) {
    const ROUTE: &str = "/v1/operator/datacenters";
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let start = |program: &Path, name: &str| {
        let flags = ["-server", "-bootstrap"];
        let command = Command::new(program);
        let settings = r#"{"primary_datacenter": "dc1"}"#;
        let member = Member::at(
            "127.0.0.1",
            command,
            name,
            directory.path(),
            &flags,
            settings,
        );
        wait_for_leader(&member);
        member
    };
    let until_expelled = |server: &Member| {
        wait::until_true("dc2 to be listed as expelled", LONG, || {
            let rows = server.get(ROUTE).unwrap_or_default();
            rows[1]["Name"] == "dc2" && rows[1]["Expelled"] == true
        });
    };

    let old = start(&binaries::released(release), "s1");
    let settings = json!({"primary_datacenter": "dc1"});
    let remote = WanServer::alone("dc2", directory.path(), &settings);
    old.put(&format!("/v1/agent/join/{}?wan=1", remote.wan), b"");
    old.http.put_json(
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": "a"}),
    );
    wait::until("the entry", LONG, || {
        remote.member.get("/v1/config/service-defaults/a")
    });
    old.put(&format!("{ROUTE}/expel/dc2"), b"");
    let snapshot = old.http.get("/v1/snapshot").ok().body;
    drop(old);

    let upgraded = start(&binaries::control(), "s1");
    until_expelled(&upgraded);
    let refusal = upgraded
        .http
        .put(&format!("/v1/agent/join/{}?wan=1", remote.wan), "");
    assert!(refusal.text().contains("expelled"), "{}", refusal.text());

    let restored = start(&binaries::control(), "restored");
    restored.put("/v1/snapshot", &snapshot);
    until_expelled(&restored);

    // The way back stays open.
    let snapshot = upgraded.http.get("/v1/snapshot").ok().body;
    let back = start(&binaries::released(release), "back");
    back.put("/v1/snapshot", &snapshot);
    until_expelled(&back);
}
