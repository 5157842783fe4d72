//! Every adapter sends a request that its server did not deliver to another endpoint.

use std::net::SocketAddr;

use callboard::call::Undelivered;
use http::Response;

use crate::adapters::backend::{Frames, Received, server};

async fn refusing(reason: Undelivered) -> (SocketAddr, Received) {
    server(move |_| {
        let mut response = Response::builder()
            .status(503)
            .body(Frames::data("refused"))
            .unwrap();
        reason.mark(&mut response);
        response
    })
    .await
}

mod through_reqwest {
    use bytes::Bytes;
    use callboard::Directory;
    use callboard::balance::Policy;
    use callboard::call::UNDELIVERED;
    use callboard::reqwest::Balance;
    use http_body_util::{BodyExt, Full};
    use hyper_util::rt::TokioIo;
    use reqwest_middleware::{ClientBuilder, ClientWithMiddleware};

    use super::*;
    use crate::adapters::backend::catalog;

    fn client(addresses: &[SocketAddr]) -> ClientWithMiddleware {
        let directory = Directory::from(&catalog(addresses)).settings(Policy::RoundRobin);
        ClientBuilder::new(reqwest::Client::new())
            .with(Balance::new(directory))
            .build()
    }

    /// Starts a server that responds with the body of the request.
    async fn mirror() -> SocketAddr {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service =
            hyper::service::service_fn(async |request: http::Request<hyper::body::Incoming>| {
                request
                    .into_body()
                    .collect()
                    .await
                    .map(|body| Response::new(Full::new(body.to_bytes())))
            });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        address
    }

    #[tokio::test]
    async fn a_post_goes_to_another_endpoint_with_its_body() {
        let bodies: [fn() -> reqwest::Body; 2] = [
            || "pay".into(),
            || reqwest::Body::wrap(Full::<Bytes>::from("pay")),
        ];
        for body in bodies {
            let (full, refusals) = refusing(Undelivered::Overloaded).await;
            let client = client(&[full, mirror().await]);
            for _ in 0..2 {
                assert_eq!(
                    client
                        .post("http://users/")
                        .body(body())
                        .send()
                        .await
                        .unwrap()
                        .text()
                        .await
                        .unwrap(),
                    "pay"
                );
            }
            assert!(refusals.counts().1 >= 1);
        }
    }

    #[tokio::test]
    async fn the_last_refusal_is_returned_without_its_mark() {
        let first = refusing(Undelivered::Overloaded).await;
        let second = refusing(Undelivered::Unreachable).await;
        let response = client(&[first.0, second.0])
            .post("http://users/")
            .body("pay")
            .send()
            .await
            .unwrap();
        assert!(
            response.status() == 503 && !response.headers().contains_key(UNDELIVERED),
            "{response:?}"
        );
        assert_eq!(response.text().await.unwrap(), "refused");
        assert_eq!((first.1.counts().1, second.1.counts().1), (1, 1));
    }

    #[tokio::test]
    async fn a_refusal_after_a_redirect_repeats_nothing() {
        let location = format!("http://{}/done", refusing(Undelivered::Overloaded).await.0);
        let redirect = move |_| {
            Response::builder()
                .status(303)
                .header("location", &location)
                .body(Frames::data(""))
                .unwrap()
        };
        let (address, received) = server(redirect).await;
        let response = client(&[address, address])
            .post("http://users/")
            .body("pay")
            .send()
            .await
            .unwrap();
        assert_eq!((response.status().as_u16(), received.counts().1), (503, 1));
    }
}

#[tokio::test]
async fn a_grpc_call_goes_to_another_endpoint() {
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

    let (dead, refusals) = refusing(Undelivered::Unreachable).await;
    let catalog = crate::adapters::backend::catalog(&[
        dead,
        crate::adapters::tonic_channel::health().await.0,
    ]);
    let channel = callboard::tonic::Channel::new(
        catalog.balancer("users", callboard::balance::Policy::RoundRobin),
    );
    let mut client = HealthClient::new(channel);
    for _ in 0..2 {
        assert_eq!(
            client
                .check(HealthCheckRequest {
                    service: "users".into()
                })
                .await
                .unwrap()
                .into_inner()
                .status,
            1
        );
    }
    assert!(refusals.counts().1 >= 1);
}

#[tokio::test]
async fn the_tower_layer_clones_a_request_when_it_is_told_to() {
    use callboard::tower::BalanceLayer;
    use tower::{Layer, ServiceExt, service_fn};

    use crate::adapters::backend::{catalog, echo, failures};

    let (full, refusals) = refusing(Undelivered::Overloaded).await;
    let layer = |addresses: &[SocketAddr]| {
        let balancer = catalog(addresses).balancer("users", callboard::balance::Policy::RoundRobin);
        (BalanceLayer::http(balancer.clone()), balancer)
    };
    let maker = service_fn(|endpoint| {
        crate::adapters::tower_layers::connect(endpoint, std::sync::Arc::default())
    });
    let post = || {
        http::Request::post("http://users/")
            .body(http_body_util::Empty::new())
            .unwrap()
    };
    let (both, balancer) = layer(&[full, echo().await.0]);
    let service = both.retry_undelivered().layer(maker);
    for _ in 0..2 {
        assert_eq!(service.clone().oneshot(post()).await.unwrap().status(), 200);
    }
    assert!(failures(&balancer) >= 1 && failures(&balancer) == refusals.counts().1 as u64);

    let cloned = layer(&[full, full]);
    let once = layer(&[full, full]);
    let last = cloned
        .0
        .retry_undelivered()
        .layer(maker)
        .oneshot(post())
        .await
        .unwrap();
    for response in [last, once.0.layer(maker).oneshot(post()).await.unwrap()] {
        assert!(
            response.status() == 503
                && !response
                    .headers()
                    .contains_key(callboard::call::UNDELIVERED)
        );
    }
    assert_eq!((failures(&cloned.1), failures(&once.1)), (2, 1));
}
