//! Exit codes: `callboard` has one for each kind of error, `consul` mostly 1.

use callboard_tests::binaries;
use callboard_tests::node::{Node, addresses};
use callboard_tests::process::Process;
use serde_json::Value;
use std::process::Command;

use crate::run::{finish, run};

#[test]
fn each_kind_of_error_has_an_exit_code() {
    let node = Node::dev();
    for (line, callboard, consul) in [
        ("kv put a b", 0, 0),
        ("kv get a", 0, 0),
        ("kv get missing", 3, 1),
        ("kv put -cas a c", 5, 1),
        ("kv put -acquire a", 2, 1),
        ("kv nope", 2, 1),
        ("peering list", 2, 1),
        ("connect envoy -sidecar-for web", 3, 1),
        ("kv get -nope a", 2, 1),
        ("kv get -http-addr=127.0.0.1:1 a", 6, 1),
        ("members -http-addr 127.0.0.1:1", 6, 1),
        ("members -status=left", 2, 2),
        ("members -status=(", 2, 1),
        ("kv get -http-addr=ftp://a a", 2, 1),
        ("kv get -datacenter=other a", 1, 1),
        ("services deregister -id=nope", 3, 1),
        ("event", 2, 1),
        ("status", 0, 0),
        ("status -http-addr=127.0.0.1:1", 6, 1),
        ("doctor -http-addr=127.0.0.1:1", 8, 8),
        ("resolve nope", 3, 1),
        ("resolve consul", 0, 0),
        ("help", 0, 0),
        ("kv -help", 0, 0),
        ("", 2, 127),
        ("nope", 2, 127),
        ("-nope", 2, 127),
    ] {
        let found = run(&node, line);
        assert_eq!(found.code, callboard, "{line}: {found:?}");
        let found = run(&node, format!("consul {line}").trim_end());
        assert_eq!(found.code, consul, "consul {line}: {found:?}");
    }
}

#[test]
fn a_link_named_consul_behaves_like_consul() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let link = folder.path().join("consul");
    std::os::unix::fs::symlink(binaries::control(), &link).expect("a link can be made");
    let mut command = Command::new(&link);
    command
        .args(["kv", "get", "missing"])
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string());
    let found = finish(&mut command);
    assert_eq!(
        (found.code, found.stderr.as_str()),
        (1, "Error! No key exists at: missing\n")
    );
    let found = finish(Command::new(&link).arg("-version"));
    assert!(found.stdout.starts_with("Consul v1."), "{found:?}");
}

#[test]
fn a_log_folder_gets_the_json_log_of_the_program_that_was_called() {
    for (called, name) in [("consul", "consul.log"), ("callboard", "callboard.log")] {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let link = folder.path().join(called);
        std::os::unix::fs::symlink(binaries::control(), &link).expect("a link can be made");
        let flags = [
            "-log-json".to_owned(),
            "-log-file".to_owned(),
            folder.path().display().to_string(),
        ];
        let mut command = Command::new(&link);
        command.args(Node::command(None, &flags).get_args());
        let process = Process::start(&mut command);
        let _ = addresses(&process);
        let log = std::fs::read_to_string(folder.path().join(name)).expect("the file exists");
        let line: Value =
            serde_json::from_str(log.lines().next().expect("a line")).expect("a line is JSON");
        for field in [
            "@timestamp",
            "@level",
            "@message",
            "@module",
            "timestamp",
            "level",
            "target",
        ] {
            assert!(line[field].is_string(), "{field} in {line}");
        }
    }
}
