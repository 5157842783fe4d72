//! What Chromium does to an edge.

use std::process::Command;

use callboard_tests::process::succeed;
use callboard_tests::{needs, tools, wait};
use serde_json::json;

use super::{LIMIT, Site, script};

fn visit(site: &Site, name: &str) -> String {
    let _chromium = needs::program("chromium");
    let mut node = Command::new("node");
    node.arg(script("browser.mjs")).arg(tools::NPM.file(""));
    succeed(node.arg(site.port.to_string()).arg(name))
        .trim()
        .to_owned()
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn open_tabs_keep_no_visitor_out() {
    let site = Site::start(
        "connections_max = 4\nedge.client_connections_max = 100",
        &["--port auto"],
    );
    assert_eq!(visit(&site, "idle"), "111111");
    site.until_logged("limit=\"connections_max\"");
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn an_order_runs_once_although_the_network_stalls() {
    let site = Site::start("", &["--port auto"]);
    assert_eq!(visit(&site, "stall"), r#"ordered {"1":1}"#);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn the_cookie_holds_on_every_page() {
    let site = Site::start("", &["--port auto"; 3]);
    let by_cookie = json!({"Field": "cookie", "FieldValue": "seat", "CookieConfig": {"TTL": "1h"}});
    let balancer = json!({"Policy": "ring_hash", "HashPolicies": [by_cookie]});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
        json!({"Kind": "service-resolver", "Name": "web", "LoadBalancer": balancer}),
    ] {
        site.node.http.put_json("/v1/config", &entry);
    }
    wait::until_true("the cookie", LIMIT, || {
        site.curl("/", &["--include"]).contains("seat=")
    });

    assert_eq!(visit(&site, "sticky"), "0");
}

#[test]
#[ignore = "needs Chromium: cargo verify long edge"]
fn long_an_upload_from_far_away() {
    let site = Site::start("", &["--port auto"]);
    let result = visit(&site, "upload");
    println!("figure: 10 MB with a round trip of 100 ms: {result}");
    assert!(result.starts_with("ordered"));
}
