//! Consul servers, a Callboard server, and hosts that run the commands of the page about migration.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use callboard_tests::dns::Dns;
use callboard_tests::http::Http;
use callboard_tests::node::MANAGEMENT;
use callboard_tests::port::free_port;
use callboard_tests::{binaries, needs, tools, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::shell::{Session, commands};

pub(super) const LIMIT: Duration = Duration::from_secs(90);

/// The files and ports of an agent of either kind.
pub(super) struct Host {
    pub(super) name: String,
    pub(super) http: Http,
    pub(super) dns: Dns,
    gossip: SocketAddr,
    pub(super) agent: Option<Session>,
    folder: TempDir,
}

impl Host {
    pub(super) fn new(name: &str, tokens: &Value) -> Host {
        Host::at(
            name,
            tokens,
            SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())),
        )
    }

    fn at(name: &str, tokens: &Value, http: SocketAddr) -> Host {
        let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let [dns, gossip] = [(); 2].map(|()| SocketAddr::new(http.ip(), free_port()));
        let config = json!({
            "node_name": name,
            "data_dir": "data",
            "bind_addr": http.ip(),
            "client_addr": http.ip(),
            "disable_update_check": true,
            "ports": {
                "http": http.port(),
                "dns": dns.port(),
                "serf_lan": gossip.port(),
                "server": free_port(),
                "serf_wan": -1,
            },
            "primary_datacenter": "dc1",
            "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
            "dns_config": {"udp_answer_limit": 10},
            "performance": {"raft_multiplier": 2},
        });
        fs::create_dir(folder.path().join("consul.d")).expect("creating a directory succeeds");
        for (file, text) in [
            ("consul.d/agent.json", &*config.to_string()),
            ("consul.token", MANAGEMENT),
        ] {
            fs::write(folder.path().join(file), text).expect("writing a file succeeds");
        }
        let http = Http::new(http).with_token(MANAGEMENT);
        Host {
            name: name.to_owned(),
            http,
            dns: Dns::new(dns),
            gossip,
            agent: None,
            folder,
        }
    }

    pub(super) fn shell(&self, script: &str) -> Session {
        let programs = [binaries::control(), tools::CONSUL.program()];
        let path = programs
            .map(|program| program.parent().expect("a directory").display().to_string())
            .join(":");
        let mut bash = Command::new(needs::program("bash"));
        bash.current_dir(self.folder.path());
        bash.env("CONSUL_HTTP_ADDR", self.http.address.to_string())
            .env("CONSUL_HTTP_TOKEN", MANAGEMENT);
        Session::start(bash, &format!("export PATH='{path}':\"$PATH\"\n{script}"))
    }

    fn is_registered(&self) -> bool {
        let reply = self
            .http
            .request("GET", &format!("/v1/health/node/{}", self.name), b"");
        reply.is_ok_and(|reply| reply.text().contains("Agent alive"))
    }
}

pub(super) struct Stage {
    pub(super) consul: Host,
    pub(super) callboard: Host,
    /// Further Consul servers. The bridge is given the address of the first.
    pub(super) others: Vec<Host>,
    page: String,
}

impl Stage {
    pub(super) fn new() -> Stage {
        let [consul, callboard] =
            [("consul", ""), ("callboard", "-grpc-tls-port -1")].map(|(program, flags)| {
                let mut host = Host::new(
                    &format!("{program}-1"),
                    &json!({"master": MANAGEMENT, "agent": MANAGEMENT}),
                );
                host.agent = Some(host.shell(&format!(
                    "exec {program} agent -config-dir consul.d -server -bootstrap {flags}"
                )));
                host
            });
        wait::until_true("both servers in their catalogs", LIMIT, || {
            consul.is_registered() && callboard.is_registered()
        });
        let page = fs::read_to_string(binaries::workspace().join("control/docs/migrate.md"))
            .expect("the page exists");
        Stage {
            consul,
            callboard,
            others: Vec::new(),
            page: page.replace(":9510", ":0"),
        }
    }

    /// Gives Consul two more servers, with the same HTTP port on other addresses.
    pub(super) fn add_servers(&mut self) {
        let first = self.consul.http;
        first.put_json(
            "/v1/operator/autopilot/configuration",
            &json!({
                "ServerStabilizationTime": "1s",
                "LastContactThreshold": "5s",
                "MaxTrailingLogs": 250,
            }),
        );
        for number in [2, 3] {
            let address = SocketAddr::from(([127, 0, 0, number], first.address.port()));
            let mut host = Host::at(
                &format!("consul-{number}"),
                &json!({"agent": MANAGEMENT}),
                address,
            );
            host.agent = Some(host.shell(&format!(
                "exec consul agent -config-dir consul.d -server -retry-join {}",
                self.consul.gossip
            )));
            self.others.push(host);
        }
        wait::until_true("three voters", LIMIT, || {
            first
                .get("/v1/operator/raft/configuration")
                .text()
                .matches(r#""Voter":true"#)
                .count()
                == 3
        });
    }

    /// Starts the command of the page that begins with these words.
    pub(super) fn start(&self, at: &Host, words: &str, node: &str) -> Session {
        let command = commands(&self.page)
            .into_iter()
            .find(|block| block.starts_with(words))
            .expect("the page has it");
        let consul = self.others.first().unwrap_or(&self.consul).http.address;
        let [old, new] = [self.consul.gossip, self.callboard.gossip];
        at.shell(&format!(
            "CONSUL={consul} CONSUL_SERVER={old} CALLBOARD_SERVER={new} NODE={node}\nexec \
             {command}"
        ))
    }

    #[track_caller]
    pub(super) fn run(&self, at: &Host, words: &str, node: &str) {
        let mut session = self.start(at, words, node);
        assert!(
            session.0.wait(LIMIT).success(),
            "{words}: {}{}",
            session.0.stdout(),
            session.0.stderr()
        );
    }

    #[track_caller]
    pub(super) fn bridge(&self, command: &str) {
        self.run(&self.callboard, &format!("callboard bridge {command}"), "");
    }

    /// Replaces the agent of a host. Without a command to leave, the old one is killed.
    pub(super) fn replace(&self, host: &mut Host, leave: Option<&str>, start: &str) {
        self.run(&self.callboard, "callboard bridge move", &host.name);
        let mut old = host.agent.take().expect("an agent runs");
        if let Some(leave) = leave {
            self.run(host, leave, "");
            old.0.wait(LIMIT);
        } else {
            old.0.kill();
        }
        self.start_agent(host, start);
    }

    /// Starts a client agent. One of Consul 1.7.3 can crash in a race of its own start, and is then
    /// started again.
    pub(super) fn start_agent(&self, host: &mut Host, words: &str) {
        let mut agent = self.start(host, words, "");
        wait::until_true(&format!("{} in the catalog", host.name), LIMIT, || {
            if !agent.0.is_alive() && agent.0.stderr().contains("monitorACLMode") {
                agent = self.start(host, words, "");
            }
            host.is_registered()
        });
        host.agent = Some(agent);
    }

    pub(super) fn sides(&self) -> [Http; 2] {
        [self.consul.http, self.callboard.http]
    }

    pub(super) fn until_moves_end(&self) {
        wait::until_true("the stand-ins to end", LIMIT, || {
            self.sides().iter().all(|side| {
                !side
                    .get("/v1/catalog/nodes")
                    .ok()
                    .text()
                    .contains("-moving")
            })
        });
    }
}
