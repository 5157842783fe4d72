//! No step of a move gives a token or a caller more rights.

use callboard_tests::member::text;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::tls;
use serde_json::json;

use super::pair::{LIMIT, Pair, THEIRS, external, get, port, says, set, stop, token};
use crate::run::{finish, run};

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_revoked_token_stays_revoked_from_a_trial_import_until_after_the_end() {
    let pair = Pair::start();
    let [early, late, last] = [(); 3].map(|()| token(pair.old, &json!({})));
    let own = token(pair.new, &json!({}));
    external(pair.old, "db", 9);
    assert_eq!(pair.import().code, 0);
    _ = pair.old.delete(&early.path).ok();
    let mut bridge = pair.bridge();
    assert!(pair.ask("status", 0).contains(&format!(
        "{}: only in Callboard",
        own.path.replace("/v1/acl/token/", "token ")
    )));
    pair.ask("cutover", 0);
    _ = pair.old.delete(&late.path).ok();
    pair.ask("overwrite", 0);
    assert_eq!(
        [&early, &late, &own, &last].map(|token| pair.accept(token)),
        [[false; 2], [false; 2], [false, true], [true; 2]]
    );

    pair.ask("finish", 0);
    assert!(bridge.wait(LIMIT).success());
    _ = pair.new.delete(&last.path).ok();
    let restarted = finish(&mut pair.copying("bridge"));
    assert!(
        restarted.code == 0 && restarted.stderr.contains("is finished"),
        "{restarted:?}"
    );
    assert_eq!(pair.accept(&last), [true, false]);
    assert_eq!(port(pair.new, "db"), Some(9));
    assert!(
        !pair
            .new
            .get("/v1/internal/ui/nodes")
            .text()
            .contains("callboard-bridge")
    );
    pair.ask("finish", 0);
    pair.ask("abort", 5);
    assert!(pair.ask("status", 3).contains("was finished"));
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn writes_at_callboard_are_made_in_consul_with_the_rights_of_their_caller() {
    let pair = Pair::start();
    let own = token(pair.new, &json!({}));
    let bridge = pair.bridge();
    pair.ask("status", 0);
    let rules = "key_prefix \"\" { policy = \"write\" }\nkey \"private\" { policy = \"deny\" }";
    pair.new
        .put_json("/v1/acl/policy", &json!({"Name": "keys", "Rules": rules}));
    let app = token(pair.new, &json!({"Policies": [{"Name": "keys"}]}));
    assert_eq!(pair.accept(&app), [true; 2]);
    let as_app = pair.new.with_token(app.secret);
    assert!(set(as_app, "a?cas=0", "1"));
    assert!(set(
        as_app,
        &format!("a?cas={}", as_app.get("/v1/kv/a").index()),
        "2"
    ));
    assert_eq!(get(pair.old, "a"), "2");
    for path in ["/v1/kv/private", "/v1/kv/a?bridge=Callboard"] {
        assert_eq!(
            [as_app.get(path).status, as_app.put(path, "").status],
            [403; 2],
            "{path}"
        );
    }
    assert_eq!(pair.new.with_token("").get("/v1/kv/a").status, 403);
    let path = "/v1/config/service-defaults/web";
    for protocol in ["http", "grpc"] {
        let seen = Some(pair.new.get(path))
            .filter(|reply| reply.status == 200)
            .map_or(0, |reply| reply.index());
        let entry = json!({"Kind": "service-defaults", "Name": "web", "Protocol": protocol});
        assert_eq!(
            pair.new
                .put_json(&format!("/v1/config?cas={seen}"), &entry)
                .json(),
            true
        );
        assert_eq!(
            [pair.old, pair.new].map(|side| text(&side.get(path).json()["Protocol"])),
            [protocol; 2]
        );
    }
    assert!(
        pair.new
            .put("/v1/history/kv/a?version=1", "")
            .text()
            .contains("after the cutover")
    );
    assert_eq!(
        [
            pair.import().code,
            finish(&mut pair.command("exec true")).code
        ],
        [5; 2]
    );
    for token in [&own, &app] {
        _ = pair.new.delete(&token.path).ok();
        assert_eq!(pair.accept(token), [false; 2]);
    }
    stop(bridge);
    assert!(set(pair.new, "a", "3"));
    assert!(
        pair.new
            .put("/v1/acl/token", "{}")
            .text()
            .contains("no bridge runs")
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn wrong_addresses_and_a_wider_default_policy_are_refused_before_any_write() {
    let pair = Pair::with(&[], &[r#"-hcl=default_intention_policy = "allow""#]);
    let [old, new] = [(pair.old.address, THEIRS), (pair.new.address, MANAGEMENT)];
    for (from, to, reason) in [
        (new, old, "is not Callboard"),
        (old, new, "default_intention_policy"),
        (new, new, "same cluster"),
    ] {
        let line = format!(
            "bridge consul -from {} -from-token {} -http-addr {} -token {}",
            from.0, from.1, to.0, to.1
        );
        let done = finish(&mut pair.command(&line));
        assert!(done.code == 2 && done.stderr.contains(reason), "{done:?}");
    }
    pair.ask(
        &format!("overwrite -http-addr {} -token {THEIRS}", old.0),
        2,
    );
    assert_eq!(pair.old.get("/v1/kv/?keys").json(), json!([]));
    assert!(
        !pair
            .old
            .get("/v1/catalog/nodes")
            .text()
            .contains("callboard-bridge")
    );
    let done = run(
        &Node::dev(),
        &format!(
            "import consul -from {} -from-token {THEIRS} -dry-run",
            old.0
        ),
    );
    assert!(
        done.code == 9 && done.stderr.contains("acl.default_policy = deny"),
        "{done:?}"
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_weak_token_or_an_emptied_side_deletes_nothing() {
    let pair = Pair::with(&[], &["-hcl=acl { hide_secrets = true }"]);
    let bridge =
        |secret: &str| Process::start(pair.copying("bridge").args(["-from-token", secret]));
    assert_eq!(bridge("anonymous").wait(LIMIT).code(), Some(4));
    let strong = json!({"Policies": [{"Name": "global-management"}]});
    let token = token(pair.old, &strong);
    let policy = pair
        .old
        .put_json("/v1/acl/policy", &json!({"Name": "before"}))
        .json();
    let policy = format!("/v1/acl/policy/{}", text(&policy["ID"]));
    external(pair.old, "db", 9);
    set(pair.old, "a", "1");
    let bridge = bridge(token.secret);
    pair.ask("status", 0);
    pair.old.put_json(&policy, &json!({"Name": "after"}));
    pair.ask("status", 0);
    assert_eq!(pair.new.get(&policy).ok().json()["Name"], "after");

    pair.old.put_json(&token.path, &json!({}));
    pair.ask("status", 8);
    says(&bridge, "global-management");
    pair.old.put_json(
        "/v1/catalog/deregister",
        &json!({"Node": "callboard-bridge"}),
    );
    _ = pair.old.delete("/v1/kv/?recurse").ok();
    pair.old.put_json(&token.path, &strong);
    assert!(pair.ask("status", 8).contains("has lost its data"));
    assert_eq!(pair.new.get("/v1/kv/a?raw&bridge=Callboard").text(), "1");
    assert_eq!(
        pair.new.get("/v1/catalog/service/db").json()[0]["Node"],
        "db"
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn the_servers_reach_a_consul_that_requires_client_certificates() {
    let folder = tempfile::tempdir().unwrap();
    tls::certificates(folder.path());
    let [ca, certificate, key] = [
        "consul-agent-ca",
        "dc1-server-consul-0",
        "dc1-server-consul-0-key",
    ]
    .map(|name| format!("{}/{name}.pem", folder.path().display()));
    let port = free_port();
    let settings = format!(
        "-hcl=ca_file = {ca:?} cert_file = {certificate:?} key_file = {key:?} ports {{ https = \
         {port} }} verify_incoming_https = true enable_agent_tls_for_checks = true"
    );
    let pair = Pair::with(&[&settings], &[]);
    let flags = format!(
        "-from https://127.0.0.1:{port} -from-ca-file {ca} -from-client-cert {certificate} \
         -from-client-key {key}"
    );
    let bridge = Process::start(pair.copying("bridge").args(flags.split(' ')));
    says(&bridge, "bridge is active");
    pair.ask("status", 0);
    set(pair.new, "a", "1");
    assert_eq!(get(pair.old, "a"), "1");
}
