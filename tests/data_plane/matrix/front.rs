//! Every way to call, behind one interface.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{BalancerSettings, Endpoint, PickRequest, Policy};
use callboard::call::{ConnectSettings, Connector, HttpSettings};
use callboard::internal::call::REMOVED_GRACE;
use callboard::tower::{BalanceLayer, HashKey};
use callboard::watch::Catalog;
use callboard::{Client, Directory};
use callboard_tests::binaries;
use callboard_tests::http::Http;
use callboard_tests::process::Process;
use http::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tower::{BoxError, Layer, ServiceExt, service_fn};

pub(super) const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Front {
    Http,
    Reqwest,
    Tonic,
    Tower,
    Connect,
    Hyper,
    SidecarHttp,
    SidecarTcp,
}

impl Front {
    /// In the order of the columns in `sdk/docs/calls.md`.
    pub(super) const ALL: [Self; 8] = [
        Self::Http,
        Self::Reqwest,
        Self::Tonic,
        Self::Tower,
        Self::Connect,
        Self::Hyper,
        Self::SidecarHttp,
        Self::SidecarTcp,
    ];

    pub(super) fn sees_requests(self) -> bool {
        !matches!(self, Self::Connect | Self::Hyper | Self::SidecarTcp)
    }

    /// Returns the name of the service that this front calls.
    pub(super) fn service(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// What differs from the default settings with round robin.
#[derive(Default, Clone, Copy)]
pub(super) struct Options<'a> {
    /// The name that is called, if it is not just the service.
    pub(super) name: Option<&'a str>,
    /// Whether a front for connections keeps one open.
    pub(super) pooled: bool,
    pub(super) removed_grace: Option<Duration>,
    pub(super) tag: Option<&'static str>,
    pub(super) zone: Option<&'static str>,
    pub(super) hashing: bool,
    pub(super) tls: bool,
    /// Whether a sidecar for HTTP carries gRPC.
    pub(super) grpc: bool,
    pub(super) cache: Option<&'a Path>,
}

impl Options<'_> {
    fn name(&self, front: Front) -> String {
        self.name.map_or_else(|| front.service(), str::to_owned)
    }

    fn removed_grace(&self) -> Duration {
        self.removed_grace.unwrap_or(REMOVED_GRACE)
    }
}

type Outcome = Result<HeaderMap, BoxError>;
type SendRequest = Box<dyn Fn(Request<String>) -> Pin<Box<dyn Future<Output = Outcome>>>>;

pub(super) struct Caller {
    service: String,
    send: SendRequest,
    owner: Owner,
}

enum Owner {
    Sdk(Client),
    Sidecar {
        admin: Http,
        _process: Process,
        _folder: tempfile::TempDir,
    },
}

impl Caller {
    /// Builds a front; the error is its refusal.
    pub(super) async fn new(
        front: Front,
        registry: SocketAddr,
        options: Options<'_>,
    ) -> Result<Self, BoxError> {
        let (send, owner) = match front {
            Front::SidecarHttp | Front::SidecarTcp => sidecar(front, registry, options)?,
            _ => sdk(front, registry, options).await?,
        };
        Ok(Self {
            service: options.name(front),
            send,
            owner,
        })
    }

    /// Returns the headers of a successful response.
    pub(super) async fn call(&self, method: &str, path: &str) -> Outcome {
        self.call_with(method, path, String::new()).await
    }

    pub(super) async fn call_with(&self, method: &str, path: &str, body: String) -> Outcome {
        let request = Request::builder()
            .method(method)
            .uri(format!("http://{}{path}", self.service));
        let request = request
            .header("host", &self.service)
            .header("key", path)
            .extension(HashKey::of(path));
        tokio::time::timeout(LIMIT, (self.send)(request.body(body)?))
            .await
            .expect("the call ends")
    }

    /// Returns the instances that respond to six calls, of which none may fail.
    pub(super) async fn reached(&self, method: &str, path: &str) -> String {
        let mut names = std::collections::BTreeSet::new();
        for _ in 0..6 {
            names.insert(
                self.call(method, path).await.unwrap()["instance"]
                    .to_str()
                    .unwrap()
                    .to_owned(),
            );
        }
        Vec::from_iter(names).join(" ")
    }

    /// Returns the numbers of calls and retries in the metrics.
    pub(super) fn counts(&self) -> (u64, u64) {
        match &self.owner {
            Owner::Sdk(client) => {
                let counts = client
                    .stats()
                    .calls()
                    .pop()
                    .expect("the service has counters")
                    .stats
                    .counts();
                (counts.calls, counts.retries)
            }
            Owner::Sidecar { admin, .. } => {
                let text = admin.get("/metrics").text();
                let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
                let sum = |name| {
                    text.lines()
                        .filter(|line| line.starts_with(name))
                        .map(value)
                        .sum()
                };
                (
                    sum("callboard_client_outcomes_total"),
                    sum("callboard_client_retries_total"),
                )
            }
        }
    }
}

fn sending<
    S: Clone + 'static,
    B,
    E: Into<BoxError>,
    F: Future<Output = Result<Response<B>, E>> + 'static,
>(
    state: S,
    send: impl Fn(S, Request<String>) -> F + 'static,
) -> SendRequest {
    Box::new(move |request| {
        let response = send(state.clone(), request);
        Box::pin(async move {
            let (head, _) = response.await.map_err(Into::into)?.into_parts();
            let is_ok = head
                .headers
                .get("grpc-status")
                .is_none_or(|status| status == "0");
            if head.status.is_success() && is_ok {
                Ok(head.headers)
            } else {
                Err(head.status.to_string().into())
            }
        })
    })
}

/// Sends all requests over one connection, and opens another after a failure.
fn pooling<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    connect: impl AsyncFn() -> Result<S, BoxError> + 'static,
) -> SendRequest {
    sending(
        Rc::new((connect, Cell::new(None))),
        |pool, request| async move {
            let (connect, idle) = &*pool;
            let mut sender = match idle.take() {
                Some(sender) => sender,
                None => handshake(connect().await?).await?,
            };
            sender.ready().await?;
            let response = sender.send_request(request).await?;
            idle.set(Some(sender));
            Ok::<_, BoxError>(response)
        },
    )
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<hyper::client::conn::http1::SendRequest<String>> {
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Sends one request over a connection.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<String>,
) -> Result<Response<hyper::body::Incoming>, BoxError> {
    Ok(handshake(stream).await?.send_request(request).await?)
}

async fn sdk(
    front: Front,
    registry: SocketAddr,
    options: Options<'_>,
) -> Result<(SendRequest, Owner), BoxError> {
    let mut builder = Client::builder()
        .server(format!("http://{registry}"))
        .zone(options.zone.unwrap_or_default());
    if let Some(cache) = options.cache {
        builder = builder.cache_dir(cache);
    }
    let client = builder.discover_timeout(LIMIT / 2).build()?;
    let service = options.name(front);
    let mut balancing = BalancerSettings::new(if options.hashing {
        Policy::RING_HASH
    } else {
        Policy::RoundRobin
    });
    if let Some(tag) = options.tag {
        balancing = balancing.only(tag, move |endpoint| {
            endpoint.tags().iter().any(|given| **given == *tag)
        });
    }
    let mut settings = HttpSettings::default();
    if options.tls {
        settings = settings.tls(client.mesh("caller").await?.calls_to(&service)?);
        settings.pool.connect_timeout = LIMIT;
    }
    let dialer = settings.pool.dialer.clone();
    let timeout = settings.pool.connect_timeout;
    let connect = ConnectSettings::default().dialer(dialer).timeout(timeout);
    let balancer = client.balancer(&service, balancing.clone())?;
    let budget = Arc::default();
    let directory = Directory::from(&client).settings(balancing.clone());
    let send = match front {
        Front::Http => sending(
            client.http_with(&service, balancing, settings, budget)?,
            ServiceExt::oneshot,
        ),
        Front::Reqwest => {
            let balance = callboard::reqwest::Balance::new(directory).settings(settings)?;
            let web = reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
                .with(balance)
                .build();
            sending(web, |web, request| async move {
                let mut extensions = request.extensions().clone();
                web.execute_with_extensions(request.try_into()?, &mut extensions)
                    .await
                    .map(Response::<reqwest::Body>::from)
            })
        }
        Front::Tonic => sending(
            callboard::tonic::Channel::with(balancer, settings, budget),
            |channel, request| channel.oneshot(request.map(tonic::body::Body::new)),
        ),
        Front::Tower => {
            let balancer = if options.tls {
                client.mesh_balancer(&service, balancing)?
            } else {
                balancer
            };
            // The application's own connection, which has no timeout to speak of.
            let connect = connect.timeout(LIMIT * 2);
            let maker = service_fn(move |endpoint: Arc<Endpoint>| {
                let only = Catalog::fixed([("only", [Endpoint::clone(&endpoint)])])
                    .balancer("only", Policy::Random);
                let connector = Connector::with(only, connect.clone(), Arc::default());
                async move {
                    connector.connect(&PickRequest::any()).await?;
                    Ok::<_, BoxError>(service_fn(move |request| {
                        by_connector(connector.clone(), request)
                    }))
                }
            });
            sending(
                BalanceLayer::http(balancer)
                    .retry_undelivered()
                    .http_requests()
                    .layer(maker),
                ServiceExt::oneshot,
            )
        }
        Front::Connect if options.pooled => {
            let connector =
                Connector::with(balancer, connect, budget).removed_grace(options.removed_grace());
            pooling(async move || Ok(connector.connect(&PickRequest::any()).await?))
        }
        Front::Connect => sending(Connector::with(balancer, connect, budget), by_connector),
        Front::Hyper => {
            let connector = callboard::hyper::Connector::try_with(directory, connect, budget)?
                .removed_grace(options.removed_grace());
            let mut builder = hyper_util::client::legacy::Client::builder(TokioExecutor::new());
            sending(
                builder
                    .pool_max_idle_per_host(options.pooled.into())
                    .build(connector),
                |web, request| web.request(request),
            )
        }
        Front::SidecarHttp | Front::SidecarTcp => unreachable!("a sidecar is a process"),
    };
    Ok((send, Owner::Sdk(client)))
}

async fn by_connector(
    connector: Connector,
    request: Request<String>,
) -> Result<Response<hyper::body::Incoming>, BoxError> {
    let key = PickRequest::key(request.uri().path().as_bytes());
    exchange(connector.connect(&key).await?, request).await
}

fn sidecar(
    front: Front,
    registry: SocketAddr,
    options: Options<'_>,
) -> Result<(SendRequest, Owner), BoxError> {
    let (protocol, hash) = if front.sees_requests() {
        (
            if options.grpc { "grpc" } else { "http" },
            "ring-hash:header=key",
        )
    } else {
        ("tcp", "ring-hash:source")
    };
    let mut config = json!({
        "control": [format!("http://{registry}")],
        "cache_dir": options.cache,
        "timeouts": {
            "discover": "30s",
            "removed_grace": format!("{}s", options.removed_grace().as_secs()),
        },
        "upstreams": [
            {
                "service": options.name(front),
                "listen": "127.0.0.1:0",
                "protocol": protocol,
                "tag": options.tag,
                "policy": if options.hashing { hash } else { "round-robin" },
                "calls": {"zone": options.zone, "mesh": options.tls},
            },
        ],
    });
    if options.tls {
        config["service"] = json!({"name": "caller", "port": 1, "check_tcp": false});
    }
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("sidecar.json");
    std::fs::write(&file, config.to_string())?;
    let mut process = Process::start(Command::new(binaries::sidecar()).arg("--config").arg(file));
    let Some(line) = process.line_if_any(LIMIT) else {
        process.wait(LIMIT);
        return Err(process.stderr().into());
    };
    let ports: Value = serde_json::from_str(&line)?;
    let address = |value: &Value| value.as_str().unwrap().parse::<SocketAddr>().unwrap();
    let upstream = address(
        ports["upstreams"]
            .as_object()
            .unwrap()
            .values()
            .next()
            .unwrap(),
    );
    let owner = Owner::Sidecar {
        admin: Http::new(address(&ports["admin"])),
        _process: process,
        _folder: folder,
    };
    if options.pooled {
        return Ok((
            pooling(async move || Ok(tokio::net::TcpStream::connect(upstream).await?)),
            owner,
        ));
    }
    let send = sending(
        (upstream, options.grpc),
        |(upstream, is_grpc), mut request| async move {
            let stream = tokio::net::TcpStream::connect(upstream).await?;
            if !is_grpc {
                return exchange(stream, request).await;
            }
            request
                .headers_mut()
                .insert("content-type", "application/grpc".parse()?);
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
                    .await?;
            tokio::spawn(connection);
            Ok(sender.send_request(request).await?)
        },
    );
    Ok((send, owner))
}
