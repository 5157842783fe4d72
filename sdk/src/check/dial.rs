//! Network connections of probes: name resolution, TCP, and TLS on it.
//!
//! Decides in which order the addresses of a name are tried, and how the timeout is divided among
//! them. Used by every network probe.

use std::net::SocketAddr;
use std::sync::Arc;

use callboard_proto::definition::Tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};

use super::agent_tls::AgentTls;
use super::error::{ProbeError, describe_io};
use super::tls::{Alpn, TlsClients};
use crate::net::knock;

/// Maximum number of addresses tried for one name.
const ADDRESSES_MAX: usize = 16;

/// How probes reach their targets.
#[derive(Debug, Clone, Default)]
pub(crate) struct Network {
    pub(crate) tls: Arc<TlsClients>,
    /// Takes the place of `tls`.
    pub(crate) agent_tls: Option<Arc<AgentTls>>,
    /// The Unix socket that takes the place of every address without TLS.
    #[cfg(unix)]
    pub(crate) socket: Option<Arc<std::path::Path>>,
}

impl Network {
    fn has_unix_socket(&self) -> bool {
        #[cfg(unix)]
        return self.socket.is_some();
        #[cfg(not(unix))]
        false
    }
}

/// An open connection, with or without TLS.
pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// Returns the addresses of `host:port` in the system's order. As in Go, a missing host stands for
/// this machine.
pub(crate) async fn resolve(
    address: &str,
    deadline: Instant,
) -> Result<Vec<SocketAddr>, ProbeError> {
    let Some((host, port)) = address.rsplit_once(':') else {
        return Err(ProbeError::new(format!(
            "{address} has no port; the target of a check is host:port"
        )));
    };

    let local = host.is_empty().then(|| format!("localhost:{port}"));
    let found = match timeout_at(deadline, lookup_host(local.as_deref().unwrap_or(address))).await {
        Ok(Ok(found)) => found.take(ADDRESSES_MAX).collect::<Vec<SocketAddr>>(),
        Ok(Err(error)) => {
            return Err(ProbeError::new(format!(
                "resolving {address}: {}",
                describe_io(&error)
            )));
        }
        Err(_elapsed) => {
            return Err(ProbeError::timed_out(format!(
                "resolving {address}: timed out"
            )));
        }
    };

    if found.is_empty() {
        return Err(ProbeError::new(format!("resolving {address}: no address")));
    }
    Ok(found)
}

/// Connects to the first reachable address of `host:port`. Each address gets its share of the
/// remaining time, so that one that drops packets does not hide another that would respond.
async fn connect<T, F: Future<Output = std::io::Result<T>>>(
    address: &str,
    deadline: Instant,
    attempt: fn(SocketAddr) -> F,
) -> Result<T, ProbeError> {
    let addresses = resolve(address, deadline).await?;

    let mut failures = Vec::new();
    for (tried, &to) in addresses.iter().enumerate() {
        let now = Instant::now();
        let untried = u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        let attempt_deadline = now + deadline.saturating_duration_since(now) / untried;

        let error = match timeout_at(attempt_deadline, attempt(to)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => ProbeError::of_connect(&error),
            Err(_elapsed) => ProbeError::timed_out("timed out"),
        };
        failures.push(error.during(format_args!("connecting to {to}")));
    }
    Err(ProbeError::of_all(&failures))
}

/// Checks that a connection without TLS could be opened.
pub(crate) async fn try_port(
    network: &Network,
    address: &str,
    deadline: Instant,
) -> Result<(), ProbeError> {
    if network.has_unix_socket() {
        let opened = open(network, address, None, Alpn::Any, deadline).await;
        return opened.map(drop);
    }
    connect(address, deadline, knock).await
}

/// Opens the connection for one run of a health check: TCP to `address` (`host:port`), with a TLS
/// handshake that offers `alpn` if `tls` is set. `deadline` limits the name lookup and the TCP
/// connect.
pub(crate) async fn open(
    network: &Network,
    address: &str,
    tls: Option<&Tls>,
    alpn: Alpn,
    deadline: Instant,
) -> Result<Box<dyn Io>, ProbeError> {
    // Without TLS, a configured Unix socket replaces `address`, for an application without a port.
    #[cfg(unix)]
    if let Some(path) = &network.socket
        && tls.is_none()
    {
        let stream = tokio::net::UnixStream::connect(path)
            .await
            .map_err(|error| {
                let path = path.display();
                ProbeError::of_connect(&error).during(format_args!("connecting to unix:{path}"))
            })?;
        return Ok(Box::new(stream));
    }

    let stream = connect(address, deadline, TcpStream::connect).await?;
    // A probe is one small request; delaying it would increase the measured latency. The probe
    // also works if the option cannot be set.
    let _ = stream.set_nodelay(true);
    let Some(tls) = tls else {
        return Ok(Box::new(stream));
    };

    // A check that a control node runs can use the CAs and the client certificate of that node.
    let tls_clients = match &network.agent_tls {
        Some(agent) => agent.clients().await,
        None => network.tls.clone(),
    };
    let host = host_of(address);
    Ok(Box::new(
        tls_clients.handshake(stream, host, tls, alpn).await?,
    ))
}

/// Returns the host of `host:port`, an IPv6 address without brackets.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use std::io;

    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn the_host_is_separated_from_the_port() {
        assert_eq!(host_of("web:80"), "web");
        assert_eq!(host_of("[::1]:80"), "::1");
        assert_eq!(host_of("10.0.0.1:80"), "10.0.0.1");
    }

    #[test]
    fn errors_are_formatted_as_phrases() {
        assert_eq!(
            describe_io(&io::Error::from_raw_os_error(2)),
            "no such file or directory"
        );
        assert_eq!(describe_io(&io::Error::other("Odd")), "odd");
    }

    #[tokio::test]
    async fn every_address_of_a_name_is_tried() {
        // Listens on IPv4 only; localhost may well be ::1 first.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let deadline = Instant::now() + Duration::from_secs(10);
        connect(&format!("localhost:{port}"), deadline, knock)
            .await
            .unwrap();
        drop(listener);
        let Err(ProbeError { text, .. }) =
            connect(&format!("127.0.0.1:{port}"), deadline, knock).await
        else {
            panic!("no process listens")
        };
        assert_eq!(
            text,
            format!("connecting to 127.0.0.1:{port}: connection refused")
        );
        let Err(ProbeError { text, .. }) = connect("no-port-here", deadline, knock).await else {
            panic!("there is no port")
        };
        assert!(text.starts_with("no-port-here has no port"), "{text}");
    }
}
