//! Commands for keys, sessions, services, the catalog and the agent.

use std::process::Command;

use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};

use crate::run::{check, check_error, run, run_with_input};

#[test]
fn kv_puts_gets_and_deletes_keys() {
    let node = Node::dev();
    check(&node, "kv put a/b hello", "Success! Data written to: a/b");
    check(&node, "kv get a/b", "hello");
    check(&node, "kv get -base64 a/b", "aGVsbG8=");
    check(&node, "consul kv get /a/b", "hello");
    check(
        &node,
        "kv put -flags=7 a/c -dash",
        "Success! Data written to: a/c",
    );
    check(&node, "kv get -recurse a/", "a/b:hello\na/c:-dash");
    check(&node, "kv get -keys", "a/");
    check(&node, "kv get -keys -separator= a", "a/b\na/c");
    check(&node, "kv get --keys a/", "a/b\na/c");
    let details = run(&node, "kv get -detailed a/c");
    assert!(
        details.stdout.contains("Flags            7\n"),
        "{details:?}"
    );
    assert!(
        details.stdout.contains("Session          -\n"),
        "{details:?}"
    );
    assert!(
        details.stdout.ends_with("Value            -dash\n"),
        "{details:?}"
    );
    check(
        &node,
        "kv put -base64 a/d aGVsbG8=",
        "Success! Data written to: a/d",
    );
    check(&node, "kv get a/d", "hello");
    let put = run_with_input(&node, "kv put a/e -", "from\ninput");
    assert_eq!(put.stdout, "Success! Data written to: a/e\n");
    check(&node, "kv get a/e", "from\ninput");
    check(&node, "kv delete a/b", "Success! Deleted key: a/b");
    check(
        &node,
        "kv delete -recurse a/",
        "Success! Deleted keys with prefix: a/",
    );
    check(&node, "kv get -recurse a/", "");
    check_error(
        &node,
        "consul kv get a/b",
        1,
        "Error! No key exists at: a/b",
    );
}

#[test]
fn kv_tree_shows_keys_as_folders() {
    let node = Node::dev();
    for key in ["app/db/host", "app/db/port", "app/limit", "other"] {
        check(
            &node,
            &format!("kv put {key} 1"),
            &format!("Success! Data written to: {key}"),
        );
    }
    check(
        &node,
        "kv tree",
        "app/\n  db/\n    host\n    port\n  limit\nother",
    );
    check(&node, "kv tree -depth 1 app/", "db/  (2 keys)\nlimit");
    check_error(
        &node,
        "kv tree nothing",
        3,
        "there is no key that begins with \"nothing\"",
    );
    check(&node, "catalog services -o yaml", "consul: []");
}

#[test]
fn kv_supports_check_and_set_and_session_locks() {
    let node = Node::dev();
    check(&node, "kv put -cas a first", "Success! Data written to: a");
    check_error(
        &node,
        "kv put -cas -modify-index=1 a b",
        5,
        "Error! Did not write to a: CAS failed",
    );
    let index = node.http.get("/v1/kv/a").json()[0]["ModifyIndex"].to_string();
    check(
        &node,
        &format!("kv put -cas -modify-index {index} a second"),
        "Success! Data written to: a",
    );
    check_error(
        &node,
        "kv delete -cas -modify-index=1 a",
        5,
        "Error! Did not delete key a: CAS failed",
    );
    let session = run(&node, "session create -name me -ttl 30s -no-checks")
        .stdout
        .trim()
        .to_owned();
    let lock = format!("-acquire -session={session}");
    let unlock = format!("-release -session={session}");
    check(
        &node,
        &format!("kv put {lock} a x"),
        "Success! Lock acquired on: a",
    );
    let other = run(&node, "session create -ttl 30s -no-checks")
        .stdout
        .trim()
        .to_owned();
    check_error(
        &node,
        &format!("kv put -acquire -session={other} a y"),
        5,
        "Error! Did not acquire lock",
    );
    check(
        &node,
        &format!("kv put {unlock} a x"),
        "Success! Lock released on: a",
    );
    check_error(&node, "kv put -acquire a x", 2, "Missing -session");
    check(
        &node,
        &format!("session renew {session}"),
        &format!("Renewed session: {session} for 30s"),
    );
    let listed = run(&node, "session list");
    assert!(listed.stdout.starts_with("ID "), "{listed:?}");
    assert!(listed.stdout.contains(&session), "{listed:?}");
    check(
        &node,
        &format!("session destroy {session}"),
        &format!("Destroyed session: {session}"),
    );
    check_error(
        &node,
        &format!("session renew {session}"),
        3,
        "No session exists",
    );
}

#[test]
fn kv_import_reads_the_output_of_kv_export() {
    let node = Node::dev();
    let _ = run(&node, "kv put -flags 9 a/1 one");
    let _ = run(&node, "kv put a/2 two");
    let exported = run(&node, "kv export a/").stdout;
    assert!(
        exported.starts_with(
            "[\n\t{\n\t\t\"key\": \"a/1\",\n\t\t\"flags\": 9,\n\t\t\"value\": \"b25l\"\n"
        ),
        "{exported}"
    );
    let _ = run(&node, "kv delete -recurse a/");
    let imported = run_with_input(&node, "kv import -", &exported);
    assert_eq!(
        (imported.code, imported.stdout.as_str()),
        (0, "Imported: a/1\nImported: a/2\n"),
        "{imported:?}"
    );
    assert_eq!(run(&node, "kv export a/").stdout, exported);
    let imported = run_with_input(&node, "kv import -prefix=copy/ -", &exported);
    assert_eq!(imported.stdout, "Imported: copy/a/1\nImported: copy/a/2\n");
    check_error(&node, "kv import nothing.json", 2, "nothing.json");
    check_error(&node, "kv import '{\"a\": 1}'", 2, "Cannot unmarshal");
}

#[test]
fn an_outside_service_is_registered_under_a_node_without_an_agent() {
    let node = Node::dev();
    for name in ["payments", "mail"] {
        let line =
            format!("services register -node outside -name {name} -address {name}.test -port 443");
        check(&node, &line, &format!("Registered service: {name}"));
    }
    let listed = run(&node, "services get mail").stdout;
    assert!(
        listed.contains("mail.test:443") && listed.contains("outside"),
        "{listed}"
    );

    let deregister = "services deregister -node outside -id mail";
    check(&node, deregister, "Deregistered service: mail");
    check_error(&node, deregister, 3, "has no instance mail");
    assert_eq!(run(&node, "services get payments").code, 0);

    let own = run(&node, "catalog nodes -service consul -o name").stdout;
    let line = format!(
        "services register -node {} -name a -address a.test",
        own.trim()
    );
    check_error(&node, &line, 5, "has an agent");
}

#[test]
fn services_are_registered_from_flags_and_files() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("db.hcl");
    std::fs::write(
        &file,
        "service {\n  name = \"db\"\n  id = \"db-1\"\n  port = 5432\n  tags = [\"a\"]\n}\n",
    )
    .unwrap();
    let file = file.to_string_lossy();
    check(
        &node,
        "services register -name web -id web-1 -port 80 -tag v1 -tag blue -meta k=v",
        "Registered service: web",
    );
    check(
        &node,
        &format!("services register {file}"),
        "Registered service: db",
    );
    check(&node, "catalog services", "consul\ndb\nweb");
    check(
        &node,
        "catalog services -tags",
        "consul\ndb      a\nweb     blue,v1",
    );
    check(
        &node,
        "catalog services -node n1 -tags",
        "consul\ndb      a\nweb     blue,v1",
    );
    check(&node, "catalog nodes -service nope", "");
    check(&node, "catalog datacenters", "dc1");
    let nodes = run(&node, "catalog nodes").stdout;
    assert!(
        nodes.starts_with("Node  ID        Address    DC\nn1    "),
        "{nodes}"
    );
    let detailed = run(&node, "catalog nodes -detailed -service=web").stdout;
    assert!(
        detailed.contains("TaggedAddresses") && detailed.contains("lan=127.0.0.1"),
        "{detailed}"
    );
    check(
        &node,
        "services deregister -id web-1",
        "Deregistered service: web-1",
    );
    check(
        &node,
        &format!("services deregister {file}"),
        "Deregistered service: db-1",
    );
    check_error(
        &node,
        "services deregister -id web-1",
        3,
        "Unknown service ID",
    );
    check(
        &node,
        "catalog services -o json",
        "{\n    \"consul\": []\n}",
    );
}

#[test]
fn agent_commands_show_members_info_maintenance_events_and_version() {
    let node = Node::dev();
    let members = run(&node, "members").stdout;
    assert!(members.starts_with("Node  Address "), "{members}");
    let row: Vec<&str> = members
        .lines()
        .nth(1)
        .expect("a row")
        .split_whitespace()
        .collect();
    assert_eq!(
        (row[0], &row[2..]),
        (
            "n1",
            &["alive", "server", "1.22.0", "2", "dc1", "default", "<all>"][..]
        )
    );
    assert_eq!(
        run(&node, "members -status=failed").code,
        2,
        "no member matches"
    );
    let info = run(&node, "info").stdout;
    assert!(info.starts_with("agent:\n\tcheck_monitors = 0\n"), "{info}");
    assert!(
        info.contains("consul:\n") && info.contains("\tserver = true\n"),
        "{info}"
    );
    check(
        &node,
        "maint -enable -reason 'a new disk'",
        "Node maintenance is now enabled",
    );
    check(&node, "maint", "Node:\n  Name:   n1\n  Reason: a new disk");
    check(&node, "maint -disable", "Node maintenance is now disabled");
    check(&node, "maint", "");
    let _ = run(&node, "services register -name web");
    check(
        &node,
        "maint -enable -service=web",
        "Service maintenance is now enabled for \"web\"",
    );
    assert!(
        run(&node, "maint")
            .stdout
            .starts_with("Service:\n  ID:     web\n")
    );
    let event = run(&node, "event -name deploy v1 of -it").stdout;
    assert!(
        event.starts_with("Event ID: ") && event.trim_end().len() == 46,
        "{event}"
    );
    let events = node.http.get("/v1/event/list").json();
    assert_eq!(events[0]["Payload"], "djEgb2YgLWl0");
    let key = run(&node, "keygen").stdout;
    assert_eq!((key.len(), key.ends_with("=\n")), (45, true), "{key}");
    assert_ne!(key, run(&node, "keygen").stdout);
    assert!(
        run(&node, "consul version")
            .stdout
            .starts_with("Consul v1.")
    );
    assert!(run(&node, "version").stdout.starts_with("Callboard v"));
}

#[test]
fn a_build_names_its_commit() {
    let node = Node::dev();
    let version = run(&node, "version").stdout;
    let (_, commit) = version.trim().split_once("\nRevision ").unwrap();

    let head = Command::new("git")
        .current_dir(binaries::workspace())
        .args(["rev-parse", "--short=8", "HEAD"])
        .output();
    let expected = match (std::env::var("CALLBOARD_COMMIT"), head) {
        (Ok(given), _) => given,
        (_, Ok(head)) if head.status.success() => String::from_utf8(head.stdout).unwrap(),
        _ => "unknown".to_owned(),
    };
    assert!(commit.starts_with(expected.trim()), "{version}");

    let members = run(&node, "members -detailed").stdout;
    assert!(members.contains(&format!("commit={commit},")), "{members}");
    let of_sidecar = succeed(Command::new(binaries::sidecar()).arg("--version"));
    assert!(of_sidecar.contains(commit), "{of_sidecar}");

    let sidecar = Process::start(
        Command::new(binaries::sidecar())
            .args(["--control", &node.http.address.to_string()])
            .args(["--upstream", "web=127.0.0.1:0", "--admin", "127.0.0.1:0"]),
    );
    let fields = format!("version={:?} commit={commit:?}", env!("CARGO_PKG_VERSION"));
    for process in [&node.process, &sidecar] {
        let first = wait::until("a line in the log", LONG, || {
            Some(process.stderr().split_once('\n')?.0.to_owned())
        });
        assert!(first.ends_with(&fields), "{first}");
    }
}

#[test]
fn control_characters_of_other_users_are_escaped() {
    let node = Node::dev();
    // It would set the title of the terminal.
    let service = serde_json::json!({"Name": "web", "Tags": ["v1\u{1b}]0;owned\u{7}"]});
    let _ = node.http.put_json("/v1/agent/service/register", &service);
    let shown = run(&node, "catalog services -tags").stdout;
    assert!(shown.contains("v1") && shown.contains("owned"), "{shown:?}");
    assert!(!shown.contains(['\u{1b}', '\u{7}']), "{shown:?}");
}
