//! Replication of global entries, promotion, and tokens across links.

use std::path::Path;

use callboard_tests::datacenter::{WanServer, tls};
use callboard_tests::http::Http;
use callboard_tests::member::{self, Member};
use callboard_tests::node::{MANAGEMENT, START_LIMIT};
use callboard_tests::wait;
use serde_json::{Value, json};

pub(super) fn defaults(name: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": "http"})
}

pub(super) fn entries(server: &WanServer) -> Vec<String> {
    let all = server
        .member
        .http
        .get("/v1/config/service-defaults?stale")
        .json();
    all.as_array()
        .unwrap()
        .iter()
        .map(|entry| member::text(&entry["Name"]))
        .collect()
}

pub(super) fn until_entries(server: &WanServer, names: &[&str]) {
    wait::until_true(
        &format!("{names:?} in {}", server.datacenter),
        START_LIMIT,
        || entries(server) == names,
    );
}

pub(super) fn open(name: &str, folder: &Path) -> WanServer {
    WanServer::alone(name, folder, &json!({"primary_datacenter": "dc1"}))
}

pub(super) fn guarded(
    name: &str,
    folder: &Path,
    default: &str,
    replication: &str,
    join: &[&str],
) -> WanServer {
    let tokens = json!({
        "initial_management": MANAGEMENT,
        "replication": replication,
        "agent_recovery": member::RECOVERY,
    });
    let acl = json!({"enabled": true, "default_policy": default, "tokens": tokens});
    let settings = json!({
        "primary_datacenter": "dc1",
        "acl": acl,
        "tls": tls(folder, name, "server"),
        "retry_join_wan": join,
    });
    let mut server = WanServer::alone(name, folder, &settings);
    server.member.http = server.member.http.with_token(MANAGEMENT);
    server
}

pub(super) fn token(http: Http, body: &Value) -> Value {
    http.put_json("/v1/acl/token", body).json()
}

pub(super) fn status_as(http: Http, token: &Value, target: &str) -> u16 {
    http.request_as(token["SecretID"].as_str(), "GET", target, b"")
        .unwrap()
        .status
}

#[test]
fn a_promotion_moves_global_writes_and_a_returning_primary_follows() {
    let folder = tempfile::tempdir().unwrap();
    let [mut one, mut two, three] = ["dc1", "dc2", "dc3"].map(|name| open(name, folder.path()));
    two.link(&one);
    three.link(&one);
    three.until_reached("dc2");
    let agent = Member::start("agent", folder.path(), &["-datacenter", "dc2"]);
    agent.join(&two.member);
    member::wait_for_leader(&agent);
    agent.http.put_json("/v1/config", &defaults("a"));
    assert_eq!([entries(&one), entries(&two)], [["a"], ["a"]]);
    until_entries(&three, &["a"]);
    let seen = two.member.http.get("/v1/config/service-defaults/a").index();
    let changed = json!({"Kind": "service-defaults", "Name": "a", "Protocol": "grpc"});
    for is_met in [true, false] {
        assert_eq!(
            agent
                .http
                .put_json(&format!("/v1/config?cas={seen}"), &changed)
                .json(),
            is_met
        );
    }

    one.member.process.kill();
    assert_eq!(
        two.member
            .http
            .put("/v1/config", defaults("b").to_string())
            .status,
        500
    );
    assert!(
        agent
            .http
            .put("/v1/operator/datacenters/promote", "")
            .text()
            .contains("force")
    );
    assert_eq!(
        agent
            .http
            .put("/v1/operator/datacenters/promote?force", "")
            .status,
        200
    );
    assert_eq!(
        two.member
            .http
            .get("/v1/history/config/service-defaults/a")
            .json()
            .as_array()
            .unwrap()
            .len(),
        2
    );
    // The promotion is in snapshots, and outranks the configuration.
    assert_eq!(
        two.member
            .http
            .put(
                "/v1/snapshot",
                two.member.http.get("/v1/snapshot").ok().body
            )
            .status,
        200
    );
    two.member.restart();
    member::wait_for_leader(&two.member);
    two.member.http.put_json("/v1/config", &defaults("b"));
    until_entries(&three, &["a", "b"]);
    one.member.restart();
    until_entries(&one, &["a", "b"]);
    assert_eq!(
        one.member
            .http
            .delete("/v1/config/service-defaults/a")
            .status,
        200
    );
    assert_eq!(entries(&two), ["b"]);

    two.until_reached("dc1");
    two.member.http.put_json("/v1/config", &defaults("c"));
    assert_eq!(
        one.member
            .http
            .put("/v1/operator/datacenters/promote", "")
            .status,
        200
    );
    two.member.http.put_json("/v1/config", &defaults("d"));
    assert_eq!(entries(&one), ["b", "c", "d"]);
    until_entries(&three, &["b", "c", "d"]);
}

#[test]
fn no_entry_is_erased_by_a_new_link_or_by_a_primary_that_lost_its_data() {
    let folder = tempfile::tempdir().unwrap();
    WanServer::alone("dc2", folder.path(), &json!({}))
        .member
        .http
        .put_json("/v1/config", &defaults("own"));
    let [mut one, two] = ["dc1", "dc2"].map(|name| open(name, folder.path()));
    one.member.http.put_json("/v1/config", &defaults("a"));
    let refusal = two
        .member
        .http
        .put(&format!("/v1/agent/join/{}?wan=1", one.wan), "")
        .text();
    assert!(
        refusal.contains("would erase") && refusal.contains("service-defaults own"),
        "{refusal}"
    );
    assert!(
        two.member
            .http
            .put("/v1/config", defaults("b").to_string())
            .text()
            .contains("would erase")
    );
    assert_eq!(entries(&two), ["own"]);
    assert_eq!(
        two.member
            .http
            .put("/v1/operator/datacenters/follow?discard", "")
            .status,
        200
    );
    assert_eq!(entries(&two), ["a"]);

    one.member.process.kill();
    std::fs::remove_dir_all(folder.path().join("dc1-1")).unwrap();
    one.member.restart();
    wait::until_true("the refusal", START_LIMIT, || {
        two.member.process.stderr().contains("service-defaults a")
    });
    assert_eq!(entries(&two), ["a"]);
}

#[test]
fn tokens_and_certificates_are_replicated_and_outlive_the_primary() {
    let folder = tempfile::tempdir().unwrap();
    let one = guarded("dc1", folder.path(), "deny", MANAGEMENT, &[]);
    let two = guarded("dc2", folder.path(), "deny", MANAGEMENT, &[&one.wan]);
    let stranger = guarded("dc3", folder.path(), "deny", "", &[&one.wan]);
    one.until_reached("dc2");
    let primary = one.member.http;
    let http = two.member.http;
    http.put_json(
        "/v1/acl/policy",
        &json!({"Name": "keys", "Rules": r#"key_prefix "" { policy = "read" }"#}),
    );
    http.put_json(
        "/v1/acl/role",
        &json!({"Name": "reader", "Policies": [{"Name": "keys"}]}),
    );
    let reader = |is_local: bool| {
        token(
            http,
            &json!({"Roles": [{"Name": "reader"}], "Local": is_local}),
        )
    };
    let global = reader(false);
    let local = reader(true);
    let revoked = reader(false);
    assert_eq!(
        http.delete(&format!(
            "/v1/acl/token/{}",
            member::text(&revoked["AccessorID"])
        ))
        .status,
        200
    );
    for (token, statuses) in [
        (&global, [404, 404]),
        (&local, [403, 404]),
        (&revoked, [403, 403]),
    ] {
        assert_eq!(
            [primary, http].map(|http| status_as(http, token, "/v1/kv/a")),
            statuses
        );
    }
    let root = |http: Http| http.get("/v1/connect/ca/roots").ok().json()["ActiveRootID"].clone();
    let first = root(primary);
    http.put_json(
        "/v1/connect/ca/configuration",
        &json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}),
    );
    assert!(root(http) == root(primary) && root(http) != first);
    wait::until_true("the refusal", START_LIMIT, || {
        stranger
            .member
            .process
            .stderr()
            .contains("acl.tokens.replication")
    });
    assert_eq!(stranger.member.http.get("/v1/kv/a").status, 403);

    one.hang();
    for token in [&global, &reader(true)] {
        assert_eq!(status_as(http, token, "/v1/kv/a"), 404);
    }
    assert_eq!(http.put("/v1/kv/a", "x").status, 200);
    assert!(
        member::text(&http.get("/v1/agent/connect/ca/leaf/web").json()["ServiceURI"])
            .ends_with("/dc/dc2/svc/web")
    );
    assert_eq!(
        http.put("/v1/operator/datacenters/promote?force", "")
            .status,
        200
    );
    assert_eq!(status_as(http, &reader(false), "/v1/kv/a"), 200);
    assert_eq!(
        Http::new(http.address).put("/v1/acl/bootstrap", "").status,
        403
    );
}

#[test]
fn a_copy_shows_a_token_what_its_origin_would() {
    const COPY: &str = "/v1/health/service/web?dc=dc2&stale";
    let folder = tempfile::tempdir().unwrap();
    let one = guarded("dc1", folder.path(), "allow", MANAGEMENT, &[]);
    let mut two = guarded("dc2", folder.path(), "deny", MANAGEMENT, &[&one.wan]);
    one.until_reached("dc2");
    let here = one.member.http;
    let origin = two.member.http;
    for node in ["a", "b"] {
        origin.put_json(
            "/v1/catalog/register",
            &json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web"}}),
        );
    }
    for name in ["dc1", "dc2"] {
        let rules = r#"service "web" { policy = "read" } node "a" { policy = "read" }"#;
        origin.put_json(
            "/v1/acl/policy",
            &json!({"Name": name, "Rules": rules, "Datacenters": [name]}),
        );
    }
    let with = |http, policy: &str, is_local: bool| {
        token(
            http,
            &json!({"Policies": [{"Name": policy}], "Local": is_local}),
        )
    };
    let tokens = [
        json!({"SecretID": MANAGEMENT}),
        with(origin, "dc2", false),
        with(origin, "dc1", false),
        json!({"SecretID": "anonymous"}),
        with(here, "dc2", true),
    ];
    let seen = |http: Http| {
        let replies = tokens.each_ref().map(|token| {
            http.request_as(token["SecretID"].as_str(), "GET", COPY, b"")
                .unwrap()
        });
        replies.map(|reply| (reply.status == 200).then(|| reply.json().as_array().unwrap().len()))
    };
    let expected = [Some(2), Some(1), Some(0), Some(0), None];
    assert_eq!([seen(origin), seen(here)], [expected; 2]);
    wait::until_true("the copy", START_LIMIT, || {
        folder.path().join("dc1-1/copies").exists()
    });
    two.member.process.kill();
    assert_eq!(seen(here), expected);
    // DNS asks with the anonymous token.
    assert!(
        callboard_tests::dns::Dns::new(one.member.dns.unwrap())
            .addresses("web.service.dc2.consul")
            .is_empty()
    );
}
