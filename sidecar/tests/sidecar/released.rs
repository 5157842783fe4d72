//! Programs as users of the crate's version 0.7.0 (commit 87f10091) wrote them. Whatever changes in
//! the sidecar, they compile and pass unchanged: never adapt them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use callboard::catalog::Catalog;
use callboard_sidecar::{
    CallConfig, Config, EdgeConfig, InboundConfig, Lifecycle, Protocol, Server, ServiceConfig,
    Source,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::common::{Instance, config, get, until, upstream};

#[test]
fn settings_are_written_as_literals() {
    let service = ServiceConfig {
        name: "web".to_owned(),
        port: 0,
        id: None,
        address: None,
        published_port: None,
        tags: Vec::new(),
        meta: BTreeMap::new(),
        weight: None,
        check_http: None,
        live_http: None,
        check_tcp: true,
        check_interval: Duration::from_secs(1),
        check_timeout: Duration::from_secs(1),
        ttl: Duration::from_secs(10),
        node: None,
        node_address: None,
    };
    let inbound = InboundConfig {
        listen: (Ipv4Addr::LOCALHOST, 0).into(),
        protocol: Protocol::Http,
        requests_max: 10,
        mesh: false,
        expose: Vec::new(),
        allow_open_port: false,
        trusted_edges: Vec::new(),
        application: None,
        accept_proxy_protocol: false,
        send_proxy_protocol: None,
    };
    let edge = EdgeConfig {
        listen: None,
        listen_http: None,
        cert_dir: None,
        routes: Vec::new(),
        redirects: Vec::new(),
        bind: Ipv4Addr::LOCALHOST.into(),
        calls: CallConfig::default(),
        trusted_proxies: Vec::new(),
        proxy_protocol_from: Vec::new(),
        client_connections_max: 10,
        client_requests_max: 10,
    };

    let config = Config {
        service: Some(service),
        inbound: Some(inbound),
        edge: Some(edge),
        ..Config::default()
    };
    assert_eq!(config.given_name(), Some("web"));
    assert!(config.chooses_port());
}

#[tokio::test]
async fn a_lifecycle_that_is_a_literal_reloads_and_stops() {
    let instance = Instance::named("api").await;
    let catalog = Catalog::fixed([("api", vec![instance.endpoint("api-1")])]);
    let server = Server::bind_with(config(Vec::new()), Source::Fixed(catalog));
    let server = server.await.unwrap();
    let admin = server.addresses().admin;

    let stop = CancellationToken::new();
    let (reload, reloads) = mpsc::channel(1);
    let (_replace, replacements) = mpsc::channel(1);
    let running = tokio::spawn(server.run_with(Lifecycle {
        shutdown: Box::pin(stop.clone().cancelled_owned()),
        reloads,
        replacements,
        before_close: None,
        in_service: CancellationToken::new(),
        application_exit: Arc::default(),
    }));

    reload.send(config(vec![upstream("api")])).await.unwrap();
    until(async || {
        get(admin, "localhost", "/upstreams")
            .await
            .1
            .contains("api-1")
    })
    .await;

    stop.cancel();
    running.await.unwrap().unwrap();
}
