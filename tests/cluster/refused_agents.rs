//! A client agent that the cluster refuses, and the tokens that were set on it.

use std::path::Path;

use callboard_tests::member::{LONG, Member, RECOVERY, bootstrapped, text, wait_for_leader};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::{problems, wait};
use serde_json::{Value, json};

fn guarded_server(dir: &Path) -> Member {
    let acl = json!({"enabled": true, "default_policy": "deny",
        "tokens": {"initial_management": MANAGEMENT, "agent_recovery": RECOVERY}});
    let settings = json!({"acl": acl}).to_string();
    let server = Member::configured("s1", dir, &["-server", "-bootstrap"], &settings);
    wait::until_true("the management token", LONG, || {
        let http = server.http.with_token(MANAGEMENT);
        http.get("/v1/acl/token/self").status == 200
    });
    server
}

/// Starts a client agent without an `acl` section of its own, unless `settings` has one.
fn agent(dir: &Path, server: &Member, settings: &Value) -> Member {
    let flags = ["-retry-join", &server.gossip.to_string()];
    let agent = Member::configured("a1", dir, &flags, &settings.to_string());
    wait_for_leader(&agent);
    agent
}

#[test]
fn refused_registrations_are_a_problem_until_the_definition_has_a_token() {
    let dir = tempfile::tempdir().unwrap();
    let server = guarded_server(dir.path());
    let agent = agent(dir.path(), &server, &json!({"service": {"name": "web"}}));
    let nodes = [&server, &agent].map(|it| it.http.with_token(MANAGEMENT));
    for node in nodes {
        let problem = problems::until_listed(node, "registration_refused", "refuses 1 of");
        assert_eq!(problem["Node"], "a1");
        assert_eq!(problem["Severity"], "critical");
    }

    let settings = json!({"service": {"name": "web", "token": MANAGEMENT}});
    std::fs::write(dir.path().join("a1.json"), settings.to_string()).unwrap();
    let _ = nodes[1].put("/v1/agent/reload", "").ok();
    for node in nodes {
        wait::until_true("the end of the problem", 2 * LONG, || {
            problems::listed(node, "registration_refused").is_none()
        });
    }
    let instances = nodes[0].get("/v1/catalog/service/web").ok().json();
    assert_eq!(text(&instances[0]["Node"]), "a1");
}

#[test]
fn a_host_with_the_name_of_a_member_is_a_problem_until_it_has_joined() {
    let [dir, other_dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let server = bootstrapped("s1", dir.path());
    let holder = agent(dir.path(), &server, &json!({}));
    let flags = [
        "-retry-join",
        &server.gossip.to_string(),
        "-retry-interval",
        "1s",
    ];
    let refused = Member::start("a1", other_dir.path(), &flags);

    let words = format!("the member at {} has its name a1", holder.gossip);
    for node in [&server, &refused, &holder] {
        let problem = problems::until_listed(node.http, "name_taken", &words);
        assert_eq!(problem["Subject"], format!("host {}", refused.gossip));
    }

    let _ = holder.http.put("/v1/agent/leave", "").ok();
    for node in [&server, &refused] {
        wait::until_true("the end of the problem", 2 * LONG, || {
            problems::listed(node.http, "name_taken").is_none()
        });
    }
}

#[test]
fn a_token_that_was_set_outlasts_a_restart_until_the_settings_get_another() {
    let dir = tempfile::tempdir().unwrap();
    let server = guarded_server(dir.path());
    let settings =
        |token: &str| json!({"acl": {"tokens": {"default": token, "agent_recovery": RECOVERY}}});
    let mut agent = agent(dir.path(), &server, &settings("unknown"));
    let set_token = |agent: &Member| {
        let http = agent.http.with_token(MANAGEMENT);
        let body = json!({"Token": MANAGEMENT}).to_string();
        wait::until_true("setting the token", LONG, || {
            http.put("/v1/agent/token/default", &body).status == 200
        });
    };
    let expect_after_restart = |agent: &mut Member, settings: Value, status| {
        std::fs::write(dir.path().join("a1.json"), settings.to_string()).unwrap();
        agent.restart();
        wait_for_leader(agent);
        wait::until_true(&format!("status {status}"), LONG, || {
            agent.http.put("/v1/kv/a", "").status == status
        });
    };

    set_token(&agent);
    expect_after_restart(&mut agent, settings("unknown"), 200);
    expect_after_restart(&mut agent, settings("another"), 403);

    set_token(&agent);
    let mut forgetful = settings("another");
    forgetful["acl"]["enable_token_persistence"] = json!(false);
    expect_after_restart(&mut agent, forgetful, 403);
}

#[test]
fn a_refused_definition_does_not_keep_the_others_from_being_registered() {
    let dir = tempfile::tempdir().unwrap();
    let server = guarded_server(dir.path());
    let agent = agent(dir.path(), &server, &json!({}));
    let settings = json!({"services": [{"name": "api"}, {"name": "web", "token": MANAGEMENT}]});
    std::fs::write(dir.path().join("a1.json"), settings.to_string()).unwrap();

    let [at_server, at_agent] = [&server, &agent].map(|it| it.http.with_token(MANAGEMENT));
    wait::until_true("the refusal of api", LONG, || {
        let reply = at_agent.put("/v1/agent/reload", "");
        reply.status != 200 && reply.text().contains("\"api\"")
    });
    let services = at_server.get("/v1/catalog/services").ok().json();
    assert!(
        services["web"].is_array() && services["api"].is_null(),
        "{services}"
    );
}
