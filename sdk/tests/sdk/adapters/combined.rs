//! Adapters with default settings, combined with rules, deadlines, proxies and silent hosts.

use std::convert::Infallible;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::{Deadline, HttpService, HttpSettings};
use callboard::http::{Dialer, MemoryListener, Protocol, memory};
use callboard::reqwest::Balance;
use callboard::testing::Registry;
use callboard::tonic::Channel;
use callboard_tests::silent_host::SilentHost;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

use crate::adapters::backend::{Frames, catalog, closed_port, echo, failures, in_flight, server};

const MINUTE: Duration = Duration::from_secs(60);

/// Returns default settings with connections in memory.
fn in_memory() -> (HttpSettings, MemoryListener) {
    let (memory, listener) = memory();
    let mut settings = HttpSettings::default();
    settings.pool.dialer = Dialer::Memory(memory);
    (settings, listener)
}

/// Starts instances that respond after `wait` with the dialed port as a header, and never end the
/// body.
fn instances(wait: Duration) -> HttpSettings {
    let (settings, mut listener) = in_memory();
    tokio::spawn(async move {
        while let Some((authority, stream)) = listener.accept().await {
            let port: u16 = authority.rsplit(':').next().unwrap().parse().unwrap();
            let service = hyper::service::service_fn(move |_| async move {
                sleep(wait).await;
                Ok::<_, Infallible>(
                    Response::builder()
                        .header("port", port)
                        .body(Frames::endless(b"half"))
                        .unwrap(),
                )
            });
            let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            tokio::spawn(
                builder
                    .serve_connection(TokioIo::new(stream), service)
                    .into_owned(),
            );
        }
    });
    settings
}

/// Returns a registry that lists `web` at port 1 and `next` at port 2.
fn registry() -> Registry {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    registry.add("next", "next-1", 2);
    registry
}

fn redirect(registry: &Registry) {
    let entry = json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "next"}});
    assert!(registry.change(|state| state.put_config(entry)));
}

fn web(client: &callboard::Client, settings: HttpSettings) -> HttpService<String> {
    client
        .http_with("web", Policy::default(), settings, Arc::default())
        .unwrap()
}

async fn grpc(
    client: &callboard::Client,
    settings: HttpSettings,
    limit: Option<&str>,
) -> Result<String, tonic::Code> {
    let channel = Channel::with(
        client.balancer("web", Policy::default()).unwrap(),
        settings,
        Arc::default(),
    );
    let mut request = Request::post("/a.B/C").header("content-type", "application/grpc");
    if let Some(limit) = limit {
        request = request.header("grpc-timeout", limit);
    }
    let response = channel
        .oneshot(request.body(tonic::body::Body::empty()).unwrap())
        .await;
    Ok(response.map_err(|status| status.code())?.headers()["port"]
        .to_str()
        .unwrap()
        .to_owned())
}

fn middleware(balance: Balance) -> ClientWithMiddleware {
    ClientBuilder::new(reqwest::Client::new())
        .with(balance)
        .build()
}

#[tokio::test(start_paused = true)]
async fn a_grpc_call_has_the_time_of_its_deadline() {
    let registry = registry();
    let settings = instances(Duration::from_secs(50));
    let client = registry.client().unwrap();
    assert_eq!(
        grpc(&client, settings.clone(), Some("1M")).await.unwrap(),
        "1"
    );
    assert_eq!(grpc(&client, settings.clone(), None).await.unwrap(), "1");
    assert_eq!(
        grpc(&client, settings, Some("40S")).await,
        Err(tonic::Code::DeadlineExceeded)
    );
}

#[tokio::test(start_paused = true)]
async fn a_channel_with_settings_follows_the_rules() {
    let registry = registry();
    redirect(&registry);
    assert_eq!(
        grpc(&registry.client().unwrap(), instances(Duration::ZERO), None)
            .await
            .unwrap(),
        "2"
    );
}

#[tokio::test(start_paused = true)]
async fn a_quiet_grpc_stream_pings_at_most_every_five_minutes() {
    const PING: u8 = 6;
    let registry = registry();
    let (settings, mut listener) = in_memory();
    let client = registry.client().unwrap();
    tokio::spawn(async move { grpc(&client, settings, None).await });
    let (_, mut stream) = listener.accept().await.unwrap();
    stream.read_exact(&mut [0; 24]).await.unwrap();
    // An empty SETTINGS frame.
    stream
        .write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0])
        .await
        .unwrap();
    let mut pings = vec![tokio::time::Instant::now()];
    while pings.len() < 4 {
        let mut head = [0; 9];
        timeout(MINUTE * 10, stream.read_exact(&mut head))
            .await
            .expect("a ping")
            .unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        stream.read_exact(&mut payload).await.unwrap();
        if head[3] == PING {
            assert!(pings.last().unwrap().elapsed() > MINUTE * 5);
            pings.push(tokio::time::Instant::now());
            head[4] = 1;
            stream
                .write_all(&[&head[..], &payload].concat())
                .await
                .unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_route_replaces_the_general_one() {
    let registry = registry();
    let route = json!({
        "Match": {"HTTP": {"PathPrefix": "/poll"}},
        "Destination": {"RequestTimeout": "5m"},
    });
    registry.change(|state| {
        state.put_config(json!({"Kind": "service-router", "Name": "web", "Routes": [route]}))
    });
    let client = registry.client().unwrap();
    let web = web(&client, instances(MINUTE * 2));
    web.get("/poll").await.unwrap();
    assert_eq!(
        web.get("/").await.unwrap_err().reason,
        callboard::call::Reason::Timeout
    );
}

#[tokio::test(start_paused = true)]
async fn a_stalled_body_ends_with_the_call_timeout() {
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let registry = registry();
        let mut settings = instances(Duration::ZERO);
        settings.call_timeout = Some(Duration::from_secs(2));
        settings.pool.protocol = protocol;
        let client = registry.client().unwrap();
        let web = web(&client, settings);
        let body = web.get("/").await.unwrap().into_body();
        let error = timeout(Duration::from_secs(3), body.collect())
            .await
            .unwrap()
            .unwrap_err();
        assert_eq!(
            error
                .source()
                .unwrap()
                .downcast_ref::<std::io::Error>()
                .unwrap()
                .kind(),
            std::io::ErrorKind::TimedOut
        );
        assert_eq!(
            (failures(web.balancer()), in_flight(web.balancer())),
            (1, 0)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_outlives_its_client() {
    let registry = registry();
    let web = web(&registry.client().unwrap(), instances(Duration::ZERO));
    assert_eq!(web.get("/").await.unwrap().headers()["port"], "1");
    registry.add("web", "web-2", 3);
    registry.remove("web-1");
    sleep(MINUTE).await;
    assert_eq!(web.get("/").await.unwrap().headers()["port"], "3");
    redirect(&registry);
    sleep(MINUTE).await;
    assert_eq!(web.get("/").await.unwrap().headers()["port"], "2");
}

#[tokio::test(start_paused = true)]
async fn no_call_ignores_the_rules_when_the_registry_starts_late() {
    for outage in 1..10 {
        let registry = registry();
        redirect(&registry);
        registry.fault("", "", callboard::testing::Fault::Close);
        let client = registry.client().unwrap();
        let web = web(&client, instances(Duration::ZERO));
        web.get("/").await.unwrap_err();
        sleep(MINUTE * outage).await;
        registry.heal();
        client
            .watch("web")
            .unwrap()
            .ready(1, MINUTE * 10)
            .await
            .unwrap();
        assert_eq!(web.get("/").await.unwrap().headers()["port"], "2");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a silent host")]
async fn reqwest_skips_a_silent_host() {
    let silent = SilentHost::start();
    let client = middleware(Balance::new(&catalog(&[
        echo().await.0,
        silent.address,
        echo().await.0,
    ])));
    let calls: tokio::task::JoinSet<_> = (0..24)
        .map(|_| client.post("http://users/").body("pay").send())
        .collect();
    for response in timeout(MINUTE / 3, calls.join_all())
        .await
        .expect("no call hangs")
    {
        assert_eq!(response.unwrap().status(), 200);
    }
}

#[tokio::test]
async fn reqwest_passes_deadlines_on_and_keeps_them() {
    let (address, _) = server(|request| {
        let mut response = Response::new(Frames::endless(b"half"));
        response
            .headers_mut()
            .extend(request.into_parts().0.headers);
        response
    })
    .await;
    let client = middleware(Balance::new(&catalog(&[address])));
    let own = client
        .get("http://users/")
        .timeout(MINUTE)
        .send()
        .await
        .unwrap();
    let inherited = Deadline::after(MINUTE)
        .scope(client.get("http://users/").send())
        .await
        .unwrap();
    tokio::time::pause();
    for response in [own, inherited] {
        assert!(response.headers().contains_key("callboard-timeout-ms"));
        assert!(
            timeout(MINUTE * 2, response.bytes())
                .await
                .unwrap()
                .unwrap_err()
                .is_timeout()
        );
    }
}

#[tokio::test]
async fn reqwest_applies_no_proxy_to_the_name_of_the_service() {
    if std::env::var("NO_PROXY").as_deref() != Ok(".consul") {
        let proxy = format!("http://{}", closed_port());
        let mut child = callboard_tests::binaries::this_test();
        child.envs([
            ("HTTP_PROXY", &*proxy),
            ("http_proxy", &proxy),
            ("NO_PROXY", ".consul"),
            ("no_proxy", ".consul"),
        ]);
        let output = callboard_tests::process::succeed(&mut child);
        assert!(output.contains("1 passed"), "{output}");
        return;
    }

    let address = server(|request| {
        let mut response = Response::new(Frames::data(""));
        *response.headers_mut() = request.headers().clone();
        response
    });
    let catalog = catalog(&[address.await.0]);
    let balance = Balance::new(&catalog);

    // No client but the application's may send it, and that one would use the proxy.
    let request = middleware(balance.clone()).get("http://users.service.consul/");
    let error = request.send().await.unwrap_err().to_string();
    assert!(error.contains("but not its address 127.0.0.1"), "{error}");
    assert_eq!(failures(&catalog.balancer("users", Policy::default())), 0);

    let direct = reqwest::Client::builder().no_proxy().user_agent("own");
    let client = middleware(balance.direct_client(direct.build().unwrap()));
    let response = client.get("http://users.service.consul/").send().await;
    assert_eq!(response.unwrap().headers()["user-agent"], "own");
    client
        .get("http://users/")
        .send()
        .await
        .expect_err("this name goes to the proxy, which is down");
}

#[tokio::test]
async fn the_host_header_has_no_password_and_no_path() {
    let users =
        HttpService::<String>::new(catalog(&[echo().await.0]).balancer("users", Policy::default()));
    assert_eq!(
        users
            .get("http://u:p@b/")
            .await
            .unwrap()
            .into_body()
            .text()
            .await
            .unwrap(),
        "GET / b"
    );
    assert!(
        users
            .get("index.html")
            .await
            .unwrap_err()
            .to_string()
            .contains("does not begin with a slash")
    );
}
