//! What a listener leads to: one upstream, the shared outbound port, or the local application.
//!
//! `listeners` asks the target for the upstream of each connection and each request.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use http::Request;
use parking_lot::RwLock;

use super::inbound::Inbound;
use super::outbound::{FindError, Outbound};
use crate::clients::client_io::ClientStream;
use crate::clients::request_body::RequestBody;
use crate::ports::socket::Socket;
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Worker;

/// The destination of the connections of a listener.
pub(crate) enum ListenerTarget {
    /// A single service. It is replaced when its settings change.
    Upstream(Arc<RwLock<Arc<WorkerUpstream>>>),
    /// The shared outbound port.
    Outbound(Arc<Outbound>),
    /// The local application.
    Inbound(Inbound),
}

impl ListenerTarget {
    /// Returns the upstream of a port that has only one.
    pub(crate) fn only_upstream(&self) -> Option<Arc<WorkerUpstream>> {
        match self {
            ListenerTarget::Upstream(upstream) => Some(Arc::clone(&upstream.read())),
            ListenerTarget::Inbound(inbound) => Some(Arc::clone(inbound.application())),
            ListenerTarget::Outbound(_) => None,
        }
    }

    /// Prepares a new connection. Returns its upstream too, if that is known to be raw TCP.
    pub(crate) async fn open(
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

    /// Returns the upstream of a request of `client`.
    #[inline]
    pub(crate) fn find(
        &self,
        request: &mut Request<RequestBody>,
        client: IpAddr,
    ) -> Result<Arc<WorkerUpstream>, Box<FindError>> {
        match self {
            ListenerTarget::Upstream(upstream) => Ok(Arc::clone(&upstream.read())),
            ListenerTarget::Inbound(inbound) => Ok(Arc::clone(inbound.application())),
            ListenerTarget::Outbound(outbound) => outbound.find(request, client).map_err(Box::new),
        }
    }

    /// Returns the upstream for a client that turns out not to speak HTTP; none where HTTP is
    /// required.
    pub(crate) fn tcp_fallback(&self) -> Option<Arc<WorkerUpstream>> {
        let upstream = match self {
            ListenerTarget::Upstream(upstream) => Arc::clone(&upstream.read()),
            ListenerTarget::Inbound(inbound) => inbound.without_mesh()?,
            ListenerTarget::Outbound(_) => return None,
        };
        upstream.shared.detects_tcp().then_some(upstream)
    }

    /// Closes unused HTTP connections to removed instances.
    pub(crate) fn close_stale_connections(&self) {
        match self {
            ListenerTarget::Upstream(upstream) => upstream.read().close_stale_connections(),
            ListenerTarget::Outbound(outbound) => outbound.close_stale_connections(),
            // Its only instance is the application, which is never removed.
            ListenerTarget::Inbound(_) => {}
        }
    }
}
