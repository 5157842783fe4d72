//! The shared port as a base URL, and as a proxy for hosts outside the catalog.

use callboard::watch::Catalog;
use callboard_sidecar::{Config, Source};

use crate::common::{Instance, Raw, Sidecar, ask, get, status};

async fn shared_port(settings: &str, users: &Instance) -> Sidecar {
    let tagged = users.endpoint("users-1").tagged(vec!["v2".to_owned()]);
    let catalog = Catalog::fixed([("users", vec![tagged])]);
    let config = Config::from_toml(&format!("outbound = 'auto'\n{settings}")).unwrap();
    Sidecar::start(config, Source::Fixed(catalog)).await
}

#[tokio::test]
async fn a_base_url_names_the_service_by_its_host_or_its_path() {
    let users = Instance::named("users").await;
    let sidecar = shared_port("", &users).await;
    let port = sidecar.outbound();
    let own = format!("localhost:{}", port.port());

    for (host, target) in [
        (&*own, "/users/7?a=b"),
        (&*own, "/v2.users/7?a=b"),
        (&*own, "/users.service.consul/7?a=b"),
        (&*own, &format!("http://{own}/users/7?a=b")),
        ("127.0.0.1:9100", "/Users/7?a=b"),
        ("users.localhost:9100", "/7?a=b"),
        ("v2.users.localhost", "/7?a=b"),
    ] {
        // The second request finds the name in the cache.
        for _ in 0..2 {
            let (status, body) = get(port, host, target).await;
            assert_eq!(status, 200, "{host} {target}: {body}");
            assert!(body.starts_with("users\nGET /7?a=b\n"), "{body}");
        }
    }

    let (status, body) = get(port, &own, "/").await;
    assert!(status == 404 && body.contains("names no service"), "{body}");
    assert_eq!(get(port, &own, "/v1.users/7").await.0, 503);
    assert_eq!(get(port, "/users", "/7").await.0, 400);
}

#[tokio::test]
async fn an_outside_host_is_refused_with_the_setting_that_allows_it() {
    let users = Instance::named("users").await;
    let outside = Instance::named("outside").await;
    let sidecar = shared_port("", &users).await;

    let host = outside.address.to_string();
    let (status, body) = get(sidecar.outbound(), &host, &format!("http://{host}/")).await;
    assert_eq!((status, outside.requests()), (404, 0));
    assert!(body.contains("--outbound-pass-outside"), "{body}");
}

#[tokio::test]
async fn proxy_requests_for_an_outside_host_are_passed_on_if_that_is_allowed() {
    let users = Instance::named("users").await;
    let outside = Instance::named("outside").await;
    let sidecar = shared_port("outbound_pass_outside = true", &users).await;
    let port = sidecar.outbound();
    let host = outside.address.to_string();

    let (_, body) = get(port, &host, &format!("http://{host}/a?b")).await;
    assert!(body.starts_with("outside\nGET /a?b\n"), "{body}");
    assert!(body.contains(&format!("host: {host}\n")), "{body}");

    let mut tunnel = Raw::connect(port).await;
    let connect = format!("CONNECT {host} HTTP/1.1\r\nhost: {host}\r\n\r\n");
    tunnel.write(&connect).await;
    assert_eq!(status(&tunnel.until("\r\n\r\n").await), 200);
    tunnel.write("GET /c HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert!(tunnel.answer().await.1.starts_with("outside\nGET /c\n"));

    // An HTTPS request is never sent in plaintext.
    let (status, _) = get(port, &host, &format!("https://{host}/secret")).await;
    assert_eq!((status, outside.requests()), (502, 2));

    // A web page can choose the Host of a request, but cannot make it a proxy request.
    let (head, _) = ask(port, "GET / HTTP/1.1\r\nhost: rebound.invalid\r\n\r\n").await;
    assert!(head.contains("no-route"), "{head}");
    assert!(
        get(port, "users", "http://users/")
            .await
            .1
            .starts_with("users")
    );
}
