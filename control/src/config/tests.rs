//! Settings by example: each case is a line of configuration and its result or error.

use callboard_cluster::acl::{Secret, TokenUse};
use callboard_proto::acl::Fallback;
use serde_json::{Value, json};

use super::environment::Environment;
use super::error::Origin;
use super::file::FileConfig;
use super::host::Host;
use super::schema::{Shape, Shaped as _};
use super::sources::{Format, Sources};
use super::{schema, *};

fn host() -> Host {
    Host {
        name: Some("box".to_owned()),
        aliases: vec!["box.example.com".to_owned()],
        interfaces: vec![
            ("lo".to_owned(), "127.0.0.1".parse().unwrap()),
            ("eth0".to_owned(), "10.1.2.3".parse().unwrap()),
            ("eth0".to_owned(), "fd00::3".parse().unwrap()),
            ("eth1".to_owned(), "203.0.113.9".parse().unwrap()),
        ],
        outward: "10.1.2.3".parse().unwrap(),
    }
}

/// The result of fragments and flags.
fn settle(flags: &AgentFlags, fragments: &[&str]) -> Result<Config, String> {
    let flags = AgentFlags {
        hcl: fragments.iter().map(ToString::to_string).collect(),
        ..flags.clone()
    };
    let sources =
        resolve::gather(&flags, &Environment::default()).map_err(|error| error.to_string())?;
    resolve::resolve(&flags, sources, &host()).map_err(|error| error.to_string())
}

fn dev() -> AgentFlags {
    AgentFlags {
        dev: Some(true),
        ..AgentFlags::default()
    }
}

fn wrong(fragment: &str) -> String {
    settle(&dev(), &[fragment])
        .map(|config| format!("{config:#?}"))
        .expect_err("settings that are wrong")
}

#[test]
fn an_unknown_key_is_rejected_with_a_suggestion() {
    let check = |fragment: &str, expect: &str| {
        let error = wrong(fragment);
        assert!(error.ends_with(expect), "{fragment}: {error}");
    };
    check(
        "datacentre = \"x\"",
        "invalid config key datacentre; did you mean datacenter?",
    );
    check(
        "ports { htp = 1 }",
        "invalid config key ports.htp; did you mean ports.http?",
    );
    check(
        "kv_max_value_size = 1",
        "invalid config key kv_max_value_size; did you mean limits.kv_max_value_size?",
    );
    check(
        "acl { token = { agent = \"x\" } }",
        "invalid config key acl.token; did you mean acl.tokens?",
    );
    check("qqqqqqqqqqqq = 1", "invalid config key qqqqqqqqqqqq");
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn the_invalid_setting_is_named() {
    let check = |fragment: &str, part: &str| {
        let error = wrong(fragment);
        assert!(error.contains(part), "{fragment}: {error}");
    };
    check("bind_addr = \"x\"", "bind_addr: \"x\" is not an IP address");
    check(
        "bind_addr = \"{{ GetPrivateIPs }}\"",
        "bind_addr: \"{{ GetPrivateIPs }}\" resolves to 2 addresses",
    );
    check(
        "client_addr = \"{{ GetWindows }}\"",
        "unknown template \"GetWindows\"",
    );
    check(
        "client_addr = \"{{ GetDefaultInterfaces }}\"",
        "the last step must be attr or join",
    );
    check(
        "client_addr = \"{{ GetAllInterfaces | include \\\"colour\\\" \\\"red\\\" | attr \
         \\\"address\\\" }}\"",
        "unknown field \"colour\"",
    );
    check(
        "http_config { allowed_hosts = [\"http://a\"] }",
        "http_config.allowed_hosts: \"http://a\" is not a host name",
    );
    check(
        "client_addr = \"{{ GetInterfaceIP \\\"wlan0\\\" }}\"",
        "no address of this host matches",
    );
    check(
        "client_addr = \"{{ GetPrivateIP\"",
        "without closing braces",
    );
    check(
        "addresses { dns = \"unix:///x\" }",
        "addresses.dns: DNS cannot use a Unix socket",
    );
    check("datacenter = \"a b\"", "datacenter: \"a b\" must consist");
    check("primary_datacenter = \"a b\"", "must consist of letters");
    check("log_level = \"loud\"", "log_level: \"loud\" is invalid");
    check(
        "ports = { http = 70000 }",
        "ports.http: 70000 is not -1 (off) or 0 to 65535",
    );
    check(
        "ports = { server = -1 }",
        "ports.server: cannot be disabled",
    );
    check(
        "ports = { http = \"many\" }",
        "-hcl: ports.http: expected an integer, found a string",
    );
    check(
        "session_ttl_min = 10",
        "session_ttl_min: expected a duration",
    );
    check(
        "session_ttl_min = \"25h\"",
        "session_ttl_min: must be at most 24h",
    );
    check(
        "bootstrap = true\nbootstrap_expect = 3",
        "bootstrap_expect: cannot be given together with bootstrap",
    );
    check("encrypt = \"c2hvcnQ=\"", "encrypt: the key has 5 bytes");
    check("encrypt = \"???\"", "encrypt: the key must be base64");
    check(
        "performance { raft_multiplier = 11 }",
        "performance.raft_multiplier: must be 1 to 10",
    );
    check(
        "config_entries {\n bootstrap = [{ kind = \"odd\", name = \"x\" }]\n}",
        "config_entries.bootstrap[0]: ",
    );
    check(
        "acl { default_policy = \"maybe\" }",
        "acl.default_policy: \"maybe\" is invalid; accepted: allow, deny",
    );
    check(
        "limits { request_limits = { mode = \"x\" } }",
        "limits.request_limits.mode",
    );
    check(
        "limits { registry_max_size = 99999999999 }",
        "limits.registry_max_size: 99999999999 is too large",
    );
    check(
        "limits { kv_max_value_size = -2 }",
        "limits.kv_max_value_size: expected a non-negative integer",
    );
    check(
        "http_config { allow_write_http_from = [\"x\"] }",
        "http_config.allow_write_http_from: \"x\" is not a network",
    );
    check(
        "http_config { response_headers = { \"a b\" = \"c\" } }",
        "http_config.response_headers.a b",
    );
    check(
        "http_config { block_endpoints = [\"v1/kv\"] }",
        "http_config.block_endpoints",
    );
    check(
        "tls { https = { cert_file = \"a\" } }",
        "tls.https: cert_file and key_file must be given together",
    );
    check(
        "verify_incoming = true",
        "tls.https.verify_incoming: needs ca_file or ca_path",
    );
    check(
        "connect { ca_provider = \"vault\" }",
        "connect.ca_provider: \"vault\" is not supported",
    );
    check("unix_sockets { mode = \"999\" }", "unix_sockets.mode");
    check("node_id = \"x\"", "node_id: \"x\" is not a UUID");
    check("check_output_max_size = 0", "check_output_max_size: is 0");
    check(
        "service { port = 1 }",
        "-hcl: service.0: Missing service name",
    );
    check(
        "services = [{ name = \"a\", prt = 1 }]",
        "services.0: json: unknown field \"prt\"",
    );
    check("check { name = \"a\" }", "check.0:");
    check(
        "dns_config { soa = { ttl = 1 } }",
        "invalid config key dns_config.soa.ttl; did you mean dns_config.soa.min_ttl?",
    );
    check("a = [", "-hcl: ");
}

#[test]
fn only_development_mode_works_without_a_data_folder() {
    let error = settle(&AgentFlags::default(), &[]).map(|_| ()).unwrap_err();
    assert!(error.starts_with("data_dir cannot be empty"), "{error}");
    assert_eq!(
        settle(&AgentFlags::default(), &["data_dir = \"/x\""]).map(|config| config.data_dir),
        Ok(Some("/x".into()))
    );
}

#[test]
fn flags_take_precedence_over_files_and_files_over_defaults() {
    let flags = AgentFlags {
        http_port: Some(0),
        node: Some("n1".into()),
        ..dev()
    };
    let fragment = "datacenter = \"DC7\"\nbind_addr = \"127.0.0.9\"\nnode_name = \"x\"\nports = { \
                    http = 9, dns = -1 }";
    let config = settle(&flags, &[fragment]).unwrap();
    assert_eq!(
        config.net.http,
        [Address::Ip("127.0.0.1:0".parse().unwrap())]
    );
    assert_eq!((config.net.dns, config.net.server_port), (Vec::new(), 8300));
    assert_eq!(
        (config.node_name.as_str(), config.datacenter.as_str()),
        ("n1", "dc7")
    );
    assert_eq!(config.net.advertise.to_string(), "127.0.0.9");
    assert_eq!(settle(&dev(), &[]).unwrap().node_name.as_str(), "box");
}

#[test]
fn later_sources_replace_merge_and_append() {
    let config = settle(
        &AgentFlags {
            recursor: vec!["3.3.3.3".into()],
            node_meta: vec!["c:3".into()],
            ..dev()
        },
        &[
            "domain = \"a\"\nrecursors = [\"1.1.1.1\"]\nnode_meta { a = \"1\" }\nports { http = 1 \
             }",
            "DOMAIN = \"b.\"\nrecursors = [\"2.2.2.2:54\"]\nnode_meta { b = \"2\" }\nports { dns \
             = 2 }\nports { http = 3 }",
        ],
    )
    .unwrap();
    assert_eq!(config.domain, "b");
    let recursors: Vec<String> = config.recursors.iter().map(ToString::to_string).collect();
    assert_eq!(recursors, ["1.1.1.1:53", "2.2.2.2:54", "3.3.3.3:53"]);
    assert_eq!(config.node_meta.len(), 3);
    assert_eq!(config.net.http[0].to_string(), "127.0.0.1:3");
    assert_eq!(config.net.dns[0].to_string(), "127.0.0.1:2");
}

#[test]
fn addresses_can_be_lists_templates_and_sockets() {
    let addresses = |fragment: &str| {
        let net = settle(&dev(), &[fragment]).unwrap().net;
        let dns = net.dns.iter().map(ToString::to_string);
        net.http
            .iter()
            .map(ToString::to_string)
            .chain(dns)
            .collect::<Vec<_>>()
            .join(" ")
    };
    let check =
        |fragment: &str, expect: &str| assert_eq!(addresses(fragment), expect, "{fragment}");
    check("", "127.0.0.1:8500 127.0.0.1:8600");
    check(
        "client_addr = \"127.0.0.1 ::1\"",
        "127.0.0.1:8500 [::1]:8500 127.0.0.1:8600 [::1]:8600",
    );
    check(
        "client_addr = \"{{ GetPrivateIP }}\"",
        "10.1.2.3:8500 10.1.2.3:8600",
    );
    check(
        "client_addr = \"{{GetPublicIP}}\"",
        "203.0.113.9:8500 203.0.113.9:8600",
    );
    check(
        "client_addr = \"127.0.0.1 {{ GetInterfaceIP \\\"eth0\\\" }}\"\nports { dns = -1 }",
        "127.0.0.1:8500 10.1.2.3:8500",
    );
    check(
        "addresses { http = \"unix:///run/x 127.0.0.2\" }",
        "unix:///run/x 127.0.0.2:8500 127.0.0.1:8600",
    );
    check("ports { http = -1 }", "127.0.0.1:8600");
    let net = settle(&AgentFlags::default(), &["data_dir = \"/x\""])
        .unwrap()
        .net;
    assert_eq!(
        (net.bind.to_string(), net.advertise.to_string()),
        ("0.0.0.0".to_owned(), "10.1.2.3".to_owned())
    );
}

#[test]
fn the_environment_takes_precedence_over_files_and_flags_over_both() {
    let environment = Environment {
        local_config: Some(r#"{"datacenter": "local", "domain": "d"}"#.to_owned()),
        bind_interface: Some("eth0".to_owned()),
        client_interface: Some("eth1".to_owned()),
        data_dir: Some("/data".to_owned()),
        ..Environment::default()
    };
    let flags = AgentFlags {
        domain: Some("flag".into()),
        ..AgentFlags::default()
    };
    let config = resolve::resolve(
        &flags,
        resolve::gather(&flags, &environment).unwrap(),
        &host(),
    )
    .unwrap();
    assert_eq!(
        (config.datacenter.as_str(), config.domain.as_str()),
        ("local", "flag")
    );
    assert_eq!(
        (
            config.net.bind.to_string(),
            config.net.client[0].to_string()
        ),
        ("10.1.2.3".into(), "203.0.113.9".into())
    );
    assert_eq!(config.data_dir, Some("/data".into()));
}

#[test]
fn all_formats_have_the_same_meaning() {
    let texts = [
        (
            Format::Hcl,
            "service {\n name = \"a\"\n port = 1\n check {\n  ttl = \"5s\"\n }\n}\nports { http = \
             1 }",
        ),
        (
            Format::Json,
            r#"{"service": {"name": "a", "port": 1, "check": {"ttl": "5s"}}, "ports": {"http": 1}}"#,
        ),
        (
            Format::Toml,
            "[service]\nname = \"a\"\nport = 1\n[service.check]\nttl = \"5s\"\n[ports]\nhttp = 1",
        ),
    ];
    let read = texts.map(|(format, text)| {
        let mut sources = Sources::default();
        sources.text(Origin::Given("a test"), text, format).unwrap();
        resolve::resolve(
            &AgentFlags {
                dev: Some(true),
                ..AgentFlags::default()
            },
            sources,
            &host(),
        )
        .unwrap()
    });
    assert_eq!(read[0], read[1]);
    assert_eq!(read[0], read[2]);
    let rows = read[0].definitions.rows(&read[0].node_name).unwrap();
    assert_eq!((rows.len(), rows[0].checks.len()), (1, 1));
}

#[test]
fn folders_are_read_in_lexical_order_and_other_files_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("b.hcl", "domain = \"b\"\nservice { name = \"one\" }");
    write("a.json", r#"{"domain": "a", "service": {"name": "two"}}"#);
    write("c.toml", "alt_domain = \"c\"");
    write("readme.txt", "no settings");
    let flags = AgentFlags {
        config_dir: vec![folder.path().into()],
        ..dev()
    };
    let config = settle(&flags, &[]).unwrap();
    assert_eq!(
        (config.domain.as_str(), config.alt_domain.as_deref()),
        ("b", Some("c"))
    );
    assert_eq!(config.definitions.len(), 2);
    write("d.json", r#"{"nope": 1}"#);
    let error = settle(&flags, &[]).map(|_| ()).unwrap_err();
    assert!(error.contains("d.json: invalid config key nope"), "{error}");
}

/// The configuration that test suites of Consul's client libraries use.
#[test]
fn configurations_of_known_test_suites_are_accepted() {
    let python = r#"{"ports": {"http": 1, "dns": -1, "https": -1, "grpc_tls": -1, "server": 2, "serf_lan": 3, "serf_wan": 4},
        "performance": {"raft_multiplier": 1}, "enable_script_checks": true, "primary_datacenter": "dc1",
        "acl": {"enabled": true, "tokens": {"initial_management": "8a4a0c5e-29d5-4f0e-a6ad-ee7d1e47ab7e"}}}"#;
    let config = settle(&dev(), &[python]).unwrap();
    assert!(config.scripts && config.acl.enabled);
    assert_eq!(
        config
            .acl
            .initial_management
            .as_ref()
            .map(|token| token.reveal().len()),
        Some(36)
    );
    assert!(
        !format!("{config:?}").contains("8a4a0c5e"),
        "secrets are not shown"
    );
    assert!(config.notes.is_empty(), "{:?}", config.notes);
}

#[test]
fn tokens_have_older_names_and_are_not_shown() {
    let fragments = [
        "acl {\n enabled = true\n default_policy = \"deny\"\n tokens = { master = \"s3\", agent = \
         \"s4\", dns = \"\" }\n}",
        "acl {\n tokens = { agent = \"s5\" }\n enable_key_list_policy = true\n}",
    ];
    let config = settle(&dev(), &fragments).unwrap();
    assert!(
        config.acl.enabled && config.acl.key_list_policy && config.acl.fallback == Fallback::Deny
    );
    assert_eq!(config.acl.initial_management, Some(Secret::new("s3")));
    assert_eq!(
        config.acl.tokens.get(TokenUse::Agent),
        Some(&Secret::new("s5"))
    );
    assert_eq!(config.acl.tokens.get(TokenUse::Dns), None);
    let shown = format!("{config:?}");
    assert!(!shown.contains("s3") && !shown.contains("s5"), "{shown}");
}

#[test]
fn older_key_names_are_accepted() {
    let fragment = "ca_file = \"ca\"\ncert_file = \"c\"\nkey_file = \"k\"\nverify_incoming_rpc = \
                    true\ntls {\n https {\n cert_file = \"hc\"\n key_file = \"hk\"\n }\n}";
    let tls = settle(&dev(), &[fragment]).unwrap().tls;
    assert_eq!(tls.https.cert_file, Some("hc".into()));
    assert_eq!(tls.internal_rpc.cert_file, Some("c".into()));
    assert_eq!(
        (tls.https.verify_incoming, tls.internal_rpc.verify_incoming),
        (false, true)
    );
}

/// An example value for every type.
fn example(shape: &Shape) -> Value {
    match shape {
        Shape::Text | Shape::Any => json!("x"),
        Shape::Flag => json!(true),
        Shape::Whole | Shape::Count | Shape::Small => json!(1),
        Shape::Decimal => json!(1.5),
        Shape::Duration => json!("1s"),
        Shape::List(each) => json!([example(each)]),
        Shape::Map(each) => json!({"name": example(each)}),
        Shape::Table(keys) => keys
            .iter()
            .map(|key| (key.name.to_owned(), example(&key.shape)))
            .collect(),
        Shape::Unneeded(_) => json!("anything"),
    }
}

#[test]
fn every_known_key_is_accepted() {
    let mut unneeded = schema::Unneeded::new();
    let tree = schema::check::<FileConfig>(example(&FileConfig::SHAPE), &mut unneeded).unwrap();
    serde_json::from_value::<FileConfig>(tree).unwrap();
    let mut all = Vec::new();
    schema::collect(&FileConfig::SHAPE, "", &mut all);
    assert!(
        all.len() > 200 && unneeded.len() > 60,
        "{} keys, {} of them ignored",
        all.len(),
        unneeded.len()
    );
    let sorted: std::collections::BTreeSet<_> = all.iter().collect();
    assert_eq!(sorted.len(), all.len(), "no key is declared twice");
}

#[test]
fn old_keys_stand_for_the_present_ones() {
    let old = r#"{"datacenter": "north", "acl_datacenter": "north", "acl_default_policy": "deny", "acl_master_token": "m",
        "acl_agent_token": "a", "ACL_TTL": "30s", "recursor": "10.0.0.1", "http_api_response_headers": {"a": "b"}}"#;
    let config = settle(&dev(), &[old]).unwrap();
    assert!(config.acl.enabled && config.acl.fallback == Fallback::Deny);
    assert_eq!(config.acl.initial_management, Some(Secret::new("m")));
    assert_eq!(
        config.acl.tokens.get(TokenUse::Agent),
        Some(&Secret::new("a"))
    );
    assert_eq!(
        (config.recursors.len(), config.http.response_headers.len()),
        (1, 1)
    );
    assert_eq!(config.warnings.len(), 7, "{:?}", config.warnings);
    let warning =
        "-hcl: acl_datacenter is an old key; use primary_datacenter and acl.enabled = true";
    assert!(
        config.warnings.iter().any(|it| it == warning),
        "{:?}",
        config.warnings
    );
    let present = settle(
        &dev(),
        &["acl_default_policy = \"deny\"\nacl {\n default_policy = \"allow\"\n}"],
    )
    .unwrap();
    assert!(
        !present.acl.enabled && present.acl.fallback == Fallback::Allow,
        "the present key takes precedence"
    );
}

#[test]
fn test_servers_of_go_programs_start() {
    let given = r#"{"ports": {"http": 1, "https": 2}, "version": "1.2.3", "connect": {"ca_config": {"cluster_id": "x"}}}"#;
    let config = settle(&dev(), &[given]).unwrap();
    assert_eq!(
        config.warnings,
        ["ports.https: HTTPS is not served without tls.https.cert_file and key_file"]
    );
    assert!(config.net.https.is_empty());
    assert_eq!(config.notes, ["version: the binary states its own version"]);
}

#[test]
fn watches_of_all_files_are_joined_and_an_invalid_one_is_a_warning() {
    let files = [
        r#"{"watches": [{"type": "nodes", "args": ["true"]}]}"#,
        r#"{"watches": {"type": "key", "handler": "true"}}"#,
    ];
    let config = settle(&dev(), &files).unwrap();
    assert_eq!(config.watches.len(), 1);
    assert_eq!(
        config.warnings,
        ["watches[1] does not run: this watch type requires key"]
    );
}

#[test]
fn cloud_join_is_passed_over_while_another_address_is_left() {
    let cloud = "provider=azure tenant_id=t secret_access_key=curtain";
    let config = settle(
        &dev(),
        &[&format!("retry_join = [\"{cloud}\", \"10.0.0.1\"]")],
    )
    .unwrap();
    assert_eq!(config.cluster.retry_join, ["10.0.0.1"]);
    let warning = "retry_join: cloud auto-join (provider=azure) is not available; use addresses, \
                   a DNS name or exec=COMMAND";
    assert_eq!(config.warnings, [warning]);
    let error = wrong(&format!("retry_join = [\"{cloud}\"]"));
    assert!(
        error.contains("not available") && !error.contains("curtain"),
        "{error}"
    );
    assert!(
        settle(
            &dev(),
            &[&format!("bootstrap = true\nretry_join = [\"{cloud}\"]")]
        )
        .is_ok()
    );
}

#[test]
fn a_join_command_is_kept_whole_or_refused_by_name() {
    let entry = "exec=discover -q addrs provider=aws {{.ID}}";
    let config = settle(&dev(), &[&format!("retry_join = [\"{entry}\"]")]).unwrap();
    assert_eq!(config.cluster.retry_join, [entry]);
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);

    assert!(wrong(r#"retry_join = ["exec= "]"#).contains("needs a command"));
    assert!(wrong(r#"start_join = ["exec=true"]"#).contains("accepted in retry_join"));
}

#[test]
fn address_templates_select_and_order_addresses() {
    let check = |template: &str, expect: &str| {
        let found = super::template::expand(&format!("{{{{ {template} }}}}"), &host());
        assert_eq!(found.as_deref(), Ok(expect), "{template}");
    };
    check(
        r#"GetAllInterfaces | include "network" "127.0.0.0/8" | attr "address""#,
        "127.0.0.1",
    );
    check(
        r#"GetAllInterfaces | include "flags" "loopback" | exclude "type" "ipv6" | join "address" " ""#,
        "127.0.0.1",
    );
    check(
        r#"GetAllInterfaces | include "name" "^eth" | sort "-type,name" | limit 1 | attr "address""#,
        "fd00::3",
    );
    check(
        r#"GetAllInterfaces | exclude "flags" "loopback" | unique "name" | join "name" ",""#,
        "eth0,eth1",
    );
    check(
        r#"GetPrivateInterfaces | include "rfc" "1918|6598" | attr "address""#,
        "10.1.2.3",
    );
    check(
        r#"GetDefaultInterfaces | include `type` `ipv4` | attr `address`"#,
        "10.1.2.3",
    );
    check(
        r#"GetPublicInterfaces | offset 0 | attr "address""#,
        "203.0.113.9",
    );
    check(r#"GetInterfaceIP "eth1""#, "203.0.113.9");
}

#[test]
fn settings_of_the_certificate_authority_are_checked() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.hcl");
    for (settings, part) in [
        ("leaf_cert_ttl = \"24h\"\nrotation_period = \"2160h\"", ""),
        ("odd = 1", "odd"),
        (r#"leaf_cert_ttl = "soon""#, "LeafCertTTL"),
    ] {
        std::fs::write(&path, format!("connect {{ ca_config {{ {settings} }} }}")).unwrap();
        let warnings = Config::check(vec![path.clone()], None).unwrap().warnings;
        assert_eq!(warnings.is_empty(), part.is_empty(), "{warnings:?}");
        assert!(warnings.concat().contains(part), "{settings}");
    }
}

#[test]
fn a_file_may_be_utf_16_and_have_whole_numbers_with_a_point() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.json");
    let text = "\u{feff}{\"ports\": {\"http\": 8123.0}, \"service\": {\"name\": \"théâtre\", \
                \"port\": 80.0}}";
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        std::fs::write(
            &path,
            text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>(),
        )
        .unwrap();
        let config = Config::check(vec![path.clone()], None).unwrap();
        let rows = config.definitions.rows(&config.node_name).unwrap();
        let instance = rows[0].instance.as_ref().unwrap();
        assert_eq!((instance.service.as_str(), instance.port), ("théâtre", 80));
    }
    std::fs::write(&path, b"\xff\xfe{").unwrap();
    assert!(Config::check(vec![path], None).is_err());
}

#[test]
fn a_file_may_begin_with_a_byte_order_mark_and_define_a_sidecar() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.json");
    let service = r#"{"service": {"name": "web", "port": 80, "connect": {"sidecar_service": {}}}}"#;
    std::fs::write(&path, format!("\u{feff}{service}")).unwrap();
    let config = Config::check(vec![path], None).unwrap();
    let rows = config.definitions.rows(&config.node_name).unwrap();
    assert_eq!(
        rows[0].sidecar.as_ref().map(|sidecar| sidecar.id()),
        Some("web-sidecar-proxy")
    );
}

#[test]
fn every_duration_that_is_a_small_number_has_a_warning() {
    let check = r#"check { name = "a" ttl = 60 deregister_critical_service_after = 90 }"#;
    let seconds = "dns_config { soa { min_ttl = 60 } }";
    let warnings = settle(&dev(), &[check, seconds]).unwrap().warnings;
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings.concat().contains("ttl is 60 nanoseconds"));
}

#[test]
fn the_defaults_of_a_single_server_give_way_to_every_setting() {
    let flags = AgentFlags {
        single: true,
        data_dir: Some("absent".into()),
        ..AgentFlags::default()
    };
    let refusal = settle(&flags, &[]).unwrap_err();
    assert!(refusal.contains("CALLBOARD_MANAGEMENT_TOKEN"), "{refusal}");

    for (fragment, name, address, bootstraps) in [
        ("", "callboard", "127.0.0.1", true),
        ("node_name = \"a\"", "a", "127.0.0.1", true),
        ("bind_addr = \"10.1.2.3\"", "callboard", "10.1.2.3", true),
        ("bootstrap_expect = 1", "callboard", "10.1.2.3", false),
        ("bootstrap_expect = 3", "box", "10.1.2.3", false),
        ("retry_join = [\"one\"]", "box", "10.1.2.3", false),
        ("server = false", "box", "10.1.2.3", false),
    ] {
        let config = settle(&flags, &["client_addr = \"0.0.0.0\"", fragment]).unwrap();
        assert_eq!(config.node_name.as_str(), name, "{fragment}");
        assert_eq!(config.net.advertise.to_string(), address, "{fragment}");
        assert_eq!(config.cluster.bootstrap, bootstraps, "{fragment}");
    }
}

#[test]
fn a_file_that_the_environment_and_a_flag_name_is_read_once() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("join.hcl");
    std::fs::write(&file, "retry_join = [\"one\"]").unwrap();
    let environment = Environment {
        config_dir: Some(directory.path().to_owned()),
        ..Environment::default()
    };

    for named in [file, directory.path().join("")] {
        let flags = AgentFlags {
            config_file: vec![named],
            ..dev()
        };
        let merged = resolve::gather(&flags, &environment).unwrap().finish();
        assert_eq!(merged.unwrap().file.retry_join, ["one"]);
    }
}
