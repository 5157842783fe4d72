//! What handlers get from `axum::serve` and `tonic::serve`, and the drain of a gRPC server.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::routing::get;
use callboard::axum::Serve;
use callboard::balance::Policy;
use callboard::call::TIMEOUT;
use callboard::registration::{Phase, RegistrationState};
use callboard::testing::{Fault, Registry};
use callboard::tonic::{Channel, Serving};
use callboard::{Client, Drain, Error, Service};
use http::{HeaderMap, Request};
use tokio::net::{TcpListener, TcpStream};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

const TRACE: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";

pub(crate) async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

pub(crate) async fn start(client: &Client, name: &str, serve: Serve) -> Serving {
    let drain = Drain {
        settle: Duration::ZERO,
        ..Drain::default()
    };
    serve
        .drain(drain)
        .register(client, Service::new(name))
        .start()
        .await
        .unwrap()
}

#[tokio::test]
async fn handlers_know_their_caller_and_pass_its_context_on() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let echo = get(|headers: HeaderMap| async move {
        assert_eq!(headers["traceparent"], TRACE);
        headers[&TIMEOUT].to_str().unwrap().to_owned()
    });
    let _echo = start(
        &client,
        "echo",
        callboard::axum::serve(listener().await, Router::new().route("/", echo)),
    )
    .await;
    let echo = client.http::<String>("echo", Policy::default()).unwrap();
    let handler = get(|ConnectInfo(caller): ConnectInfo<SocketAddr>| async move {
        format!(
            "{} {}",
            caller.ip(),
            echo.get("/")
                .await
                .unwrap()
                .into_body()
                .text()
                .await
                .unwrap()
        )
    });
    let router = Router::new().route("/", handler);
    let axum = callboard::axum::serve(listener().await, router.clone());
    let tonic = callboard::tonic::serve_with(
        listener().await,
        router.into(),
        Server::builder().accept_http1(true),
    );
    for (name, serve) in [("axum", axum), ("tonic", tonic)] {
        let _serving = start(&client, name, serve).await;
        let request = Request::get("/")
            .header(&TIMEOUT, 20_000)
            .header("traceparent", TRACE)
            .body(String::new())
            .unwrap();
        let response = client
            .http(name, Policy::default())
            .unwrap()
            .send(request)
            .await
            .unwrap();
        let text = response.into_body().text().await.unwrap();
        let left: u32 = text
            .strip_prefix("127.0.0.1 ")
            .expect(&text)
            .parse()
            .unwrap();
        assert!(left <= 20_000, "{name}: {text}");
    }
}

#[tokio::test]
async fn a_grpc_server_registers_and_finishes_its_streams_before_it_leaves() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (reporter, health) = tonic_health::server::health_reporter();
    let health = InterceptedService::new(health, |request: tonic::Request<()>| {
        assert!(request.remote_addr().unwrap().ip().is_loopback());
        Ok(request)
    });
    let serving = start(
        &client,
        "users",
        callboard::tonic::serve(listener().await, Routes::new(health)),
    )
    .await;
    let address = serving.address();
    let id = serving.registered().id().to_owned();
    let mut users = HealthClient::new(Channel::of(&client, "users", Policy::default()).unwrap());
    let mut stream = users
        .watch(HealthCheckRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().status, 1);
    assert_eq!(serving.in_flight().count(), 1);

    // The last instance would accept for as long as it waits.
    let other = callboard::tonic::serve(listener().await, Routes::default());
    let _other = start(&client, "users", other).await;

    let draining = tokio::spawn(serving.drain());
    while TcpStream::connect(address).await.is_ok() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    reporter
        .set_service_status("", ServingStatus::NotServing)
        .await;
    assert_eq!(stream.message().await.unwrap().unwrap().status, 2);
    assert!(registry.has(&id) && !draining.is_finished());
    drop(stream);
    let drained = draining.await.unwrap();
    assert!(
        drained.finished && drained.deregistered && !registry.has(&id),
        "{drained:?}"
    );
}

#[tokio::test]
async fn a_drain_waits_for_a_slow_reader_but_not_for_a_silent_connection() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    const LENGTH: usize = 32 << 20;
    let registry = Registry::start();
    let routes = Routes::from(Router::new().route("/", get(async || vec![0_u8; LENGTH])));
    let serve = callboard::tonic::serve_with(
        listener().await,
        routes,
        Server::builder().accept_http1(true),
    );
    let serving = start(&registry.client().unwrap(), "files", serve).await;
    let mut silent = TcpStream::connect(serving.address()).await.unwrap();
    silent
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .await
        .unwrap();
    let mut slow = TcpStream::connect(serving.address()).await.unwrap();
    slow.write_all(b"GET / HTTP/1.1\r\nHost: files\r\n\r\n")
        .await
        .unwrap();
    slow.read_u8().await.unwrap();
    let mut drain = tokio::spawn(serving.drain());
    assert!(
        tokio::time::timeout(Duration::from_secs(3), &mut drain)
            .await
            .is_err(),
        "the response is not sent yet"
    );
    assert!(slow.read_to_end(&mut Vec::new()).await.unwrap() > LENGTH);
    assert!(drain.await.unwrap().finished);
}

#[tokio::test]
async fn a_timeout_that_a_grpc_server_reports_is_not_one_of_its_check() {
    use callboard::proto::api::check::CheckRequest;
    use callboard::proto::condition::Cause;

    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (_reporter, health) = tonic_health::server::health_reporter();
    let failing = InterceptedService::new(health, |_request| {
        Err(tonic::Status::deadline_exceeded(
            "database ping: context deadline exceeded",
        ))
    });
    let serve = callboard::tonic::serve(listener().await, Routes::new(failing));
    let server = start(&client, "web", serve).await;

    let check = CheckRequest {
        grpc: server.address().to_string(),
        interval: Duration::from_secs(1).into(),
        ..CheckRequest::default()
    };
    let definition = check.definition();
    let context = callboard::server::check::Context::new();
    let report = callboard::internal::check::probe(&definition.unwrap(), &context).await;
    assert!(report.output.contains("deadline exceeded"), "{report:?}");
    assert_eq!(report.cause, Cause::Other);
}

/// Returns a server of axum and one of tonic, each with its address.
async fn both_servers() -> [(Serve, SocketAddr); 2] {
    let first = listener().await;
    let second = listener().await;
    let axum = first.local_addr().unwrap();
    let tonic = second.local_addr().unwrap();
    [
        (callboard::axum::serve(first, Router::new()), axum),
        (callboard::tonic::serve(second, Routes::default()), tonic),
    ]
}

/// Much longer than `Client::register` waits.
const OUTAGE: Duration = Duration::from_secs(300);

#[tokio::test(start_paused = true)]
async fn a_server_outlasts_an_outage_and_registers_after_it() {
    for (serve, address) in both_servers().await {
        let registry = Registry::start();
        registry.fault("", "/", Fault::Close);
        let client = registry.client().unwrap();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let server = serve.register(&client, Service::new("web").id("web-1"));
        let running = tokio::spawn(server.run_until_drained(stopped));

        tokio::time::sleep(OUTAGE).await;
        assert!(!running.is_finished());
        drop(std::net::TcpStream::connect(address).unwrap());

        registry.heal();
        registry.until(|it| it.instance("web-1").is_some()).await;
        registry.until(|it| !it.beats().is_empty()).await;
        drop(stop);
        assert!(running.await.unwrap().unwrap().deregistered);
    }
}

#[tokio::test(start_paused = true)]
async fn start_returns_during_an_outage_and_the_registration_goes_on() {
    for (serve, _) in both_servers().await {
        let registry = Registry::start();
        registry.fault("", "/", Fault::Close);
        let serving = start(&registry.client().unwrap(), "web", serve).await;
        let registered = serving.registered();
        assert_eq!(registered.state().phase, Phase::Registering);

        registry.heal();
        let is_registered = |state: &RegistrationState| state.phase == Phase::Registered;
        registered.wait_for(is_registered).await;
        assert!(registry.has(registered.id()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_denied_token_ends_a_server_at_once_and_also_after_an_outage() {
    for outage in [Duration::ZERO, OUTAGE] {
        for (serve, _) in both_servers().await {
            let registry = Registry::start();
            registry.fault("", "/", Fault::Close);
            let server = serve.register(&registry.client().unwrap(), Service::new("web"));
            let running = tokio::spawn(server.run_until_drained(std::future::pending::<()>()));
            if !outage.is_zero() {
                tokio::time::sleep(outage).await;
            }

            registry.heal();
            registry.fault("", "/", Fault::Status(403, "Permission denied"));
            let denied_at = tokio::time::Instant::now();
            let error = running.await.unwrap().unwrap_err();
            assert_eq!(error.status(), Some(http::StatusCode::FORBIDDEN), "{error}");
            assert!(!outage.is_zero() || denied_at.elapsed() < Duration::from_secs(5));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_gives_up_after_the_patience_that_its_program_has_set() {
    let registry = Registry::start();
    registry.fault("", "/", Fault::Close);
    let service = Service::new("web").patience(Duration::from_secs(5));
    let server = callboard::axum::serve(listener().await, Router::new())
        .register(&registry.client().unwrap(), service);
    let ended = server.run_until_drained(std::future::pending::<()>()).await;
    assert!(matches!(ended, Err(Error::NotRegistered { .. })));
}
