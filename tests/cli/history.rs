//! `history`, `diff`, `rollback` and `purge` of keys and config entries.

use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader};
use callboard_tests::wait;
use serde_json::json;

use crate::datacenters::{at, check, server, until_printed};

/// The exit code for something that does not exist.
const NOT_FOUND: i32 = 3;

#[test]
fn an_operator_at_a_client_agent_undoes_mistakes() {
    let directory = tempfile::tempdir().unwrap();
    let server = bootstrapped("s1", directory.path());
    let agent = Member::start("agent", directory.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    let bytes = b"\xff\0a\r\n";
    agent.put("/v1/kv/app/%C3%A4%3F%20b?flags=7", bytes);
    for line in [
        "put app/limit 100",
        "put app/limit 1",
        "put app/old x",
        "delete app/old",
        "put app/host a",
    ] {
        check(&agent, &format!("kv {line}"), 0, "Success");
    }
    let listed = at(&agent, "kv history -format name app/limit").stdout;
    let [bad, good] = listed.lines().collect::<Vec<_>>()[..] else {
        panic!("{listed}")
    };
    for (line, code, part) in [
        ("kv history /app/limit", 0, "100 → 1 (current)"),
        ("kv diff app/limit", 8, "-100 +1"),
        (
            &format!("kv diff -from {bad} -to {good} app/limit"),
            8,
            "-1 +100",
        ),
        (&format!("kv history -version {good} app/limit"), 0, "100"),
        (
            "kv rollback app/limit",
            0,
            &format!("back to version {good}"),
        ),
        (&format!("kv diff -from {good} app/limit"), 0, ""),
        ("kv delete -recurse app/", 0, "Success"),
        ("kv put app/host b", 0, "Success"),
        ("kv history -deleted", 0, "app/limit"),
        ("kv rollback app/", NOT_FOUND, "-recurse"),
        (
            "kv rollback -recurse app/",
            0,
            "Restored: app/limit Restored: app/ä? b",
        ),
        ("kv get -recurse app/", 0, "app/host:b app/limit:100 app/ä"),
        ("kv purge -yes app/typo", NOT_FOUND, "no version"),
        (
            &format!("kv purge -yes -version {bad} app/limit"),
            0,
            &format!("Purged version {bad} of"),
        ),
        (
            "kv history app/limit",
            0,
            &format!("Version {bad} purged at 2"),
        ),
        (&format!("kv history -version {good} app/limit"), 0, "100"),
        ("kv purge -yes app/limit", 0, "The current value stays"),
        (
            &format!("kv rollback -version {bad} app/limit"),
            NOT_FOUND,
            "no version",
        ),
        ("kv put fresh 1", 0, "Success"),
        ("kv rollback fresh", 0, "Undid the creation"),
        ("kv get fresh", NOT_FOUND, "fresh"),
        ("kv put fresh 2", 0, "Success"),
        ("kv put fresh 3", 0, "Success"),
        ("kv purge -yes fresh", 0, "Purged"),
        ("kv rollback fresh", NOT_FOUND, "no earlier version"),
        ("kv rollback app/old", 0, "Rolled"),
    ] {
        check(&agent, line, code, part);
    }
    assert_eq!(agent.http.get("/v1/kv/app/%C3%A4%3F%20b?raw").body, bytes);
    assert_eq!(
        agent.http.get("/v1/kv/app/%C3%A4%3F%20b").json()[0]["Flags"],
        7
    );
    for (query, status) in [("cas=1", 409), ("verison=1", 400), ("version=", 400)] {
        assert_eq!(
            agent
                .http
                .put(&format!("/v1/history/kv/app/host?{query}"), "")
                .status,
            status,
            "{query}"
        );
    }
}

#[test]
fn an_entry_is_rolled_back_from_a_secondary_with_the_checks_of_a_write() {
    let directory = tempfile::tempdir().unwrap();
    let [one, two] = ["dc1", "dc2"].map(|name| server(name, directory.path(), "dc1"));
    two.link(&one);
    two.until_reached("dc1");
    let two = &two.member;
    for protocol in ["tcp", "http"] {
        two.http.put_json(
            "/v1/config",
            &json!({"Kind": "service-defaults", "Name": "Web", "Protocol": protocol}),
        );
    }
    two.http.put_json(
        "/v1/config",
        &json!({"Kind": "service-splitter", "Name": "Web", "Splits": [{"Weight": 100}]}),
    );
    for (line, code, part) in [
        (
            "diff -kind service-defaults -name Web",
            8,
            r#"+ "Protocol": "http""#,
        ),
        ("rollback -kind service-defaults -name Web", 1, "tcp"),
        (
            "rollback -kind service-splitter -name web",
            0,
            "Undid the creation",
        ),
        ("rollback -kind service-splitter -name web", 0, "Rolled"),
        ("delete -kind service-splitter -name Web", 0, "deleted"),
        ("history -deleted", 0, "service-splitter/web"),
        ("rollback -kind service-splitter -name web", 0, "Rolled"),
        ("rollback -kind service-splitter -name web", 0, "Rolled"),
        ("rollback -kind service-defaults -name Web", 0, "Rolled"),
        ("purge -yes -kind service-splitter -name web", 0, "Purged"),
        (
            "history -kind service-splitter -name web",
            NOT_FOUND,
            "no version",
        ),
    ] {
        check(two, &format!("config {line}"), code, part);
    }
    until_printed(
        two,
        "config read -kind service-defaults -name web",
        &["tcp", "Web"],
    );
}

#[test]
fn limits_follow_a_reload_and_an_incomplete_tree_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("history.hcl");
    std::fs::write(&file, "history { max_size = 3000000 }").unwrap();
    let node = Member::start(
        "s1",
        directory.path(),
        &[
            "-server",
            "-bootstrap",
            "-config-file",
            file.to_str().unwrap(),
        ],
    );
    wait_for_leader(&node);
    (0..10).for_each(|key| drop(node.put(&format!("/v1/kv/big/{key}"), &vec![key; 400_000])));
    check(&node, "kv delete -recurse big/", 0, "Success");
    check(
        &node,
        "kv rollback -recurse big/",
        9,
        "the history lacks 3 of the keys",
    );
    assert_eq!(at(&node, "kv get -keys big/").stdout.lines().count(), 7);

    for value in &["1", "2"] {
        drop(node.put("/v1/kv/a", value.as_bytes()));
    }
    let versions = || {
        at(&node, "kv history -format name a")
            .stdout
            .lines()
            .count()
    };
    assert_eq!(versions(), 2);
    let snapshot = node.http.get("/v1/snapshot").ok().body;
    let reload = |setting: &str| {
        std::fs::write(&file, format!("history {{ {setting} }}")).unwrap();
        check(&node, "reload", 0, "");
    };
    reload("max_age = \"2s\"");
    wait::until_true("the old version to expire", LONG, || versions() == 1);
    reload("enabled = false");
    until_printed(&node, "kv history a", &["history.enabled = false"]);
    let _ = node.http.put("/v1/snapshot", snapshot).ok();
    until_printed(&node, "kv history a", &["history.enabled = false"]);
    assert!(
        node.http
            .get("/metrics")
            .text()
            .contains("callboard_history_size_bytes 0")
    );
}
