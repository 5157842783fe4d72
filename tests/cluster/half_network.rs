//! Cuts between some hosts, which last while the others stay connected. The nodes use TLS, gossip
//! encryption and access control, which the simulator lacks.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::lan::{Closed, Lan};
use callboard_tests::member::{LONG, Member, RECOVERY, has_settled_voters, text};
use callboard_tests::process::Process;
use callboard_tests::{binaries, problems, tls, wait};
use serde_json::{Value, json};

const ROOT: &str = "00000000-0000-0000-0000-00000000000a";
/// The SDK's default.
const TTL: Duration = Duration::from_secs(10);

/// Servers and a client agent, each on a host of its own. The agent is the last.
struct Stage {
    nodes: Vec<Member>,
    lan: Lan,
}

impl Stage {
    fn open(dir: &Path, servers: usize) -> Stage {
        let lan = Lan::make("half", servers + 1);
        tls::certificates(dir);
        let expect = format!("-bootstrap-expect={servers}");

        let mut nodes: Vec<Member> = Vec::new();
        for host in 0..=servers {
            let (name, role, mut flags) = if host < servers {
                (format!("s{host}"), "server", vec!["-server", &expect])
            } else {
                ("agent".to_owned(), "client", Vec::new())
            };
            let first = nodes.first().map(|first| first.gossip.clone());
            flags.extend(first.iter().flat_map(|first| ["-retry-join", first]));
            nodes.push(lan.start(host, &name, dir, &flags, &settings(dir, role)));
        }

        let stage = Stage { nodes, lan };
        wait::until_true("all servers to vote", 2 * LONG, || {
            let health = stage.api(0).get("/v1/operator/autopilot/health");
            health.status == 200 && has_settled_voters(&health.json(), servers)
        });
        stage.until_written(servers);
        stage
    }

    fn api(&self, host: usize) -> Http {
        self.nodes[host].http.with_token(ROOT)
    }

    fn agent(&self) -> usize {
        self.nodes.len() - 1
    }

    /// The hosts of the servers, that of the leader first.
    fn servers(&self) -> Vec<usize> {
        let leader = wait::until("a leader", LONG, || {
            let leader = text(&self.api(0).get("/v1/status/leader").json());
            let (address, _port) = leader.split_once(':')?;
            (0..self.agent()).find(|host| self.lan.address(*host) == address)
        });
        let mut servers: Vec<usize> = (0..self.agent()).collect();
        servers.swap(0, leader);
        servers
    }

    fn until_written(&self, host: usize) {
        wait::until_true("a write", LONG, || {
            self.api(host).put("/v1/kv/written", "x").status == 200
        });
    }

    /// The nodes on which a service passes, by the catalog of a host.
    fn passing(&self, host: usize, service: &str) -> Vec<String> {
        let path = format!("/v1/health/service/{service}?passing&stale");
        let rows = self.api(host).get(&path).ok().json();
        let node = |row: &Value| text(&row["Node"]["Node"]);
        rows.as_array().expect("a list").iter().map(node).collect()
    }
}

fn settings(dir: &Path, role: &str) -> String {
    let file = |name: &str| dir.join(name).display().to_string();
    json!({
        "encrypt": "QUFBQUFBQUFBQUFBQUFBQQ==",
        "tls": {"internal_rpc": {
            "ca_file": file("consul-agent-ca.pem"),
            "cert_file": file(&format!("dc1-{role}-consul-0.pem")),
            "key_file": file(&format!("dc1-{role}-consul-0-key.pem")),
            "verify_incoming": true,
            "verify_server_hostname": true,
        }},
        "acl": {
            "enabled": true,
            "default_policy": "deny",
            "tokens": {"initial_management": ROOT, "agent_recovery": RECOVERY},
        },
    })
    .to_string()
}

/// Registers a service as Consul's clients do, which know one node.
fn register(node: Http, name: &str) {
    let check = json!({"TTL": format!("{TTL:?}"), "Status": "passing"});
    let service = json!({"Name": name, "Check": check});
    _ = node.put_json("/v1/agent/service/register", &service).ok();
}

/// Calls `look` for twice the TTL, with heartbeats for a service of [`register`].
fn for_two_ttls(node: Http, service: &str, mut look: impl FnMut()) {
    let end = Instant::now() + 2 * TTL;
    while Instant::now() < end {
        let path = format!("/v1/agent/check/pass/service:{service}?note=fine");
        _ = node.put(&path, "").ok();
        look();
        std::thread::sleep(TTL / 20);
    }
}

#[test]
#[ignore = "needs root, ip and nft"]
fn instances_stay_passing_when_their_server_loses_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let stage = Stage::open(dir.path(), 3);
    let [leader, follower, third] = stage.servers()[..] else {
        unreachable!()
    };

    // With an id of its own, the sidecar has no early reason to try another server.
    let backend = Backend::start("fine");
    let list = [follower, leader, third].map(|host| stage.api(host).address.to_string());
    let _sidecar = Process::start(
        Command::new(binaries::sidecar())
            .args([
                "--service",
                "with-sidecar",
                "--id",
                "one",
                "--address",
                "127.0.0.1",
                "--port",
            ])
            .arg(backend.address.port().to_string())
            .env("CALLBOARD_HTTP_ADDR", list.join(","))
            .env("CALLBOARD_HTTP_TOKEN", ROOT),
    );
    register(stage.api(follower), "plain");
    let at_follower = [stage.nodes[follower].name.clone()];
    wait::until_true("both instances", LONG, || {
        let is_there = |service: &&str| stage.passing(third, service) == at_follower;
        ["with-sidecar", "plain"].iter().all(is_there)
    });

    stage.lan.close(follower, leader, Closed::Everything);
    for_two_ttls(stage.api(follower), "plain", || {
        for service in ["with-sidecar", "plain"] {
            assert_ne!(stage.passing(third, service), [""; 0], "{service}");
        }
    });
    wait::until_true("the sidecar to move", LONG, || {
        let nodes = stage.passing(third, "with-sidecar");
        nodes.len() == 1 && nodes != at_follower
    });

    let reply = stage.api(follower).get("/v1/agent/self");
    assert_eq!(reply.header("X-Callboard-No-Leader"), Some("true"));
    _ = problems::until_listed(stage.api(follower), "leader", "cut off from the leader");
    _ = problems::until_listed(stage.api(third), "quorum", "2 of 3 voters");

    stage.lan.open_all();
    stage.until_written(follower);
    let reply = stage.api(follower).get("/v1/agent/self");
    assert_eq!(reply.header("X-Callboard-No-Leader"), None);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn an_agent_that_loses_the_leader_writes_through_another_server() {
    let dir = tempfile::tempdir().unwrap();
    let stage = Stage::open(dir.path(), 3);
    let agent = stage.agent();
    let leader = stage.servers()[0];
    register(stage.api(agent), "plain");

    stage.lan.close(agent, leader, Closed::Everything);
    for_two_ttls(stage.api(agent), "plain", || {
        assert_eq!(stage.passing(leader, "plain"), ["agent"]);
    });
    stage.until_written(agent);
    register(stage.api(agent), "later");
    wait::until_true("the new instance", LONG, || {
        stage.passing(leader, "later") == ["agent"]
    });

    let anonymous = stage.nodes[agent].http;
    assert_eq!(anonymous.put("/v1/kv/written", "y").status, 403);
    let quorum = anonymous.get("/v1/status/quorum").ok().json();
    assert_eq!(quorum["Voters"][0]["Node"], "", "names need a permission");
}

/// Closes the port between nodes at the leader.
fn make_deaf(stage: &Stage, leader: usize) {
    let address = text(&stage.api(leader).get("/v1/status/leader").json());
    let (_, port) = address.split_once(':').expect("it has a port");
    stage.lan.close_port(leader, port);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_leader_that_no_server_reaches_hands_over_and_expires_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let stage = Stage::open(dir.path(), 3);
    let servers = stage.servers();
    let follower = servers[1];
    register(stage.api(follower), "plain");
    wait::until_true("the instance", LONG, || {
        !stage.passing(follower, "plain").is_empty()
    });

    make_deaf(&stage, servers[0]);
    for_two_ttls(stage.api(follower), "plain", || {
        assert_ne!(stage.passing(follower, "plain"), [""; 0]);
    });
    stage.until_written(follower);
    stage.until_written(stage.agent());
    _ = problems::until_listed(stage.api(follower), "quorum", "2 of 3 voters");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn such_a_leader_without_a_successor_stays_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let mut stage = Stage::open(dir.path(), 3);
    let servers = stage.servers();
    stage.nodes[servers[2]].process.kill();
    register(stage.api(servers[0]), "silent");

    make_deaf(&stage, servers[0]);
    let leader = stage.api(servers[0]);
    _ = problems::until_listed(leader, "leader", "no other server can connect");
    let end = Instant::now() + TTL + TTL / 5;
    while Instant::now() < end {
        assert_ne!(stage.passing(servers[0], "silent"), [""; 0]);
        std::thread::sleep(TTL / 20);
    }
    stage.until_written(servers[0]);

    stage.lan.open_all();
    wait::until_true("the silent instance to expire", LONG, || {
        stage.passing(servers[0], "silent").is_empty()
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn an_agent_without_udp_stays_alive_and_names_the_port() {
    let dir = tempfile::tempdir().unwrap();
    let stage = Stage::open(dir.path(), 3);
    let agent = stage.agent();
    register(stage.api(agent), "plain");

    for server in 0..agent {
        stage.lan.close(agent, server, Closed::Udp);
    }
    for_two_ttls(stage.api(agent), "plain", || {
        assert_eq!(stage.passing(0, "plain"), ["agent"]);
        assert_eq!(stage.passing(0, "consul").len(), 3);
    });

    let (_, port) = stage.nodes[agent].gossip.split_once(':').unwrap();
    let warning = problems::until_listed(stage.api(0), "udp_closed", &format!("port {port} (UDP)"));
    assert_eq!(
        (&warning["Node"], &warning["Severity"]),
        (&json!("agent"), &json!("warning"))
    );

    stage.lan.open_all();
    wait::until_true("the warning to end", LONG, || {
        problems::listed(stage.api(0), "udp_closed").is_none()
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
#[allow(clippy::print_stdout, reason = "the test reports a figure")]
fn three_of_five_servers_replace_a_leader_that_reaches_only_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut stage = Stage::open(dir.path(), 5);
    let [leader, dead, _reached, one, other] = stage.servers()[..] else {
        unreachable!()
    };
    stage.nodes[dead].process.kill();

    stage.lan.close(leader, one, Closed::Everything);
    stage.lan.close(leader, other, Closed::Everything);
    let cut = Instant::now();
    stage.until_written(one);
    println!("writes succeeded again after {:.1?}", cut.elapsed());
}
