//! TCP connections: which endpoint is selected, and what the stream reports about it.

use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::call::{ConnectSettings, Connector, Reason, RetryBudget};
use callboard::testing::Registry;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::adapters::backend::{catalog, closed_port, failures, in_flight};

/// Starts a server that echoes bytes, and closes the connection when it receives `x`.
async fn echo_bytes() -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut byte = [0];
                while stream.read_exact(&mut byte).await.is_ok() && byte != *b"x" {
                    stream.write_all(&byte).await.unwrap();
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn a_stream_is_in_flight_until_it_is_dropped() {
    let balancer =
        catalog(&[closed_port(), echo_bytes().await]).balancer("users", Policy::RoundRobin);
    let connector = Connector::new(balancer.clone());
    for _ in 0..6 {
        let mut stream = connector.connect(&PickRequest::any()).await.unwrap();
        assert_eq!(stream.endpoint().id(), "users-1");
        assert_eq!(in_flight(&balancer), 1);
        stream.write_all(b"a").await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'a');
        drop(stream);
        assert_eq!(in_flight(&balancer), 0);
    }
    assert_eq!(
        failures(&balancer),
        1,
        "one failure, then the endpoint is ejected"
    );
}

#[tokio::test]
async fn a_stream_that_closes_before_the_first_byte_is_a_failure() {
    let balancer = catalog(&[echo_bytes().await]).balancer("users", Policy::RoundRobin);
    let connector = Connector::new(balancer.clone());
    let mut stream = connector.connect(&PickRequest::any()).await.unwrap();
    stream.write_all(b"x").await.unwrap();
    assert_eq!(stream.read(&mut [0; 8]).await.unwrap(), 0);
    assert_eq!(failures(&balancer), 1);
    let mut stream = connector.connect(&PickRequest::any()).await.unwrap();
    stream.write_all(b"ax").await.unwrap();
    let mut all = Vec::new();
    stream.read_to_end(&mut all).await.unwrap();
    assert_eq!((all.as_slice(), failures(&balancer)), (b"a".as_slice(), 1));
    drop((
        stream,
        connector.connect(&PickRequest::any()).await.unwrap(),
    ));
    let stats = balancer.snapshot();
    assert_eq!(
        stats.members().first().unwrap().stats().abandoned(),
        1,
        "an unused stream is neither a success nor a failure"
    );
}

#[tokio::test]
async fn an_error_lists_all_attempts_and_retries_need_budget() {
    let balancer = catalog(&[closed_port(), closed_port()]).balancer("users", Policy::RoundRobin);
    let error = Connector::new(balancer.clone())
        .connect(&PickRequest::any())
        .await
        .unwrap_err();
    assert_eq!(
        (error.reason, error.attempts.len(), error.is_unsent()),
        (Reason::Connect, 2, true)
    );
    let budget = Arc::new(RetryBudget::new(0.0, 0));
    let error = Connector::with(balancer, ConnectSettings::default(), budget)
        .connect(&PickRequest::any())
        .await
        .unwrap_err();
    assert!(error.budget_spent && error.attempts.len() == 1);
    let error = Connector::new(catalog(&[]).balancer("users", Policy::RoundRobin))
        .connect(&PickRequest::any())
        .await;
    assert_eq!(error.unwrap_err().reason, Reason::NoEndpoint);
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_after_the_grace_unless_its_instance_returns() {
    let (dialer, _listener) = callboard::http::memory();
    let settings = ConnectSettings::default().dialer(callboard::http::Dialer::Memory(dialer));
    let catalog = catalog(&[([127, 0, 0, 1], 1).into()]);
    let connector = Connector::with(
        catalog.balancer("users", Policy::RoundRobin),
        settings,
        Arc::default(),
    );
    let connect = async || connector.connect(&PickRequest::any()).await.unwrap();
    let mut idle = connect().await;
    let mut reading = connect().await;
    let mut writing = connect().await;
    let blocked = [
        tokio::spawn(async move { reading.read_u8().await.unwrap_err() }),
        tokio::spawn(async move { writing.write_all(&vec![0; 1 << 20]).await.unwrap_err() }),
    ];
    for listed in [None, Some(idle.endpoint().clone()), None] {
        catalog.set("users", listed);
        tokio::time::sleep(Duration::from_secs(28)).await;
        idle.write_all(b"a").await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(
        idle.write_all(b"a").await.unwrap_err().kind(),
        std::io::ErrorKind::ConnectionReset
    );
    for task in blocked {
        assert!(task.is_finished());
        assert_eq!(
            task.await.unwrap().kind(),
            std::io::ErrorKind::ConnectionReset
        );
    }
}

#[tokio::test]
async fn a_connection_leaves_a_large_zone_that_refuses() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let open = listener.local_addr().unwrap().port();
    let closed = super::backend::closed_port().port();
    let endpoints = (0..24).map(|nth| {
        let (zone, port) = if nth < 12 { ("a", closed) } else { ("b", open) };
        callboard::balance::Endpoint::new(&format!("db-{nth}"), "127.0.0.1", port).in_zone(zone)
    });

    let mut settings = callboard::balance::BalancerSettings::default();
    settings.zone = Some("a".to_owned());
    let balancer = callboard::watch::Catalog::fixed([("db", endpoints)]).balancer("db", settings);
    let connector = callboard::call::Connector::new(balancer);
    let stream = connector
        .connect(&callboard::balance::PickRequest::any())
        .await;
    assert_eq!(stream.unwrap().endpoint().zone(), Some("b"));
}

#[tokio::test]
async fn a_client_connects_to_a_forgotten_service_until_its_shutdown() {
    let registry = Registry::start();
    registry.add("db", "old", echo_bytes().await.port());
    let client = registry.client().unwrap();
    assert_eq!(client.connect("db").await.unwrap().endpoint().id(), "old");

    client.forget("db");
    registry.remove("old");
    registry.add("db", "new", echo_bytes().await.port());
    assert_eq!(client.connect("db").await.unwrap().endpoint().id(), "new");

    client.shutdown().await;
    assert!(client.connect("db").await.is_err());
}
