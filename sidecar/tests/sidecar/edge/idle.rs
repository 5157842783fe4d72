//! At a limit, the connection that has been idle longest makes room for a new one.

use std::future::pending;

use callboard::watch::Catalog;
use callboard_sidecar::{Config, Source};
use tokio::time::timeout;

use super::port;
use crate::common::program::PATIENCE;
use crate::common::{Instance, Raw, Sidecar, reply, status, until};

async fn edge_with(all_max: u32, client_max: u32) -> (Sidecar, Instance) {
    let web = Instance::http1(|request| async move {
        if request.uri().path() == "/hang" {
            pending::<()>().await;
        }
        Some(reply(""))
    })
    .await;
    let text = format!(
        "connections_max = {all_max}\ntimeouts.settle = '0s'\n\
         edge = {{ listen = 0, routes = ['*=web'], client_connections_max = {client_max} }}"
    );
    let catalog = Catalog::fixed([("web", [web.endpoint("web-1")])]);
    let config = Config::from_toml(&text).unwrap();
    (Sidecar::start(config, Source::Fixed(catalog)).await, web)
}

async fn get(client: &mut Raw) {
    client.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    assert_eq!(
        status(&timeout(PATIENCE, client.answer()).await.unwrap().0),
        200
    );
}

async fn visit(edge: &Sidecar) -> Raw {
    let mut client = Raw::connect(port(edge, "http")).await;
    get(&mut client).await;
    client
}

#[tokio::test]
async fn the_longest_idle_connection_is_closed_and_no_busy_one() {
    for (all_max, client_max, limit) in
        [(3, 9, "connections_max"), (9, 3, "client_connections_max")]
    {
        let (edge, web) = edge_with(all_max, client_max).await;
        let mut busy = Raw::connect(port(&edge, "http")).await;
        busy.write("GET /hang HTTP/1.1\r\nhost: a\r\n\r\n").await;
        until(async || web.requests() == 1).await;
        let mut first = visit(&edge).await;
        let mut second = visit(&edge).await;
        get(&mut first).await;

        let _third = visit(&edge).await;
        assert_eq!(timeout(PATIENCE, second.rest()).await.unwrap(), "");
        assert!(busy.socket.try_read(&mut [0]).is_err());
        let reached = format!("callboard_sidecar_limits_reached_total{{limit=\"{limit}\"}}");
        assert_eq!(edge.metric(&reached).await, 1);

        drop(busy);
        edge.end().await.unwrap();
    }
}

#[tokio::test]
async fn a_sleeping_client_of_http2_need_not_confirm() {
    let (edge, _web) = edge_with(1, 9).await;
    let mut sleeping = Raw::connect(port(&edge, "http")).await;
    sleeping
        .write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await;

    visit(&edge).await;
    let goaway = "\0\0\x08\x07";
    assert!(sleeping.rest().await.contains(goaway));
    edge.end().await.unwrap();
}
