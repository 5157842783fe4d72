//! Commands for the cluster: members, servers, gossip keys, log stream and maintenance.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use callboard_tests::node::Node;
use callboard_tests::wait;

use crate::run::{LONG, agent, check, check_error, command, run};

/// The gossip address of a node.
pub(crate) fn gossip_address(node: &Node) -> String {
    let own = node.http.get("/v1/agent/self").ok().json();
    format!("127.0.0.1:{}", own["Member"]["Port"])
}

#[test]
fn nodes_join_are_listed_and_leave() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let one = Node::dev();
    let (_two, at) = agent(folder.path(), "n2", &[]);
    let at_two = format!("-http-addr={at}");
    check(
        &one,
        &format!("join {at_two} {}", gossip_address(&one)),
        "Successfully joined cluster by contacting 1 nodes.",
    );
    wait::until_true("both members", LONG, || {
        run(&one, "members").stdout.lines().count() == 3
    });
    let members = run(&one, "members").stdout;
    let row = members
        .lines()
        .find(|line| line.starts_with("n2"))
        .expect("a row");
    for part in ["alive", "client", "dc1"] {
        assert!(row.contains(part), "{part} in {row}");
    }
    assert_eq!(run(&one, "members -status=failed").code, 2);
    check_error(
        &one,
        &format!("join {at_two} 127.0.0.1:1"),
        1,
        "127.0.0.1:1",
    );
    wait::until_true("the node in the catalog", LONG, || {
        run(&one, "catalog nodes").stdout.contains("n2")
    });
    check(&one, &format!("leave {at_two}"), "Graceful leave complete");
    wait::until_true("the node to leave", LONG, || {
        run(&one, "members -status=left").stdout.contains("n2")
    });
    check(&one, "force-leave -prune n2", "");
    wait::until_true("the node to be removed", LONG, || {
        !run(&one, "members").stdout.contains("n2")
    });
    check_error(&one, "force-leave unknown", 1, "unknown");
}

#[test]
fn raft_commands_list_the_servers_and_refuse_to_remove_the_only_one() {
    let node = Node::dev();
    let listed = run(&node, "operator raft list-peers").stdout;
    let row = listed.lines().nth(1).expect("a row");
    assert!(
        listed.starts_with("Node") && row.starts_with("n1") && row.contains("leader"),
        "{listed}"
    );
    let detailed = run(&node, "operator raft list-peers -detailed").stdout;
    let head = detailed.lines().next().expect("a head");
    let row = detailed.lines().nth(1).expect("a row");
    assert!(
        head.ends_with("Healthy") && row.ends_with("true") && !row.contains("unknown"),
        "{detailed}"
    );
    let unknown = "00000000-0000-4000-8000-000000000000";
    check_error(
        &node,
        &format!("operator raft remove-peer -id {unknown}"),
        1,
        unknown,
    );
    check_error(&node, "operator raft transfer-leader", 1, "leader");
    let usage = run(&node, "operator usage instances").stdout;
    assert!(usage.contains("dc1"), "{usage}");
}

#[test]
fn keyring_replaces_the_gossip_key_at_runtime() {
    let node = {
        let key = run(&Node::dev(), "keygen").stdout;
        Node::dev_with(&["-encrypt", key.trim()])
    };
    let key = run(&node, "keygen").stdout.trim().to_owned();
    let short = run(&node, "keyring -install short");
    assert!(short.code == 1 && short.stderr.contains("key"), "{short:?}");
    assert_eq!(run(&node, &format!("keyring -install {key}")).code, 0);
    assert_eq!(run(&node, &format!("keyring -use {key}")).code, 0);
    let listed = run(&node, "keyring -list").stdout;
    // One node is in both pools of Consul's clients.
    for line in ["WAN:", "dc1 (LAN):", &format!("  {key} [1/1]")] {
        assert!(listed.lines().any(|it| it == line), "{line}: {listed}");
    }
    let used = run(&node, &format!("keyring -remove {key}"));
    assert!(
        used.code == 1 && used.stderr.contains("primary"),
        "{used:?}"
    );
    let old = listed
        .split_whitespace()
        .find(|word| word.ends_with('=') && *word != key)
        .expect("the other key");
    assert_eq!(run(&node, &format!("keyring -remove {old}")).code, 0);
    assert!(!run(&node, "keyring -list").stdout.contains(old));
    let open = run(&Node::dev(), "keyring -list");
    assert!(
        open.code == 1 && open.stderr.contains("keyring is empty"),
        "{open:?}"
    );
}

#[test]
fn monitor_shows_log_lines_and_maint_sets_the_reason() {
    let node = Node::dev();
    let mut monitor = command(&node, "monitor -log-level=info")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    let mut lines = BufReader::new(monitor.stdout.take().expect("a pipe")).lines();
    // Repeats a reload, which is logged, until the monitor is connected and shows it.
    let found = std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            lines.find(|line| {
                line.as_ref()
                    .is_ok_and(|line| line.contains("configuration reloaded"))
            })
        });
        while !reader.is_finished() {
            check(&node, "reload", "Configuration reload triggered");
        }
        reader.join().expect("the thread does not panic")
    });
    assert!(found.is_some());
    monitor.kill().expect("it can be ended");
    monitor.wait().expect("it ends");
    check(
        &node,
        "maint -enable -reason=upgrade",
        "Node maintenance is now enabled",
    );
    assert!(run(&node, "maint").stdout.contains("upgrade"));
    check(&node, "maint -disable", "Node maintenance is now disabled");
    let info = run(&node, "info").stdout;
    assert!(
        info.contains("raft:\n") && info.contains("\tstate = "),
        "{info}"
    );
    check(&node, "catalog datacenters", "dc1");
    check(&node, "catalog services", "consul");
}
