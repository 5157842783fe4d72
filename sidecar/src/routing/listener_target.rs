//! What a listener leads to: one upstream, the shared outbound port, the local application, or the
//! routes of the edge.
//!
//! `listeners` asks the target for the upstream of each connection and each request.

use std::io;
use std::sync::Arc;

use callboard_proto::browser;
use http::{HeaderMap, Request, Response};
use parking_lot::RwLock;
use tokio::sync::OwnedSemaphorePermit;

use super::inbound::Inbound;
use super::outbound::{FindError, Outbound};
use crate::clients::browsers;
use crate::clients::client_io::ClientStream;
use crate::clients::outside::OutsideConnection;
use crate::clients::request_body::RequestBody;
use crate::edge::admission::Admitted;
use crate::edge::refusal::Refusal;
use crate::edge::rules::EdgePort;
use crate::forward::local_reply::ReplyFormat;
use crate::forward::response_body::ResponseBody;
use crate::outcome::Failure;
use crate::ports::socket::Socket;
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::{Client, Worker};

/// The destination of the connections of a listener.
pub(crate) enum ListenerTarget {
    /// A single service. It is replaced when its settings change.
    Upstream(Arc<RwLock<Arc<WorkerUpstream>>>),
    /// The shared outbound port.
    Outbound(Arc<Outbound>),
    /// The local application.
    Inbound(Inbound),
    /// The routes of a port of the edge.
    Edge(Arc<EdgePort>),
}

/// A connection that its port has admitted.
pub(crate) struct Opened {
    pub(crate) stream: ClientStream,
    /// Its upstream, if that is known to be raw TCP.
    pub(crate) tcp_upstream: Option<Arc<WorkerUpstream>>,
    /// At the edge: what is known of it.
    pub(crate) outside: Option<Arc<OutsideConnection>>,
    /// Its share of `connections_max`, unless `outside` has that.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
}

/// Why a request has no upstream.
pub(crate) enum Unrouted {
    Outbound(FindError),
    Edge(Refusal),
    Browser(browser::Refusal),
}

impl Unrouted {
    /// Counts the request, and builds its response.
    pub(crate) fn local_reply(
        self,
        client: &Client,
        format: ReplyFormat,
    ) -> Response<ResponseBody> {
        match self {
            Unrouted::Outbound(error) => error.local_reply(client, format),
            Unrouted::Edge(refusal) => refusal.local_reply(client, format),
            Unrouted::Browser(refusal) => {
                client.worker.counters.failed(Failure::Denied);
                Failure::Denied.local_reply(format, browsers::explain(&refusal))
            }
        }
    }
}

impl ListenerTarget {
    /// Returns the upstream of a port that has only one.
    pub(crate) fn only_upstream(&self) -> Option<Arc<WorkerUpstream>> {
        match self {
            ListenerTarget::Upstream(upstream) => Some(Arc::clone(&upstream.read())),
            ListenerTarget::Inbound(inbound) => Some(Arc::clone(inbound.application())),
            ListenerTarget::Outbound(_) | ListenerTarget::Edge(_) => None,
        }
    }

    /// Returns whether the port is for programs, and not one that the operator has put on the web.
    pub(crate) fn is_local_port(&self) -> bool {
        match self {
            ListenerTarget::Upstream(_) | ListenerTarget::Outbound(_) => true,
            ListenerTarget::Inbound(inbound) => inbound.is_local_port,
            ListenerTarget::Edge(_) => false,
        }
    }

    /// Checks that a raw connection may be forwarded. An error means that it is closed.
    pub(crate) fn admit_raw(&self, is_other_host: bool) -> io::Result<()> {
        match self {
            ListenerTarget::Inbound(inbound) if is_other_host => inbound.admit_raw_from_afar(),
            _ => Ok(()),
        }
    }

    /// Prepares a new connection, which holds `permit`.
    pub(crate) async fn open(
        &self,
        socket: Socket,
        permit: OwnedSemaphorePermit,
        worker: &Worker,
    ) -> io::Result<Opened> {
        let ListenerTarget::Edge(edge) = self else {
            let (stream, tcp_upstream) = self.open_inside(socket, worker).await?;
            return Ok(Opened {
                stream,
                tcp_upstream,
                outside: None,
                permit: Some(permit),
            });
        };

        let (stream, outside) = edge.open(socket, permit, worker).await?;
        Ok(Opened {
            stream,
            tcp_upstream: edge.tcp_upstream(),
            outside: Some(Arc::new(outside)),
            permit: None,
        })
    }

    /// Prepares a connection to any port but those of the edge. Returns its upstream too, if that is
    /// known to be raw TCP.
    async fn open_inside(
        &self,
        socket: Socket,
        worker: &Worker,
    ) -> io::Result<(ClientStream, Option<Arc<WorkerUpstream>>)> {
        let upstream = self.only_upstream();

        if let ListenerTarget::Inbound(inbound) = self {
            // Decided once, because a changed declaration must not let a connection that was
            // admitted as HTTP bypass the intentions.
            let tcp_upstream = upstream.filter(|upstream| upstream.is_tcp());
            let stream = inbound
                .admit(socket, tcp_upstream.is_none(), worker)
                .await?;
            return Ok((stream, tcp_upstream));
        }

        // The registry may declare the service as TCP. A client that speaks first need not wait for
        // that, because its bytes show the protocol.
        if let Some(upstream) = &upstream {
            tokio::select! {
                biased;
                () = upstream.wait_for_protocol() => {}
                spoken = socket.until_peer_speaks() => spoken?,
            }
        }

        let tcp_upstream = upstream.filter(|upstream| upstream.is_tcp());
        Ok((ClientStream::Plain(socket), tcp_upstream))
    }

    /// Returns the client of a request on the connection of `peer`. At the edge, that may be a proxy.
    #[inline]
    pub(crate) fn client_of(&self, peer: &Arc<Client>, headers: &HeaderMap) -> Arc<Client> {
        if let (ListenerTarget::Edge(edge), Some(outside)) = (self, &peer.outside)
            && let Some(address) = edge.client_behind_proxy(outside, headers)
        {
            let mut client = Client::clone(peer);
            client.address = address;
            client.address_text.take();
            return Arc::new(client);
        }
        Arc::clone(peer)
    }

    /// Returns the upstream of a request of `client`, and what the edge keeps of it.
    #[inline]
    pub(crate) fn find(
        &self,
        request: &mut Request<RequestBody>,
        client: &Client,
    ) -> Result<(Arc<WorkerUpstream>, Option<Admitted>), Box<Unrouted>> {
        if let Some(port) = client.guarded_port {
            let checked = client.worker.browsers.check_call(request, port);
            checked.map_err(|refusal| Box::new(Unrouted::Browser(refusal)))?;
        }

        match self {
            ListenerTarget::Upstream(upstream) => Ok((Arc::clone(&upstream.read()), None)),
            ListenerTarget::Inbound(inbound) => Ok((Arc::clone(inbound.application()), None)),
            ListenerTarget::Outbound(outbound) => match outbound.find(request, client.address) {
                Ok(upstream) => Ok((upstream, None)),
                Err(error) => Err(Box::new(Unrouted::Outbound(error))),
            },
            ListenerTarget::Edge(edge) => {
                let outside = client.outside.as_ref().expect("the edge has opened it");
                match edge.admit(request, outside, client.address) {
                    Ok((upstream, admitted)) => Ok((upstream, Some(admitted))),
                    Err(refusal) => Err(Box::new(Unrouted::Edge(refusal))),
                }
            }
        }
    }

    /// Returns the upstream for a client that turns out not to speak HTTP; none where HTTP is
    /// required.
    pub(crate) fn tcp_fallback(&self) -> Option<Arc<WorkerUpstream>> {
        let upstream = match self {
            ListenerTarget::Upstream(upstream) => Arc::clone(&upstream.read()),
            ListenerTarget::Inbound(inbound) => inbound.without_mesh()?,
            ListenerTarget::Outbound(_) | ListenerTarget::Edge(_) => return None,
        };
        upstream.shared.detects_tcp().then_some(upstream)
    }

    /// Closes unused HTTP connections to removed instances.
    pub(crate) fn close_stale_connections(&self) {
        match self {
            ListenerTarget::Upstream(upstream) => upstream.read().close_stale_connections(),
            ListenerTarget::Outbound(outbound) => outbound.close_stale_connections(),
            ListenerTarget::Edge(edge) => edge.close_stale_connections(),
            // Its only instance is the application, which is never removed.
            ListenerTarget::Inbound(_) => {}
        }
    }
}
