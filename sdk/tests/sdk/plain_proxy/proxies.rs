//! The two ways from a client to the instances: plain round robin, and the SDK with its defaults.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::route::SourceAddress;
use callboard::call::{Deadline, HttpService, HttpSettings, Reason};
use callboard::http::{Dialer, MemoryListener, Protocol, memory};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::application::{Application, Body, slow_body};
use super::calls::Call;
use super::registry::{Cluster, SERVICE};
use super::world::{Kind, World};

const PATHS: [&str; 4] = ["/users", "/orders", "/search", "/reports"];
/// The header by which a server finds its call among those that were sent.
const CALL_NUMBER: &str = "call";
/// The step of tokio's timers. A client leaves one step after its patience. Otherwise a response in
/// its last step would win against the timeout only on the side that has fewer tasks to pass.
const TICK: Duration = Duration::from_millis(1);
/// How long a client holds a response that it does not read.
const UNREAD_FOR: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Plain,
    Callboard,
}

/// How a call ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Served,
    /// The client's patience ran out.
    Late,
    /// It got a status other than 200, or its body broke off.
    Failed,
    /// The SDK returned this error.
    Error(Reason),
}

/// The instances of a world, and the proxies before them.
pub(super) struct Site {
    application: Arc<Application>,
    proxies: Vec<Proxy>,
    sent: Mutex<Vec<Call>>,
}

enum Proxy {
    /// It has the number of the next turn.
    Plain(AtomicUsize),
    Callboard(HttpService<Body>),
}

/// Makes the calls through one kind of proxy, and returns how each has ended. Needs paused time.
pub(super) async fn run(world: &Arc<World>, calls: &[Call], side: Side) -> Vec<End> {
    let count = world.clients.iter().map(|it| it.proxy + 1).max().unwrap();
    let (pipes, listener) = memory();

    let mut cluster = None;
    let proxies = match side {
        Side::Plain => Vec::from_iter((0..count).map(|turn| Proxy::Plain(turn.into()))),
        Side::Callboard => {
            let cluster = cluster.insert(Cluster::start(world).await);
            let mut settings = HttpSettings::default();
            settings.pool.dialer = Dialer::Memory(pipes);
            if world.is_http2 {
                settings.pool.protocol = Protocol::Http2;
            }

            let mut proxies = Vec::new();
            for _ in 0..count {
                let service = cluster
                    .caller()
                    .http_with(SERVICE, Policy::default(), settings.clone(), Arc::default())
                    .unwrap();
                service.balancer().ready().await;
                proxies.push(Proxy::Callboard(service));
            }
            proxies
        }
    };

    let began = Instant::now();
    let site = Arc::new(Site {
        application: Arc::new(Application::new(Arc::clone(world), began)),
        proxies,
        sent: Mutex::default(),
    });
    tokio::spawn(accept(Arc::downgrade(&site), listener));
    if let Some(cluster) = &cluster {
        cluster.play(world, began);
    }

    let mut running = Vec::new();
    for call in calls {
        if began.elapsed() < call.at {
            tokio::time::sleep_until(began + call.at).await;
        }
        running.push(tokio::spawn(Arc::clone(&site).call_in_time(*call)));
    }

    let mut ends = Vec::new();
    for call in running {
        ends.push(call.await.unwrap());
    }
    ends
}

impl Site {
    fn world(&self) -> &World {
        &self.application.world
    }

    async fn call_in_time(self: Arc<Self>, call: Call) -> End {
        let began = Instant::now();
        let end = timeout(call.patience + TICK, self.call(call)).await;
        end.ok()
            .filter(|_| began.elapsed() <= call.patience)
            .unwrap_or(End::Late)
    }

    /// Boxed, because a call may make another one.
    fn call(self: Arc<Self>, call: Call) -> BoxFuture<'static, End> {
        Box::pin(async move {
            let client = self.world().clients[call.client];
            let request = self.request(call);

            match &self.proxies[client.proxy] {
                Proxy::Plain(turn) => {
                    let instance = turn.fetch_add(1, Relaxed) % self.world().round_trips.len();
                    let response = Arc::clone(&self).serve(instance, request).await;
                    read(response, client.leaves_unread).await
                }
                Proxy::Callboard(service) => match service.send(request).await {
                    Ok(response) => read(response, client.leaves_unread).await,
                    Err(error) if error.reason == Reason::Deadline => End::Late,
                    Err(error) => End::Error(error.reason),
                },
            }
        })
    }

    fn request(&self, call: Call) -> Request<Body> {
        let mut sent = self.sent.lock();
        let mut request = Request::get(PATHS[call.route]).header(CALL_NUMBER, sent.len());
        sent.push(call);

        let client = self.world().clients[call.client];
        if client.has_address {
            let address = Ipv4Addr::new(192, 0, 2, call.client as u8);
            request = request.extension(SourceAddress(address.into()));
        }
        if client.sends_deadline && !call.is_cancelled {
            request = request.extension(Deadline::after(call.patience + TICK));
        }

        match self.world().routes[call.route].kind {
            Kind::Upload(time) => request.method(Method::POST).body(slow_body(time)),
            Kind::CallsItself => request.method(Method::POST).body(Empty::new().boxed()),
            _ => request.body(Empty::new().boxed()),
        }
        .unwrap()
    }

    async fn serve<B: http_body::Body>(
        self: Arc<Self>,
        instance: usize,
        request: Request<B>,
    ) -> Response<Body> {
        let number = request.headers()[CALL_NUMBER].to_str().unwrap();
        let call = self.sent.lock()[number.parse::<usize>().unwrap()];
        if request.into_body().collect().await.is_err() {
            // The client has left during its upload.
            return Response::builder()
                .status(400)
                .body(Empty::new().boxed())
                .unwrap();
        }

        let application = Arc::clone(&self.application);
        let call_itself = |inner| self.call(inner).map(|end| end == End::Served).boxed();
        application.respond(instance, call, call_itself).await
    }
}

async fn read<B>(response: Response<B>, leaves_unread: bool) -> End
where
    B: http_body::Body + Send + 'static,
{
    let is_good = response.status().is_success();
    let is_whole = if leaves_unread {
        tokio::spawn(sleep(UNREAD_FOR).map(|()| drop(response)));
        true
    } else {
        response.into_body().collect().await.is_ok()
    };

    if is_good && is_whole {
        End::Served
    } else {
        End::Failed
    }
}

/// Serves HTTP/1.1 and HTTP/2 for all instances.
async fn accept(site: Weak<Site>, mut listener: MemoryListener) {
    while let Some((authority, stream)) = listener.accept().await {
        let Some(site) = site.upgrade() else { return };
        let instance = Cluster::instance_at(&authority);
        let age_max = site.world().connection_age_max.unwrap_or(Duration::MAX);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let responding = Arc::clone(&site).serve(instance, request);
            responding.map(Ok::<_, Infallible>)
        });

        tokio::spawn(async move {
            let mut server = auto::Builder::new(TokioExecutor::new());
            // Plain round robin has no connections here, and so meets none of their limits.
            server.http2().max_concurrent_streams(None);
            let mut connection =
                std::pin::pin!(server.serve_connection(TokioIo::new(stream), service));

            // A connection also ends with an error when its client gives up.
            if timeout(age_max, connection.as_mut()).await.is_err() {
                connection.as_mut().graceful_shutdown();
                _ = connection.await;
            }
        });
    }
}
