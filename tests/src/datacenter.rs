//! Linked datacenters on loopback.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::member::{self, Member};
use crate::node::START_LIMIT;
use crate::port::free_port;
use crate::process::succeed;
use crate::{binaries, wait};

/// A server with a port for links. It keeps its ports when it restarts, except that of DNS.
#[derive(Debug)]
pub struct WanServer {
    /// The node.
    pub member: Member,
    /// The name of its datacenter.
    pub datacenter: String,
    /// The address of its port for links.
    pub wan: String,
}

impl WanServer {
    /// Starts the only server of a datacenter, named `DATACENTER-1`, and waits until it leads.
    #[must_use]
    pub fn alone(datacenter: &str, folder: &Path, settings: &Value) -> Self {
        let server = Self::start(
            datacenter,
            &format!("{datacenter}-1"),
            folder,
            &["-bootstrap"],
            settings,
        );
        member::wait_for_leader(&server.member);
        server
    }

    /// Starts a server.
    #[must_use]
    pub fn start(
        datacenter: &str,
        name: &str,
        folder: &Path,
        flags: &[&str],
        settings: &Value,
    ) -> Self {
        let [wan, http, rpc, gossip] = [(); 4].map(|()| free_port().to_string());
        let ports = [
            "-serf-wan-port",
            &wan,
            "-http-port",
            &http,
            "-server-port",
            &rpc,
            "-serf-lan-port",
            &gossip,
        ];
        let flags = [
            &["-server", "-datacenter", datacenter, "-dns-port", "0"],
            &ports[..],
            flags,
        ]
        .concat();

        let member = Member::configured(name, folder, &flags, &settings.to_string());
        Self {
            member,
            datacenter: datacenter.to_owned(),
            wan: format!("127.0.0.1:{wan}"),
        }
    }

    /// Links the two datacenters, and waits until each reaches the other.
    pub fn link(&self, other: &Self) {
        let _ = self
            .member
            .http
            .put(&format!("/v1/agent/join/{}?wan=1", other.wan), "")
            .ok();
        self.until_reached(&other.datacenter);
        other.until_reached(&self.datacenter);
    }

    /// Stops the process with SIGSTOP, and waits until none of its threads runs.
    pub fn hang(&self) {
        self.member.process.signal(rustix::process::Signal::STOP);
        wait::until_true("the process to stop", START_LIMIT, || {
            self.member.process.is_stopped()
        });
    }

    /// Waits until this server reaches a datacenter that has a leader.
    pub fn until_reached(&self, datacenter: &str) {
        wait::until_true(
            &format!("a link from {} to {datacenter}", self.member.name),
            START_LIMIT,
            || {
                self.member
                    .http
                    .get(&format!("/v1/catalog/nodes?dc={datacenter}"))
                    .status
                    == 200
            },
        );
    }
}

/// Returns the setting `tls` for a `server` or a `client` of a datacenter. All certificates in the
/// directory have one CA.
#[must_use]
pub fn tls(folder: &Path, datacenter: &str, role: &str) -> Value {
    let run = |line: &str| {
        succeed(
            Command::new(binaries::control())
                .current_dir(folder)
                .args(line.split(' ')),
        )
    };

    let ca = folder.join("consul-agent-ca.pem");
    let stem = format!("{datacenter}-{role}-consul-0");
    if !ca.exists() {
        run("tls ca create");
    }
    run(&format!("tls cert create -{role} -dc {datacenter}"));
    json!({
        "internal_rpc": {
            "ca_file": ca,
            "cert_file": folder.join(format!("{stem}.pem")),
            "key_file": folder.join(format!("{stem}-key.pem")),
            "verify_incoming": true,
            "verify_outgoing": true,
            "verify_server_hostname": true,
        },
    })
}
