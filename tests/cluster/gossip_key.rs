//! The gossip key as the only secret between nodes.

use std::process::Command;
use std::thread;

use callboard_tests::binaries;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, text, wait_for_leader, wait_for_voters};
use callboard_tests::process::Process;
use callboard_tests::stop::Stop;
use callboard_tests::wait;
use serde_json::json;

const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";
const NEW_KEY: &str = "EBESExQVFhcYGRobHB0eHw==";
/// The status of a member that is alive.
const ALIVE: u64 = 1;

fn refusal(flags: &str, variables: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut agent = Command::new(binaries::control());
    agent
        .arg("agent")
        .arg("-data-dir")
        .arg(dir.path())
        .envs(variables.iter().copied());
    let mut process = Process::start(agent.args(flags.split(' ')));
    assert!(!process.wait(LONG).success(), "{flags}");
    process.stderr()
}

#[test]
fn a_node_that_strangers_could_use_does_not_start() {
    let key_in = |text: &str| {
        text.split_once("encrypt = \"")
            .map(|(_, rest)| rest[..44].to_owned())
    };
    let [one, other] = [&[][..], &[("CALLBOARD_INSECURE", "")]]
        .map(|variables| refusal("-server -bootstrap-expect 3 -bind 0.0.0.0", variables));
    assert!(key_in(&one).is_some_and(|key| key.ends_with('=')), "{one}");
    assert!(
        key_in(&other).is_some() && key_in(&one) != key_in(&other),
        "{other}"
    );

    for (flags, cause) in [
        ("-single", "CALLBOARD_MANAGEMENT_TOKEN"),
        (
            "-bind 127.0.0.1 -hcl acl{enabled=true}",
            "acl.default_policy",
        ),
        (
            "-bind 127.0.0.1 -hcl serf_wan_allowed_cidrs=[\"10.0.0.0/8\"]",
            "firewall",
        ),
    ] {
        let said = refusal(flags, &[]);
        assert!(said.contains(cause), "{said}");
    }
}

#[test]
fn the_key_closes_the_port_between_nodes_and_can_be_rotated_under_load() {
    let dir = tempfile::tempdir().unwrap();
    let settings = json!({"encrypt": KEY}).to_string();
    let start = |name, flags: &[&str]| Member::configured(name, dir.path(), flags, &settings);
    let servers =
        ["s1", "s2", "s3"].map(|name| start(name, &["-server", "-bootstrap-expect", "3"]));
    let agent = start("agent", &[]);
    for member in servers[1..].iter().chain([&agent]) {
        member.join(&servers[0]);
    }
    wait_for_voters(&servers);
    wait_for_leader(&agent);
    agent.put("/v1/kv/a", b"kept");

    for member in &servers {
        let port = text(&member.get("/v1/agent/self").unwrap()["Member"]["Tags"]["port"]);
        let stranger = Http::new(([127, 0, 0, 1], port.parse().unwrap()).into());
        assert!(
            stranger
                .request("DELETE", "/internal/http/v1/kv/a", b"")
                .is_err()
        );
    }

    // A change of keys reaches only the members that the agent knows to be alive.
    wait::until_true("the agent to know all members", LONG, || {
        let members = agent.members().into_iter();
        members.filter(|(_, status)| *status == ALIVE).count() == servers.len() + 1
    });

    let stop = Stop::default();
    let through_agent = agent.http;
    thread::scope(|scope| {
        let _running = stop.guard();
        scope.spawn(|| {
            while !stop.is_set() {
                let _ = through_agent.put("/v1/kv/load", "x").ok();
            }
        });

        for (method, key) in [("POST", NEW_KEY), ("PUT", NEW_KEY), ("DELETE", KEY)] {
            let body = json!({"Key": key}).to_string();
            let reply = agent
                .http
                .request(method, "/v1/operator/keyring", body.as_bytes());
            let _ = reply.unwrap().ok();
            for server in &servers {
                server.put("/v1/kv/between", b"x");
            }
        }
    });
    assert_eq!(agent.http.get("/v1/kv/a?raw&consistent").text(), "kept");
}
