//! Bounds the allocations of a proxied request, at a caller's port and at the inbound port.
//!
//! The allocator counts for each thread. So the thread of the test is the worker, and the client,
//! the instance and the registry run on another.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use callboard::server::load::LoadReporter;
use callboard::testing::Registry;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::service::service_fn;
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::RwLock;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use super::connection::{self, Accepted};
use crate::clients::capacity::Capacity;
use crate::config::{CallConfig, Config, ListenAddress, Policy, Protocol};
use crate::ports::socket::Socket;
use crate::routing::inbound::{Inbound, rate_limiter};
use crate::routing::listener_target::ListenerTarget;
use crate::telemetry::access_log::AccessLog;
use crate::upstreams::directory::{Directory, Source};
use crate::upstreams::upstream::Settings;
use crate::worker::Worker;

/// The first requests open connections and fill caches.
const WARM_UP: u64 = 100;
const COUNTED: u64 = 500;

#[derive(Debug, Clone, Copy)]
enum Port {
    Upstream,
    Inbound,
}

#[test]
fn a_proxied_request_has_a_bounded_number_of_allocations() {
    // Each has two more than a build of this package alone: the workspace turns on further
    // features of the SDK.
    let mut exceeded = Vec::new();
    for (port, protocol, max) in [
        (Port::Upstream, "http1", 32),
        (Port::Upstream, "http2", 32),
        (Port::Inbound, "http1", 26),
        (Port::Inbound, "http2", 36),
    ] {
        let each = allocations(port, protocol) as f64 / COUNTED as f64;
        println!("figure: {port:?}, {protocol}: {each:.1} allocations for a request");
        // A few allocations depend on timing, and so need not occur in every run.
        if each >= f64::from(max) + 0.5 {
            exceeded.push((port, protocol, each));
        }
    }
    assert!(exceeded.is_empty(), "{exceeded:?}");
}

/// Returns the allocations of the worker for [`COUNTED`] requests on one connection.
fn allocations(port: Port, protocol: &str) -> u64 {
    let is_http2 = protocol == "http2";
    let worker_runtime = runtime();
    let other_runtime = runtime();
    let others = other_runtime.handle().clone();

    let instance = other_runtime.block_on(start_instance(is_http2));
    let config = config(instance, protocol);
    let (_registry, directory) = other_runtime.block_on(start_catalog(instance, &config));
    let target = other_runtime.block_on(async { target(port, &directory, instance, &config) });
    let (stop, stopped) = oneshot::channel::<()>();
    let other_thread = std::thread::spawn(move || other_runtime.block_on(stopped));

    let address = worker_runtime.block_on(start_worker(target, &config));
    let (warm_sender, warm) = oneshot::channel();
    let client = others.spawn(call(address, is_http2, warm_sender));
    let go_on = worker_runtime.block_on(warm).unwrap();
    let counted = allocation_counter::measure(|| {
        go_on.send(()).unwrap();
        worker_runtime.block_on(client).unwrap();
    });

    stop.send(()).unwrap();
    other_thread.join().unwrap().unwrap();
    counted.count_total
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// The default settings for both ports, with traces on.
fn config(instance: SocketAddr, protocol: &str) -> Config {
    let port = instance.port();
    let settings = format!(
        r#"trace_sample = 1
        upstreams = [{{ service = "web", listen = "127.0.0.1:0", protocol = "{protocol}" }}]
        service = {{ name = "front", port = {port} }}
        inbound = {{ listen = "127.0.0.1:0", protocol = "{protocol}" }}"#
    );
    Config::from_toml(&settings).unwrap()
}

/// Starts an instance that responds with `ok`.
async fn start_instance(is_http2: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let response = || Response::new(Full::new(Bytes::from_static(b"ok")));
    let service = service_fn(move |_request| async move { Ok::<_, Infallible>(response()) });

    // A failure here fails a request of the client, so the results are not read.
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            socket.set_nodelay(true).unwrap();
            let io = TokioIo::new(socket);
            if is_http2 {
                let server = server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(io, service));
            } else {
                tokio::spawn(server::conn::http1::Builder::new().serve_connection(io, service));
            }
        }
    });
    address
}

/// Starts a registry that lists the instance, and a directory whose watches run on this runtime.
async fn start_catalog(instance: SocketAddr, config: &Config) -> (Registry, Directory) {
    let registry = Registry::start();
    registry.add("web", "web-1", instance.port());

    let on_demand = Settings {
        protocol: Protocol::Auto,
        policy: Policy::default(),
        start_empty: true,
        tls: None,
        calls: CallConfig::default(),
    };
    let source = Source::Control(Box::new(registry.builder()));
    let directory = Directory::new(source, on_demand, 0, config.timeouts, 1);
    (registry, directory)
}

fn target(
    port: Port,
    directory: &Directory,
    instance: SocketAddr,
    config: &Config,
) -> ListenerTarget {
    match port {
        Port::Upstream => {
            let per_worker = directory.prepare(&config.upstreams[0], config.timeouts);
            ListenerTarget::Upstream(Arc::new(RwLock::new(per_worker.unwrap().remove(0))))
        }
        Port::Inbound => {
            let service = config.service.as_ref().unwrap();
            let inbound = config.inbound.as_ref().unwrap();
            let address = ListenAddress::Tcp(instance);
            let per_worker = directory.open_application(service, inbound, &address);
            let application = per_worker.unwrap().remove(0);

            let limiter = rate_limiter(directory, service).unwrap();
            let reporter = LoadReporter::new();
            ListenerTarget::Inbound(Inbound::new(application, reporter, inbound, None, limiter))
        }
    }
}

/// Serves one connection as a worker does.
async fn start_worker(target: ListenerTarget, config: &Config) -> SocketAddr {
    let capacity = Arc::new(Capacity::new(1));
    let permit = capacity.try_admit().unwrap();
    let log = Arc::new(AccessLog::start(&config.access_log, "front").unwrap());
    let worker = Worker::new(config, capacity, log, Default::default());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (socket, client) = listener.accept().await?;
        socket.set_nodelay(true)?;
        let accepted = Accepted {
            socket: Socket::Tcp(socket),
            address: client.ip(),
            permit,
        };
        connection::serve(Arc::new(worker), accepted, Arc::new(target), false).await
    });
    address
}

/// The client. After its warm-up, it sends `warm` the channel on which it waits to go on.
async fn call(port: SocketAddr, is_http2: bool, warm: oneshot::Sender<oneshot::Sender<()>>) {
    let mut sender = Sender::connect(port, is_http2).await;
    for _ in 0..WARM_UP {
        sender.get().await;
    }

    let (go_on_sender, go_on) = oneshot::channel();
    warm.send(go_on_sender).unwrap();
    go_on.await.unwrap();
    for _ in 0..COUNTED {
        sender.get().await;
    }
}

enum Sender {
    Http1(client::conn::http1::SendRequest<Empty<Bytes>>),
    Http2(client::conn::http2::SendRequest<Empty<Bytes>>),
}

impl Sender {
    async fn connect(port: SocketAddr, is_http2: bool) -> Sender {
        let socket = TcpStream::connect(port).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let io = TokioIo::new(socket);

        if is_http2 {
            let handshake = client::conn::http2::handshake(TokioExecutor::new(), io);
            let (sender, connection) = handshake.await.unwrap();
            tokio::spawn(connection);
            Sender::Http2(sender)
        } else {
            let (sender, connection) = client::conn::http1::handshake(io).await.unwrap();
            tokio::spawn(connection);
            Sender::Http1(sender)
        }
    }

    async fn get(&mut self) {
        let response = match self {
            Sender::Http1(sender) => {
                sender.ready().await.unwrap();
                let request = Request::get("/page").header("host", "web");
                sender
                    .send_request(request.body(Empty::new()).unwrap())
                    .await
            }
            Sender::Http2(sender) => {
                let request = Request::get("http://web/page");
                sender
                    .send_request(request.body(Empty::new()).unwrap())
                    .await
            }
        };
        let body = response.unwrap().collect().await.unwrap();
        assert_eq!(body.to_bytes(), "ok");
    }
}
