//! Scripted servers over pipes in memory that record what they receive, for tests of calls in
//! paused time.

#![allow(
    dead_code,
    unreachable_pub,
    reason = "each test file uses a part of it"
)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::balance::{Balancer, Endpoint, Policy};
use callboard::call::{HttpService, HttpSettings};
use callboard::http::{Dialer, Memory, MemoryListener, PoolSettings, memory};
use callboard::watch::Catalog;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

type Script = Arc<dyn Fn(&str, usize) -> Action + Send + Sync>;

pub type Calls = HttpService<Full<Bytes>>;

/// What a server does with a request.
#[derive(Debug, Clone)]
pub enum Action {
    /// Responds with a status and headers.
    Respond(u16, Vec<(&'static str, String)>),
    /// Responds with status 200 after this time.
    After(Duration),
    /// Never responds.
    Hang,
    /// Closes the connection.
    Close,
}

pub fn status(status: u16) -> Action {
    Action::Respond(status, Vec::new())
}

/// A request that a server received.
#[derive(Debug, Clone)]
pub struct Sent {
    pub to: String,
    pub target: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Sent {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }
}

/// The servers, by host. The host is the part of the authority before the colon.
#[derive(Clone)]
pub struct World {
    pub memory: Memory,
    log: Arc<Mutex<Vec<Sent>>>,
}

impl World {
    /// `act` receives the host and the number of earlier requests to it.
    pub fn new(act: impl Fn(&str, usize) -> Action + Send + Sync + 'static) -> World {
        let (memory, listener) = memory();
        let world = World {
            memory,
            log: Arc::default(),
        };
        tokio::spawn(world.clone().serve(listener, Arc::new(act)));
        world
    }

    async fn serve(self, mut listener: MemoryListener, act: Script) {
        while let Some((authority, stream)) = listener.accept().await {
            let world = self.clone();
            let act = Arc::clone(&act);
            let host = authority.split(':').next().unwrap_or_default().to_owned();
            tokio::spawn(async move {
                let service = service_fn(move |request: Request<hyper::body::Incoming>| {
                    let world = world.clone();
                    let act = Arc::clone(&act);
                    let host = host.clone();
                    async move {
                        let (head, body) = request.into_parts();
                        let body = body
                            .collect()
                            .await
                            .map_err(std::io::Error::other)?
                            .to_bytes();
                        let nth = world.count(&host);
                        let target = head.uri.to_string();
                        world.log.lock().push(Sent {
                            to: host.clone(),
                            target,
                            headers: head.headers,
                            body,
                        });
                        let response = |status: u16| Response::builder().status(status);
                        match act(&host, nth) {
                            Action::Respond(status, headers) => {
                                let mut builder = response(status);
                                for (name, value) in headers {
                                    builder = builder.header(name, value);
                                }
                                Ok(builder.body(Full::<Bytes>::from(host)).unwrap())
                            }
                            Action::After(time) => {
                                tokio::time::sleep(time).await;
                                Ok(response(200).body(Full::from(host)).unwrap())
                            }
                            Action::Hang => std::future::pending().await,
                            Action::Close => Err(std::io::Error::other("closed by the script")),
                        }
                    }
                });
                let served = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service);
                let _: Result<(), hyper::Error> = served.await;
            });
        }
    }

    /// Returns all received requests in order.
    pub fn sent(&self) -> Vec<Sent> {
        self.log.lock().clone()
    }

    /// Returns how many requests a host received.
    pub fn count(&self, host: &str) -> usize {
        self.log
            .lock()
            .iter()
            .filter(|sent| sent.to == host)
            .count()
    }

    pub fn dialer(&self) -> Dialer {
        Dialer::Memory(self.memory.clone())
    }

    pub fn settings(&self) -> HttpSettings {
        HttpSettings {
            pool: PoolSettings::default().dialer(self.dialer()),
            ..HttpSettings::default()
        }
    }

    /// Returns a service for `web` that picks the first of these hosts that was not tried.
    pub fn calls(&self, hosts: &[&str], settings: HttpSettings) -> Calls {
        Calls::with(balancer(hosts), settings, Arc::default())
    }
}

/// Returns a balancer that picks the alphabetically first host that was not tried.
pub fn balancer(hosts: &[&str]) -> Balancer {
    let endpoints: Vec<Endpoint> = hosts
        .iter()
        .map(|host| Endpoint::new(host, host, 80))
        .collect();
    Catalog::fixed([("web", endpoints)]).balancer("web", Policy::custom("first", |_| First))
}

/// Picks the first endpoint that may be picked.
struct First;

impl callboard::balance::Picker for First {
    fn pick(
        &self,
        group: &callboard::balance::EndpointSet,
        ask: &callboard::balance::PickRequest<'_>,
        worker: &mut callboard::balance::PickContext<'_>,
    ) -> Option<usize> {
        worker.first_allowed(group, ask, 0)
    }
}

pub fn request(method: Method, body: &'static str) -> Request<Full<Bytes>> {
    Request::builder()
        .method(method)
        .uri("/path")
        .body(Full::from(body))
        .unwrap()
}

pub fn get() -> Request<Full<Bytes>> {
    request(Method::GET, "")
}

/// Returns the status and the body, which is the host that responded.
pub async fn read<B: http_body::Body<Error = hyper::Error>>(
    response: Response<B>,
) -> (u16, String) {
    let status = response.status().as_u16();
    let text = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(text.to_vec()).unwrap())
}
