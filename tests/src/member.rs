//! A member of a cluster: a control node started as test suites of Consul clients do it.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::binaries;
use crate::http::Http;
use crate::node::addresses;
use crate::process::Process;
use crate::wait;

/// The time limit of a wait; only a hang reaches it.
pub const LONG: Duration = Duration::from_secs(30);
/// The `agent_recovery` token of a member whose access control denies by default.
pub const RECOVERY: &str = "recovery";

/// The key of a member that is not on loopback, unless its settings mention `encrypt`.
pub const GOSSIP_KEY: &str = "ICEiIyQlJicoKSorLC0uLw==";

/// A member on its own loopback ports.
#[derive(Debug)]
pub struct Member {
    /// The process.
    pub process: Process,
    /// The HTTP API.
    pub http: Http,
    /// The address of its DNS server, if it has one.
    pub dns: Option<SocketAddr>,
    /// The address of its gossip.
    pub gossip: String,
    /// The node name.
    pub name: String,
    command: Command,
}

impl Member {
    /// Starts a member; the flags determine its role.
    #[must_use]
    pub fn start(name: &str, dir: &Path, flags: &[&str]) -> Member {
        Member::configured(name, dir, flags, r#"{"ui_config": {"enabled": true}}"#)
    }

    /// The same with another configuration.
    #[must_use]
    pub fn configured(name: &str, dir: &Path, flags: &[&str], settings: &str) -> Member {
        Member::at(
            "127.0.0.1",
            Command::new(binaries::control()),
            name,
            dir,
            flags,
            settings,
        )
    }

    /// Starts a member that listens at `address`, with `settings` as its configuration file and its
    /// files in `dir`. `command` must run the `callboard` binary where that address exists.
    ///
    /// # Panics
    /// When the member does not start.
    #[must_use]
    pub fn at(
        address: &str,
        mut command: Command,
        name: &str,
        dir: &Path,
        flags: &[&str],
        settings: &str,
    ) -> Member {
        let config = dir.join(format!("{name}.json"));
        std::fs::write(&config, settings).expect("writing the configuration succeeds");

        command
            .arg("agent")
            .args(["-bind", address, "-client", address])
            .args(["-node", name, "-datacenter", "dc1"])
            .arg("-data-dir")
            .arg(dir.join(name))
            .arg("-config-file")
            .arg(config)
            .arg("-pid-file")
            .arg(dir.join(format!("{name}.pid")));

        // Port 0 takes a free one, and -1 turns the listener off.
        command.args(["-http-port", "0", "-dns-port", "-1"]).args([
            "-server-port",
            "0",
            "-serf-lan-port",
            "0",
        ]);
        // A WAN port in `settings` must count, and the flag would override it.
        if !settings.contains("serf_wan") {
            command.args(["-serf-wan-port", "0"]);
        }
        // A node that other hosts reach needs a secret.
        let is_local = address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if !is_local && !settings.contains("encrypt") {
            command.args(["-encrypt", GOSSIP_KEY]);
        }
        // The flags of the test come last, so that they override the ones above.
        command.args(flags);

        let (process, http, dns, gossip) = run(&mut command);
        Member {
            process,
            http,
            dns,
            gossip,
            name: name.to_owned(),
            command,
        }
    }

    /// Kills the process with SIGKILL and starts it again on the same data directory. Its ports
    /// change, unless it was started [`with_fixed_ports`](crate::port::with_fixed_ports).
    pub fn restart(&mut self) {
        self.process.kill();
        (self.process, self.http, self.dns, self.gossip) = run(&mut self.command);
    }

    /// Kills the process and starts it again on the same data directory, which it must refuse.
    /// Returns its log.
    ///
    /// # Panics
    /// When the process goes on or ends without an error.
    pub fn refused_restart(&mut self) -> String {
        self.process.kill();
        self.process = Process::start(&mut self.command);
        assert!(
            !self.process.wait(LONG).success(),
            "{}",
            self.process.stderr()
        );
        self.process.stderr()
    }

    /// Joins the cluster of another member.
    ///
    /// # Panics
    /// When this fails.
    pub fn join(&self, other: &Member) {
        self.put(&format!("/v1/agent/join/{}", other.gossip), b"");
    }

    /// The member list of this member: name and status.
    ///
    /// # Panics
    /// When the request fails.
    #[must_use]
    pub fn members(&self) -> Vec<(String, u64)> {
        let members = self.http.get("/v1/agent/members").ok().json();
        let row = |member: &Value| {
            (
                text(&member["Name"]),
                member["Status"].as_u64().expect("a number"),
            )
        };
        members
            .as_array()
            .expect("an array")
            .iter()
            .map(row)
            .collect()
    }

    /// Whether it responds, and says that it is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.get("/v1/agent/self")
            .is_some_and(|own| own["Stats"]["consul"]["leader"] == "true")
    }

    /// Sends a PUT request.
    ///
    /// # Panics
    /// When it does not succeed.
    pub fn put(&self, path: &str, body: &[u8]) -> Value {
        let reply = self.http.put(path, body).ok();
        if reply.body.is_empty() {
            Value::Null
        } else {
            reply.json()
        }
    }

    /// The content at a path; `None` unless the status is 200.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<Value> {
        let reply = self.http.request("GET", path, b"").ok()?;
        (reply.status == 200).then(|| reply.json())
    }
}

/// Starts the process and reads its addresses.
fn run(command: &mut Command) -> (Process, Http, Option<SocketAddr>, String) {
    let process = Process::start(command);
    let addresses = addresses(&process);
    let http = Http::new(addresses.http);
    let own = own_data(&http);
    let member = &own["Member"];
    let gossip = format!(
        "{}:{}",
        member["Addr"].as_str().expect("an address"),
        member["Port"]
    );
    (process, http, addresses.dns, gossip)
}

/// Reads `/v1/agent/self`. In a cluster with access control, a client agent allows nothing until it
/// knows the leader's rules.
fn own_data(http: &Http) -> Value {
    let permitted = || {
        [*http, http.with_token(RECOVERY)]
            .iter()
            .map(|http| http.get("/v1/agent/self"))
            .find(|reply| reply.status != 403)
    };
    wait::until("the permission to read the agent", LONG, permitted)
        .ok()
        .json()
}

/// A JSON string.
///
/// # Panics
/// When the value is not a string.
#[must_use]
pub fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// Starts a server that forms a cluster alone, and waits until it leads.
#[must_use]
pub fn bootstrapped(name: &str, dir: &Path) -> Member {
    let member = Member::start(name, dir, &["-bootstrap", "-server"]);
    wait_for_leader(&member);
    member
}

/// Waits until a member knows a leader.
///
/// # Panics
/// When this takes too long.
pub fn wait_for_leader(member: &Member) {
    _ = leader_of(member);
}

/// Waits until a member knows a leader, and returns its address.
///
/// # Panics
/// When this takes too long.
#[must_use]
pub fn leader_of(member: &Member) -> String {
    wait::until("a leader", LONG, || {
        let leader = text(&member.get("/v1/status/leader")?);
        (!leader.is_empty()).then_some(leader)
    })
}

/// Whether a report of autopilot shows this many healthy voters, of which a minority may fail. A
/// server is listed as a voter as soon as its promotion begins; until that is committed, the
/// cluster also needs a majority of the former voters.
#[must_use]
pub fn has_settled_voters(health: &Value, count: usize) -> bool {
    let rows = health["Servers"].as_array().into_iter().flatten();
    rows.filter(|row| row["Voter"] == true && row["Healthy"] == true)
        .count()
        == count
        && health["FailureTolerance"] == (count - 1) / 2
}

/// Waits until all of the servers are healthy voters, and a minority of them may fail.
///
/// # Panics
/// When this takes too long.
pub fn wait_for_voters(servers: &[Member]) {
    wait::until_true("all servers to vote", 2 * LONG, || {
        let mut reports = servers
            .iter()
            .filter_map(|server| server.get("/v1/operator/autopilot/health"));
        reports.any(|health| has_settled_voters(&health, servers.len()))
    });
}
