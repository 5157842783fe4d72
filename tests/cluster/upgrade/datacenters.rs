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

/// Each has a gossip key of its own, and no TLS.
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
            let settings =
                json!({"primary_datacenter": "dc1", "encrypt": format!("{}A=", name.repeat(14))})
                    .to_string();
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
