//! Commands of the service mesh: intentions, the CA and config entries.

use callboard_tests::node::Node;

use crate::run::{check, check_error, run, run_with_input};

#[test]
fn intentions_are_created_checked_listed_and_deleted() {
    let node = Node::dev();
    check(
        &node,
        "intention create -allow web db",
        "Created: web => db (allow)",
    );
    check_error(&node, "intention create -deny web db", 5, "-replace");
    check(
        &node,
        "intention create -replace -deny web db",
        "Created: web => db (deny)",
    );
    check(
        &node,
        "intention create -allow '*' db",
        "Created: * => db (allow)",
    );
    let denied = run(&node, "intention check web db");
    assert_eq!(
        (denied.code, denied.stdout.as_str()),
        (2, "Denied\n"),
        "{}",
        denied.stderr
    );
    check(&node, "intention check api db", "Allowed");
    let shown = run(&node, "intention get web db").stdout;
    assert!(
        shown.contains("Source") && shown.contains("web") && shown.contains("deny"),
        "{shown}"
    );
    let listed = run(&node, "intention list").stdout;
    let exact = listed.find("web").expect("a row");
    let any = listed.find('*').expect("a row");
    assert!(
        exact < any,
        "the most specific intention comes first: {listed}"
    );
    let matched = run(&node, "intention match db").stdout;
    assert!(
        matched.contains("web") && matched.contains('*'),
        "{matched}"
    );
    check(&node, "intention delete web db", "Intention deleted.");
    check(&node, "intention check web db", "Allowed");
    check_error(&node, "intention get web db", 3, "web");
    check_error(&node, "intention create -allow -deny a b", 2, "deny");

    check(
        &node,
        "intention create -meta owner=shop web db",
        "Created: web => db (allow)",
    );
    let described = run(&node, "intention get web db").stdout;
    assert!(described.contains("owner=shop"), "{described}");

    check(
        &node,
        "intention create -replace -deny -meta owner=bank web db",
        "Created: web => db (deny)",
    );
    let replaced = run(&node, "intention get web db").stdout;
    assert!(
        replaced.contains("owner=bank") && replaced.contains("deny"),
        "{replaced}"
    );
    check_error(
        &node,
        "intention create -replace -meta owner=bank '*' db",
        1,
        "has no ID",
    );
}

#[test]
fn the_configuration_of_the_certificate_authority_is_shown_and_replaced() {
    let node = Node::dev();
    let shown = run(&node, "connect ca get-config").stdout;
    assert!(
        shown.contains("\"Provider\": \"consul\"") && shown.contains("\"LeafCertTTL\": \"72h\""),
        "{shown}"
    );
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("ca.json");
    std::fs::write(
        &file,
        r#"{"Provider": "consul", "Config": {"LeafCertTTL": "48h"}}"#,
    )
    .expect("the file can be written");
    check(
        &node,
        &format!("connect ca set-config -config-file {}", file.display()),
        "Configuration updated!",
    );
    let shown = run(&node, "connect ca get-config").stdout;
    assert!(shown.contains("\"LeafCertTTL\": \"48h\""), "{shown}");
    std::fs::write(&file, r#"{"Provider": "vault"}"#).expect("the file can be written");
    check_error(
        &node,
        &format!("connect ca set-config -config-file {}", file.display()),
        1,
        "vault",
    );
}

#[test]
fn config_entries_are_read_from_hcl_with_nested_blocks() {
    let node = Node::dev();
    check_entry(
        &node,
        "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"",
        "service-defaults/web",
    );
    check_entry(
        &node,
        "Kind = \"service-defaults\"\nName = \"api\"\nProtocol = \"http\"",
        "service-defaults/api",
    );
    let routes = r#"
        Kind = "service-router"
        Name = "web"
        Routes = [
          { Match { HTTP { PathPrefix = "/api" } } Destination { Service = "api" } },
          {
            Match { HTTP { PathExact = "/debug" Header = [ { Name = "x-debug" Present = true } ] } }
            Destination { Service = "api", PrefixRewrite = "/" }
          }
        ]"#;
    check_entry(&node, routes, "service-router/web");
    let read = run(&node, "config read -kind service-router -name web").stdout;
    for part in [
        "\"PathPrefix\": \"/api\"",
        "\"Present\": true",
        "\"PrefixRewrite\": \"/\"",
    ] {
        assert!(read.contains(part), "{part} in {read}");
    }
}

#[track_caller]
fn check_entry(node: &Node, text: &str, what: &str) {
    let written = run_with_input(node, "config write -", text);
    assert_eq!(
        written.stdout,
        format!("Config entry written: {what}\n"),
        "{written:?}"
    );
}
