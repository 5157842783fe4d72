//! The nodes of the recording of several datacenters, and what happened to them between its
//! exchanges.

use std::collections::BTreeMap;
use std::process::Command;

use callboard_tests::datacenter::{WanServer, tls};
use callboard_tests::member::{self, Member};
use callboard_tests::node::{MANAGEMENT, START_LIMIT};
use callboard_tests::port::free_port;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

pub(crate) struct Federation {
    servers: BTreeMap<u8, WanServer>,
    client: Option<Member>,
    /// Addresses of the recording, and ours.
    pub(crate) addresses: Vec<(String, String)>,
    folder: TempDir,
}

impl Federation {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
        Self {
            servers: BTreeMap::new(),
            client: None,
            addresses: Vec::new(),
            folder,
        }
    }

    /// The node that the recording calls `dc1` or `dc1-client`.
    pub(crate) fn node(&self, name: &str) -> &Member {
        let server = self
            .servers
            .values()
            .find(|server| server.datacenter == name);
        server
            .map(|server| &server.member)
            .or(self.client.as_ref())
            .expect("the node has been started")
    }

    /// Brings about a state of the recording, from the one before it.
    pub(crate) fn enter(&mut self, state: &str) {
        match state {
            "not joined" => {
                (1..=2).for_each(|number| self.start(number, false, None));
                self.start(3, false, Some(2));
                let client = Member::start("c1", self.folder.path(), &[]);
                client.join(self.node("dc1"));
                member::wait_for_leader(&client);
                self.client = Some(client);
            }
            "joined" => self.until_linked(),
            "dc4 never had a leader" => {
                self.start(4, false, Some(1));
                self.until_status("s4.dc4", |status| status == 1);
            }
            "dc4 has left" => self.until_status("s4.dc4", |status| status != 1),
            "dc2 hangs" => self.servers[&2].hang(),
            "dc2 is back" => {
                self.node("dc2").process.signal(Signal::CONT);
                self.servers[&1].until_reached("dc2");
            }
            "dc2 is killed" => self.kill(2),
            "dc2 hangs, and gossip has found it" | "dc2 is killed, and gossip has found it" => {
                self.until_status("s2.dc2", |status| status != 1);
            }
            "the primary is killed" | "access control, the primary is killed" => self.kill(1),
            "access control, not joined" => self.start(1, true, None),
            "access control" => {
                self.start(1, true, None);
                (2..=4).for_each(|number| self.start(number, true, Some(1)));
                self.until_linked();
            }
            "access control, the primary hangs" => self.servers[&1].hang(),
            other => panic!("the recording has no state {other:?}"),
        }
    }

    fn start(&mut self, number: u8, guarded: bool, join: Option<u8>) {
        let datacenter = format!("dc{number}");
        let name = format!("s{number}");
        let lan = format!("127.0.{number}.1");
        let wan = format!("127.1.{number}.1");
        let port = free_port();
        let server_port = free_port();
        let leads = guarded || number != 4;
        let mut settings = json!({
            "server": true,
            "bootstrap": leads,
            "primary_datacenter": "dc1",
            "serf_wan": wan,
            "advertise_addr_wan": wan,
            "ports": {"serf_wan": port},
            "translate_wan_addrs": number == 3 && !guarded,
            "retry_join_wan": join.map(|other| &self.servers[&other].wan).as_slice(),
        });
        if guarded {
            let tokens = json!({
                "initial_management": MANAGEMENT,
                "replication": MANAGEMENT,
                "agent_recovery": member::RECOVERY,
            });
            settings["acl"] = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
            settings["tls"] = tls(self.folder.path(), &datacenter, "server");
        }
        let flags = [
            "-datacenter",
            &datacenter,
            "-dns-port",
            "0",
            "-server-port",
            &server_port.to_string(),
        ];
        let member = Member::at(
            &lan,
            Command::new(binaries::control()),
            &name,
            self.folder.path(),
            &flags,
            &settings.to_string(),
        );
        if leads {
            member::wait_for_leader(&member);
        }
        self.addresses.push((
            format!("{lan}:180{number}0"),
            format!("{lan}:{server_port}"),
        ));
        for recorded in [
            format!("180{number}2"),
            format!("190{number}2"),
            "18052".to_owned(),
        ] {
            self.addresses
                .push((format!("{wan}:{recorded}"), format!("{wan}:{port}")));
        }
        self.servers.insert(
            number,
            WanServer {
                member,
                datacenter,
                wan: format!("{wan}:{port}"),
            },
        );
    }

    fn kill(&mut self, number: u8) {
        self.servers
            .get_mut(&number)
            .expect("the server has been started")
            .member
            .process
            .kill();
    }

    fn until_linked(&self) {
        for server in self.servers.values() {
            for other in self.servers.values() {
                server.until_reached(&other.datacenter);
            }
            wait::until_true("the primary's roots", START_LIMIT, || {
                let root = |node: &Member| {
                    node.get("/v1/connect/ca/roots")
                        .map(|roots| roots["ActiveRootID"].clone())
                };
                root(&server.member).is_some_and(|own| Some(own) == root(self.node("dc1")))
            });
        }
    }

    fn until_status(&self, name: &str, is_wanted: fn(u64) -> bool) {
        wait::until_true(&format!("another status of {name}"), START_LIMIT, || {
            let members = self.node("dc1").http.get("/v1/agent/members?wan=1").json();
            let mut members = members.as_array().into_iter().flatten();
            members.any(|member| {
                member["Name"] == name && member["Status"].as_u64().is_some_and(is_wanted)
            })
        });
    }
}
