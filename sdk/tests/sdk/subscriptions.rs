//! A server that drains ends its gRPC streams, instead of waiting for them.

use std::time::Duration;

use callboard::registration::Drained;
use callboard::testing::Registry;
use callboard::{Drain, Service};
use tokio::net::{TcpListener, TcpStream};
use tonic_health::ServingStatus;

#[tokio::test]
async fn an_open_watch_ends_as_unavailable_and_does_not_hold_the_drain() {
    assert!(drain_a_watch(Duration::from_secs(60), false).await.finished);
}

#[tokio::test]
async fn a_watch_that_is_not_quiet_in_time_ends_as_unavailable_too() {
    assert!(
        drain_a_watch(Duration::from_secs(1), true)
            .await
            .deregistered
    );
}

/// Asserts that the watch ends as unavailable.
async fn drain_a_watch(grace: Duration, is_busy: bool) -> Drained {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (reporter, health) = tonic_health::server::health_reporter();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let drain = Drain {
        settle: Duration::ZERO,
        grace,
    };
    let server = callboard::tonic::serve(listener, tonic::service::Routes::new(health))
        .drain(drain)
        .register(&client, Service::new("web"))
        .start()
        .await
        .unwrap();

    let socket = TcpStream::connect(server.address()).await.unwrap();
    let (mut sender, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let watch = http::Request::post("http://web/grpc.health.v1.Health/Watch")
        .header("content-type", "application/grpc");
    let (response, mut upload) = sender.send_request(watch.body(()).unwrap(), false).unwrap();
    let empty_message = vec![0; 5];
    upload.send_data(empty_message.into(), true).unwrap();
    let mut updates = response.await.unwrap().into_body();
    updates.data().await.unwrap().unwrap();

    if is_busy {
        tokio::spawn(async move {
            loop {
                reporter
                    .set_service_status("", ServingStatus::Serving)
                    .await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
    }
    let drained = server.drain().await;

    let reading = async { while updates.data().await.transpose().unwrap().is_some() {} };
    tokio::time::timeout(Duration::from_secs(60), reading)
        .await
        .unwrap();
    let trailers = updates.trailers().await.unwrap().unwrap();
    assert_eq!(trailers["grpc-status"], "14");
    drained
}
