//! Linked datacenters are upgraded one after the other.

use std::path::Path;
use std::process::Command;

use callboard_tests::datacenter::WanServer;
use callboard_tests::member::{LONG, Member, wait_for_leader};
use callboard_tests::port::free_port;
use callboard_tests::stored::LAST;
use callboard_tests::{binaries, wait};
use serde_json::json;

#[test]
#[ignore = "needs the last release: cargo verify long upgrade"]
fn long_two_datacenters_replicate_while_either_is_upgraded_first() {
    for order in [[0, 1], [1, 0]] {
        let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let ports = [free_port(), free_port()].map(|port| port.to_string());
        let start = |program: &Path, at: usize, insecure: bool| {
            let name = ["dc1", "dc2"][at];
            let flags = [
                "-server",
                "-bootstrap",
                "-datacenter",
                name,
                "-serf-wan-port",
                &ports[at],
            ];
            let key = format!("{}A=", "dc1".repeat(14));
            let settings = json!({"primary_datacenter": "dc1", "encrypt": key}).to_string();
            let mut command = Command::new(program);
            command.env("CALLBOARD_INSECURE", insecure.to_string());
            let member = Member::at(
                "127.0.0.1",
                command,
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
        let mut servers = [0, 1].map(|at| start(&LAST.control(), at, false));
        servers[1].link(&servers[0]);
        replicate(&servers[0], &servers[1], "before");

        // The two rounds of the manual, for clusters with a gossip key.
        for insecure in [true, false] {
            for at in order {
                servers[at].member.process.kill();
                servers[at] = start(&binaries::control(), at, insecure);
                replicate(&servers[0], &servers[1], &format!("after-{at}-{insecure}"));
            }
        }

        _ = servers[1]
            .member
            .http
            .put("/v1/operator/datacenters/promote", "")
            .ok();
        replicate(&servers[1], &servers[0], "promoted");
    }
}
