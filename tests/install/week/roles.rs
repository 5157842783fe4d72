//! The programs with the SDK. Each is the test itself, started on a host with its role in a
//! variable.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use callboard::{Client, Service, ServiceClient, signal};
use callboard_tests::dns::{Dns, question};
use callboard_tests::http::Http;
use callboard_tests::wait;
use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, spawn_blocking};

pub(super) const ROLE: &str = "CALLBOARD_WEEK_ROLE";
/// Longer than the settle time of a drain, in milliseconds.
const SLOW: u32 = 3000;

/// Plays the role of this process; false if it has none.
pub(super) fn play() -> bool {
    let Ok(role) = std::env::var(ROLE) else {
        return false;
    };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::from_env().unwrap();
        if role == "greeter" {
            greeter(&client).await;
        } else {
            shop(&client).await;
        }
    });
    true
}

/// A gRPC server to which one client stays connected without a word.
async fn greeter(client: &Client) {
    let listener = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let _silent = TcpStream::connect(("127.0.0.1", listener.local_addr().unwrap().port()))
        .await
        .unwrap();
    let greet = axum::routing::post(async |_: bytes::Bytes| {
        [("content-type", "application/grpc"), ("grpc-status", "0")]
    });
    let server = callboard::tonic::serve(
        listener,
        Router::new().route("/Greeter/Greet", greet).into(),
    );
    let drained = server
        .register(client, Service::new("greeter"))
        .run_until_drained(signal::shutdown())
        .await
        .unwrap();
    report(if drained.finished {
        "drained"
    } else {
        "failed: the drain ran out of time"
    });
}

/// Calls and looks up until it is stopped, and reports each failure.
async fn shop(client: &Client) {
    let web = client.service("web").unwrap();
    std::thread::spawn(watch_problems);
    let mut calls = JoinSet::new();
    let mut stop = std::pin::pin!(signal::shutdown());
    for number in 0_u32.. {
        let slow = |turn| if number % 5 == turn { SLOW } else { 0 };
        calls.spawn(call(web.clone(), format!("{} {}", slow(0), slow(1))));
        calls.spawn(async move { spawn_blocking(move || look_up(number)).await.unwrap() });
        if tokio::time::timeout(Duration::from_millis(100), &mut stop)
            .await
            .is_ok()
        {
            break;
        }
    }
    report(&format!(
        "finished {} calls and lookups",
        calls.join_all().await.len()
    ));
}

/// This file exists while the agent of a host is of the last release.
pub(super) const EARLIER_RELEASE: &str = "/run/earlier-release";

/// Reports each critical problem that the agent of this host lists, until the process ends.
fn watch_problems() {
    let agent = Http::new(SocketAddr::from(([127, 0, 0, 1], 8500)));
    let token_file = std::env::var("CALLBOARD_HTTP_TOKEN_FILE").unwrap();
    loop {
        std::thread::sleep(Duration::from_millis(250));
        // Such an agent calls every election critical, however short.
        if std::fs::exists(EARLIER_RELEASE).unwrap() {
            continue;
        }

        let token = std::fs::read_to_string(&token_file).unwrap();
        // The agent is restarted too.
        let reply = agent.request_as(Some(token.trim()), "GET", "/v1/status/problems", b"");
        let Some(reply) = reply.ok().filter(|reply| reply.status == 200) else {
            continue;
        };
        for problem in reply.json()["Problems"].as_array().unwrap() {
            if problem["Severity"] == "critical" {
                report(&format!("failed: a false alarm: {problem}"));
            }
        }
    }
}

async fn call(web: ServiceClient, waits: String) {
    match async { web.post("/").body(waits).send().await?.text().await }.await {
        Ok(text) if text == "done" => {}
        other => report(&format!("failed: a call: {other:?}")),
    }
}

/// As a resolver does, this repeats a query that gets no response. Any response without an address
/// is a failure.
fn look_up(number: u32) {
    let name = [
        "web.service.consul.",
        "users.service.consul.",
        "lone.service.consul.",
    ][number as usize % 3];
    let agent = Dns::new(SocketAddr::from(([127, 0, 0, 1], 8600)));
    let query = question(name, RecordType::A, None);
    let response = wait::within(Duration::from_secs(15), || {
        agent.udp_within(&query, Duration::from_secs(1)).ok()
    });
    match response.map(|bytes| Message::from_vec(&bytes).unwrap()) {
        Some(message) if !message.answers.is_empty() => {}
        other => report(&format!(
            "failed: looking up {name}: {:?}",
            other.map(|message| message.response_code)
        )),
    }
}

fn report(line: &str) {
    use std::io::Write as _;
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open("/run/report")
        .unwrap();
    file.write_all(format!("{line}\n").as_bytes()).unwrap();
}
