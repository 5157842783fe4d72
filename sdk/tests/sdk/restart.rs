//! The drain of the last instance: it serves on while it waits, also the calls of its own handlers.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::Path;
use axum::routing::post;
use callboard::axum::Serve;
use callboard::balance::{Endpoint, Policy};
use callboard::call::{CallError, ConnectSettings, Connector, HttpService, HttpSettings, Reason};
use callboard::http::Protocol;
use callboard::testing::Registry;
use callboard::tower::BalanceLayer;
use callboard::{Client, Drain, Service};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tower::{Layer as _, ServiceExt as _, service_fn};

use crate::adapters::serve::{listener, start};

/// Less than the time of a drain.
const LIMIT: Duration = Duration::from_secs(20);

fn caller(client: &Client, service: &str, settings: HttpSettings) -> HttpService<String> {
    let balancer = client.balancer(service, Policy::default()).unwrap();
    HttpService::with(balancer, settings, Default::default())
}

fn speaking(protocol: Protocol) -> HttpSettings {
    let mut settings = HttpSettings::default();
    settings.pool.protocol = protocol;
    settings
}

async fn call(service: &HttpService<String>, path: &str) -> Result<String, Box<CallError>> {
    let request = http::Request::post(path).body("body".to_owned()).unwrap();
    let response = service.send(request).await?;
    assert_eq!(response.status(), 200);
    Ok(response.into_body().text().await.unwrap())
}

async fn until(reached: impl AsyncFn() -> bool) {
    let polling = async {
        while !reached().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LIMIT, polling).await.unwrap();
}

async fn until_none_is_healthy(service: &HttpService<String>) {
    while service.balancer().snapshot().eligible_len() > 0 {
        sleep(Duration::from_millis(10)).await;
    }
}

/// `/outer/NAME` waits for a permit, and then calls `/inner` of that service.
fn router(client: &Client, protocol: Protocol, permits: &'static Semaphore) -> Router {
    let client = client.clone();
    let outer = move |Path(name): Path<String>| async move {
        let _permit = permits.acquire().await.unwrap();
        let next = caller(&client, &name, speaking(protocol));
        let own = caller(&client, "web", speaking(protocol));
        until_none_is_healthy(&own).await;
        call(&next, "/inner").await.unwrap()
    };
    Router::new()
        .route("/outer/{name}", post(outer))
        .route("/inner", post(async || "inner"))
}

fn no_permits() -> &'static Semaphore {
    Box::leak(Box::new(Semaphore::new(0)))
}

async fn serve(protocol: Protocol, router: Router) -> Serve {
    match protocol {
        Protocol::Http1 => callboard::axum::serve(listener().await, router),
        Protocol::Http2 => callboard::tonic::serve(listener().await, router.into()),
    }
}

async fn handler_calls_its_service(protocol: Protocol, by_way_of: &str) {
    let registry = Registry::start();
    let [own, neighbor, outside] = [(); 3].map(|()| registry.client().unwrap());
    let permits = no_permits();
    let web = serve(protocol, router(&own, protocol, permits)).await;
    let web = start(&own, "web", web).await;

    let back = caller(&neighbor, "web", speaking(protocol));
    let passes_on = post(async move || call(&back, "/inner").await.unwrap());
    let other = serve(protocol, Router::new().route("/inner", passes_on)).await;
    let _other = start(&neighbor, "other", other).await;

    let outside = caller(&outside, "web", speaking(protocol));
    let path = format!("/outer/{by_way_of}");
    let in_flight = web.in_flight();
    let draining = async {
        until(async || in_flight.count() == 1).await;
        let meanwhile = async {
            until_none_is_healthy(&outside).await;
            assert_eq!(call(&outside, "/inner").await.unwrap(), "inner");
            permits.add_permits(1);
        };
        tokio::join!(web.drain(), meanwhile).0
    };

    let both = async { tokio::join!(call(&outside, &path), draining) };
    let (response, drained) = Box::pin(timeout(LIMIT, both)).await.unwrap();
    assert_eq!(response.unwrap(), "inner");
    assert!(drained.finished && drained.deregistered);
}

#[tokio::test]
async fn a_handler_of_the_draining_instance_reaches_its_own_service() {
    tokio::join!(
        handler_calls_its_service(Protocol::Http1, "web"),
        handler_calls_its_service(Protocol::Http1, "other"),
        handler_calls_its_service(Protocol::Http2, "web"),
        handler_calls_its_service(Protocol::Http2, "other"),
    );
}

#[tokio::test]
async fn a_drain_ends_although_some_handler_always_waits_for_its_own_service() {
    tokio::join!(
        drain_under_nested_load("/inner"),
        drain_under_nested_load("/outer")
    );
}

/// Each request from outside calls `inner_path` of its own service.
async fn drain_under_nested_load(inner_path: &'static str) {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let own = caller(&client, "web", HttpSettings::default());
    let outer = post(async move |uri: http::Uri| {
        if uri.query() == Some("depth=1") {
            return "inner".to_owned();
        }
        sleep(Duration::from_millis(200)).await;
        call(&own, &format!("{inner_path}?depth=1")).await.unwrap()
    });
    let router = Router::new()
        .route("/outer", outer)
        .route("/inner", post(async || "inner"));
    let web = start(&client, "web", serve(Protocol::Http1, router).await).await;

    let outside = caller(&registry.client().unwrap(), "web", HttpSettings::default());
    let load = async {
        loop {
            let outside = outside.clone();
            tokio::spawn(async move { call(&outside, "/outer?depth=0").await });
            sleep(Duration::from_millis(50)).await;
        }
    };
    let draining = async {
        until(async || web.in_flight().count() > 1).await;
        timeout(LIMIT, web.drain()).await.unwrap()
    };
    tokio::select! {
        drained = draining => assert!(drained.finished),
        () = load => {}
    }
}

#[tokio::test]
async fn a_process_with_a_server_of_its_own_does_not_wait_for_itself() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let listener = listener().await;
    let service = Service::new("web").bound(listener.local_addr().unwrap());
    let router = router(&client, Protocol::Http1, no_permits());
    tokio::spawn(axum::serve(listener, router).into_future());
    let registered = client.register(service).await.unwrap();

    let own = caller(&client, "web", HttpSettings::default());
    let handler = async {
        until_none_is_healthy(&own).await;
        assert_eq!(call(&own, "/inner").await.unwrap(), "inner");
    };
    let drain = Drain {
        settle: Duration::ZERO,
        grace: LIMIT,
    };
    assert!(registered.drain_with(drain, handler).await.finished);
}

async fn load_outlasts_restarts(protocol: Protocol) {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let slow = post(async || sleep(Duration::from_millis(30)).await);
    let router = Router::new().route("/", slow);
    let run = async || {
        let web = serve(protocol, router.clone()).await;
        let starting = web.register(&client, Service::new("web")).start();
        starting.await.unwrap()
    };
    let mut web = run().await;

    let outside = caller(&registry.client().unwrap(), "web", speaking(protocol));
    let load = async |pause_ms| loop {
        call(&outside, "/").await.unwrap();
        sleep(Duration::from_millis(pause_ms)).await;
    };
    let restarts = async {
        for _ in 0..2 {
            let in_flight = web.in_flight();
            until(async || in_flight.count() > 0).await;
            assert!(web.drain().await.finished);
            web = run().await;
        }
    };
    tokio::select! {
        (never, ..) = async { tokio::join!(load(0), load(3), load(7)) } => never,
        ended = timeout(LIMIT, restarts) => ended.unwrap(),
    }
}

#[tokio::test]
async fn constant_load_neither_fails_nor_holds_up_a_restart() {
    tokio::join!(
        load_outlasts_restarts(Protocol::Http1),
        load_outlasts_restarts(Protocol::Http2)
    );
}

#[tokio::test]
async fn an_instance_that_another_can_replace_closes_its_port_while_it_waits() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let run = async || start(&client, "web", serve(Protocol::Http1, Router::new()).await).await;
    let leaving = run().await;
    let _staying = run().await;

    let address = leaving.address();
    let request = leaving.in_flight().enter();
    let closes = async {
        until(async || TcpStream::connect(address).await.is_err()).await;
        drop(request);
    };
    assert!(tokio::join!(leaving.drain(), closes).0.finished);
}

#[tokio::test]
async fn without_the_wait_calls_and_connections_fail_at_once() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let web = start(&client, "web", serve(Protocol::Http1, Router::new()).await).await;
    let settings = HttpSettings {
        wait_for_restart: false,
        ..HttpSettings::default()
    };
    let http = caller(&client, "web", settings);
    let settings = ConnectSettings::default().wait_for_restart(false);
    let tcp = Connector::with(http.balancer().clone(), settings, Default::default());
    let maker = service_fn(async |_: Arc<Endpoint>| {
        io::Result::Ok(service_fn(async |()| io::Result::Ok(())))
    });
    let layered = BalanceLayer::new(http.balancer().clone())
        .wait_for_restart(false)
        .layer(maker);
    http.balancer().ready().await;

    web.drain().await;
    until_none_is_healthy(&http).await;

    // A wait would take 10 s.
    let began = Instant::now();
    let any = callboard::balance::PickRequest::any();
    assert_eq!(
        call(&http, "/").await.unwrap_err().reason,
        Reason::NoEndpoint
    );
    assert_eq!(
        tcp.connect(&any).await.unwrap_err().reason,
        Reason::NoEndpoint
    );
    layered.oneshot(()).await.unwrap_err();
    assert!(began.elapsed() < Duration::from_secs(5));
}
