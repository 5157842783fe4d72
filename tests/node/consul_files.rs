//! Files and requests as users of Consul write them, and settings on which their installations
//! depend.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use callboard_tests::member::LONG;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::succeed;
use callboard_tests::tls::certificates;
use callboard_tests::{binaries, wait};
use serde_json::json;

const SERVICE: &str = r#"service {
  name = "NAME" port = "80" tags = "one" meta { version = 2 } check {}
  connect { sidecar_service { proxy { upstreams { destination_name = "stock" local_bind_port = "9191" } } } }
}"#;

#[test]
fn types_are_loose_in_files_and_commands() {
    let node = Node::dev_with(&["-hcl", &SERVICE.replace("NAME", "a")]);
    let folder = tempfile::tempdir().unwrap();
    let run = |command: [&str; 2], text: &str| {
        let file = folder.path().join("a.hcl");
        std::fs::write(&file, text).unwrap();
        succeed(
            Command::new(binaries::control())
                .args(command)
                .arg(format!("-http-addr={}", node.http.address))
                .arg(file),
        );
    };
    run(["services", "register"], &SERVICE.replace("NAME", "b"));
    let all = node.http.get("/v1/agent/services").json();
    for name in ["a", "b"] {
        assert_eq!(
            json!([all[name]["Port"], all[name]["Tags"], all[name]["Meta"]]),
            json!([80, ["one"], {"version": "2"}])
        );
        assert_eq!(
            all[format!("{name}-sidecar-proxy")]["Proxy"]["Upstreams"][0]["LocalBindPort"],
            9191
        );
    }
    run(
        ["config", "write"],
        r#"kind = "ingress-gateway" name = "in" listeners { port = "81" services { name = "a" } }"#,
    );
    assert_eq!(
        node.http.get("/v1/config/ingress-gateway/in").json()["Listeners"][0]["Port"],
        81
    );
}

#[test]
fn empty_values_are_absent_and_a_tiny_duration_is_named() {
    let node = Node::dev();
    let tag = "t".repeat(5000);
    let service = json!({
        "Name": "a",
        "Tags": [null, tag],
        "Meta": {"b": null},
        "Check": {"TTL": null},
        "Checks": [{"TTL": 60}],
    });
    let _ = node
        .http
        .put_json("/v1/agent/service/register", &service)
        .ok();
    let shown = node.http.get("/v1/agent/service/a").json();
    assert_eq!(json!([shown["Tags"], shown["Meta"]]), json!([[tag], {}]));
    assert!(node.http.get("/v1/agent/checks").json()["service:a"].is_object());
    wait::until_true("a warning", LONG, || {
        node.process
            .stderr()
            .contains("Checks.TTL is 60 nanoseconds")
    });
}

#[test]
fn the_log_reaches_a_syslog_daemon_that_starts_later() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let settings = json!({"syslog_socket": path, "syslog_facility": "local3"}).to_string();
    let node = Node::dev_with(&["-syslog", "-log-level=info", "-hcl", &settings]);
    let daemon = UnixDatagram::bind(path).unwrap();
    daemon.set_nonblocking(true).unwrap();
    let mut lines = Vec::new();
    let mut buffer = [0; 4096];
    let line = wait::until("a line", LONG, || {
        let _ = node.http.put("/v1/agent/reload", "").ok();
        while let Ok(length) = daemon.recv(&mut buffer) {
            lines.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
        lines
            .iter()
            .find(|line| line.contains("configuration reloaded"))
            .cloned()
    });
    assert!(line.starts_with("<157>callboard["), "{line}");
    assert!(
        lines.concat().contains("log lines did not reach syslog"),
        "{lines:?}"
    );
}

#[test]
fn checks_use_the_certificates_of_the_agent_if_it_says_so() {
    let folder = tempfile::tempdir().unwrap();
    certificates(folder.path());
    let file = |name: &str| folder.path().join(name);
    for (enabled, status) in [(true, "passing"), (false, "critical")] {
        let settings = json!({
            "ca_file": file("consul-agent-ca.pem"),
            "cert_file": file("dc1-server-consul-0.pem"),
            "key_file": file("dc1-server-consul-0-key.pem"),
            "verify_incoming": true,
            "ports": {"https": 0},
            "enable_agent_tls_for_checks": enabled,
        });
        let node = Node::dev_with(&["-hcl", &settings.to_string()]);
        let url = format!("https://127.0.0.1:{}/v1/status/leader", node.https_port());
        let check = json!({"Name": "a", "HTTP": url, "Interval": "1s", "Status": "warning"});
        let _ = node.http.put_json("/v1/agent/check/register", &check).ok();
        wait::until_true(status, LONG, || {
            node.http.get("/v1/agent/checks").json()["a"]["Status"] == status
        });
    }
}

#[test]
fn further_addresses_are_advertised() {
    let node = Node::dev_with(&[
        "-hcl",
        r#"advertise_addr_ipv6 = "::1" tagged_addresses { backup = "127.0.0.2" }"#,
    ]);
    wait::until_true("the addresses", LONG, || {
        let tagged = &node.http.get("/v1/catalog/nodes").json()[0]["TaggedAddresses"];
        tagged["lan_ipv6"] == "::1" && tagged["backup"] == "127.0.0.2"
    });
}

#[test]
fn gossip_from_other_networks_is_refused() {
    let node = Node::dev_with(&["-hcl", r#"serf_lan_allowed_cidrs = ["127.9.0.0/16"]"#]);
    let port = &node.http.get("/v1/agent/self").json()["Member"]["Port"];
    assert_eq!(
        Node::dev()
            .http
            .put(&format!("/v1/agent/join/127.0.0.1:{port}"), "")
            .status,
        500
    );
    wait::until_true("the reason", LONG, || {
        node.process
            .stderr()
            .contains("outside serf_lan_allowed_cidrs")
    });
}

#[test]
fn a_second_interface_may_be_absent_and_a_check_needs_only_an_id() {
    let file = r#"addresses { http = "127.0.0.1 {{ GetInterfaceIP \"bridge9\" }}" } check { id = "backup" ttl = "25h" }"#;
    assert_eq!(
        Node::dev_with(&["-hcl", file])
            .http
            .get("/v1/agent/checks")
            .json()["backup"]["Name"],
        "backup"
    );
}

#[test]
fn external_nodes_are_shown_as_by_consul() {
    let node = Node::dev();
    let id = "40e4a748-2192-161a-0510-9bf59fe950b5";
    let check = json!({
        "Name": "c",
        "Status": "passing",
        "Definition": {"http": "mail.example", "tls_skip_verify": true},
    });
    for body in [
        json!({
            "ID": id,
            "Node": "a",
            "Address": "mail.example",
            "Service": {"Service": "mail"},
            "Check": check,
        }),
        json!({"Node": "b", "Address": "::ffff:10.0.0.4", "Service": {"Service": "mapped"}}),
    ] {
        _ = node.http.put_json("/v1/catalog/register", &body).ok();
    }
    for name in [id, &id[..8]] {
        assert_eq!(
            node.http.get(&format!("/v1/catalog/node/{name}")).json()["Services"]["mail"]["ID"],
            "mail"
        );
    }
    assert_eq!(
        node.http.get("/v1/health/node/a").json()[0]["Definition"],
        json!({"HTTP": "mail.example", "TLSSkipVerify": true})
    );
    for name in ["mapped.service.consul.", "b.node.consul."] {
        assert_eq!(
            node.dns().addresses(name),
            [std::net::IpAddr::from([10, 0, 0, 4])]
        );
    }
    let reply = node
        .dns()
        .ask("mail.service.consul.", hickory_proto::rr::RecordType::SRV);
    assert!(
        reply.answers[0].to_string().ends_with(" mail.example."),
        "{reply}"
    );
}

#[test]
fn a_policy_with_a_namespace_grants_its_other_rules_and_the_command_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let rules =
        r#"key "a" { policy = "write" } namespace "default" { key "b" { policy = "write" } }"#;
    let mut create = Command::new(binaries::control());
    create.args([
        "acl", "policy", "create", "-name", "p", "-token", MANAGEMENT, "-rules", rules,
    ]);
    let output = create
        .arg(format!("-http-addr={}", node.http.address))
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("Rules.namespace"),
        "{output:?}"
    );
    let token = node
        .http
        .with_token(MANAGEMENT)
        .put_json("/v1/acl/token", &json!({"Policies": [{"Name": "p"}]}))
        .ok()
        .json();
    let write = |path| {
        node.http
            .request_as(token["SecretID"].as_str(), "PUT", path, b"")
            .unwrap()
            .status
    };
    assert_eq!(["/v1/kv/a", "/v1/kv/b"].map(write), [200, 403]);
}
