//! Facts about a server beyond the API: whether it is one of Callboard's control nodes, and from
//! which local address it is reached.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use http::Method;

use super::api_request::{ApiRequest, RequestKind};
use super::servers::Refresh;
use super::transport::Transport;

/// A route that only Callboard's control nodes have, and that needs no rights.
const CALLBOARD_ROUTE: &str = "/v1/openapi.json";

impl Transport {
    /// Returns whether the preferred server is one of Callboard's control nodes, which understands
    /// more than a Consul agent. Sends a request the first time; false while there is no
    /// response.
    pub(crate) async fn is_callboard(&self, timeout: Duration) -> bool {
        let Some(server) = self.preferred() else {
            return false;
        };

        // The result's own lock must be free during the request, whose failure resets the result.
        let _asking = server.asking.lock().await;
        let detected = *server.is_callboard.lock().await;
        if let Some(is_callboard) = detected {
            return is_callboard;
        }

        // The protocol is known only to a transport that has watches. That of heartbeats has none.
        let has_watches = server.protocol.lock().await.is_some();
        let request = ApiRequest {
            method: &Method::OPTIONS,
            joins_watches: has_watches,
            ..ApiRequest::get(CALLBOARD_ROUTE, RequestKind::Other, timeout)
        };
        match self.send_to(&server, request).await {
            Ok(response) if !response.status.is_server_error() => {
                let is_callboard = response.status.is_success();
                *server.is_callboard.lock().await = Some(is_callboard);
                is_callboard
            }
            // A failure does not show what the server is, so the next call asks again.
            Ok(_) | Err(_) => false,
        }
    }

    /// As [`Self::is_callboard`], for a transport whose first watch is only starting. The request
    /// uses the connection of that watch.
    pub(crate) async fn is_callboard_at_start(&self, timeout: Duration) -> bool {
        self.resolve(Refresh::IfNeeded).await;
        if let Some(server) = self.preferred() {
            self.protocol(&server).await;
        }
        self.is_callboard(timeout).await
    }

    /// Returns the local address from which the preferred server is reached; none for a Unix socket
    /// or a pipe, and while the server's name cannot be resolved.
    pub(crate) async fn local_address(&self) -> Option<IpAddr> {
        self.resolve(Refresh::IfNeeded).await;
        let server = self.preferred()?;
        route_to(self.servers.dialed_socket(&server).await?).ok()
    }
}

/// Returns the local address of packets to `server`. Connecting a UDP socket chooses it and sends
/// nothing.
fn route_to(server: SocketAddr) -> std::io::Result<IpAddr> {
    let any = if server.is_ipv4() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED)
    } else {
        IpAddr::V6(Ipv6Addr::UNSPECIFIED)
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_on_this_host_is_reached_from_loopback() {
        assert_eq!(
            route_to(([127, 0, 0, 1], 8500).into()).unwrap(),
            IpAddr::V4(Ipv4Addr::LOCALHOST)
        );
    }
}
