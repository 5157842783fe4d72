//! An edge behind the load balancer of a cloud.

use std::time::Duration;

use callboard::watch::Catalog;
use callboard_sidecar::{Config, Source};
use ppp::v2::{Builder, Command, Protocol, Type, Version};
use tokio::io::AsyncWriteExt as _;

use super::{port, send, start};
use crate::common::{Instance, Raw, Sidecar, status, until};

#[tokio::test]
async fn a_health_check_passes_until_the_edge_drains() {
    let mut config = Config::from_toml("edge = { listen = 0, routes = ['a=web'] }").unwrap();
    config.timeouts.settle = Duration::from_secs(5);
    let catalog = Catalog::fixed([("web", Vec::new())]);
    let mut edge = Sidecar::start(config, Source::Fixed(catalog)).await;

    for (line, host, expected) in [
        ("GET /", "host: 10.0.0.7:80", 200),
        ("GET /ready", "host: [fd00::7]", 200),
        ("GET /.well-known/callboard/ready", "host: a", 200),
        ("GET /", "host: misspelt", 404),
    ] {
        assert_eq!(send(&edge, line, host).await.0, expected, "{line} {host}");
    }

    edge.shut_down();
    until(async || send(&edge, "GET /", "host: 10.0.0.7").await.0 == 503).await;
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_proxy_header_states_tls_and_may_precede_a_request_to_the_admin_port() {
    let web = Instance::named("web").await;
    let settings = "routes = ['a=web']\nproxy_protocol_from = ['127.0.0.1']";
    let edge = start(settings, vec![("web", vec![web.endpoint("web-1")])]).await;

    let ends = (web.address, web.address);
    let header = Builder::with_addresses(Version::Two | Command::Proxy, Protocol::Stream, ends);
    let header = header
        .write_tlv(Type::SSL, &[1, 0, 0, 0, 0])
        .unwrap()
        .build()
        .unwrap();
    let get = async |address, path: &str| {
        let mut client = Raw::connect(address).await;
        client.socket.write_all(&header).await.unwrap();
        client
            .write(&format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n"))
            .await;
        client.answer().await
    };

    let (_, seen) = get(port(&edge, "http"), "/").await;
    assert!(seen.contains("x-forwarded-proto: https\n"), "{seen}");
    assert_eq!(status(&get(edge.addresses.admin, "/ready").await.0), 200);
    assert_eq!(status(&get(edge.addresses.admin, "/requests").await.0), 403);
    edge.end().await.unwrap();
}
