//! Instances that pass their health check and can be broken all the same, and a client that calls them through one front.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::Client;
use callboard::balance::{Balancer, Policy};
use callboard::call::HttpSettings;
use callboard::endpoint::Endpoint;
use callboard::http::{Dialer, PoolSettings, Protocol, memory};
use callboard::testing::Registry;
use callboard::tower::BalanceLayer;
use http::{Extensions, HeaderMap, Request, Response};
use http_body::Body;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use reqwest_middleware::{ClientWithMiddleware, Middleware, Next};
use tower::{Layer, ServiceExt, service_fn};

/// The time that a healthy instance takes, before a random tenth is added or subtracted.
pub(crate) const LATENCY: Duration = Duration::from_millis(10);
/// The path at which every instance fails.
pub(crate) const BAD_PATH: &str = "/bad";
/// The port of the first instance.
const FIRST_PORT: u16 = 1000;

type Pending<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The ways to call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Front {
    Http,
    Tower,
    Reqwest,
    Tonic,
}

/// What is wrong with an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// It fails at once.
    Fails,
    /// It fails every second call at once.
    FailsHalf,
    /// It never responds.
    Hangs,
    /// It takes twenty times as long.
    Slow,
}

#[derive(Clone, Copy, Default)]
struct Instance {
    fault: Option<Fault>,
    calls: usize,
}

/// The instances of the service `web`.
#[derive(Clone)]
pub(crate) struct Fleet {
    instances: Arc<Mutex<Vec<Instance>>>,
    is_grpc: bool,
}

impl Fleet {
    pub(crate) fn set_fault(&self, instance: usize, fault: Option<Fault>) {
        self.instances.lock()[instance].fault = fault;
    }

    /// Returns the share of each instance in the calls since the last time, in percent.
    pub(crate) fn take_shares(&self) -> Vec<f64> {
        let calls: Vec<usize> = self.instances.lock().iter_mut().map(|one| std::mem::take(&mut one.calls)).collect();
        let total = calls.iter().sum::<usize>().max(1);
        calls.iter().map(|calls| 100.0 * *calls as f64 / total as f64).collect()
    }

    async fn respond(self, port: u16, path: String) -> Result<Response<BoxBody<Bytes, Infallible>>, Infallible> {
        let Instance { fault, calls } = {
            let instance = &mut self.instances.lock()[usize::from(port - FIRST_PORT)];
            instance.calls += 1;
            *instance
        };
        let fails =
            path == BAD_PATH || fault == Some(Fault::Fails) || fault == Some(Fault::FailsHalf) && calls % 2 == 1;
        match fault {
            _ if fails => {}
            Some(Fault::Hangs) => std::future::pending().await,
            Some(Fault::Slow) => tokio::time::sleep(LATENCY * 20).await,
            _ => tokio::time::sleep(LATENCY.mul_f64(0.9 + fastrand::f64() / 5.0)).await,
        }
        let body = Full::new(Bytes::from_static(b"done"));
        if !self.is_grpc {
            return Ok(Response::builder().status(if fails { 500 } else { 200 }).body(body.boxed()).unwrap());
        }
        let status = ("grpc-status".parse().unwrap(), if fails { "13" } else { "0" }.parse().unwrap());
        let body = body.with_trailers(std::future::ready(Some(Ok(HeaderMap::from_iter([status])))));
        Ok(Response::builder().header("content-type", "application/grpc").body(body.boxed()).unwrap())
    }

    /// Serves HTTP/1.1 and HTTP/2 over pipes in memory, and returns the settings that reach them.
    fn serve(&self) -> HttpSettings {
        let ((pipes, mut listener), fleet) = (memory(), self.clone());
        tokio::spawn(async move {
            while let Some((authority, stream)) = listener.accept().await {
                let (fleet, port) = (fleet.clone(), authority.rsplit(':').next().unwrap().parse().unwrap());
                let respond = move |request: Request<_>| fleet.clone().respond(port, request.uri().path().to_owned());
                tokio::spawn(async move {
                    let (server, service) =
                        (auto::Builder::new(TokioExecutor::new()), hyper::service::service_fn(respond));
                    // Callers that give up close their connections.
                    let _ = server.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        let protocol = if self.is_grpc { Protocol::Http2 } else { Protocol::Http1 };
        let pool = PoolSettings { dialer: Dialer::Memory(pipes), protocol, ..PoolSettings::default() };
        HttpSettings { pool, ..HttpSettings::default() }
    }
}

/// Takes the place of reqwest's sockets, which paused time would not wait for.
impl Middleware for Fleet {
    fn handle<'a, 'b, 'c, 'f>(
        &'a self,
        request: reqwest::Request,
        _: &'b mut Extensions,
        _: Next<'c>,
    ) -> Pending<'f, reqwest_middleware::Result<reqwest::Response>>
    where
        'a: 'f,
        'b: 'f,
        'c: 'f,
    {
        let responding = self.clone().respond(request.url().port().unwrap(), request.url().path().to_owned());
        Box::pin(async move { Ok(responding.await.unwrap().map(reqwest::Body::wrap).into()) })
    }
}

/// A client of a fleet, with default settings.
pub(crate) struct Caller {
    pub(crate) fleet: Fleet,
    pub(crate) balancer: Balancer,
    call: Box<dyn Fn(&'static str) -> Pending<'static, bool> + Send + Sync>,
    _held: (Registry, Client),
}

impl Caller {
    /// Registers instances with these weights. They speak gRPC if the front or `is_grpc` asks for it.
    pub(crate) async fn start(front: Front, weights: &[u16], is_grpc: bool) -> Caller {
        let registry = Registry::start();
        for (port, weight) in (FIRST_PORT..).zip(weights) {
            let id = format!("web-{port}");
            registry.add("web", &id, port);
            registry.change(|state| state.alter(&id, |row| row.instance.weights.passing = *weight));
        }
        let client = registry.client().unwrap();
        let balancer = client.balancer("web", Policy::default()).unwrap();
        balancer.ready().await;
        let instances = Arc::new(Mutex::new(vec![Instance::default(); weights.len()]));
        let fleet = Fleet { instances, is_grpc: is_grpc || front == Front::Tonic };
        let call: Box<dyn Fn(&'static str) -> Pending<'static, bool> + Send + Sync> = match front {
            Front::Http => {
                let web = client.http_with::<String>("web", Policy::default(), fleet.serve(), Arc::default()).unwrap();
                Box::new(move |path| {
                    let web = web.clone();
                    Box::pin(async move { succeeded(web.get(path).await.ok()).await })
                })
            }
            Front::Tonic => {
                let channel = callboard::tonic::Channel::with(balancer.clone(), fleet.serve(), Arc::default());
                Box::new(move |path| {
                    let calling =
                        channel.clone().oneshot(Request::post(path).body(tonic::body::Body::empty()).unwrap());
                    Box::pin(async move { succeeded(calling.await.ok()).await })
                })
            }
            Front::Tower => {
                let fleet = fleet.clone();
                let web = BalanceLayer::http(balancer.clone()).layer(service_fn(move |endpoint: Arc<Endpoint>| {
                    let (fleet, port) = (fleet.clone(), endpoint.port());
                    std::future::ready(Ok::<_, Infallible>(service_fn(move |path| fleet.clone().respond(port, path))))
                }));
                Box::new(move |path| {
                    let calling = web.clone().oneshot(path.to_owned());
                    Box::pin(async move { succeeded(calling.await.ok()).await })
                })
            }
            Front::Reqwest => {
                let builder = reqwest_middleware::ClientBuilder::new(reqwest::Client::new());
                let web: ClientWithMiddleware =
                    builder.with(callboard::reqwest::Balance::new(&client)).with(fleet.clone()).build();
                Box::new(move |path| {
                    let calling = web.get(format!("http://web{path}")).send();
                    Box::pin(async move { succeeded(calling.await.ok().map(Response::from)).await })
                })
            }
        };
        Caller { fleet, balancer, call, _held: (registry, client) }
    }

    /// Makes a call, and returns whether it succeeded.
    pub(crate) fn call(&self, path: &'static str) -> Pending<'static, bool> {
        (self.call)(path)
    }
}

async fn succeeded<B: Body>(response: Option<Response<B>>) -> bool {
    let Some(response) = response else { return false };
    let is_success = response.status().is_success();
    let Ok(body) = response.into_body().collect().await else { return false };
    is_success && body.trailers().is_none_or(|trailers| trailers["grpc-status"] == "0")
}
