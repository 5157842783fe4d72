//! Only a service that a route names is reached, and it sees the path by which it was chosen.

use super::{port, send, start};
use crate::common::{Instance, Raw, Sidecar, ask, get};

async fn shop() -> (Sidecar, [Instance; 3]) {
    let web = Instance::named("web").await;
    let api = Instance::named("api").await;
    let hidden = Instance::named("hidden").await;
    let routes = "routes = ['shop.test=web', 'shop.test/api=api,strip', '*.b.test/public=api', \
                  '127.0.0.1:0=api']";
    let services = vec![
        ("web", vec![web.endpoint("web-1")]),
        ("api", vec![api.endpoint("api-1")]),
        ("hidden", vec![hidden.endpoint("hidden-1")]),
    ];
    (start(routes, services).await, [web, api, hidden])
}

#[tokio::test]
async fn a_path_is_normalized_before_its_route_is_chosen() {
    let (edge, _instances) = shop().await;
    for (host, target, seen) in [
        ("shop.test", "/a?b=/../c", "web\nGET /a?b=/../c\n"),
        ("SHOP.test.:8080", "/apix", "web\nGET /apix\n"),
        ("shop.test", "/api", "api\nGET /\n"),
        ("shop.test", "//%61pi//x?y", "api\nGET /x?y\n"),
        ("shop.test", "/api/%2e%2e/x", "web\nGET /x\n"),
        ("shop.test", "/api/a%2Fb", "api\nGET /a%2Fb\n"),
        ("a.b.test", "/public/x", "api\nGET /public/x\n"),
        ("shop.test", "/api/a//%7Eb?c", "api\nGET /a//%7Eb?c\n"),
        ("shop.test", "/a//b/../c", "web\nGET /a/c\n"),
        ("other", "http://shop.test/api/x", "api\nGET /x\n"),
    ] {
        let (status, body) = send(&edge, &format!("GET {target}"), &format!("host: {host}")).await;
        assert!(status == 200 && body.starts_with(seen), "{target}: {body}");
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_segment_that_is_read_as_a_host_does_not_hide_another_route() {
    let web = Instance::named("web").await;
    let routes = "routes = ['*=web', '/admin=admin', '/app=web,strip', '/app/keys=admin']";
    let edge = start(routes, vec![("web", vec![web.endpoint("web-1")])]).await;

    for (target, seen) in [
        ("//x/admin", "/x/admin"),
        ("///x//%61dmin", "/x/admin"),
        ("/\\x/admin", "/x/admin"),
        ("//x/admin;a", "/x/admin;a"),
        ("/app//x/keys", "/x/keys"),
        ("//x/other", "//x/other"),
        ("/app//x/admin", "//x/admin"),
        ("/x//admin", "/x//admin"),
    ] {
        let (_, body) = send(&edge, &format!("GET {target}"), "host: a").await;
        assert!(
            body.starts_with(&format!("web\nGET {seen}\n")),
            "{target}: {body}"
        );
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn no_form_of_a_request_reaches_what_no_route_names() {
    let (edge, instances) = shop().await;
    for (line, host, expected) in [
        ("GET /", "hidden", 404),
        ("GET /", "hidden.service.consul", 404),
        ("GET /hidden/", "localhost", 404),
        ("GET http://hidden/", "shop.test", 404),
        ("GET http://shop.test@hidden/", "shop.test", 400),
        ("CONNECT hidden:80", "shop.test", 400),
        ("CONNECT shop.test:80", "shop.test", 400),
        ("GET /public", "other;.b.test", 400),
        ("GET /public/../private", "a.b.test", 404),
        ("GET /public/..%2Fprivate", "a.b.test", 400),
        ("GET /public/..;/private", "a.b.test", 400),
        ("GET /api%2Fx", "shop.test", 400),
    ] {
        let (status, body) = send(&edge, line, &format!("host: {host}")).await;
        assert_eq!(status, expected, "{line} at {host}: {body}");
    }
    assert_eq!(instances.map(|it| it.requests()), [0; 3]);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_tcp_route_passes_bytes_unchanged() {
    let (edge, _instances) = shop().await;
    let mut client = Raw::connect(port(&edge, "tcp:api")).await;
    client
        .write("GET /a/../b HTTP/1.1\r\nhost: c\r\n\r\n")
        .await;
    assert_eq!(client.answer().await.1, "api\nGET /a/../b\nhost: c\n");
    drop(client);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_service_without_instances_leaves_the_edge_ready() {
    let edge = start("routes = ['*=web']", Vec::new()).await;
    assert_eq!(send(&edge, "GET /", "host: a").await.0, 503);
    assert_eq!(get(edge.addresses.admin, "x", "/ready").await.0, 200);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_redirect_keeps_the_rest_of_the_url() {
    let settings = "routes = ['a=web']\nredirects = ['www.a=a', 'a/old=/', 'b=https://a/b']";
    let edge = start(settings, Vec::new()).await;
    for (host, target, location) in [
        ("www.a", "/x?y", "http://a/x?y"),
        ("www.a:8080", "/", "http://a:8080/"),
        ("a", "/old", "http://a/"),
        ("a", "/old//other.test", "http://a//other.test"),
        ("b:8080", "/x", "https://a/b/x"),
    ] {
        let request = format!("GET {target} HTTP/1.1\r\nhost: {host}\r\n\r\n");
        let (head, _) = ask(port(&edge, "http"), &request).await;
        assert!(
            head.contains(" 308 ") && head.contains(&format!("location: {location}\r\n")),
            "{head}"
        );
    }
    edge.end().await.unwrap();
}
