//! The control nodes of a world, one on each host, and their outage. Callboard and Consul take the
//! same flags.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::lan::Lan;
use callboard_tests::member::{GOSSIP_KEY, LONG};
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools, wait};
use rustix::process::Signal;
use serde_json::Value;

use super::world::{Fault, HOSTS, Outage, Registry, Victim, World};

/// The default ports of RPC and gossip.
const PORTS_BETWEEN_NODES: [u16; 2] = [8300, 8301];

pub(super) struct Nodes(Vec<Node>);

struct Node {
    command: Command,
    process: Process,
    http: Http,
}

/// The HTTP API of the node on the host with this address.
pub(super) fn api(address: &str) -> Http {
    Http::new(format!("{address}:8500").parse().unwrap())
}

impl Nodes {
    /// Returns when every node is in the catalog.
    pub(super) fn start(world: &World, lan: &Lan, directory: &Path) -> Self {
        let nodes = Self(
            (0..HOSTS)
                .map(|host| Node::start(world, lan, host, directory))
                .collect(),
        );
        nodes.wait_for_rows("/v1/catalog/nodes", HOSTS);
        nodes
    }

    /// Waits until a list of the API has this many rows at every node.
    pub(super) fn wait_for_rows(&self, path: &str, count: usize) {
        for node in &self.0 {
            wait::until_true(&format!("{count} rows in {path}"), 2 * LONG, || {
                let rows = node.get(path);
                rows.is_some_and(|rows| rows.as_array().map(Vec::len) == Some(count))
            });
        }
    }

    /// Takes a node away, and brings it back at the end of the outage.
    pub(super) fn suffer(&mut self, outage: Outage, lan: &Lan) {
        let host = match outage.node {
            Victim::OnHost(host) => host,
            Victim::Leader => self.leader(),
        };
        let node = &mut self.0[host];

        match outage.fault {
            Fault::Stopped => node.process.terminate(),
            Fault::Killed => node.process.kill(),
            Fault::Paused => node.process.signal(Signal::STOP),
            Fault::CutOff => lan.cut_off_ports(host, &PORTS_BETWEEN_NODES),
        }
        std::thread::sleep(Duration::from_millis(outage.for_ms));

        match outage.fault {
            Fault::Stopped | Fault::Killed => {
                node.process.wait(LONG);
                node.process = Process::start(&mut node.command);
            }
            Fault::Paused => node.process.signal(Signal::CONT),
            Fault::CutOff => lan.open_all(),
        }
    }

    fn leader(&self) -> usize {
        wait::until("a leader", LONG, || {
            let leader = self.0[0].get("/v1/status/leader")?;
            let (address, _port) = leader.as_str()?.split_once(':')?;
            (self.0.iter()).position(|node| node.http.address.ip().to_string() == address)
        })
    }
}

impl Node {
    fn start(world: &World, lan: &Lan, host: usize, directory: &Path) -> Self {
        let program = match world.registry {
            Registry::Callboard => binaries::control(),
            Registry::Consul => tools::CONSUL.program(),
        };
        let address = lan.address(host);
        let name = format!("n{host}");

        let mut command = lan.host(host).inside(&program);
        command
            .args(["agent", "-node", &name, "-bind", &address])
            .args(["-client", &format!("127.0.0.1 {address}")])
            .args(["-encrypt", GOSSIP_KEY, "-retry-interval", "1s", "-data-dir"])
            .arg(directory.join(&name));
        // Consul's default. With less, debug builds on a busy machine may not finish an election.
        command.args(["-hcl", "performance { raft_multiplier = 5 }"]);
        if world.registry == Registry::Consul {
            command.arg("-hcl=disable_update_check=true");
        }
        if host < world.servers {
            command.args(["-server", "-bootstrap-expect", &world.servers.to_string()]);
        }
        for server in (0..world.servers).filter(|&server| server != host) {
            command.args(["-retry-join", &lan.address(server)]);
        }

        Self {
            process: Process::start(&mut command),
            command,
            http: api(&address),
        }
    }

    /// The content at a path; `None` unless the status is 200.
    fn get(&self, path: &str) -> Option<Value> {
        let reply = self.http.request("GET", path, b"").ok()?;
        (reply.status == 200).then(|| reply.json())
    }
}
