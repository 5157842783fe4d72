//! Hosts in network namespaces on one switch, with a firewall between any two of them.
//!
//! It needs root, `ip` and `nft`. The test reaches every host, whatever is closed between them. No
//! other machine is reachable through it.

use std::path::Path;
use std::process::Command;

use crate::member::Member;
use crate::namespace::{Namespace, ip};
use crate::network::thread_id;
use crate::process::succeed;
use crate::{binaries, needs};

/// The hosts that fit into a /28 subnet, beside the test.
const HOSTS_MAX: usize = 13;

/// What a firewall drops, without an error for the sender.
#[derive(Debug, Clone, Copy)]
pub enum Closed {
    /// All packets.
    Everything,
    /// Datagrams.
    Udp,
}

/// The switch and its hosts.
#[derive(Debug)]
pub struct Lan {
    switch: Namespace,
    hosts: Vec<Namespace>,
    /// Tells this LAN from those of concurrent tests.
    id: u32,
}

impl Lan {
    /// Creates hosts, which are known by their numbers from 0.
    ///
    /// # Panics
    /// When `ip` fails.
    #[must_use]
    pub fn make(purpose: &str, hosts: usize) -> Lan {
        assert!(hosts <= HOSTS_MAX);
        needs::program("nft");
        let lan = Lan {
            switch: Namespace::make(purpose),
            hosts: (0..hosts).map(|_| Namespace::make(purpose)).collect(),
            id: thread_id(),
        };

        let switch = lan.switch.name();
        run(&format!("-n {switch} link add name hub type bridge"));
        run(&format!("-n {switch} link set hub up"));
        lan.plug_in("", &lan.own_cable(), HOSTS_MAX);
        for (number, host) in lan.hosts.iter().enumerate() {
            lan.plug_in(&format!("-n {}", host.name()), "eth0", number);
            lan.nft(number, "add table inet wall");
            lan.nft(
                number,
                "add chain inet wall input { type filter hook input priority 0; }",
            );
        }
        lan
    }

    /// `place` has the arguments by which `ip` acts in the namespace of the host.
    fn plug_in(&self, place: &str, cable: &str, host: usize) {
        let switch = self.switch.name();
        let address = self.address(host);
        run(&format!(
            "{place} link add {cable} type veth peer name port{host} netns {switch}"
        ));
        run(&format!("{place} addr add {address}/28 dev {cable}"));
        run(&format!("{place} link set {cable} up"));
        run(&format!("-n {switch} link set port{host} master hub up"));
    }

    fn own_cable(&self) -> String {
        format!("cbl{}", self.id)
    }

    /// The IP address of a host.
    #[must_use]
    pub fn address(&self, host: usize) -> String {
        let first = (self.id % 16 * 16) as usize;
        format!("10.214.{}.{}", self.id / 16 % 256, first + host + 1)
    }

    /// Starts a member on a host, with `settings` as its configuration file.
    #[must_use]
    pub fn start(
        &self,
        host: usize,
        name: &str,
        dir: &Path,
        flags: &[&str],
        settings: &str,
    ) -> Member {
        let command = self.hosts[host].inside(&binaries::control());
        Member::at(&self.address(host), command, name, dir, flags, settings)
    }

    /// The namespace of a host, to run other programs in.
    #[must_use]
    pub fn host(&self, host: usize) -> &Namespace {
        &self.hosts[host]
    }

    /// Drops all packets from and to a host, also those of the test, or lets them through again.
    pub fn set_lost(&self, host: usize, is_lost: bool) {
        let switch = self.switch.name();
        let place = if is_lost { "nomaster" } else { "master hub" };
        run(&format!("-n {switch} link set port{host} {place}"));
    }

    /// Drops packets between two hosts, in both directions.
    pub fn close(&self, one: usize, other: usize, closed: Closed) {
        let protocol = match closed {
            Closed::Everything => "",
            Closed::Udp => "meta l4proto udp",
        };
        for (at, from) in [(one, other), (other, one)] {
            let from = self.address(from);
            self.nft(
                at,
                &format!("add rule inet wall input ip saddr {from} {protocol} drop"),
            );
        }
    }

    /// Drops the packets from all hosts to a TCP port of one. Its own connections go on.
    pub fn close_port(&self, host: usize, port: &str) {
        self.nft(
            host,
            &format!("add rule inet wall input tcp dport {port} drop"),
        );
    }

    /// Drops the packets between a host and the others that have one of these ports at either end.
    pub fn cut_off_ports(&self, host: usize, ports: &[u16]) {
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        let ports = ports.join(", ");

        for other in (0..self.hosts.len()).filter(|&other| other != host) {
            for (at, from) in [(host, other), (other, host)] {
                let rule = format!("add rule inet wall input ip saddr {}", self.address(from));
                self.nft(
                    at,
                    &format!(
                        "{rule} th sport {{ {ports} }} drop; {rule} th dport {{ {ports} }} drop"
                    ),
                );
            }
        }
    }

    /// Lets all packets through again.
    pub fn open_all(&self) {
        for host in 0..self.hosts.len() {
            self.nft(host, "flush chain inet wall input");
        }
    }

    fn nft(&self, host: usize, command: &str) {
        let mut nft: Command = self.hosts[host].inside(&needs::program("nft"));
        succeed(nft.arg(command));
    }
}

fn run(arguments: &str) {
    let arguments: Vec<&str> = arguments.split_whitespace().collect();
    ip(&arguments).expect("setting up the network succeeds");
}

impl Drop for Lan {
    fn drop(&mut self) {
        // This fails if creating has failed.
        let _ = ip(&["link", "del", &self.own_cable()]);
    }
}
