//! What operators do every day, each with what they type and what they see.

use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::wait;
use serde_json::Value;

use crate::run::{LONG, agent, check, command_at, finish, run};
use crate::shop::{Shop, squeezed};

/// A task, its commands and their output. Each starts where the one before ended.
#[rustfmt::skip]
const TASKS: [(&str, &str, &[&str]); 26] = [
    ("see all services", "callboard services list", &[
        "SERVICE STATUS PASSING WARNING CRITICAL MAINTENANCE",
        "cart passing 1 0 0 0", "consul passing 1 0 0 0", "db passing 2 0 0 0", "web warning 1 0 1 0",
    ]),
    ("alert on unhealthy services", "callboard services list -status warning,critical -o name", &["web"]),
    ("find out why an instance fails", "callboard services get web", &[
        "ID NODE ADDRESS STATUS WEIGHT REASON",
        "web-1 n1 127.0.0.1:8081 passing 1 -", "web-2 n1 127.0.0.1:8082 critical 1 service:web-2: disk full",
    ]),
    ("read the whole output of a check", "callboard checks get service:web-2 | tail -n 5", &[
        "Status critical", "", "disk full", "on /var", "",
    ]),
    ("see when it began", "callboard checks history service:web-2 -n 1 | cut -d Z -f 2", &[
        "check critical service:web-2 on n1: disk full",
    ]),
    ("see which key changed last", "callboard events list -kind key -n 1 | cut -d Z -f 2", &["key set test/limit"]),
    ("give addresses to a script", "callboard services get db --format=json | grep Address", &[
        r#""Address": "127.0.0.11:5432","#, r#""Address": "127.0.0.12:5432","#,
    ]),
    ("see all nodes", "callboard nodes list", &[
        "NODE ADDRESS STATUS INSTANCES REASON", "db1 127.0.0.11 passing 1 -", "db2 127.0.0.12 passing 1 -",
        "n1 127.0.0.1 passing 4 -",
    ]),
    ("see what runs on a node", "callboard nodes get n1 -o name", &["cart", "consul", "web-1", "web-2"]),
    ("loop over lists of Consul's commands",
     "callboard members -o name; callboard operator raft list-peers -o name; callboard acl policy list -o name | sort",
     &["n1", "n1", "builtin/global-read-only", "global-management"]),
    ("send more calls to an instance", "callboard services weight web-2 5; callboard services get web -o wide | tail -n 1", &[
        "The weight of web-2 is 5; it was 1", "web-2 n1 127.0.0.1:8082 critical 5 service:web-2: disk full web v1 zone=a",
    ]),
    ("weigh instances that no agent keeps",
     "callboard services weight db 3 -node db2; callboard services weight cart 2
      for name in db cart; do callboard services get $name -o yaml | grep Weight; done",
     &["The weight of db is 3; it was 1", "The weight of cart is 2; it was 1", "Weight: 1", "Weight: 3", "Weight: 2"]),
    ("take an instance out of use",
     "callboard services maintenance web-1 -reason dump 2>&1; callboard services get web | grep web-1", &[
        "warning: web has no other usable instance", "web-1 is in maintenance and gets no new calls",
        "web-1 n1 127.0.0.1:8081 maintenance 1 dump",
    ]),
    ("put it back", "callboard services maintenance web-1 -disable; callboard services get web -status passing -o name", &[
        "The maintenance of web-1 has ended", "web-1",
    ]),
    ("take a host out of use", "callboard nodes maintenance db1; callboard services list | grep db", &[
        "db1 is in maintenance and gets no new calls", "db maintenance 1 0 0 1",
    ]),
    ("retire instances",
     "for id in web-2 cart 'db -node db2'; do callboard services drain $id -wait 1ms -yes | tail -n 1; done
      callboard services list | tail -n +2", &[
        "web-2 is drained and deregistered", "cart is drained and deregistered", "db is drained and deregistered",
        "consul passing 1 0 0 0", "db maintenance 0 0 0 1", "web passing 1 0 0 0",
    ]),
    ("see what operators have decided", "callboard services decisions", &[
        "ID NODE SERVICE REGISTERED WEIGHT MAINTENANCE", "- db1 - true - no reason given", "db db2 db false 3 drained",
        "cart n1 cart false 2 drained", "web-2 n1 web false 5 drained",
    ]),
    ("bring a retired instance back",
     "callboard services maintenance web-2 -disable; callboard services register -name web -id web-2
      callboard services weight web-2 -reset; callboard services get web | tail -n 1", &[
        "The maintenance of web-2 has ended", "Registered service: web", "web-2 has its registered weight again",
        "web-2 n1 127.0.0.1 passing 1 -",
    ]),
    ("retire a host", "callboard nodes remove db1 -y; callboard nodes list -o name; callboard nodes maintenance db1 -disable",
     &["db1 is removed", "db2", "n1", "The maintenance of db1 has ended"]),
    ("compare two environments", "callboard kv diff -recurse app/ test/ || echo $?", &[
        "--- app/db/host", "+++ /dev/null", "@@ -1 +0,0 @@", "-db1",
        "--- app/limit", "+++ test/limit", "@@ -1 +1 @@", "-100", "+5", "8",
    ]),
    ("edit a value", "callboard kv export > all.json; EDITOR='echo 200 >' callboard kv edit app/limit; callboard kv get app/limit", &[
        "Success! Data written to: app/limit", "200",
    ]),
    ("see what changed since an export", "callboard kv diff -recurse app/ @all.json || echo $?", &[
        "--- app/limit", "+++ @all.json:app/limit", "@@ -1 +1 @@", "-200", "+100", "8",
    ]),
    ("rename a folder",
     "callboard kv move -recurse app/ shop/; callboard kv get -keys; callboard kv get -detailed shop/limit | grep Flags",
     &["Moved: app/db/host -> shop/db/host", "Moved: app/limit -> shop/limit", "shop/", "test/", "Flags 7"]),
    ("undo a deletion", "callboard snapshot save a.snap >&2; callboard kv delete -recurse shop/
      callboard snapshot restore a.snap; callboard kv get shop/limit",
     &["Success! Deleted keys with prefix: shop/", "Restored snapshot", "200"]),
    ("prepare a secure server", "callboard init -server a=fd00::1 >&2; callboard validate cluster/a | grep -v '^warning: reading /etc/callboard'", &["Configuration is valid!"]),
    ("check the flags of a sidecar", "callboard-sidecar check -upstream web=127.0.0.1:0 --threads 1 -admin=127.0.0.1:0", &[]),
];

#[test]
fn operators_get_their_tasks_done() {
    let shop = Shop::open();
    for (task, script, expected) in TASKS {
        shop.check(&format!("# {task}\n{script}"), expected);
    }
}

#[test]
fn watches_print_what_changes() {
    let shop = Shop::open();
    let start = |line: &str| Process::start(&mut shop.shell(&format!("exec callboard {line}")));
    let next = |process: &Process| squeezed(&process.line(LONG));
    let mut instances = start("services watch web -status critical");
    let checks = start("checks watch -service web -o json");
    let nodes = start("nodes watch -o name");
    let keys = start("events tail -kind key -n 1");
    let events = start("events tail -user");
    assert!(next(&instances).starts_with("ID NODE") && next(&instances).starts_with("web-2"));
    let status = || {
        serde_json::from_str::<Value>(&checks.line(LONG)).expect("a line is JSON")["Status"].clone()
    };
    assert_eq!([status(), status()], ["passing", "critical"]);
    assert_eq!(
        [next(&nodes), next(&nodes), next(&nodes)],
        ["db1", "db2", "n1"]
    );
    assert!(next(&keys).ends_with("key set test/limit"));

    shop.check(
        "callboard checks warn service:web-2",
        &["The status of service:web-2 is warning"],
    );
    assert!(next(&instances).starts_with("web-2 n1 127.0.0.1:8082 removed"));
    assert_eq!(status(), "warning");
    shop.check(
        "exec >&2; callboard nodes maintenance db2; callboard kv delete app/limit; callboard \
         event -name deploy v2",
        &[],
    );
    assert_eq!(next(&nodes), "db2");
    assert!(next(&keys).ends_with("key deleted app/limit"));
    assert!(next(&events).ends_with("deploy v2"));
    instances.terminate();
    assert!(instances.wait(LONG).success());
}

#[test]
fn an_interrupted_drain_leaves_the_instance_in_maintenance() {
    let shop = Shop::open();
    let mut drain =
        Process::start(&mut shop.shell("exec callboard services drain web-1 -wait 1h -yes"));
    drain.line(LONG);
    drain.terminate();
    assert_eq!(drain.wait(LONG).code(), Some(9));
    shop.check(
        "callboard services get web -status maintenance -o name",
        &["web-1"],
    );
    let said = drain.stderr();
    shop.check(
        said.split('`').nth(1).expect("the hint has a command"),
        &["The maintenance of web-1 has ended"],
    );
}

#[test]
fn an_instance_of_another_agent_is_changed_from_any_node() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let gossip = format!(
        "127.0.0.1:{}",
        node.http.get("/v1/agent/members").json()[0]["Port"]
    );
    let (_agent, address) = agent(folder.path(), "n2", &["-retry-join", &gossip]);
    let succeeds_there = |line: &str| finish(&mut command_at(&address, line)).code == 0;
    let health = || node.http.get("/v1/health/service/mail").json().to_string();
    wait::until_true("the registration", LONG, || {
        succeeds_there("services register -name mail -port 25")
    });
    wait::until_true("the instance in the catalog", LONG, || {
        health().contains("serfHealth")
    });
    check(
        &node,
        "services weight mail 3",
        "The weight of mail is 3; it was 1",
    );
    check(
        &node,
        "services drain mail -wait 0s -yes",
        "mail is in maintenance and gets no new calls\nmail is drained",
    );
    assert!(succeeds_there("services weight mail 2"));
    wait::until_true("the weight", LONG, || health().contains(r#""Passing":2"#));
    check(&node, "services list -status maintenance -o name", "mail");
    assert!(succeeds_there("services maintenance mail -disable"));
    wait::until_true("the end of the maintenance", LONG, || {
        !health().contains("maintenance")
    });
}

#[test]
fn more_keys_are_moved_than_a_transaction_takes() {
    let node = Node::dev();
    for key in 0..150 {
        let length = [(70, 512 * 1024), (71, 300_000), (72, 300_000)]
            .into_iter()
            .find(|(large, _)| *large == key);
        let _ = node
            .http
            .put(
                &format!("/v1/kv/old/{key}?flags={key}"),
                vec![0xfe; length.map_or(key, |(_, it)| it)],
            )
            .ok();
    }
    let before = run(&node, "kv export").stdout;
    let moved = run(&node, "kv move -recurse old/ new/");
    assert_eq!(
        (moved.code, moved.stdout.lines().count()),
        (0, 150),
        "{}",
        moved.stderr
    );
    assert!(
        run(&node, "kv export").stdout == before.replace("\"old/", "\"new/"),
        "values or flags changed"
    );
}

#[test]
fn an_export_ends_well_when_its_reader_is_gone() {
    let shop = Shop::open();
    // More than a pipe holds.
    let _ = shop.node.http.put("/v1/kv/large", vec![b'x'; 400_000]).ok();
    for export in [
        "export | head -c 1",
        "export /dev/stdout | head -c 1",
        "export /dev/stdout | sed -n 1p",
    ] {
        shop.check(&format!("set -o pipefail; callboard {export}"), &["{"]);
    }
    let (_, closed) = std::io::pipe().expect("a pipe can be made");
    assert_eq!(
        finish(
            shop.shell("callboard export all.json; test -s all.json")
                .stderr(closed)
        )
        .code,
        0
    );
}
