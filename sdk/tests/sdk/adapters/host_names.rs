//! The adapters that leave a host name to another library take a new connection after a failure, so
//! that the name is resolved again.

use std::sync::Arc;

use callboard::balance::{Endpoint, Policy};
use callboard::reqwest::Balance;
use callboard::tower::BalanceLayer;
use callboard::watch::Catalog;
use http::{Request, Response};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tower::{BoxError, Layer, ServiceExt, service_fn};

use super::backend::{Frames, Received, server};

/// Starts a server that responds with the status in the path, and lists it by its name.
async fn named() -> (Catalog, Received) {
    let (address, received) = server(|request| {
        let status = Response::builder().status(&request.uri().path()[1..]);
        status.body(Frames::data("")).unwrap()
    })
    .await;
    let endpoint = Endpoint::new("api-1", "localhost", address.port());
    (Catalog::fixed([("api", [endpoint])]), received)
}

/// Makes calls with `call`, and asserts that only failures cost connections.
async fn assert_reconnects(received: &Received, call: impl AsyncFn(&str)) {
    for _ in 0..20 {
        call("/200").await;
    }
    // A client may open a second one while the first returns to its pool.
    let (while_good, _) = received.counts();
    assert!(while_good < 10, "{while_good}");

    for _ in 0..30 {
        call("/503").await;
    }
    assert!(received.counts().0 >= 25, "{:?}", received.counts());
}

#[tokio::test]
async fn with_reqwest() {
    let (catalog, received) = named().await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let balanced = reqwest_middleware::ClientBuilder::new(client).with(Balance::new(&catalog));
    let client = balanced.build();

    assert_reconnects(&received, async |path| {
        let response = client.post(format!("http://api{path}")).send().await;
        response.unwrap().bytes().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn with_tower() {
    let (catalog, received) = named().await;
    let connect = service_fn(|endpoint: Arc<Endpoint>| async move {
        let stream = TokioIo::new(TcpStream::connect(endpoint.authority()).await?);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        tokio::spawn(connection);

        let send = move |request: Request<String>| sender.clone().send_request(request);
        Ok::<_, BoxError>(service_fn(send))
    });
    let api = BalanceLayer::http(catalog.balancer("api", Policy::default())).layer(connect);

    assert_reconnects(&received, async |path| {
        let request = Request::post(format!("http://api{path}")).body(String::new());
        api.clone().oneshot(request.unwrap()).await.unwrap();
    })
    .await;
}
