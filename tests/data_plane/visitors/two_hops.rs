//! To an application, the edge and its own sidecar are one proxy.

use callboard_tests::wait;
use serde_json::json;

use super::{LIMIT, Site};

#[test]
#[ignore = "needs Express: cargo verify"]
fn the_application_sees_the_visitor_and_its_path_and_has_the_time_of_the_edge() {
    for mesh in ["", "--mesh"] {
        let flags = format!("--port auto --response-timeout 2s {mesh}");
        let site = Site::start("timeouts.response_header = '5m'", &[&flags]);

        assert_eq!(
            site.curl("/visitor", &["-H", "x-forwarded-for: 192.0.2.1"]),
            "127.0.0.9"
        );
        assert_eq!(site.curl("/slow", &[]), "late");
        for path in ["/bucket/a//b", "/300x/https://x.test/a.jpg", "/%7Ea/b|c?d"] {
            assert_eq!(site.curl(path, &[]), format!("web-0 {path}"));
        }
    }
}

#[test]
#[ignore = "needs Express: cargo verify"]
fn only_a_trusted_edge_states_its_visitor() {
    for flags in ["--trusted-edge 192.0.2.0/24", "--mesh --trusted-edge front"] {
        let site = Site::start("", &[&format!("--port auto {flags}")]);
        assert_eq!(site.curl("/visitor", &[]), "127.0.0.1");
        wait::until_true("the hint", LIMIT, || {
            site.instances[0].stderr().contains("--trusted-edge")
        });
    }
}

#[test]
#[ignore = "needs Express: cargo verify"]
fn no_spelling_passes_by_an_intention_or_a_router() {
    let site = Site::start("", &["--port auto --mesh"]);
    let permissions = [("deny", "/public/admin"), ("allow", "/public")]
        .map(|(action, path)| json!({"Action": action, "HTTP": {"PathPrefix": path}}));
    let deny_rest = json!({"Action": "deny", "HTTP": {"PathPrefix": "/"}});
    let source =
        json!({"Name": "edge", "Permissions": [permissions[0], permissions[1], deny_rest]});
    let route = json!({"Match": {"HTTP": {"PathPrefix": "/old/a"}}, "Destination": {"PrefixRewrite": "/public/a"}});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
        json!({"Kind": "service-intentions", "Name": "web", "Sources": [source]}),
        json!({"Kind": "service-router", "Name": "web", "Routes": [route]}),
    ] {
        site.node.http.put_json("/v1/config", &entry);
    }
    wait::until_true("the rules", LIMIT, || {
        site.curl("/", &[]).contains("denied") && site.curl("/old/a", &[]) == "web-0 /public/a"
    });

    for (path, seen) in [
        ("/public/a//b", "web-0 /public/a//b"),
        ("/%70ublic/a", "web-0 /public/a"),
        ("/old/a//b", "web-0 /public/a//b"),
        ("/old//a/b", "web-0 /public/a/b"),
        ("/public//admin", "the request has failed: denied\n"),
        ("/public/%61dmin", "the request has failed: denied\n"),
    ] {
        assert_eq!(site.curl(path, &[]), seen, "{path}");
    }
}

#[test]
#[ignore = "needs Express: cargo verify"]
fn a_segment_that_is_read_as_a_host_hides_no_intention_and_no_router() {
    let site = Site::start("", &["--port auto --mesh"]);
    let permissions = [("deny", "/admin"), ("allow", "/")]
        .map(|(action, path)| json!({"Action": action, "HTTP": {"PathPrefix": path}}));
    let source = json!({"Name": "edge", "Permissions": permissions});
    let route = json!({"Match": {"HTTP": {"PathPrefix": "/old"}}, "Destination": {"PrefixRewrite": "/new"}});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
        json!({"Kind": "service-intentions", "Name": "web", "Sources": [source]}),
        json!({"Kind": "service-router", "Name": "web", "Routes": [route]}),
    ] {
        site.node.http.put_json("/v1/config", &entry);
    }
    wait::until_true("the rules", LIMIT, || {
        site.curl("/admin", &[]).contains("denied") && site.curl("/old", &[]) == "web-0 /new"
    });

    for (path, seen) in [
        ("//x/admin", "web-0 /x/admin"),
        ("///x/%61dmin", "web-0 /x/admin"),
        ("//x/old", "web-0 /x/old"),
        ("//x/other", "web-0 //x/other"),
    ] {
        assert_eq!(site.curl(path, &[]), seen, "{path}");
    }
}

#[test]
#[ignore = "needs Express: cargo verify"]
fn the_access_log_has_host_user_agent_and_referrer() {
    let site = Site::start("access_log.requests = 'all'", &["--port auto"]);
    site.curl(
        "/",
        &["--user-agent", "a \"b\"", "--referer", "https://c.test/"],
    );
    let port = site.port;
    site.until_logged(&format!(
        r#"host="shop.localhost:{port}" user_agent="a \"b\"" referrer="https://c.test/""#
    ));
}
