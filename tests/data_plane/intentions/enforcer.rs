//! The service `users` behind each enforcer.

use std::any::Any;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::process::Command;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::IntoResponse;
use axum::routing::any;
use bytes::Bytes;
use callboard::{Client, Service};
use callboard_tests::http::Http;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools};
use http::StatusCode;
use hyper::body::Frame;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::Interval;

use crate::sidecar::LIMIT;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Axum,
    Tonic,
    /// `Mesh::accept`, which decides about whole connections.
    Accept,
    Sidecar,
    Envoy,
}

pub(super) struct Enforcer {
    pub(super) kind: Kind,
    pub(super) port: u16,
    _running: Box<dyn Any>,
}

impl Enforcer {
    pub(super) async fn start(kind: Kind, servers: &[SocketAddr], cache: &Path) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = listener.local_addr().unwrap().port();
        let cache = cache.join(format!("{kind:?}"));
        let client = || {
            let builder = servers.iter().fold(Client::builder(), |builder, server| {
                builder.server(server.to_string())
            });
            builder.cache_dir(&cache).build().unwrap()
        };
        let (port, running): (u16, Box<dyn Any>) = match kind {
            Kind::Axum | Kind::Tonic => {
                let server = tonic::transport::Server::builder().accept_http1(true);
                let serve = match kind {
                    Kind::Axum => callboard::axum::serve(listener, application()),
                    _ => callboard::tonic::serve_with(listener, application().into(), server),
                };
                let serving = serve.mesh().register(&client(), Service::new("users"));
                (
                    own,
                    Box::new(tokio::spawn(
                        serving.run_until_drained(std::future::pending::<()>()),
                    )),
                )
            }
            Kind::Accept => (own, Box::new(tokio::spawn(accept(client(), listener)))),
            Kind::Sidecar | Kind::Envoy => {
                tokio::spawn(axum::serve(listener, application()).into_future());
                let (port, process) = if kind == Kind::Envoy {
                    envoy(servers[0], own)
                } else {
                    sidecar(servers, own, &cache)
                };
                (port, Box::new(process))
            }
        };
        Self {
            kind,
            port,
            _running: running,
        }
    }
}

async fn accept(client: Client, listener: TcpListener) {
    let mesh = client.mesh("users").await.unwrap();
    while let Ok((stream, _)) = listener.accept().await {
        if let Ok(stream) = mesh.accept(stream).await {
            let stream = TokioIo::new(stream);
            let service = TowerToHyperService::new(application());
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(stream, service)
                    .with_upgrades(),
            );
        }
    }
}

fn sidecar(servers: &[SocketAddr], application: u16, cache: &Path) -> (u16, Process) {
    let file = cache.with_extension("toml");
    let service = format!("service = {{ name = 'users', port = {application} }}");
    std::fs::write(
        &file,
        format!("{service}\ninbound = {{ listen = '127.0.0.1:0', mesh = true }}"),
    )
    .unwrap();
    let mut command = Command::new(binaries::sidecar());
    command
        .arg("--config")
        .arg(file)
        .arg("--cache-dir")
        .arg(cache)
        .args(["--admin", "127.0.0.1:0"]);
    for server in servers {
        command.args(["--control", &format!("http://{server}")]);
    }
    let process = Process::start(&mut command);
    let said: Value = serde_json::from_str(&process.line(LIMIT)).unwrap();
    (
        said["inbound"]
            .as_str()
            .unwrap()
            .parse::<SocketAddr>()
            .unwrap()
            .port(),
        process,
    )
}

fn envoy(node: SocketAddr, application: u16) -> (u16, Process) {
    let port = free_port();
    let proxy = json!({"SidecarService": {"Port": port, "Address": "127.0.0.1"}});
    Http::new(node).put_json(
        "/v1/agent/service/register",
        &json!({"Name": "users", "Port": application, "Connect": proxy}),
    );
    let mut command = Command::new(binaries::control());
    command.args([
        "connect",
        "envoy",
        "-sidecar-for",
        "users",
        "-http-addr",
        &node.to_string(),
    ]);
    command
        .arg("-envoy-binary")
        .arg(tools::ENVOY.program())
        .args(["-admin-bind", &format!("127.0.0.1:{}", free_port())]);
    (
        port,
        Process::start(command.args(["--", "--log-level", "warning", "--concurrency", "1"])),
    )
}

/// Has calls that never end, and otherwise responds with what it received.
fn application() -> Router {
    let ticks =
        |period| any(move || async move { Body::new(Ticks(tokio::time::interval(period))) });
    Router::new()
        .route("/stream/{name}", ticks(Duration::from_millis(200)))
        .route("/quiet", ticks(Duration::from_hours(1)))
        .route("/socket", any(echo_after_upgrade))
        .fallback(|request: Request| async move {
            let headers = request.headers().iter();
            let headers: Vec<_> = headers
                .map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes())))
                .collect();
            json!([request.uri().path_and_query().unwrap().as_str(), headers]).to_string()
        })
}

async fn echo_after_upgrade(request: Request) -> impl IntoResponse {
    tokio::spawn(async move {
        let (mut from, mut to) =
            tokio::io::split(TokioIo::new(hyper::upgrade::on(request).await.unwrap()));
        tokio::io::copy(&mut from, &mut to).await
    });
    (
        StatusCode::SWITCHING_PROTOCOLS,
        [("connection", "upgrade"), ("upgrade", "websocket")],
    )
}

struct Ticks(Interval);

impl hyper::body::Body for Ticks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0
            .poll_tick(cx)
            .map(|_| Some(Ok(Frame::data(Bytes::from_static(b".")))))
    }
}

/// Replaces the intentions of `users`.
pub(super) fn write_intentions(registry: &Http, mut entry: Value) {
    registry.put_json(
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": "users", "Protocol": "http"}),
    );
    entry["Kind"] = json!("service-intentions");
    entry["Name"] = json!("users");
    registry.put_json("/v1/config", &entry);
}

/// Waits for a state.
pub(super) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let reached = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(
        tokio::time::timeout(LIMIT, reached).await.is_ok(),
        "no end of the wait for {what}"
    );
}
