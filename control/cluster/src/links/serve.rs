//! The port for links. A connection may send other requests only after its greeting was accepted.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::http2::STREAM_ERRORS_MAX;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::connection::SETTINGS;
use super::greeting::{self, GREETING_MAX, Greeting};
use super::handle::{Links, REQUESTS_MAX};
use crate::client_connections::ClientConnections;
use crate::descriptors::{Descriptor, Purpose};
use crate::http2::{Body, Cause, Until, whole_body};
use crate::refusals::Refusals;
use crate::rpc::access_control::AgentResponse;
use crate::sockets::{Listener, Stream};

/// How long a connection stays open before its first accepted greeting.
const QUIET_MAX: Duration = Duration::from_secs(10);
/// The same between two greetings, which large bodies delay on a slow link.
const BUSY_MAX: Duration = Duration::from_mins(2);
/// The maximum number of connections from one address.
const PER_ADDRESS_MAX: usize = 256;

/// Responds to the requests of other datacenters.
pub trait LinkHandler: Send + Sync {
    /// The start of the paths that it serves.
    fn prefix(&self) -> &'static str;
    /// Responds to a request from a server of a datacenter.
    fn answer_link(&self, datacenter: String, request: Request<Incoming>) -> AgentResponse<'_>;
}

struct Port {
    links: Links,
    handlers: Vec<Arc<dyn LinkHandler>>,
    refusals: Refusals,
}

struct Caller {
    address: IpAddr,
    certificate: Option<CertificateDer<'static>>,
    /// The datacenter of its last greeting, if that was accepted.
    datacenter: watch::Sender<Option<String>>,
}

impl Links {
    /// Accepts connections from the servers of other datacenters and serves each in a task of its
    /// own, until stopped.
    pub fn serve(
        self,
        listener: Box<dyn Listener>,
        handlers: Vec<Arc<dyn LinkHandler>>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let port = Arc::new(Port {
                links: self,
                handlers,
                refusals: Refusals::default(),
            });
            let clients = ClientConnections::default();

            while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
                let (stream, from) = match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        warn!(
                            %error,
                            "accepting a connection from another datacenter failed; retrying"
                        );
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        continue;
                    }
                };

                let (Some(address_slot), Ok(descriptor)) = (
                    clients.enter(from.ip(), PER_ADDRESS_MAX),
                    Descriptor::take(Purpose::FromNode),
                ) else {
                    port.refusals.log(
                        from.ip(),
                        "connections",
                        "too many connections to the port for links",
                    );
                    continue;
                };

                let port = port.clone();
                tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
                    // The connection counts against both limits until it ends.
                    let _held = (address_slot, descriptor);
                    if let Err(error) = port.connection(stream, from.ip()).await {
                        debug!(%error, %from, "a connection from another datacenter failed");
                    }
                }));
            }
        })
    }
}

impl Port {
    /// Serves the HTTP/2 connection of a server of another datacenter. Ends when the connection
    /// does, when the periodic greetings of the caller stay away, or when its datacenter is
    /// expelled.
    async fn connection(
        self: Arc<Self>,
        mut stream: Box<dyn Stream>,
        address: IpAddr,
    ) -> Result<(), Cause> {
        // The certificate is kept, because only a greeting names the datacenter it must match.
        let mut certificate = None;
        if let Some(tls) = &self.links.0.options.tls {
            let secured = timeout(
                QUIET_MAX,
                TlsAcceptor::from(tls.server_config()).accept(stream),
            )
            .await?;
            let secured = secured.inspect_err(|error| {
                self.refusals
                    .log(address, "TLS", &format!("TLS of a link: {error}"));
            })?;
            certificate = secured
                .get_ref()
                .1
                .peer_certificates()
                .and_then(<[_]>::first)
                .cloned();
            stream = Box::new(secured);
        } else {
            let keyring = self.links.0.cluster.gossip().keyring();
            let secured = timeout(QUIET_MAX, keyring.accept(stream)).await?;
            stream = secured.inspect_err(|error| {
                self.refusals.log(address, "key", &format!("link: {error}"));
            })?;
        }

        // The channel holds the datacenter of the last accepted greeting, and signals each one.
        let (datacenter, mut greetings) = watch::channel(None::<String>);
        let links = self.links.clone();
        let greeted = greetings.clone();
        let expelled = links.until_facts(|| {
            greeted
                .borrow()
                .as_deref()
                .is_some_and(|name| links.is_expelled(name))
        });

        let caller = Arc::new(Caller {
            address,
            certificate,
            datacenter,
        });
        let service = service_fn(move |request| {
            let port = self.clone();
            let caller = caller.clone();
            async move { Ok::<_, Infallible>(port.answer(&caller, request).await) }
        });

        // The tasks of its requests end with the connection.
        let closed = CancellationToken::new();
        let mut builder = http2::Builder::new(Until(closed.clone()));
        let _close = closed.drop_guard();
        builder.initial_stream_window_size(SETTINGS.stream_window);
        builder.initial_connection_window_size(SETTINGS.connection_window);
        // The limit on streams is above that on waiting requests, because responses that stream
        // without end count too. The caller may cancel all its waiting requests at once.
        builder
            .max_concurrent_streams(4 * REQUESTS_MAX as u32)
            .max_pending_accept_reset_streams(REQUESTS_MAX)
            .max_local_error_reset_streams(STREAM_ERRORS_MAX);

        // Ends when greetings stay away. Once one was accepted, the wait is longer, because large
        // bodies may delay the next.
        let quiet = async {
            let mut patience = QUIET_MAX;
            while let Ok(Ok(())) = timeout(patience, greetings.changed()).await {
                patience = BUSY_MAX;
            }
        };

        tokio::select! {
            served = builder.serve_connection(TokioIo::new(stream), service) => Ok(served?),
            () = expelled => Err("its datacenter is expelled".into()),
            () = quiet => Err("it sends no greetings".into()),
        }
    }

    async fn answer(&self, caller: &Caller, request: Request<Incoming>) -> Response<Body> {
        let path = request.uri().path();
        let datacenter = caller.datacenter.borrow().clone();
        if path == greeting::PATH {
            return self.answer_greeting(caller, request.into_body()).await;
        }

        let Some(datacenter) = datacenter else {
            return text(
                StatusCode::FORBIDDEN,
                "this port is for the servers of linked datacenters".to_owned(),
            );
        };
        let Some(handler) = self
            .handlers
            .iter()
            .find(|handler| path.starts_with(handler.prefix()))
        else {
            return text(StatusCode::NOT_FOUND, "links have no such route".to_owned());
        };

        // An empty registry would say that every service is gone.
        let cluster = &self.links.0.cluster;
        if cluster.registry().nodes().next().is_none() && cluster.leader_address().is_empty() {
            return text(
                StatusCode::INTERNAL_SERVER_ERROR,
                "No cluster leader".to_owned(),
            );
        }
        handler.answer_link(datacenter, request).await
    }

    async fn answer_greeting(&self, caller: &Caller, body: Incoming) -> Response<Body> {
        let greeted = self
            .greeted(caller, body)
            .await
            .map_err(|error| error.to_string());

        // A refused greeting takes the admission back, and does not keep the connection open.
        caller.datacenter.send_if_modified(|datacenter| {
            *datacenter = greeted.clone().ok();
            greeted.is_ok()
        });

        match greeted {
            Ok(_) => text(
                StatusCode::OK,
                serde_json::json!(self.links.greeting()).to_string(),
            ),
            Err(reason) => {
                self.refusals.log(caller.address, "link", &reason);
                text(StatusCode::FORBIDDEN, reason)
            }
        }
    }

    async fn greeted(&self, caller: &Caller, body: Incoming) -> Result<String, Cause> {
        let theirs: Greeting =
            serde_json::from_slice(&Limited::new(body, GREETING_MAX).collect().await?.to_bytes())?;
        self.links.hear(&theirs, caller.certificate.as_ref())?;
        Ok(theirs.datacenter)
    }
}

fn text(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(whole_body(text));
    *response.status_mut() = status;
    response
}
