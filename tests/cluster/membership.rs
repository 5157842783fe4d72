//! Clusters of several nodes: joining as test suites of Consul clients do it, writes and reads on
//! any node, leaving, and failures.

use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, bootstrapped, leader_of, text, wait_for_leader};
use callboard_tests::wait;
use serde_json::Value;

/// The status of a node's `serfHealth` check in the catalog of one member.
fn health(member: &Member, node: &str) -> Option<String> {
    let checks = member.get(&format!("/v1/health/node/{node}"))?;
    let checks = checks.as_array()?.clone();
    checks
        .iter()
        .find(|check| check["CheckID"] == "serfHealth")
        .map(|check| text(&check["Status"]))
}

#[test]
fn a_server_and_two_client_agents_form_a_cluster() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let one = bootstrapped("node1", dir.path());
    let two = Member::start("node2", dir.path(), &[]);
    let three = Member::start("node3", dir.path(), &[]);
    // Without a leader, the agent's own routes respond; the others report that there is none.
    assert_eq!(two.members(), [("node2".to_owned(), 1)]);
    assert_eq!(two.get("/v1/agent/services"), Some(serde_json::json!({})));
    assert_eq!(
        text(&two.get("/v1/status/leader").expect("the request succeeds")),
        ""
    );
    two.join(&one);
    one.join(&three);
    let all: Vec<_> = ["node1", "node2", "node3"]
        .map(|name| (name.to_owned(), 1))
        .into();
    assert_eq!(one.members(), all);
    assert_eq!(three.members(), all);
    wait::until_true("every node to list all members", LONG, || {
        two.members() == all
    });
    for member in [&one, &two, &three] {
        for node in ["node1", "node2", "node3"] {
            wait::until_true(&format!("{node} at {}", member.name), LONG, || {
                health(member, node).as_deref() == Some("passing")
            });
        }
        assert_eq!(
            member.get("/v1/status/leader"),
            one.get("/v1/status/leader"),
            "{}",
            member.name
        );
        assert_eq!(
            member
                .get("/v1/status/peers")
                .expect("peers")
                .as_array()
                .map(Vec::len),
            Some(1)
        );
    }
    // A write is visible at once on the node that received it, and on other nodes in a consistent
    // read.
    for (n, member) in [&one, &two, &three].into_iter().enumerate() {
        member.put(&format!("/v1/kv/from/{n}"), b"x");
        for reader in [member, &one, &two, &three] {
            assert!(
                reader.get(&format!("/v1/kv/from/{n}")).is_some(),
                "{} of {}",
                reader.name,
                member.name
            );
        }
        assert!(member.get(&format!("/v1/kv/from/{n}?stale")).is_some());
    }
    sessions_and_heartbeats_work_on_every_node(&two, &three);
    graceful_leave(two, &[&one, &three]);
}

fn sessions_and_heartbeats_work_on_every_node(one: &Member, other: &Member) {
    let created = one.put("/v1/session/create", br#"{"TTL":"10s","LockDelay":"0s"}"#);
    let id = text(&created["ID"]);
    assert_eq!(
        other.put(&format!("/v1/session/renew/{id}"), b"")[0]["ID"],
        created["ID"]
    );
    assert_eq!(other.put(&format!("/v1/kv/lock?acquire={id}"), b""), true);
    assert_eq!(one.put(&format!("/v1/kv/lock?acquire={id}"), b""), true);
    let unknown = "00000000-0000-0000-0000-000000000000";
    assert_eq!(
        one.http
            .put(&format!("/v1/session/renew/{unknown}"), b"")
            .status,
        404
    );
    let service = br#"{"name":"web","port":80,"check":{"ttl":"30s"}}"#;
    one.put("/v1/agent/service/register", service);
    one.put("/v1/agent/check/pass/service:web", b"");
    let found = other
        .get("/v1/health/service/web?passing")
        .expect("the request succeeds");
    assert_eq!(found[0]["Node"]["Node"], Value::from(one.name.as_str()));
}

fn graceful_leave(mut leaver: Member, others: &[&Member]) {
    leaver.put("/v1/agent/leave", b"");
    let knows = |other: &&Member| other.members().contains(&(leaver.name.clone(), 3));
    assert!(
        others.iter().any(knows),
        "the response comes after the leave"
    );
    let ended = leaver.process.wait(LONG);
    assert!(ended.success(), "{ended:?}\n{}", leaver.process.stderr());
    for other in others {
        wait::until_true("the member to have left", LONG, || {
            other.members().contains(&(leaver.name.clone(), 3))
        });
        wait::until_true("the node to be deregistered", LONG, || {
            other.get(&format!("/v1/catalog/node/{}", leaver.name)) == Some(Value::Null)
        });
    }
}

#[test]
fn three_servers_start_a_cluster_and_lose_no_write_when_the_leader_is_killed() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let flags = ["-server", "-bootstrap-expect", "3"];
    let mut servers: Vec<Member> = ["s1", "s2", "s3"]
        .map(|name| Member::start(name, dir.path(), &flags))
        .into();
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    let leader = leader_of(&servers[0]);
    let of = |member: &Member| {
        let own = member.get("/v1/agent/self").expect("the agent's own data");
        format!("127.0.0.1:{}", text(&own["Member"]["Tags"]["port"]))
    };
    let mut acknowledged: Vec<String> = Vec::new();
    for n in 0..60 {
        let key = format!("before/{n}");
        servers[n % 3].put(&format!("/v1/kv/{key}"), b"x");
        acknowledged.push(key);
    }
    what_one_server_acknowledged_the_others_know(&servers);
    let at = servers
        .iter()
        .position(|member| of(member) == leader)
        .expect("the leader is one of the servers");
    let mut killed = servers.remove(at);
    killed.process.kill();
    // Writes are retried until one succeeds: every node finds the new leader by itself.
    for n in 0..60 {
        let key = format!("after/{n}");
        wait::until_true("a write to succeed", LONG, || {
            let reply = servers[n % 2]
                .http
                .request("PUT", &format!("/v1/kv/{key}"), b"x");
            reply.is_ok_and(|reply| reply.status == 200)
        });
        acknowledged.push(key);
    }
    for key in &acknowledged {
        for server in &servers {
            assert!(
                server.get(&format!("/v1/kv/{key}")).is_some(),
                "{key} is lost on {}",
                server.name
            );
            assert!(
                server.get(&format!("/v1/kv/{key}?consistent")).is_some(),
                "{key} is lost on {}",
                server.name
            );
        }
    }
    for server in &servers {
        assert_ne!(
            server.get("/v1/status/leader"),
            Some(Value::from(leader.as_str()))
        );
        wait::until_true("its health check to be critical", LONG, || {
            health(server, &killed.name).as_deref() == Some("critical")
        });
    }
}

/// Programs behind a load balancer create a row at one server and refer to it at another a moment
/// later.
fn what_one_server_acknowledged_the_others_know(servers: &[Member]) {
    let request = |server: &Member, method: &str, path: &str, n: usize| {
        let body = format!(r#"{{"Name":"q{n}","Service":{{"Service":"web"}}}}"#);
        let reply = server
            .http
            .request(method, path, body.as_bytes())
            .expect("the server responds");
        assert_eq!(reply.status, 200, "{n}: {method} {path}: {}", reply.text());
        reply
    };
    for n in 0..150 {
        let [one, other] = [n, n + 1].map(|n| &servers[n % servers.len()]);
        let id = text(&request(one, "POST", "/v1/query", n).json()["ID"]);
        request(other, "PUT", &format!("/v1/query/{id}"), n);
    }
}

/// The HTTP status of autopilot's health, and the numbers of servers, voters and healthy servers,
/// as one member reports them.
fn health_counts(member: &Member) -> Option<(u16, usize, usize, usize)> {
    let reply = member
        .http
        .request("GET", "/v1/operator/autopilot/health", b"")
        .ok()?;
    let health = reply.json();
    let servers = health["Servers"].as_array()?;
    let count = |key: &str| servers.iter().filter(|server| server[key] == true).count();
    Some((
        reply.status,
        servers.len(),
        count("Voter"),
        count("Healthy"),
    ))
}

/// The failure tolerance, as one member reports it.
fn tolerance(member: &Member) -> Option<u64> {
    member.get("/v1/operator/autopilot/health")?["FailureTolerance"].as_u64()
}

#[test]
fn autopilot_settings_apply_to_all_servers_as_soon_as_they_change() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let path = "/v1/operator/autopilot/configuration";
    // Only the settings of the first leader count. The long contact threshold allows for builds on
    // the same machine.
    let first =
        r#"{"autopilot": {"server_stabilization_time": "1000h", "last_contact_threshold": "20s"}}"#;
    let one = Member::configured("node1", dir.path(), &["-bootstrap", "-server"], first);
    let two = Member::start("node2", dir.path(), &["-server"]);
    let mut three = Member::start("node3", dir.path(), &["-server"]);
    wait_for_leader(&one);
    two.join(&one);
    three.join(&one);
    wait::until_true("three servers", LONG, || {
        health_counts(&two) == Some((200, 3, 1, 3))
    });
    let mut config = two.get(path).expect("settings");
    assert_eq!(config["ServerStabilizationTime"], "1000h0m0s");
    assert_eq!(config["LastContactThreshold"], "20s");
    let state = three.get("/v1/operator/autopilot/state").expect("a state");
    let servers: Vec<&Value> = state["Servers"]
        .as_object()
        .expect("an object")
        .values()
        .collect();
    let status = |name: &str| {
        servers
            .iter()
            .find(|server| server["Name"] == name)
            .map(|server| &server["Status"])
    };
    assert_eq!(status("node1"), Some(&Value::from("leader")));
    assert_eq!(status("node2"), Some(&Value::from("non-voter")));
    assert_eq!(state["Voters"], serde_json::json!([state["Leader"]]));

    // New servers become voters without a stabilization time from now on.
    config["ServerStabilizationTime"] = "0s".into();
    config["CleanupDeadServers"] = false.into();
    let body = config.to_string();
    let index = config["ModifyIndex"].as_u64().expect("an index");
    assert_eq!(
        two.put(&format!("{path}?cas={}", index + 1), body.as_bytes()),
        false
    );
    assert_eq!(
        two.put(&format!("{path}?cas={index}"), body.as_bytes()),
        true
    );
    assert_eq!(
        three.get(path).expect("settings")["ServerStabilizationTime"],
        "0s"
    );
    wait::until_true("three voters", LONG, || {
        health_counts(&three) == Some((200, 3, 3, 3))
    });
    // The third voter is listed as soon as the leader's log contains the change. Until the change
    // is committed, the tolerance is 0.
    wait::until_true("a failure tolerance of one", LONG, || {
        tolerance(&three) == Some(1)
    });

    // A failed server remains a voter until cleanup is on and another one replaces it.
    three.process.kill();
    wait::until_true("the failure to be reported", LONG, || {
        health_counts(&two) == Some((429, 3, 3, 2))
    });
    config["CleanupDeadServers"] = true.into();
    assert_eq!(two.put(path, config.to_string().as_bytes()), true);
    let four = Member::start("node4", dir.path(), &["-server"]);
    four.join(&one);
    wait::until_true("the server to be replaced", LONG, || {
        health_counts(&one) == Some((200, 3, 3, 3))
    });
}

#[test]
fn a_killed_member_fails_and_can_be_forced_to_leave() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let one = bootstrapped("node1", dir.path());
    let mut two = Member::start("node2", dir.path(), &[]);
    two.join(&one);
    wait::until_true("the node to be registered", LONG, || {
        health(&one, "node2").as_deref() == Some("passing")
    });
    // A member that is up is shown as leaving for a moment, and stays.
    one.put("/v1/agent/force-leave/node2", b"");
    assert!(
        one.members().contains(&("node2".to_owned(), 2)),
        "{:?}",
        one.members()
    );
    wait::until_true("the member to stay", LONG, || {
        one.members().contains(&("node2".to_owned(), 1))
    });
    let unknown = one.http.put("/v1/agent/force-leave/missing", b"");
    assert_eq!(
        (unknown.status, unknown.text().as_str()),
        (500, "agent: No node found with name 'missing'")
    );
    two.process.kill();
    wait::until_true("the member to fail", LONG, || {
        one.members().contains(&("node2".to_owned(), 4))
    });
    wait::until_true("its health check to be critical", LONG, || {
        health(&one, "node2").as_deref() == Some("critical")
    });
    one.put("/v1/agent/force-leave/node2", b"");
    assert!(one.members().contains(&("node2".to_owned(), 3)));
    wait::until_true("the node to be deregistered", LONG, || {
        one.get("/v1/catalog/node/node2") == Some(Value::Null)
    });
}

#[test]
fn nodes_with_tls_refuse_a_node_without_a_certificate() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    callboard_tests::tls::certificates(dir.path());
    let file = |name: &str| dir.path().join(name).display().to_string();
    let settings = |role: &str| {
        let internal_rpc = serde_json::json!({
            "ca_file": file("consul-agent-ca.pem"),
            "cert_file": file(&format!("dc1-{role}-consul-0.pem")),
            "key_file": file(&format!("dc1-{role}-consul-0-key.pem")),
            "verify_server_hostname": true,
        });
        serde_json::json!({"tls": {"internal_rpc": internal_rpc}}).to_string()
    };
    let one = Member::configured(
        "node1",
        dir.path(),
        &["-bootstrap", "-server"],
        &settings("server"),
    );
    wait_for_leader(&one);
    // The certificate of a client agent is enough to receive the registry and to write.
    let two = Member::configured("node2", dir.path(), &[], &settings("client"));
    two.join(&one);
    wait::until_true("the node to be registered", LONG, || {
        health(&one, "node2").as_deref() == Some("passing")
    });
    // Forwarded writes and read barriers use TLS.
    two.put("/v1/kv/secret", b"x");
    assert!(one.get("/v1/kv/secret").is_some());

    // Connections without a certificate of the CA are refused, with and without TLS.
    let own = one.get("/v1/agent/self").expect("the agent's own data");
    let port = text(&own["Member"]["Tags"]["port"])
        .parse::<u16>()
        .expect("a port");
    let plain = Http::new(([127, 0, 0, 1], port).into());
    assert!(
        plain.request("POST", "/internal/gossip", b"").is_err(),
        "a request without TLS was answered"
    );
    let three = Member::start("node3", dir.path(), &[]);
    three.join(&one);
    wait::until_true("the node to be a member", LONG, || {
        one.members().iter().any(|(name, _)| name == "node3")
    });
    let refused = three.http.put("/v1/kv/from-outside", b"x");
    assert_eq!(refused.status, 500, "{}", refused.text());
    assert_eq!(one.http.get("/v1/kv/from-outside").status, 404);
}

/// Consul's Go client expects it of every server, also while the members change.
#[test]
fn any_server_transfers_leadership_and_removes_servers() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let quick = [
        "-server",
        "-hcl",
        "autopilot { server_stabilization_time = \"1ms\" }",
    ];
    let one = bootstrapped("one", dir.path());
    // It replaces all settings.
    let settings = br#"{"ServerStabilizationTime": "1ms", "LastContactThreshold": "10s", "MaxTrailingLogs": 250}"#;
    one.put("/v1/operator/autopilot/configuration", settings);
    let join = |name: &str| {
        let server = Member::start(name, dir.path(), &quick);
        server.join(&one);
        let id =
            text(&server.get("/v1/agent/self").expect("the agent's own data")["Config"]["NodeID"]);
        wait::until_true("the server to vote", LONG, || {
            let raft = server.get("/v1/operator/raft/configuration");
            raft.is_some_and(|raft| {
                let rows = raft["Servers"].as_array().cloned().unwrap_or_default();
                rows.iter()
                    .any(|row| row["ID"] == *id && row["Voter"] == true)
            })
        });
        (server, id)
    };
    let (two, second) = join("two");
    wait::until_true("two healthy servers", LONG, || {
        let health = one.get("/v1/operator/autopilot/health");
        health.is_some_and(|health| {
            health["Healthy"] == true
                && health["Servers"]
                    .as_array()
                    .is_some_and(|all| all.len() == 2)
        })
    });
    let first = text(&one.get("/v1/agent/self").expect("the agent's own data")["Config"]["NodeID"]);
    for (heir, id) in [(&two, &second), (&one, &first), (&two, &second)] {
        // The first server is the leader or a follower that passes the request on.
        let path = format!("/v1/operator/raft/transfer-leader?id={id}");
        let reply = one
            .http
            .request("POST", &path, b"")
            .expect("the server responds")
            .ok();
        assert_eq!(reply.json(), serde_json::json!({"Success": true}));
        wait::until_true("the heir to lead", LONG, || heir.leads());
    }

    let to_itself = format!("/v1/operator/raft/transfer-leader?id={second}");
    let refused = two.http.request("POST", &to_itself, b"").unwrap();
    assert_eq!(refused.status, 500);
    assert!(refused.text().contains("it must be another voter"));

    let (_three, third) = join("three");
    // The change that made it a voter may still be under way.
    let removed = one
        .http
        .request("DELETE", &format!("/v1/operator/raft/peer?id={third}"), b"");
    assert_eq!(removed.expect("the server responds").ok().text(), "");
}

#[test]
fn servers_without_bootstrap_expect_count_for_the_one_that_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let first = Member::start("s1", dir.path(), &["-server", "-bootstrap-expect", "3"]);
    let others = ["s2", "s3"].map(|name| Member::start(name, dir.path(), &["-server"]));

    for other in &others {
        other.join(&first);
    }
    others.iter().for_each(wait_for_leader);

    let peers = first.get("/v1/status/peers").unwrap();
    assert_eq!(peers.as_array().unwrap().len(), 3);
}

#[test]
fn a_member_without_bootstrap_expect_prevents_a_second_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut old = vec![
        bootstrapped("s1", dir.path()),
        Member::start("s2", dir.path(), &["-server"]),
    ];
    old[1].join(&old[0]);
    callboard_tests::member::wait_for_voters(&old);

    // Without a leader, nothing adds the new servers to the first cluster.
    old[0].process.kill();
    let flags = ["-server", "-bootstrap-expect", "2", "-log-level", "debug"];
    let failed = ("s1".to_owned(), 4);
    wait::until_true("s1 to fail", LONG, || old[1].members().contains(&failed));
    let new = ["s3", "s4"].map(|name| Member::start(name, dir.path(), &flags));
    for server in &new {
        server.join(&old[1]);
    }
    wait::until_true("all members", LONG, || {
        new.iter().all(|server| {
            let members = server.members();
            new.iter()
                .all(|other| members.contains(&(other.name.clone(), 1)))
        })
    });

    let refusals = || -> usize {
        new.iter()
            .map(|server| {
                server
                    .process
                    .stderr()
                    .matches("already in a cluster")
                    .count()
            })
            .sum()
    };
    let before = refusals();
    wait::until_true("further refusals", LONG, || refusals() > before + 2);
    for server in &new {
        assert!(!server.process.stderr().contains("started a new cluster"));
    }
}
