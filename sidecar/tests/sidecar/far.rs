//! Large HTTP/2 messages over a long round trip, before and behind the program.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use callboard_tests::delay::relay;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use crate::common::program::{control, start};
use crate::common::{Instance, reply};

const ROUND_TRIP: Duration = Duration::from_millis(80);
const LENGTH: usize = 12_000_000;

/// Sends and receives so many bytes with hyper's defaults, which are those of tonic.
async fn exchange(port: SocketAddr, [up, down]: [usize; 2]) -> Duration {
    let began = Instant::now();
    let socket = TcpStream::connect(port).await.unwrap();
    socket.set_nodelay(true).unwrap();
    let opening = http2::handshake(TokioExecutor::new(), TokioIo::new(socket));
    let (mut sender, connection) = opening.await.unwrap();
    tokio::spawn(connection);

    let body = Full::new(Bytes::from(vec![0; up]));
    let request = Request::post(format!("http://localhost/{down}")).body(body);
    let response = sender.send_request(request.unwrap()).await.unwrap();
    let received = response.into_body().collect().await.unwrap();
    assert_eq!(received.to_bytes().len(), down);
    began.elapsed()
}

#[tokio::test]
async fn a_far_client_and_a_far_instance_are_as_quick_as_without_the_sidecar() {
    let instance = Instance::http2(async |request: Request<Incoming>| {
        let length = request.uri().path()[1..].parse().unwrap();
        request.into_body().collect().await.unwrap();
        Some(reply(vec![0; length]))
    })
    .await;
    let far_instance = relay(instance.address, ROUND_TRIP).unwrap();

    let flags = ["--upstream", "web=127.0.0.1:0,protocol=http2"];
    let controls = [control(instance.address).await, control(far_instance).await];
    let beside_instance = start(&controls[0], &flags).await;
    let beside_client = start(&controls[1], &flags).await;
    let far_sidecar = relay(beside_instance.port("web"), ROUND_TRIP).unwrap();

    for lengths in [[LENGTH, 0], [0, LENGTH]] {
        // At the same time, so that a busy machine delays all.
        let (direct, far_client, far_instance) = tokio::join!(
            exchange(far_instance, lengths),
            exchange(far_sidecar, lengths),
            exchange(beside_client.port("web"), lengths),
        );
        eprintln!(
            "figure: {lengths:?} bytes up and down over 80 ms: direct {direct:.2?}, \
             far client {far_client:.2?}, far instance {far_instance:.2?}"
        );
        assert!(far_client.max(far_instance) < direct * 2 + ROUND_TRIP * 5);
    }
}
