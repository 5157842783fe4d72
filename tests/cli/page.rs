//! Makes the conformance page of the command line: runs every command at least once, in order, on
//! one node.
//!
//! A row has the exit code and the first line of output. Ids and numbers, which differ between
//! runs, become `…`.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::conformance::Section;
use callboard_tests::node::{MANAGEMENT, Node};

use crate::run::{CommandOutput, command, finish};

/// The command lines, each after the name of the id that it prints, or `""`. Later lines insert an
/// id as `{name}`. `{folder}` is a temporary directory.
const LINES: &[(&str, &str)] = &[
    ("", "version"),
    ("", "consul version"),
    ("", "validate {folder}/agent.hcl"),
    ("", "validate {folder}/nothing.hcl"),
    ("", "healthcheck"),
    ("", "completion bash"),
    ("", "completion tcsh"),
    ("", "exec -wait=1s uptime"),
    ("", "exec -tag=v1 uptime"),
    ("", "data-dir truncate {folder}"),
    ("", "keygen"),
    ("", "init"),
    ("", "init"),
    ("", "man {folder}/man"),
    ("", "members"),
    ("", "members -o yaml"),
    ("", "members -status=failed"),
    ("", "info"),
    ("", "status"),
    ("", "doctor -http-addr=127.0.0.1:1"),
    ("", "resolve nothing"),
    ("", "reload"),
    ("", "join 127.0.0.1:1"),
    ("", "force-leave unknown"),
    ("", "keyring -list"),
    ("", "event -name deploy v1"),
    ("", "event"),
    ("", "maint -enable -reason upgrade"),
    ("", "maint -disable"),
    ("", "rtt unknown"),
    (
        "",
        "debug -duration=1s -interval=1s -capture=agent -output={folder}/bundle",
    ),
    ("", "debug -duration=1h -interval=1ms"),
    ("", "kv put a/b hello"),
    ("", "kv put -cas -modify-index=1 a/b other"),
    ("", "kv get a/b"),
    ("", "kv get -keys a/"),
    ("", "kv get -recurse a/"),
    ("", "kv get nothing"),
    ("", "kv tree"),
    ("", "kv export a/"),
    ("", "kv import @{folder}/nothing.json"),
    ("", "kv edit a/b"),
    ("", "kv diff a/b a/b"),
    ("", "kv move -dry-run a/b a/c"),
    ("", "kv delete a/b"),
    ("", "kv history a/b"),
    ("", "kv rollback a/b"),
    ("", "kv purge -yes a/b"),
    ("", "services register -name web -port 80"),
    ("", "catalog datacenters"),
    ("", "catalog nodes"),
    ("", "catalog nodes -service web"),
    ("", "catalog services -tags"),
    ("", "resolve web"),
    ("", "top"),
    ("", "calls web"),
    ("", "services list"),
    ("", "services get web"),
    ("", "services weight web 5"),
    ("", "services maintenance web"),
    ("", "services drain web"),
    ("", "services decisions"),
    ("", "services history nothing"),
    ("", "nodes list"),
    ("", "nodes get n1"),
    ("", "nodes maintenance n1 -disable"),
    ("", "nodes history nothing"),
    ("", "nodes remove n1"),
    ("", "checks list"),
    ("", "checks get serfHealth"),
    ("", "checks history nothing"),
    ("", "checks pass nothing"),
    ("", "checks warn nothing"),
    ("", "checks fail nothing"),
    ("", "events list -service nothing"),
    ("", "watch -type services"),
    ("", "watch -type key"),
    ("", "services export -name web -consumer-peers other"),
    ("", "services deregister -id web"),
    ("", "services deregister -id web"),
    ("session", "session create -name mine -ttl 30s"),
    ("", "session list"),
    ("", "session renew {session}"),
    ("", "session destroy {session}"),
    ("", "session renew {session}"),
    ("", "lock jobs 'echo held'"),
    ("", "config write {folder}/defaults.hcl"),
    ("", "config export {folder}/rules"),
    ("", "config apply {folder}/rules"),
    ("", "config list -kind service-defaults"),
    ("", "config read -kind service-defaults -name web"),
    ("", "config delete -kind service-defaults -name web"),
    ("", "config read -kind service-defaults -name web"),
    ("", "config history -kind service-defaults -name web"),
    ("", "config diff -kind service-defaults -name web"),
    ("", "config rollback -kind service-defaults -name web"),
    ("", "config purge -yes -kind service-defaults -name web"),
    ("", "release prepare nothing -version 2"),
    ("", "release start nothing -version 2 -detach"),
    ("", "release status"),
    ("", "release pause nothing"),
    ("", "release resume nothing"),
    ("", "release promote nothing"),
    ("", "release abort nothing"),
    ("", "release clear nothing"),
    ("", "intention create -allow web db"),
    ("", "intention create -deny web db"),
    ("", "intention check web db"),
    ("", "intention get web db"),
    ("", "intention list"),
    ("", "intention match db"),
    ("", "intention delete web db"),
    ("", "connect ca get-config"),
    (
        "",
        "connect ca set-config -config-file {folder}/nothing.json",
    ),
    ("", "connect envoy -sidecar-for nothing"),
    ("", "grpc bootstrap -grpc-addr 127.0.0.1:8502"),
    ("", "operator datacenter list"),
    ("", "operator datacenter promote"),
    ("", "operator datacenter follow"),
    ("", "operator datacenter expel dc9"),
    ("", "operator datacenter admit dc9"),
    ("", "operator usage instances"),
    ("", "operator raft list-peers"),
    (
        "",
        "operator raft remove-peer -id 00000000-0000-4000-8000-000000000000",
    ),
    ("", "operator raft transfer-leader"),
    ("", "operator autopilot get-config"),
    ("", "operator autopilot set-config -min-quorum=1"),
    ("", "operator autopilot state"),
    ("", "snapshot save {folder}/snap"),
    ("", "snapshot inspect {folder}/snap"),
    ("", "snapshot list {folder}"),
    ("", "snapshot cat {folder}"),
    ("", "snapshot restore {folder}/snap"),
    ("", "snapshot inspect {folder}/agent.hcl"),
    ("", "export {folder}/all.json"),
    ("", "import {folder}/all.json -dry-run"),
    ("", "import {folder}/nothing.json"),
    ("", "bridge consul"),
    ("", "bridge status"),
    ("", "bridge move -http-addr=127.0.0.1:1 n1"),
    ("", "bridge overwrite -http-addr=127.0.0.1:1"),
    ("", "bridge cutover -http-addr=127.0.0.1:1"),
    ("", "bridge finish -http-addr=127.0.0.1:1"),
    ("", "bridge abort -http-addr=127.0.0.1:1"),
    ("", "bridge reset -http-addr=127.0.0.1:1"),
    ("", "bridge resume -http-addr=127.0.0.1:1"),
    ("", "tls ca create"),
    ("", "tls ca create"),
    ("", "tls cert create -server"),
    ("", "tls cert create -client -ca {folder}/nothing.pem"),
    ("", "acl bootstrap"),
    (
        "",
        "acl policy create -name reads -rules 'key_prefix \"\" { policy = \"read\" }'",
    ),
    ("", "acl policy create -name reads"),
    ("", "acl policy read -name reads"),
    ("", "acl policy update -name reads -description changed"),
    ("", "acl policy list"),
    ("", "acl role create -name people -policy-name reads"),
    ("", "acl role read -name people"),
    ("", "acl role update -name people -description changed"),
    ("", "acl role list"),
    (
        "token",
        "acl token create -description robot -role-name people",
    ),
    ("", "acl token read -accessor-id {token}"),
    ("", "acl token read -self"),
    (
        "",
        "acl token update -accessor-id {token} -description changed",
    ),
    ("", "acl token clone -accessor-id {token}"),
    ("", "acl token list"),
    ("", "acl token delete -accessor-id {token}"),
    ("", "acl auth-method create -name sso -type oidc"),
    ("", "acl auth-method read -name sso"),
    ("", "acl auth-method update -name sso -description changed"),
    ("", "acl auth-method list"),
    (
        "rule",
        "acl binding-rule create -method sso -bind-type role -bind-name people",
    ),
    ("", "acl binding-rule read -id {rule}"),
    (
        "",
        "acl binding-rule update -id {rule} -description changed",
    ),
    ("", "acl binding-rule list"),
    ("", "acl binding-rule delete -id {rule}"),
    ("", "acl auth-method delete -name sso"),
    ("", "acl role delete -name people"),
    ("", "acl policy delete -name reads"),
    ("", "acl templated-policy list"),
    ("", "acl templated-policy read -name builtin/service"),
    (
        "",
        "acl templated-policy preview -name builtin/service -var name:web",
    ),
    ("", "site schema"),
    ("", "site import {folder}"),
    ("", "site apply"),
    ("", "site show"),
    ("", "site invite unknown"),
    // These two would change this machine. `tests/install` runs them on hosts of its own.
    ("", "site join nonsense"),
    ("", "site sync h1"),
    ("", "acl set-agent-token default ''"),
    (
        "",
        "login -method none -bearer-token-file {folder}/agent.hcl -token-sink-file {folder}/sink",
    ),
    ("", "logout"),
    ("", "leave"),
];

/// Commands that run until they are stopped.
const WITHOUT_END: &[&str] = &[
    "agent",
    "checks watch",
    "events tail",
    "monitor",
    "nodes watch",
    "services watch",
];

/// The names of all commands, such as `kv get`, from the `--help` texts.
fn command_names() -> Vec<String> {
    let mut open = vec![Vec::<String>::new()];
    let mut all = Vec::new();
    while let Some(names) = open.pop() {
        let output = Command::new(binaries::control())
            .args(&names)
            .arg("--help")
            .output()
            .expect("the program starts");
        let help = String::from_utf8_lossy(&output.stdout).into_owned();
        // The main help has several groups of commands.
        let (start, end) = if names.is_empty() {
            ("Daily work:", "Examples:")
        } else {
            ("Commands:", "")
        };
        let listed = help
            .lines()
            .skip_while(|line| *line != start)
            .take_while(|line| *line != end);
        // A long description continues on a line that is indented further.
        let listed = listed.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
        let below: Vec<&str> = listed
            .filter_map(|line| line.split_whitespace().next())
            .filter(|name| *name != "help")
            .collect();
        if below.is_empty() {
            all.push(names.join(" "));
        }
        open.extend(
            below
                .into_iter()
                .map(|name| [&names[..], &[name.to_owned()]].concat()),
        );
    }
    all.sort();
    all
}

/// The command at the start of a line.
fn command_of<'a>(commands: &'a [String], line: &str) -> Option<&'a str> {
    let line = line.strip_prefix("consul ").unwrap_or(line);
    let fits = |name: &&String| line == **name || line.starts_with(&format!("{name} "));
    commands.iter().find(fits).map(String::as_str)
}

/// The first line of output, without values that differ between runs.
fn first_line(found: &CommandOutput, folder: &str) -> String {
    // Standard error of a successful command is progress information.
    let text = match (found.stdout.trim(), found.code) {
        ("", 0) => "",
        ("", _) => &found.stderr,
        (text, _) => text,
    };
    let line = text
        .lines()
        .find(|line| !line.trim().is_empty())
        .unwrap_or("no output");
    let line = line.replace(folder, "{folder}");
    // Ids and gossip keys.
    let varies = |word: &str| id(word).is_some() || word.len() == 44 && word.ends_with('=');
    let ids = line
        .split(' ')
        .map(|word| if varies(word) { "…" } else { word })
        .collect::<Vec<_>>()
        .join(" ");
    let mut plain = String::new();
    for letter in ids.chars() {
        match letter {
            '0'..='9' if plain.ends_with('…') => {}
            '0'..='9' => plain.push('…'),
            letter => plain.push(letter),
        }
    }
    plain.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The first UUID in a text.
fn id(text: &str) -> Option<&str> {
    let fits = |part: &&str| {
        part.len() == 36
            && part.bytes().enumerate().all(|(place, byte)| match place {
                8 | 13 | 18 | 23 => byte == b'-',
                _ => byte.is_ascii_hexdigit(),
            })
    };
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-')
        .find(fits)
}

#[test]
fn every_command_is_on_the_page() {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    let node = Node::dev_with(&["-hcl", &acl]);
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let path = folder.path().display().to_string();
    for (name, text) in [
        ("agent.hcl", "node_name = \"n1\"\ndata_dir = \"/tmp\"\n"),
        ("site.toml", "[hosts]\nh1 = \"192.0.2.1\"\n"),
        (
            "defaults.hcl",
            "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"\n",
        ),
    ] {
        std::fs::write(folder.path().join(name), text).expect("a file can be written");
    }
    let commands = command_names();
    assert!(
        commands.len() > 60,
        "--help lists all commands: {commands:?}"
    );
    let mut page = Section::new(
        "command-line",
        "Output of each command",
        &["Command", "Line", "Exit code", "First line of output"],
    );
    let mut ids = vec![("folder", path.clone())];
    let mut left: Vec<&str> = commands
        .iter()
        .map(String::as_str)
        .filter(|name| !WITHOUT_END.contains(name))
        .collect();
    for (keep, line) in LINES {
        let name = command_of(&commands, line).unwrap_or_else(|| panic!("{line}: unknown command"));
        left.retain(|other| *other != name);
        let filled = ids.iter().fold((*line).to_owned(), |line, (name, id)| {
            line.replace(&format!("{{{name}}}"), id)
        });
        let found = finish(
            command(&node, &filled)
                .current_dir(folder.path())
                .env("VISUAL", "true")
                .env("CONSUL_HTTP_TOKEN", MANAGEMENT),
        );
        if !keep.is_empty() {
            ids.push((
                keep,
                id(&found.stdout)
                    .unwrap_or_else(|| panic!("{line} prints no id: {found:?}"))
                    .to_owned(),
            ));
        }
        page.row([
            name,
            &format!("`{line}`"),
            &found.code.to_string(),
            &first_line(&found, &path),
        ]);
    }
    assert!(
        left.is_empty(),
        "commands without a line in LINES: {left:?}"
    );
    page.hold();
}

#[test]
fn ids_numbers_and_paths_are_replaced() {
    let found = |code, stdout: &str| CommandOutput {
        code,
        stdout: stdout.to_owned(),
        stderr: "else".to_owned(),
    };
    let check =
        |text: &str, expect: &str| assert_eq!(first_line(&found(0, text), "/tmp/x1"), expect);
    check("\nID:  0b2c1d3e-0000-4000-8000-00000000abcd\nmore", "ID: …");
    check(
        "Saved to /tmp/x1/snap at index 17, 20.5 ms",
        "Saved to {folder}/snap at index …, ….… ms",
    );
    check(" \n", "no output");
    assert_eq!(first_line(&found(1, " \n"), "/tmp/x1"), "else");
}
