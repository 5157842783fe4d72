//! `doctor`: seeded faults, each of which must be found with its remedy.

use std::path::Path;

use callboard_tests::backend::Backend;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use serde_json::{Value, json};

use crate::facade::{Change, Facade};
use crate::run::{CommandOutput, command, command_at, finish, run};

/// A fault: its changes to the responses of a healthy node, the arguments of `doctor`, a part of
/// what it must say about the fault, and of what to do.
type Fault = (
    &'static [&'static str],
    Vec<Change>,
    &'static str,
    &'static str,
);

/// The findings with an outcome, each with its remedy.
#[track_caller]
fn findings(output: &CommandOutput, outcome: &[&str]) -> Vec<(String, String)> {
    let found: Value = serde_json::from_str(&output.stdout)
        .unwrap_or_else(|error| panic!("{error} in {output:?}"));
    let text = |finding: &Value, name: &str| finding[name].as_str().unwrap_or_default().to_owned();
    let all = found["Findings"].as_array().expect("a list").iter();
    let bad = all.filter(|finding| {
        finding["Outcome"]
            .as_str()
            .is_some_and(|found| outcome.contains(&found))
    });
    bad.map(|finding| (text(finding, "Text"), text(finding, "Remedy")))
        .collect()
}

/// Checks that a fault is found, and that the exit code says so.
#[track_caller]
fn check(output: &CommandOutput, text: &str, remedy: &str) {
    let found = findings(output, &["failed", "warning"]);
    assert!(
        found
            .iter()
            .any(|found| found.0.contains(text) && found.1.contains(remedy)),
        "{text} in {found:#?}"
    );
    let failed = !findings(output, &["failed"]).is_empty();
    assert_eq!(
        output.code,
        if failed { 8 } else { 0 },
        "{text}: {output:?}"
    );
}

fn register(node: &Node, service: &Value) {
    let _ = node
        .http
        .put_json("/v1/agent/service/register", service)
        .ok();
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn each_fault_of_a_node_or_service_is_found_with_its_remedy() {
    let node = Node::dev();
    let facade = Facade::of(node.http);
    // The machine that runs the test may be short of both.
    let enough = [
        ("/v1/agent/host", "/Disk/total", json!(0)),
        ("/v1/agent/host", "/Memory/total", json!(0)),
    ];
    facade.alter(&enough);
    let at_facade = |line: &str| finish(&mut command_at(&facade.address.to_string(), line));
    let healthy = at_facade("doctor -o json");
    assert_eq!(
        (findings(&healthy, &["failed", "warning"]), healthy.code),
        (Vec::new(), 0)
    );
    let backend = Backend::start("hello");
    let open = backend.address.port();
    let service =
        |name: &str, port: u16| json!({"Name": name, "Address": "127.0.0.1", "Port": port});
    register(&node, &service("web", open));
    assert_eq!(at_facade("doctor web").code, 0);
    register(&node, &service("closed", free_port()));
    register(
        &node,
        &json!({
            "Name": "failing",
            "Address": "127.0.0.1",
            "Port": open,
            "Check": {"TTL": "1h", "Name": "disk"},
        }),
    );
    for id in ["twin-1", "twin-2"] {
        register(
            &node,
            &json!({"ID": id, "Name": "twin", "Address": "127.0.0.1", "Port": open}),
        );
    }
    register(&node, &service("paused", open));
    let _ = node
        .http
        .put_json(
            "/v1/agent/service/maintenance/paused?enable=true&reason=upgrade",
            &json!({}),
        )
        .ok();
    let remote = json!({"Node": "far", "Address": "10.0.0.1", "Service": service("local", open)});
    let mut remote = remote;
    remote["Service"]["Service"] = "local".into();
    let _ = node.http.put_json("/v1/catalog/register", &remote).ok();
    register(&node, &service("ruled", open));
    let rule = json!({
        "Kind": "service-resolver",
        "Name": "ruled",
        "DefaultSubset": "a",
        "Subsets": {"a": {"Filter": "Node.Meta.rack == a"}},
    });
    let _ = node.http.put_json("/v1/config", &rule).ok();

    let member = |name: &str, status: u8, release: &str| {
        json!({"Name": name, "Addr": "127.0.0.1", "Port": 8301, "Status": status,
            "Tags": {"role": "consul", "port": name.trim_start_matches('n'), "release": release}})
    };
    let members = |statuses: [u8; 3]| {
        json!([
            member("n1", statuses[0], "1.1.0"),
            member("n2", statuses[1], "1.1.0"),
            member("n3", statuses[2], "1.1.0")
        ])
    };
    let voters = [1, 2, 3].map(|nth| {
        let address = format!("127.0.0.1:830{nth}");
        json!({"Node": format!("n{nth}"), "Address": address, "Responds": nth == 1})
    });
    let lost_quorum = json!({"Voters": voters});
    let lost = json!({"ID": "lost", "Service": "lost"});
    let health = json!({
        "Healthy": false,
        "FailureTolerance": 0,
        "Servers": [
            {
                "ID": "1",
                "Name": "n1",
                "Address": "a",
                "SerfStatus": "alive",
                "Version": "1",
                "Leader": true,
                "LastContact": "0s",
                "LastTerm": 1,
                "LastIndex": 900,
                "Healthy": true,
                "Voter": true,
                "StableSince": "2026-01-01T00:00:00Z",
            },
            {
                "ID": "2",
                "Name": "n2",
                "Address": "b",
                "SerfStatus": "alive",
                "Version": "1",
                "Leader": false,
                "LastContact": "9s",
                "LastTerm": 1,
                "LastIndex": 100,
                "Healthy": false,
                "Voter": true,
                "StableSince": "2026-01-01T00:00:00Z",
            },
        ],
    });
    let faults: Vec<Fault> = vec![
        (
            &["web"],
            vec![("date", "", json!("Sun, 06 Nov 1994 08:49:37 GMT"))],
            "s behind the one of this machine",
            "chrony",
        ),
        (
            &[],
            vec![("/v1/agent/self", "/DebugConfig/DNSPort", json!(free_port()))],
            "does not respond",
            "open the port",
        ),
        (
            &[],
            vec![
                ("/v1/status/leader", "", json!("")),
                ("/v1/status/quorum", "", lost_quorum),
                ("/v1/agent/members", "", members([1, 4, 4])),
            ],
            "1 of 3 voters are alive and 2 are needed",
            "start the missing servers",
        ),
        (
            &[],
            vec![("/v1/agent/members", "", members([1, 1, 4]))],
            "server n3: down",
            "callboard force-leave n3",
        ),
        (
            &[],
            vec![
                ("/v1/agent/members", "", members([1, 1, 1])),
                ("/v1/operator/autopilot/health", "", health),
            ],
            "800 log entries behind the leader",
            "disk",
        ),
        (
            &[],
            vec![(
                "/v1/agent/members",
                "",
                json!([member("n1", 1, "1.1.0"), member("n2", 1, "1.0.0")]),
            )],
            "different releases: 1.0.0, 1.1.0",
            "finish the upgrade",
        ),
        (
            &[],
            vec![("/v1/agent/services", "/lost", lost)],
            "lost is registered with the agent, but missing",
            "service:write",
        ),
        (
            &[],
            vec![("/v1/agent/host", "/Disk/free", json!(1))],
            "disk: 0.0 GiB of",
            "free some space",
        ),
        (
            &[],
            vec![("/v1/agent/host", "/Memory/available", json!(1))],
            "memory: 0.0 GiB of",
            "add memory",
        ),
        (
            &[],
            vec![(
                "/metrics",
                "",
                json!("callboard_process_open_fds 1000\ncallboard_process_max_fds 1024\n"),
            )],
            "1000 of 1024 are open",
            "LimitNOFILE",
        ),
        (&["wbe"], vec![], "wbe has no instance", "did you mean web?"),
        (
            &["closed"],
            vec![],
            "connection refused",
            "start the application",
        ),
        (
            &["failing"],
            vec![],
            "check disk is critical",
            "correct the check",
        ),
        (
            &["twin"],
            vec![],
            "twin-1, twin-2 have the same address",
            "deregister",
        ),
        (
            &["paused"],
            vec![],
            "in maintenance",
            "maint -disable -service paused",
        ),
        (
            &["local"],
            vec![],
            "only its own host reaches this address",
            "Address",
        ),
        (
            &["ruled"],
            vec![],
            "rules of ruled cannot be followed",
            "callboard config write",
        ),
    ];
    for (arguments, changes, text, remedy) in faults {
        facade.alter(&changes);
        let line = format!("doctor -o json {}", arguments.join(" "));
        check(&at_facade(line.trim()), text, remedy);
    }
    facade.alter(&[]);
    let other = Node::dev();
    let both = format!(
        "doctor -o json -http-addr {},{}",
        node.http.address, other.http.address
    );
    check(
        &run(&node, &both),
        "belong to different clusters",
        "callboard join",
    );
    let shown = run(&node, "doctor closed");
    for part in [
        "Connection\n  ok    127.0.0.1:",
        "\nService\n  fail  closed on n1 at 127.0.0.1:",
        "        do: nothing listens",
    ] {
        assert!(shown.stdout.contains(part), "{part} in {}", shown.stdout);
    }
}

/// Writes certificates for a node, and returns its configuration with access control.
fn secure(folder: &Path) -> String {
    let run = |line: &str| {
        let made = finish(command_at("", line).current_dir(folder));
        assert_eq!(made.code, 0, "{line}: {made:?}");
    };
    run("tls ca create");
    run("tls cert create -server");
    let path = folder.display();
    format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}
        ports {{ https = 0 }}
        tls {{ https {{ cert_file = "{path}/dc1-server-consul-0.pem" key_file = "{path}/dc1-server-consul-0-key.pem" }} }}"#
    )
}

#[test]
fn each_fault_of_connection_tls_and_token_is_found_with_its_remedy() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let node = Node::dev_with(&["-hcl", &secure(folder.path())]);
    let create = |line: &str| {
        let made = finish(
            command(&node, &format!("acl token create -format json {line}"))
                .env("CONSUL_HTTP_TOKEN", MANAGEMENT),
        );
        let made: Value = serde_json::from_str(&made.stdout)
            .unwrap_or_else(|error| panic!("{error} in {made:?}"));
        made["SecretID"].as_str().expect("a secret").to_owned()
    };
    let weak = create("-description weak");
    let short = create("-expires-ttl 5m -policy-name global-management");
    let http = node.http.address;
    let https = format!("127.0.0.1:{}", node.https_port());
    let closed = free_port();
    let other = Backend::start("hello");
    let authority = folder
        .path()
        .join("consul-agent-ca.pem")
        .display()
        .to_string();
    let faults = [
        (
            format!("-http-addr 127.0.0.1:{closed}"),
            "refused",
            "callboard agent",
        ),
        (
            format!("-http-addr {}", other.address),
            "does not respond: ",
            "another program",
        ),
        (format!("-http-addr {https}"), "expects TLS", "use https://"),
        (
            format!("-http-addr https://{http}"),
            "does not respond over TLS",
            "use http://",
        ),
        (
            format!("-http-addr https://{https}"),
            "is not trusted",
            "-ca-file",
        ),
        (
            format!(
                "-http-addr https://{https} -ca-file {authority} -tls-server-name other.example"
            ),
            "is made for other names: server.dc1.consul, localhost, 127.0.0.1",
            "-tls-server-name",
        ),
        (
            "-ca-file /nowhere/ca.pem -http-addr https://localhost:1".to_owned(),
            "/nowhere/ca.pem",
            "correct the flag",
        ),
        ("-token unknown".to_owned(), "is not accepted", "expired"),
        (String::new(), "no token is set", "CONSUL_HTTP_TOKEN"),
        (
            format!("-token {weak}"),
            "operator:read",
            "add the permission",
        ),
        (
            format!("-token {short}"),
            "(set by -token) expires in ",
            "log in again",
        ),
        (
            format!("-token {MANAGEMENT}"),
            "responds to consul.service.consul with: ",
            "set-agent-token dns",
        ),
    ];
    for (flags, text, remedy) in faults {
        check(
            &run(&node, format!("doctor -o json {flags}").trim()),
            text,
            remedy,
        );
    }
    let trusted = format!(
        "doctor -o json -http-addr https://{https} -ca-file {authority} -token {MANAGEMENT}"
    );
    let found = findings(&run(&node, &trusted), &["ok"]);
    assert!(
        found
            .iter()
            .any(|found| found.0.contains("the certificate of") && found.0.contains("valid until")),
        "{found:#?}"
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn dns_on_loopback_is_examined_from_another_address() {
    let acl = format!(
        r#"acl {{ enabled = true, default_policy = "deny", tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    let node = Node::dev_with(&["-hcl", &acl, "-hcl", r#"addresses { dns = "127.0.0.2" }"#]);
    let as_manager = |line: &str| finish(command(&node, line).env("CONSUL_HTTP_TOKEN", MANAGEMENT));
    check(
        &as_manager("doctor -o json"),
        "responds to consul.service.consul with: ",
        "set-agent-token dns",
    );
    assert_eq!(
        as_manager(&format!("acl set-agent-token dns {MANAGEMENT}")).code,
        0
    );
    let passed = findings(&as_manager("doctor -o json"), &["ok"]);
    assert!(
        passed
            .iter()
            .any(|(text, _)| text.ends_with("consul.service.consul, for its own host only")),
        "{passed:?}"
    );
    assert_eq!(
        node.http
            .with_token(MANAGEMENT)
            .get("/v1/agent/dns/web.db")
            .status,
        400
    );
}
