//! The second day of a cluster: stops, fewer servers, token files, the initial token and the gossip
//! key. `install::week` has most of them together under calls.

use std::fs;
use std::time::Duration;

use callboard_tests::member::{Member, bootstrapped, wait_for_leader, wait_for_voters};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::wait;
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(60);
const SERVER: &[&str] = &["-server", "-bootstrap"];

#[test]
fn a_stopped_client_agent_ends_its_waits_and_leaves_only_when_it_stays_away() {
    let dir = tempfile::tempdir().unwrap();
    let server = bootstrapped("s1", dir.path());
    let mut agent = Member::start("c1", dir.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    agent.put("/v1/agent/service/register", br#"{"Name": "web"}"#);
    let is_listed = || server.http.get("/v1/catalog/service/web").json() != json!([]);
    wait::until_true("the service", LIMIT, is_listed);
    let waits = ["/v1/kv/a", "/v1/discovery-chain/web"].map(|path| {
        let index = agent.http.get(path).index();
        std::thread::spawn(move || {
            agent
                .http
                .request("GET", &format!("{path}?index={index}"), b"")
                .unwrap()
                .status
        })
    });
    wait::until_true("both waits", LIMIT, || {
        server
            .http
            .get("/metrics")
            .text()
            .contains("watch_waiters 2\n")
    });
    agent.process.terminate();
    assert!(agent.process.wait(LIMIT).success() && is_listed());
    assert_eq!(waits.map(|wait| wait.join().unwrap() / 100), [5, 5]);
    wait::until_true("the agent to have left", LIMIT, || {
        !is_listed() && server.members().contains(&("c1".into(), 3))
    });
}

#[test]
fn a_server_is_ready_only_as_a_voter() {
    let dir = tempfile::tempdir().unwrap();
    let first = Member::configured(
        "s1",
        dir.path(),
        SERVER,
        r#"{"autopilot": {"server_stabilization_time": "1h"}}"#,
    );
    let second = Member::start("s2", dir.path(), &["-server"]);
    second.join(&first);
    wait::until_true("the reason", LIMIT, || {
        second
            .http
            .get("/v1/status/ready")
            .text()
            .contains("not a voter yet")
    });
}

#[test]
fn a_deleted_initial_token_stays_deleted_and_a_changed_one_is_created() {
    let dir = tempfile::tempdir().unwrap();
    let start = |secret: &str| {
        let settings = json!({"acl": {"enabled": true, "default_policy": "allow", "tokens": {"initial_management": secret}}});
        Member::configured("s1", dir.path(), SERVER, &settings.to_string())
    };
    let own = |server: &Member, secret| server.http.with_token(secret).get("/v1/acl/token/self");
    for secret in ["first", "second"] {
        let mut server = start(secret);
        wait::until_true("the token", LIMIT, || own(&server, secret).status == 200);
        let path = format!(
            "/v1/acl/token/{}",
            own(&server, secret).json()["AccessorID"].as_str().unwrap()
        );
        let clone = server
            .http
            .with_token(secret)
            .put_json(&format!("{path}/clone"), &json!({}))
            .json();
        assert_eq!(
            server
                .http
                .request_as(clone["SecretID"].as_str(), "DELETE", &path, b"")
                .unwrap()
                .status,
            200
        );
        server.restart();
        wait::until_true("the warning", LIMIT, || {
            server.process.stderr().contains("is not created again")
        });
        assert_eq!(own(&server, secret).status, 403);
        server.process.kill();
    }
}

#[test]
fn a_node_follows_its_token_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("default.token");
    fs::write(&file, "root\n").unwrap();
    let acl = json!({"enabled": true, "default_policy": "deny", "enable_token_persistence": true,
        "tokens": {"initial_management": "root"}, "token_files": {"default": file}});
    let mut server = Member::configured("s1", dir.path(), SERVER, &json!({"acl": acl}).to_string());
    let until = |server: &Member, status| {
        wait::until_true("the token", LIMIT, || {
            server.http.put("/v1/kv/a", "").status == status
        });
    };
    until(&server, 200);
    fs::write(&file, "unknown").unwrap();
    until(&server, 403);
    server.process.kill();
    fs::write(&file, "root").unwrap();
    server.restart();
    until(&server, 200);
}

#[test]
fn a_node_without_a_leader_refuses_nothing_that_it_cannot_know() {
    let dir = tempfile::tempdir().unwrap();
    let settings = r#"{"acl": {"enabled": true, "default_policy": "allow", "tokens": {"initial_management": "root", "agent_recovery": "own", "default": "own"}}}"#;
    let flags = ["-server", "-bootstrap-expect", "2", "-dns-port", "0"];
    let [mut one, mut two] =
        ["s1", "s2"].map(|name| Member::configured(name, dir.path(), &flags, settings));
    two.join(&one);
    wait::until_true("the built-in policies", LIMIT, || {
        one.http.with_token("root").get("/v1/acl/token/self").status == 200
    });
    two.process.kill();
    one.process.terminate();
    one.process.wait(LIMIT);
    one.restart();
    for path in [
        "/v1/kv/a?stale&token=anonymous",
        "/v1/catalog/nodes?stale&token=anonymous",
        "/v1/kv/a?stale&token=new",
    ] {
        let reply = one.http.get(path);
        assert!(
            reply.status >= 500 && reply.text().contains("No cluster leader"),
            "{path}: {} {}",
            reply.status,
            reply.text()
        );
    }
    let dns = callboard_tests::dns::Dns::new(one.dns.unwrap());
    let response = dns.ask("web.service.consul.", hickory_proto::rr::RecordType::A);
    assert_eq!(
        response.response_code,
        hickory_proto::op::ResponseCode::ServFail
    );
}

#[test]
fn after_a_restore_every_watcher_sees_a_higher_index() {
    let dir = tempfile::tempdir().unwrap();
    let server = bootstrapped("s1", dir.path());
    let write = |value: &str| {
        server.put("/v1/kv/a/changed", value.as_bytes());
        server.put(&format!("/v1/kv/a/{value}"), b"");
        server.http.put_json(
            "/v1/config",
            &json!({"Kind": "service-defaults", "Name": "web", "Protocol": value}),
        );
        let service = json!({"Service": "web", "Tags": [value]});
        server.http.put_json(
            "/v1/catalog/register",
            &json!({"Node": "n", "Address": "192.0.2.1", "Service": service}),
        );
    };
    server.put("/v1/kv/same", b"");
    write("http");
    let snapshot = server.http.get("/v1/snapshot").body;
    let same = server.get("/v1/kv/same");
    write("grpc");
    assert_eq!(server.http.delete("/v1/kv/a/http").status, 200);
    let paths = "kv/a/changed kv/a/http kv/a/grpc kv/a?recurse config/service-defaults/web \
                 config/service-defaults health/service/web health/service/none health/state/any \
                 catalog/nodes catalog/node/n session/list query";
    let indexes = || {
        paths
            .split(' ')
            .map(|path| (path, server.http.get(&format!("/v1/{path}")).index()))
    };
    let before: Vec<_> = indexes().collect();
    assert_eq!(server.http.put("/v1/snapshot", snapshot).status, 200);
    indexes()
        .zip(before)
        .for_each(|(after, before)| assert!(after > before, "{before:?} became {after:?}"));
    assert_eq!(server.get("/v1/kv/same"), same);
}

#[test]
fn a_removed_gossip_key_stays_removed_after_a_restart() {
    const OLD: &str = "AAECAwQFBgcICQoLDA0ODw==";
    const NEW: &str = "EBESExQVFhcYGRobHB0eHw==";
    let dir = tempfile::tempdir().unwrap();
    let settings = json!({"encrypt": OLD}).to_string();
    let mut server = Member::configured("s1", dir.path(), SERVER, &settings);
    for (method, key) in [("POST", NEW), ("PUT", NEW), ("DELETE", OLD)] {
        let body = json!({"Key": key}).to_string();
        let reply = server
            .http
            .request(method, "/v1/operator/keyring", body.as_bytes());
        _ = reply.unwrap().ok();
    }

    server.restart();
    let pools = server.http.get("/v1/operator/keyring").ok().text();
    assert!(pools.contains(NEW) && !pools.contains(OLD), "{pools}");
    wait::until_true("the warning", LIMIT, || {
        server
            .process
            .stderr()
            .contains("not in the stored keyring")
    });
}

#[test]
fn a_stopped_server_loses_its_vote_when_the_others_expect_fewer() {
    let dir = tempfile::tempdir().unwrap();
    let settings = |expect: usize| {
        let autopilot = json!({"server_stabilization_time": "1s"});
        json!({"bootstrap_expect": expect, "autopilot": autopilot}).to_string()
    };
    let mut servers: Vec<Member> = ["s1", "s2", "s3", "s4", "s5"]
        .map(|name| {
            Member::configured(
                name,
                dir.path(),
                &with_fixed_ports(&["-server"]),
                &settings(5),
            )
        })
        .into();
    for server in &servers[1..] {
        server.join(&servers[0]);
    }
    wait_for_voters(&servers);
    let until_voters = |server: &Member, count: usize| {
        wait::until_true(&format!("{count} voters"), LIMIT, || {
            let peers = server.get("/v1/status/peers");
            peers.is_some_and(|peers| peers.as_array().map(Vec::len) == Some(count))
        });
    };

    servers[4].process.kill();
    wait::until_true("the failure", LIMIT, || {
        servers[0].members().contains(&("s5".into(), 4))
    });
    for server in &mut servers[..3] {
        fs::write(
            dir.path().join(format!("{}.json", server.name)),
            settings(3),
        )
        .unwrap();
        server.restart();
        wait_for_leader(server);
    }
    servers[3].put("/v1/agent/leave", b"");
    until_voters(&servers[0], 3);
}
