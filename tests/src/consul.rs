//! A real Consul agent in development mode, on free loopback ports.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use crate::http::Http;
use crate::node::START_LIMIT;
use crate::port::free_port;
use crate::process::Process;
use crate::{tools, wait};

/// The arguments of an agent that keeps its data in memory and contacts no other host.
pub const ARGUMENTS: [&str; 6] = [
    "agent",
    "-dev",
    "-node=n1",
    "-bind=127.0.0.1",
    "-client=127.0.0.1",
    "-hcl=disable_update_check=true",
];

/// A running agent, which is its own server. It is killed when the value is dropped.
#[derive(Debug)]
pub struct Consul {
    /// The process. Its log is on standard output.
    pub process: Process,
    /// The HTTP API.
    pub http: Http,
    command: Command,
}

impl Consul {
    /// Starts an agent, and waits until it takes writes.
    #[must_use]
    pub fn dev() -> Self {
        Self::dev_with(&[])
    }

    /// Starts an agent with further flags, such as `-hcl=…`.
    #[must_use]
    pub fn dev_with(flags: &[&str]) -> Self {
        Self::adjusted(|command| command.args(flags))
    }

    /// Starts an agent with further flags or environment variables.
    #[must_use]
    pub fn adjusted(adjust: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        Self::start(free_port(), adjust)
    }

    /// As [`Self::dev_with`], with this port for the HTTP API.
    #[must_use]
    pub fn at(port: u16, flags: &[&str]) -> Self {
        Self::start(port, |command| command.args(flags))
    }

    fn start(http_port: u16, adjust: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, http_port));
        let mut command = Command::new(tools::CONSUL.program());
        command.args(ARGUMENTS).args([
            "-log-level=info",
            "-dns-port=-1",
            "-grpc-port=-1",
            "-serf-wan-port=-1",
        ]);
        for (name, port) in [
            ("http", address.port()),
            ("server", free_port()),
            ("serf-lan", free_port()),
        ] {
            command.arg(format!("-{name}-port={port}"));
        }
        adjust(&mut command);

        let mut consul = Self {
            process: Process::start(&mut command),
            http: Http::new(address),
            command,
        };
        consul.until_ready();
        consul
    }

    /// Kills the agent, and starts it on the same ports without its data.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process = Process::start(&mut self.command);
        self.until_ready();
    }

    fn until_ready(&mut self) {
        wait::until_true("Consul to elect itself", START_LIMIT, || {
            assert!(
                self.process.is_alive(),
                "Consul has ended: {}",
                self.process.stdout()
            );
            let reply = self
                .http
                .request("GET", "/v1/catalog/nodes?consistent", b"");
            // The first write of the leader registers its node. The index shows it also where a
            // token is needed.
            reply.is_ok_and(|reply| reply.status == 200 && reply.index() > 1)
        });
    }
}
