//! A POST that an HTTP/2 server has not processed goes to another endpoint, and no other does.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use callboard::balance::{Endpoint, Policy};
use callboard::call::{HttpService, HttpSettings, RetryBudget};
use callboard::http::Protocol;
use callboard::reqwest::Balance;
use callboard::tower::BalanceLayer;
use callboard::watch::Catalog;
use callboard::{Cause, Directory, ServiceClient};
use http::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tower::{Layer, ServiceExt, service_fn};

use crate::adapters::backend::{catalog, echo, failures};

// Frames of RFC 9113 section 6: length, type, flags, stream, payload.
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
/// No stream was processed, and there is no error.
const GOAWAY: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";
const REFUSED_STREAM: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x07";
const INTERNAL_ERROR: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x02";

/// Starts a server that responds to the first request of each connection with `frame`.
async fn responding(frame: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, frame));
        }
    });
    address
}

async fn respond(mut stream: TcpStream, frame: &[u8]) -> std::io::Result<u64> {
    const PREFACE_BYTES: usize = 24;
    const HEADERS: u8 = 1;

    stream.write_all(SETTINGS).await?;
    stream.read_exact(&mut [0; PREFACE_BYTES]).await?;
    let mut head = [0; 9];
    while head[3] != HEADERS {
        stream.read_exact(&mut head).await?;
        let length = u16::from_be_bytes([head[1], head[2]]);
        stream.read_exact(&mut vec![0; length.into()]).await?;
    }

    stream.write_all(frame).await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
}

#[derive(Debug, Clone, Copy)]
enum Front {
    Builder,
    Reqwest,
    Tower,
}

const FRONTS: [Front; 3] = [Front::Builder, Front::Reqwest, Front::Tower];

/// Sends a POST over new connections.
async fn post(front: Front, catalog: &Catalog) -> Result<StatusCode, Cause> {
    let balancer = catalog.balancer("users", Policy::RoundRobin);
    match front {
        Front::Builder => {
            let mut settings = HttpSettings::default();
            settings.pool.protocol = Protocol::Http2;
            let users = ServiceClient::from(HttpService::with(balancer, settings, Arc::default()));
            Ok(users.post("/").body("pay").send().await?.status())
        }
        Front::Reqwest => {
            let client = reqwest::Client::builder().http2_prior_knowledge().build()?;
            let directory = Directory::from(catalog).settings(Policy::RoundRobin);
            let client = reqwest_middleware::ClientBuilder::new(client)
                .with(Balance::new(directory))
                .build();
            let request = client.post("http://users/").body("pay");
            Ok(request.send().await?.status())
        }
        Front::Tower => {
            let maker = service_fn(|endpoint: Arc<Endpoint>| async move {
                let stream = TokioIo::new(TcpStream::connect(endpoint.authority()).await?);
                let (sender, connection) =
                    hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await?;
                tokio::spawn(connection);
                let send = move |request| sender.clone().send_request(request);
                Ok::<_, Cause>(service_fn(send))
            });
            let layer = BalanceLayer::http(balancer).retry_undelivered();
            let request = Request::post("http://users/").body("pay".to_owned())?;
            Ok(layer.layer(maker).oneshot(request).await?.status())
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_post_that_was_not_processed_goes_to_another_endpoint() {
    // With reqwest, a refusal may be that of a redirect.
    for front in [Front::Builder, Front::Tower] {
        for refusal in [GOAWAY, REFUSED_STREAM] {
            let (healthy, received) = echo().await;
            let catalog = catalog(&[responding(refusal).await, healthy]);
            for _ in 0..4 {
                assert_eq!(post(front, &catalog).await.unwrap(), 200, "{front:?}");
            }

            assert_eq!(received.counts().1, 4, "{front:?}");
            let balancer = catalog.balancer("users", Policy::RoundRobin);
            assert_eq!(failures(&balancer), 0, "{front:?}");
        }
    }
}

#[tokio::test]
async fn a_post_that_may_have_been_processed_is_not_repeated() {
    for front in FRONTS {
        let catalog = catalog(&[responding(INTERNAL_ERROR).await; 2]);
        let error = post(front, &catalog).await.unwrap_err().to_string();
        assert!(error.contains("attempt 1"), "{front:?}: {error}");
        assert!(!error.contains("attempt 2"), "{front:?}: {error}");
    }
}

/// Serves a connection that redirects each POST with status 303, and refuses all other requests.
async fn redirect_and_refuse(stream: TcpStream, posts: Arc<AtomicUsize>) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(stream).await?;
    while let Some(accepted) = connection.accept().await {
        let (request, mut respond) = accepted?;
        if request.method() != Method::POST {
            respond.send_reset(h2::Reason::REFUSED_STREAM);
            continue;
        }

        posts.fetch_add(1, SeqCst);
        let redirect = Response::builder().status(303).header("location", "/done");
        respond.send_response(redirect.body(()).unwrap(), true)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_refusal_after_a_redirect_does_not_repeat_the_post() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let catalog = catalog(&[listener.local_addr().unwrap(); 2]);
    let posts = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&posts);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(redirect_and_refuse(stream, Arc::clone(&counted)));
        }
    });

    for sent in 1..=4 {
        let error = post(Front::Reqwest, &catalog).await.unwrap_err();
        assert!(error.to_string().contains("refused stream"), "{error}");
        assert_eq!(posts.load(SeqCst), sent);
    }
}

#[tokio::test]
async fn reqwest_moves_all_idempotent_requests_of_a_connection_that_goes_away() {
    let (healthy, received) = echo().await;
    let catalog = catalog(&[responding(GOAWAY).await, healthy]);
    let client = reqwest::Client::builder().http2_prior_knowledge();
    let directory = Directory::from(&catalog).settings(Policy::RoundRobin);
    let budget = Arc::new(RetryBudget::new(1.0, 1000));
    let client = reqwest_middleware::ClientBuilder::new(client.build().unwrap())
        .with(Balance::with(directory, 3, budget))
        .build();

    let puts = (0..40).map(|_| client.put("http://users/").body("pay").send());
    for response in futures_util::future::join_all(puts).await {
        assert_eq!(response.unwrap().status(), 200);
    }
    assert_eq!(received.counts().1, 40);
}
