//! Files just under the limits are processed or refused by name within 700 MiB of address space.

use std::process::Command;

use callboard_tests::binaries::control;
use callboard_tests::node::Node;

/// Runs a command on a file, and checks that it ends by itself with a message.
#[track_caller]
fn check(node: &Node, command: &str, name: &str, text: &str, message: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join(name);
    std::fs::write(&file, text).expect("a file can be written");
    let mut capped = Command::new("sh");
    capped
        .args(["-c", r#"ulimit -v 716800 && exec "$0" "$@""#])
        .arg(control())
        .args(command.split(' '))
        .arg(file);
    let output = capped
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string())
        .output()
        .expect("the shell starts");
    let said = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code().is_some() && said.contains(message),
        "{command} {name}: {}: {said:.500}",
        output.status
    );
}

/// Repeats an item until the text has nearly so many MiB.
fn filled(start: &str, item: &str, end: &str, mebibytes: usize) -> String {
    [
        start,
        &item.repeat(((mebibytes << 20) - 200) / item.len()),
        end,
    ]
    .concat()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: ulimit -v")]
fn a_file_of_many_small_values_is_refused_by_name() {
    let node = Node::dev();
    let json = filled(r#"{"services":["#, r#"{"a":1},"#, "{}]}", 16);
    for command in [
        "validate",
        "services register",
        "config write",
        "intention create -file",
        "connect ca set-config -config-file",
    ] {
        check(&node, command, "a.json", &json, "too many values");
    }
    check(
        &node,
        "validate",
        "a.hcl",
        &filled("", "a b c d{e=1}\n", "", 16),
        "too many values",
    );
    check(
        &node,
        "validate",
        "a.toml",
        &filled("", "[[a]]\nb=1\n", "", 16),
        "too many values",
    );
    check(
        &node,
        "kv import",
        "a.json",
        &filled("[", r#"{"key":""},"#, r#"{"key":""}]"#, 64),
        "Missing key name",
    );
}

#[test]
#[ignore = "takes minutes: cargo verify long files"]
fn long_files_just_under_every_limit_fit() {
    let node = Node::dev();
    let densest = |length: usize| {
        let fields: Vec<String> = (0..790_000)
            .map(|number| format!(r#""{number:0length$}":"v""#))
            .collect();
        format!(
            r#""meta":{{{}}},"checks":[{}{{}}]"#,
            fields.join(","),
            r#"{"a":"b"},"#.repeat(100_000)
        )
    };
    check(
        &node,
        "validate",
        "a.json",
        &format!(r#"{{"service":{{"name":"a",{}}}}}"#, densest(10)),
        "service",
    );
    check(
        &node,
        "validate",
        "a.hcl",
        &"watches{type=\"a\" b=\"c\" d=\"e\" f=\"g\"}\n".repeat(199_000),
        "is valid",
    );
    check(
        &node,
        "validate",
        "a.toml",
        &format!("a = [{}]", "{ b = \"c\" } , ".repeat(199_000)),
        "invalid config key",
    );
    check(
        &node,
        "services register",
        "a.json",
        &format!(r#"{{"service":{{{}}}}}"#, densest(72)),
        "Error",
    );
    check(
        &node,
        "config write",
        "a.json",
        &format!(r#"{{"kind":"mesh",{}}}"#, densest(72)),
        "Error",
    );
    let key = format!(r#"{{"key":"","value":"{}"}}"#, "A".repeat(48));
    check(
        &node,
        "kv import",
        "a.json",
        &filled("[", &format!("{key},"), &format!("{key}]"), 64),
        "Missing key",
    );
    let export = |rows: &str| format!(r#"{{"callboard_export":1,"rows":[{rows}]}}"#);
    let row = |number| {
        format!(r#"{{"noun":"key","name":"{number}","value":{{"Flags":0,"Value":"dg=="}}}}"#)
    };
    let rows: Vec<String> = (0..999_000).map(row).collect();
    check(
        &node,
        "import -dry-run",
        "a.json",
        &export(&rows.join(",")),
        "999000 rows would be written",
    );
    let one_row = filled(
        r#"{"noun":"key","name":"a","value":["#,
        r#"{"a":1},"#,
        "1]}",
        64,
    );
    check(
        &node,
        "import -dry-run",
        "a.json",
        &export(&one_row),
        "too many values",
    );
}
