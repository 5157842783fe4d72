//! What the program reports about its calls: in traffic summaries, in the metrics of instances, and
//! to `tail`.

use std::net::SocketAddr;
use std::process::Command;

use callboard::testing::Registry;
use callboard_proto::api::traffic::{Connections, FailureCount, ServiceCalls, TrafficSummary};
use callboard_tests::process::Process;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

use crate::common::program::{PATIENCE, Program, start_at};
use crate::common::{Instance, Raw, ask, closed_port, get, until};

async fn start(registry: &Registry, arguments: &str) -> Program {
    let arguments: Vec<_> = arguments.split(' ').collect();
    start_at(registry.listen().await.unwrap(), &arguments).await
}

/// Starts a sidecar in front of an application, and waits until callers may use it.
async fn in_front(registry: &Registry, name: &str, application: SocketAddr, more: &str) -> Program {
    let port = application.port();
    let arguments = format!("--service {name} --port {port} --inbound 127.0.0.1:0{more}");
    let program = start(registry, &arguments).await;
    until(async || {
        get(address(&program, "admin"), "x", "/ready?application")
            .await
            .0
            == 200
    })
    .await;
    program
}

fn address(program: &Program, port: &str) -> SocketAddr {
    program.addresses[port].as_str().unwrap().parse().unwrap()
}

fn summaries(registry: &Registry) -> Vec<TrafficSummary> {
    registry.look(|state| state.summaries().cloned().collect())
}

fn called(registry: &Registry) -> Vec<ServiceCalls> {
    let summaries = summaries(registry).into_iter();
    summaries.flat_map(|summary| summary.services).collect()
}

fn served(registry: &Registry) -> Vec<ServiceCalls> {
    let rows = summaries(registry)
        .into_iter()
        .flat_map(|summary| summary.served);
    rows.map(|row| row.calls).collect()
}

fn calls(rows: &[ServiceCalls]) -> u64 {
    rows.iter().map(|row| row.calls).sum()
}

#[tokio::test]
async fn an_inbound_port_reports_the_calls_that_no_sidecar_reports() {
    let registry = Registry::start();
    let application = Instance::named("web").await;
    let web = in_front(
        &registry,
        "web",
        application.address,
        " --check-http /health",
    )
    .await;
    let shop = start(&registry, "--service shop --upstream web=127.0.0.1:0").await;
    until(async || get(address(&shop, "admin"), "x", "/ready").await.0 == 200).await;

    // Requests are marked once the process knows that the registry takes summaries. Its first
    // summary shows that, and a health check gives it one without a call that the server reports.
    get(shop.port("web"), "web", "/health").await;
    until(async || !called(&registry).is_empty()).await;

    let (_, seen) = get(shop.port("web"), "web", "/orders/7").await;
    assert!(
        seen.starts_with("web\n") && !seen.contains("callboard-reported"),
        "{seen}"
    );
    for path in ["/health", "/users/7?secret", "/users/8"] {
        assert_eq!(get(address(&web, "inbound"), "web", path).await.0, 200);
    }

    let has_routes = |rows: Vec<ServiceCalls>, calls| {
        let routes = rows.iter().flat_map(|row| &row.routes);
        routes.map(|route| route.calls).sum::<u64>() >= calls
    };
    until(async || has_routes(called(&registry), 2) && has_routes(served(&registry), 2)).await;

    // So few calls prove no route.
    let called = called(&registry).pop().unwrap();
    assert_eq!(
        (called.marked, &*called.routes[0].route),
        (true, "GET /*/*")
    );
    let served = served(&registry);
    assert_eq!(calls(&served), 2, "{served:#?}");
    let last = served.last().unwrap();
    assert_eq!(last.routes[0].route, "GET /*/*");
    let sample = &called.samples[0];
    assert_eq!(
        (&last.endpoints[0].id, &last.endpoints[0].node),
        (&sample.id, &sample.node)
    );
}

#[tokio::test]
async fn an_inbound_port_says_that_its_application_is_not_reachable() {
    let registry = Registry::start();
    let (_held, dead) = closed_port();
    let arguments = format!("--service web --port {} --inbound 127.0.0.1:0", dead.port());
    let web = start(&registry, &arguments).await;

    assert_eq!(get(address(&web, "inbound"), "web", "/cart").await.0, 502);

    let failures = || served(&registry).into_iter().flat_map(|row| row.failures);
    until(async || failures().count() > 0).await;
    let expected = FailureCount::new(FailureCount::UNREACHABLE.into(), "GET /*".into(), 1);
    assert_eq!(failures().collect::<Vec<_>>(), [expected]);
}

#[tokio::test]
async fn a_pooled_connection_is_reported_at_both_ends_while_it_is_open() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let application = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = socket.split();
                tokio::io::copy(&mut from, &mut to).await
            });
        }
    });
    let registry = Registry::start();
    let cache = in_front(&registry, "cache", application, " --protocol tcp").await;
    let shop = start(&registry, "--service shop --upstream cache=127.0.0.1:0").await;
    until(async || get(address(&shop, "admin"), "x", "/ready").await.0 == 200).await;

    // A TCP health check is no call.
    drop(Raw::connect(address(&cache, "inbound")).await);
    let mut pooled = Raw::connect(shop.port("cache")).await;
    for _ in 0..2 {
        pooled.write("PING\r\n").await;
        pooled.until("PING\r\n").await;
    }

    for rows in [called, served] {
        let is_idle = |row: &ServiceCalls| {
            let connections = row.connections.unwrap_or_default();
            (row.calls, connections.open, connections.sent_bytes) == (0, 1, 0)
        };
        let sum = |of: fn(Connections) -> u64| -> u64 {
            let connections = rows(&registry)
                .into_iter()
                .filter_map(|row| row.connections);
            connections.map(of).sum()
        };
        until(async || {
            sum(|all| all.received_bytes) == 12 && rows(&registry).last().is_some_and(is_idle)
        })
        .await;
        assert_eq!(
            (calls(&rows(&registry)), sum(|all| all.sent_bytes)),
            (1, 12)
        );
        assert!(rows(&registry).iter().all(|row| !row.marked));
    }
}

#[tokio::test]
async fn replicas_with_one_id_have_series_of_their_own() {
    let registry = Registry::start();
    let application = Instance::named("web").await;
    let mut replicas = Vec::new();
    for node in ["n1", "n2"] {
        let builder = registry.builder().node(node, "127.0.0.1");
        let service = callboard::Service::new("web").id("web");
        let service = service.port(application.address.port());
        replicas.push(builder.build().unwrap().register(service).await.unwrap());
    }
    let shop = start(&registry, "--upstream web=127.0.0.1:0").await;

    let series = async || {
        let (_, page) = get(address(&shop, "admin"), "x", "/metrics").await;
        let lines = page.lines().map(str::to_owned);
        let name = "callboard_client_instance_requests_total";
        let mut series: Vec<_> = lines
            .filter_map(|line| Some(line.strip_prefix(name)?.to_owned()))
            .collect();
        series.sort();
        series
    };
    until(async || series().await.len() == 2).await;
    assert_eq!(
        series().await,
        [
            r#"{service="web",instance="web",node="n1",called_instance="web",called_node="n1"} 0"#,
            r#"{service="web",instance="web",node="n2",called_instance="web",called_node="n2"} 0"#,
        ]
    );
}

#[tokio::test]
async fn tail_prints_the_requests_of_a_running_sidecar_without_their_queries() {
    let registry = Registry::start();
    let application = Instance::named("web").await;
    registry.add("web", "web-1", application.address.port());
    let shop = start(&registry, "--upstream web=127.0.0.1:0").await;

    let admin = address(&shop, "admin").port().to_string();
    let mut tails = Vec::new();
    for options in [&[][..], &["--errors", "--json"]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_callboard-sidecar"));
        let tail = Process::start(command.args(["tail", &admin]).args(options));
        until(async || tail.stderr().contains("following the requests")).await;
        tails.push(tail);
    }
    get(shop.port("web"), "web", "/users/7?token=secret").await;
    ask(shop.port("web"), "GET /no-host?secret HTTP/1.1\r\n\r\n").await;

    let first_lines = move || {
        tails
            .iter()
            .map(|tail| tail.line(PATIENCE))
            .collect::<Vec<_>>()
    };
    let lines = spawn_blocking(first_lines).await.unwrap();
    assert!(lines[0].contains(r#"GET "/users/7" 200"#), "{lines:?}");
    assert!(lines[0].contains("instance=web-1"), "{lines:?}");
    let error: Value = serde_json::from_str(&lines[1]).unwrap();
    assert_eq!(
        (&error["target"], &error["status"]),
        (&"/no-host".into(), &400.into())
    );
}
