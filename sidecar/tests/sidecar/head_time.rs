//! The time limit for a request head concerns only clients that are in the middle of one.

use std::time::Duration;

use callboard::watch::Catalog;
use callboard_sidecar::Source;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::common::program::PATIENCE;
use crate::common::{Instance, Raw, Sidecar, config, endpoint, upstream};

const REACHED: &str = "callboard_sidecar_limits_reached_total{limit=\"head_time\"}";

#[tokio::test]
async fn open_connections_of_other_kinds_do_not_count_as_slow_heads() {
    let web = Instance::named("web").await;
    let db = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let catalog = Catalog::fixed([
        ("web", [web.endpoint("web-1")]),
        ("db", [endpoint("db-1", db.local_addr().unwrap())]),
    ]);
    let mut config = config(vec![upstream("web"), upstream("db")]);
    config.timeouts.request_header = Duration::from_secs(1);
    let sidecar = Sidecar::start(config, Source::Fixed(catalog)).await;

    let mut idle = Raw::connect(sidecar.port("web")).await;
    idle.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    idle.answer().await;

    let mut http2 = Raw::connect(sidecar.port("web")).await;
    http2
        .write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await;
    http2.socket.read_u8().await.unwrap();

    let mut tcp = Raw::connect(sidecar.port("db")).await;
    tcp.write("*1\r\n$4\r\nPING\r\n").await;
    let accepted = timeout(PATIENCE, db.accept()).await.unwrap().unwrap();

    // It begins last, so the limit has passed for the others too when it is closed.
    let mut slow = Raw::connect(sidecar.port("web")).await;
    slow.write("GET / HTTP/1.1\r\nhost: a\r\n").await;
    assert_eq!(timeout(PATIENCE, slow.rest()).await.unwrap(), "");
    assert_eq!(sidecar.metric(REACHED).await, 1);

    drop((idle, http2, tcp, accepted));
    sidecar.end().await.unwrap();
}
