//! Promotions, restores and expulsions, which must harm no other datacenter.

use std::path::Path;

use callboard_tests::datacenter::WanServer;
use callboard_tests::member::{self, LONG};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::wait::until_true;
use serde_json::{Value, json};

use super::primary::{defaults, entries, guarded, open, status_as, token, until_entries};

const ROUTE: &str = "/v1/operator/datacenters";

/// As after `init`, the primary has no replication token.
fn pair(folder: &Path) -> [WanServer; 2] {
    let one = guarded("dc1", folder, "deny", "", &[]);
    let two = guarded("dc2", folder, "deny", MANAGEMENT, &[&one.wan]);
    one.until_reached("dc2");
    [one, two]
}

fn operate(at: &WanServer, action: &str) {
    _ = at.member.http.put(&format!("{ROUTE}/{action}"), "").ok();
}

fn new_token(at: &WanServer) -> Value {
    token(
        at.member.http,
        &json!({"Policies": [{"Name": "global-management"}]}),
    )
}

fn revoke(at: &WanServer, token: &Value) {
    _ = at
        .member
        .http
        .delete(&format!(
            "/v1/acl/token/{}",
            member::text(&token["AccessorID"])
        ))
        .ok();
}

fn is_valid(at: &WanServer, token: &Value) -> bool {
    status_as(at.member.http, token, "/v1/acl/token/self") == 200
}

fn until_reported(at: &WanServer, part: &str) {
    until_true(part, LONG, || {
        at.member.http.get(ROUTE).text().contains(part)
    });
}

fn restart(server: &mut WanServer) {
    server.member.restart();
    server.member.http = server.member.http.with_token(MANAGEMENT);
    member::wait_for_leader(&server.member);
}

fn register(at: &WanServer) {
    at.member.http.put_json(
        "/v1/catalog/register",
        &json!({"Node": "n", "Address": "n", "Service": {"Service": "web"}}),
    );
}

#[test]
fn a_former_primary_follows_without_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two] = pair(folder.path());
    let token = new_token(&one);
    operate(&two, "promote");
    revoke(&one, &token);
    until_true("the revocation", LONG, || !is_valid(&one, &token));
    until_reported(&two, r#""Following":{"Error":null}"#);
    assert!(
        two.member
            .http
            .put(&format!("{ROUTE}/follow?primary=dc1"), "")
            .text()
            .contains("promote it first")
    );
}

#[test]
fn revocations_of_both_sides_outlast_a_forced_promotion() {
    let folder = tempfile::tempdir().unwrap();
    let [mut one, mut two] = pair(folder.path());
    let tokens = [new_token(&two), new_token(&two)];
    let intend = |at: &WanServer, action: &str| {
        at.member.http.put_json(
            "/v1/connect/intentions/exact?source=web&destination=db",
            &json!({"Action": action}),
        );
    };
    intend(&two, "allow");
    two.member.process.kill();
    revoke(&one, &tokens[0]);
    intend(&one, "deny");
    one.member
        .http
        .put_json("/v1/config", &defaults("overwritten"));
    one.member.process.kill();
    restart(&mut two);
    operate(&two, "promote?force");
    revoke(&two, &tokens[1]);
    restart(&mut one);
    until_true("the list of losses", LONG, || {
        one.member
            .process
            .stderr()
            .contains("service-defaults overwritten")
    });
    for at in [&one, &two] {
        assert!(tokens.iter().all(|token| !is_valid(at, token)));
        assert_eq!(
            at.member.http.get("/v1/connect/intentions").json()[0]["Action"],
            "deny"
        );
    }
    assert!(
        two.member
            .process
            .stderr()
            .contains(&member::text(&tokens[0]["AccessorID"]))
    );
    intend(&one, "allow");
    operate(&one, "promote");
    assert_eq!(
        one.member.http.get("/v1/connect/intentions").json()[0]["Action"],
        "allow"
    );
}

#[test]
fn a_secondary_keeps_what_a_restore_loses_until_the_operator_chooses() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two] = pair(folder.path());
    let revoked = new_token(&two);
    let snapshot = one.member.http.get("/v1/snapshot").ok().body;
    revoke(&two, &revoked);
    let has_newer = |at: &WanServer| entries(at).contains(&"newer".to_owned());
    for (choice, keeps) in [("follow?discard", false), ("promote?force", true)] {
        let token = new_token(&two);
        two.member.http.put_json("/v1/config", &defaults("newer"));
        let check = one.member.http.put("/v1/snapshot/check", &snapshot);
        let effect = check.ok().json();
        assert_eq!(effect["Lost"], json!(["service-defaults newer"]));
        assert_eq!(effect["KeptIn"], json!(["dc2"]));

        _ = one.member.http.put("/v1/snapshot", &snapshot).ok();
        for at in [&one, &two] {
            until_reported(at, "service-defaults newer");
            assert!(is_valid(at, &token) && !is_valid(at, &revoked));
        }
        assert!(has_newer(&two) && !has_newer(&one));
        assert!(
            two.member
                .http
                .put("/v1/acl/token", "{}")
                .text()
                .contains("gone back")
        );
        operate(&two, choice);
        until_true("both to agree", LONG, || {
            [&one, &two].iter().all(|at| has_newer(at) == keeps)
        });
    }
    // The snapshot names dc1 as the primary.
    _ = one.member.http.put("/v1/snapshot", &snapshot).ok();
    assert_eq!(one.member.http.get(ROUTE).json()[0]["Primary"], false);
    operate(&one, "promote");
    _ = one.member.http.put("/v1/snapshot?revive", &snapshot).ok();
    operate(&two, "follow?discard");
    assert!(is_valid(&one, &revoked) && is_valid(&two, &revoked));
}

#[test]
fn two_primaries_or_two_that_name_each_other_become_one() {
    for primaries in [["dc1", "dc2"], ["dc2", "dc1"]] {
        let folder = tempfile::tempdir().unwrap();
        let one = WanServer::alone(
            "dc1",
            folder.path(),
            &json!({"primary_datacenter": primaries[0]}),
        );
        let two = WanServer::alone(
            "dc2",
            folder.path(),
            &json!({"primary_datacenter": primaries[1], "retry_join_wan": [one.wan]}),
        );
        two.until_reached("dc1");
        operate(&one, "promote?force");
        operate(&two, "follow?primary=dc1");
        one.member.http.put_json("/v1/config", &defaults("a"));
        until_entries(&two, &["a"]);
    }
}

#[test]
fn an_expelled_datacenter_stays_out_everywhere_until_it_is_admitted() {
    let folder = tempfile::tempdir().unwrap();
    let [mut one, two, three] = ["dc1", "dc2", "dc3"].map(|name| open(name, folder.path()));
    two.link(&one);
    three.link(&one);
    three.until_reached("dc2");
    two.until_reached("dc3");
    three.member.http.put_json("/v1/config", &defaults("a"));
    operate(&two, "expel/dc3");
    until_reported(&one, r#""Expelled":true"#);
    restart(&mut one);
    one.member.http.put_json("/v1/config", &defaults("b"));
    for other in [&one, &two] {
        until_reported(
            &three,
            &format!("dc3 is expelled; to undo that, run in {}", other.datacenter),
        );
        assert_eq!(
            three
                .member
                .http
                .get(&format!(
                    "/v1/health/service/web?stale&dc={}",
                    other.datacenter
                ))
                .status,
            500
        );
        assert!(
            !other
                .member
                .http
                .get("/v1/catalog/datacenters")
                .text()
                .contains("dc3")
        );
    }
    until_entries(&three, &["a"]);
    operate(&one, "admit/dc3");
    until_entries(&three, &["a", "b"]);
    two.until_reached("dc3");
}

#[test]
fn a_change_that_names_an_unfit_datacenter_is_a_bad_request() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two] = ["dc1", "dc2"].map(|name| open(name, folder.path()));
    two.link(&one);
    one.until_reached("dc2");

    for (action, reason) in [
        ("expel/dc9", r#"no datacenter "dc9" is known"#),
        ("admit/dc9", r#"no datacenter "dc9" is known"#),
        ("follow?primary=dc9", r#"no datacenter "dc9" is known"#),
        ("expel/dc2", "this is dc2"),
        ("expel/dc1", "dc1 is the primary"),
        ("follow?primary=dc2", "cannot follow itself"),
    ] {
        let reply = two.member.http.put(&format!("{ROUTE}/{action}"), "");
        assert_eq!(reply.status, 400, "{action}: {}", reply.text());
        assert!(reply.text().contains(reason), "{action}: {}", reply.text());
    }
}

#[test]
fn a_link_needs_the_gossip_key() {
    let folder = tempfile::tempdir().unwrap();
    let key = |letter: &str| json!({"encrypt": format!("{}A=", letter.repeat(42))});
    let one = WanServer::alone("dc1", folder.path(), &key("a"));
    WanServer::alone("dc2", folder.path(), &key("a")).link(&one);
    for (name, settings) in [("dc3", json!({})), ("dc4", key("b"))] {
        let other = WanServer::alone(name, folder.path(), &settings);
        for (from, to) in [(&other, &one), (&one, &other)] {
            let join = format!("/v1/agent/join/{}?wan=1", to.wan);
            let refusal = from.member.http.put(&join, "").text();
            assert!(refusal.contains("gossip key"), "{refusal}");
        }
    }
}

#[test]
fn every_server_has_the_copy_and_a_lost_datacenter_is_the_last_resort() {
    let folder = tempfile::tempdir().unwrap();
    let [one, mut two] = ["dc1", "dc2"].map(|name| open(name, folder.path()));
    let sibling = WanServer::start("dc1", "dc1-2", folder.path(), &[], &json!({}));
    sibling.member.join(&one.member);
    member::wait_for_leader(&sibling.member);
    two.link(&one);
    sibling.until_reached("dc2");
    register(&two);
    _ = one.member.http.get("/v1/health/service/web?dc=dc2").ok();
    until_reported(&sibling, r#""Services":1,"Stale":0"#);
    two.member.process.kill();
    until_reported(&sibling, r#""Stale":1"#);
    let origins = |query: &str| -> Vec<String> {
        let rows = sibling
            .member
            .http
            .get(&format!("/v1/health/service/web?{query}"))
            .ok()
            .json();
        rows.as_array()
            .unwrap()
            .iter()
            .map(|row| member::text(&row["Node"]["Datacenter"]))
            .collect()
    };
    assert_eq!(
        [origins("dc=dc2"), origins("dc=_all&passing")],
        [["dc2"], ["dc2"]]
    );
    register(&one);
    assert_eq!(origins("dc=_all&passing"), ["dc1"]);
    assert_eq!(origins("dc=_all"), ["dc1", "dc2"]);
}
