//! Instances that pass their health check and can be broken all the same, and a client that calls
//! them through one front.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::Client;
use callboard::balance::{Balancer, Endpoint, Policy};
use callboard::call::HttpSettings;
use callboard::http::{Dialer, PoolSettings, Protocol, memory};
use callboard::testing::Registry;
use callboard::tower::BalanceLayer;
use futures_util::FutureExt as _;
use http::{Extensions, HeaderMap, Request, Response};
use http_body::{Body, Frame};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use reqwest_middleware::{ClientWithMiddleware, Middleware, Next};
use serde_json::json;
use tokio::time::Instant;
use tower::{Layer, ServiceExt, service_fn};

/// The time that a healthy instance takes, before a random tenth is added or subtracted.
pub(crate) const LATENCY: Duration = Duration::from_millis(10);
/// The path at which every instance fails.
pub(crate) const BAD_PATH: &str = "/bad";
/// The path of a subscription, whose body is quiet until its instance stops.
pub(crate) const SUBSCRIBE: &str = "/subscribe";
/// The path of a poll that gets its response only then.
pub(crate) const WAIT: &str = "/wait";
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
    /// It fails every second call at once, beginning with the first.
    FailsHalf,
    /// It never responds.
    Hangs,
    /// It takes twenty times as long.
    Slow,
    /// It fails a random sixth of its calls.
    FailsSixth,
    /// It responds at once with this status, or its equivalent in gRPC.
    Responds(u16),
    /// It sends the headers and never the body.
    Stalls,
    StallsWithoutLength,
    /// Its bodies break off.
    Cuts,
}

#[derive(Clone, Copy, Default)]
struct Instance {
    fault: Option<Fault>,
    calls: usize,
    calls_with_fault: usize,
    /// When its queue is empty.
    busy_until: Option<Instant>,
    is_stopped: bool,
}

/// The instances of the service `web`.
#[derive(Clone)]
pub(crate) struct Fleet {
    instances: Arc<Mutex<Vec<Instance>>>,
    is_grpc: bool,
}

impl Fleet {
    pub(crate) fn set_fault(&self, instance: usize, fault: Option<Fault>) {
        let instance = &mut self.instances.lock()[instance];
        instance.fault = fault;
        instance.calls_with_fault = 0;
    }

    /// Returns the share of each instance in the calls since the last time, in percent.
    pub(crate) fn take_shares(&self) -> Vec<f64> {
        let calls: Vec<usize> = self
            .instances
            .lock()
            .iter_mut()
            .map(|one| std::mem::take(&mut one.calls))
            .collect();
        let total = calls.iter().sum::<usize>().max(1);
        calls
            .iter()
            .map(|calls| 100.0 * *calls as f64 / total as f64)
            .collect()
    }

    /// Returns the fault of the instance, the status of a call, and the time that it takes.
    fn plan(&self, port: u16, path: &str) -> (Option<Fault>, u16, Duration) {
        let instance = &mut self.instances.lock()[usize::from(port - FIRST_PORT)];
        instance.calls += 1;
        instance.calls_with_fault += usize::from(instance.fault.is_some());
        let queued = instance
            .busy_until
            .map_or(Duration::ZERO, |until| until - Instant::now());
        let (status, time) = match (instance.fault, path) {
            (_, BAD_PATH) | (Some(Fault::Fails), _) => (500, Duration::ZERO),
            (Some(Fault::FailsHalf), _) if instance.calls_with_fault % 2 == 1 => {
                (500, Duration::ZERO)
            }
            (Some(Fault::FailsSixth), _) if fastrand::u8(..6) == 0 => (500, Duration::ZERO),
            (Some(Fault::Responds(status)), _) => (status, Duration::ZERO),
            (Some(Fault::Stalls | Fault::StallsWithoutLength), _) => (200, Duration::ZERO),
            (Some(Fault::Hangs), _) => (200, Duration::MAX),
            (Some(Fault::Slow), _) => (200, LATENCY * 20),
            (_, "/missing") => (404, LATENCY / 10),
            (_, "/long") => (200, LATENCY * 30),
            (_, "/tail") => (200, LATENCY.div_f64(fastrand::f64().max(0.001))),
            (_, "/poll") => (200, Duration::from_secs(14).mul_f64(fastrand::f64())),
            (_, "/shed") if queued > LATENCY * 20 => (503, Duration::ZERO),
            (_, "/shed-late") if queued > LATENCY * 80 => (503, Duration::ZERO),
            (_, "/queue" | "/shed" | "/shed-late") => (
                200,
                *instance
                    .busy_until
                    .insert(Instant::now() + queued + LATENCY * 2)
                    - Instant::now(),
            ),
            _ => (200, LATENCY.mul_f64(0.9 + fastrand::f64() / 5.0)),
        };
        (instance.fault, status, time)
    }

    async fn until_stopped(self, port: u16) {
        while !self.instances.lock()[usize::from(port - FIRST_PORT)].is_stopped {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    async fn respond(
        self,
        port: u16,
        path: String,
    ) -> Result<Response<BoxBody<Bytes, io::Error>>, Infallible> {
        let (fault, status, time) = self.plan(port, &path);
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
        if path == WAIT {
            self.clone().until_stopped(port).await;
        }

        let frames = |pause: Duration, frame: fn() -> io::Result<Frame<Bytes>>| {
            let next = move |()| async move {
                tokio::time::sleep(pause).await;
                Some((frame(), ()))
            };
            StreamBody::new(futures_util::stream::unfold((), next)).boxed()
        };
        let data = || Ok(Frame::data(Bytes::from_static(b"done")));
        let mut response = Response::builder();
        let body = match fault {
            Some(Fault::Stalls | Fault::StallsWithoutLength) => frames(Duration::MAX, data),
            Some(Fault::Cuts) => frames(LATENCY, || Err(io::ErrorKind::ConnectionReset.into())),
            _ if path == "/stream" => frames(Duration::from_secs(2), data),
            _ if path == SUBSCRIBE => {
                let last = self.clone().until_stopped(port).map(move |()| data());
                StreamBody::new(last.into_stream()).boxed()
            }
            _ => Full::from("done").map_err(io::Error::other).boxed(),
        };
        if fault == Some(Fault::Stalls) {
            response = response.header("content-length", 4);
        }
        if !self.is_grpc {
            return Ok(response.status(status).body(body).unwrap());
        }
        let code: u16 = [(200, 0), (400, 3), (401, 16), (404, 5), (429, 8)]
            .iter()
            .find(|pair| pair.0 == status)
            .map_or(13, |pair| pair.1);
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), code.into())]);
        let body = body.with_trailers(std::future::ready(Some(Ok(trailers))));
        Ok(Response::builder()
            .header("content-type", "application/grpc")
            .body(body.boxed())
            .unwrap())
    }

    /// Serves HTTP/1.1 and HTTP/2 over pipes in memory, and returns the settings that reach them.
    fn serve(&self) -> HttpSettings {
        let (pipes, mut listener) = memory();
        let fleet = self.clone();
        tokio::spawn(async move {
            while let Some((authority, stream)) = listener.accept().await {
                let fleet = fleet.clone();
                let port = authority.rsplit(':').next().unwrap().parse().unwrap();
                let respond = move |request: Request<_>| {
                    fleet.clone().respond(port, request.uri().path().to_owned())
                };
                tokio::spawn(async move {
                    let server = auto::Builder::new(TokioExecutor::new());
                    let service = hyper::service::service_fn(respond);
                    // Callers that give up close their connections.
                    let _ = server.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        let protocol = if self.is_grpc {
            Protocol::Http2
        } else {
            Protocol::Http1
        };
        let pool = PoolSettings::default()
            .dialer(Dialer::Memory(pipes))
            .protocol(protocol);
        HttpSettings {
            pool,
            ..HttpSettings::default()
        }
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
        let responding = self.clone().respond(
            request.url().port().unwrap(),
            request.url().path().to_owned(),
        );
        Box::pin(async move { Ok(responding.await.unwrap().map(reqwest::Body::wrap).into()) })
    }
}

/// A client of a fleet, with default settings.
pub(crate) struct Caller {
    pub(crate) fleet: Fleet,
    pub(crate) balancer: Balancer,
    call: Box<dyn Fn(&'static str) -> Pending<'static, bool> + Send + Sync>,
    pub(crate) registry: Registry,
    pub(crate) client: Client,
}

impl Caller {
    /// Registers instances with these weights. They speak gRPC if the front or `is_grpc` asks for
    /// it.
    pub(crate) async fn start(front: Front, weights: &[u16], is_grpc: bool) -> Caller {
        let registry = Registry::start();
        for (port, weight) in (FIRST_PORT..).zip(weights) {
            let id = format!("web-{port}");
            registry.add("web", &id, port);
            registry.change(|state| state.alter(&id, |row| row.instance.weights.passing = *weight));
        }
        Self::calling(front, registry, weights.len(), is_grpc).await
    }

    /// Registers instances, and one more of the failover target `standby`.
    pub(crate) async fn with_failover(front: Front, local: u16) -> Caller {
        let registry = Registry::start();
        for nth in 0..=local {
            registry.add(
                if nth < local { "web" } else { "standby" },
                &format!("web-{nth}"),
                FIRST_PORT + nth,
            );
        }
        let resolver = json!({
            "Kind": "service-resolver",
            "Name": "web",
            "Failover": {"*": {"Service": "standby"}},
        });
        registry.change(|state| state.put_config(resolver));
        Self::calling(front, registry, usize::from(local) + 1, false).await
    }

    async fn calling(front: Front, registry: Registry, instances: usize, is_grpc: bool) -> Caller {
        let client = registry.client().unwrap();
        let balancer = client.balancer("web", Policy::default()).unwrap();
        balancer.ready().await;
        let instances = Arc::new(Mutex::new(vec![Instance::default(); instances]));
        let fleet = Fleet {
            instances,
            is_grpc: is_grpc || front == Front::Tonic,
        };
        let call: Box<dyn Fn(&'static str) -> Pending<'static, bool> + Send + Sync> = match front {
            Front::Http => {
                let web = client
                    .http_with::<String>("web", Policy::default(), fleet.serve(), Arc::default())
                    .unwrap();
                Box::new(move |path| {
                    let web = web.clone();
                    Box::pin(async move { succeeded(web.get(path).await.ok()).await })
                })
            }
            Front::Tonic => {
                let channel = callboard::tonic::Channel::with(
                    balancer.clone(),
                    fleet.serve(),
                    Arc::default(),
                );
                Box::new(move |path| {
                    let calling = channel.clone().oneshot(
                        Request::post(path)
                            .body(tonic::body::Body::empty())
                            .unwrap(),
                    );
                    Box::pin(async move { succeeded(calling.await.ok()).await })
                })
            }
            Front::Tower => {
                let fleet = fleet.clone();
                let web = BalanceLayer::http(balancer.clone()).layer(service_fn(
                    move |endpoint: Arc<Endpoint>| {
                        let fleet = fleet.clone();
                        let port = endpoint.port();
                        std::future::ready(Ok::<_, Infallible>(service_fn(move |path| {
                            fleet.clone().respond(port, path)
                        })))
                    },
                ));
                Box::new(move |path| {
                    let calling = web.clone().oneshot(path.to_owned());
                    Box::pin(async move { succeeded(calling.await.ok()).await })
                })
            }
            Front::Reqwest => {
                let builder = reqwest_middleware::ClientBuilder::new(reqwest::Client::new());
                let web: ClientWithMiddleware = builder
                    .with(callboard::reqwest::Balance::new(&client))
                    .with(fleet.clone())
                    .build();
                Box::new(move |path| {
                    let calling = web.get(format!("http://web{path}")).send();
                    Box::pin(async move { succeeded(calling.await.ok().map(Response::from)).await })
                })
            }
        };
        Caller {
            fleet,
            balancer,
            call,
            registry,
            client,
        }
    }

    /// Registers one more instance, and waits until the caller knows it.
    pub(crate) async fn add_instance(&self) {
        let port = FIRST_PORT + self.fleet.instances.lock().len() as u16;
        self.fleet.instances.lock().push(Instance::default());
        self.registry.add("web", &format!("web-{port}"), port);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    /// Deregisters an instance, and then ends its streams.
    pub(crate) async fn stop_instance(&self, instance: usize) {
        assert!(self.registry.remove(&Self::id_of(instance)));
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.fleet.instances.lock()[instance].is_stopped = true;
    }

    pub(crate) fn id_of(instance: usize) -> String {
        format!("web-{}", usize::from(FIRST_PORT) + instance)
    }

    /// Makes a call, and returns whether it succeeded.
    pub(crate) fn call(&self, path: &'static str) -> Pending<'static, bool> {
        (self.call)(path)
    }
}

async fn succeeded<B: Body>(response: Option<Response<B>>) -> bool {
    let Some(response) = response else {
        return false;
    };
    let is_success = response.status().is_success();
    let Ok(body) = response.into_body().collect().await else {
        return false;
    };
    is_success
        && body
            .trailers()
            .is_none_or(|trailers| trailers["grpc-status"] == "0")
}
