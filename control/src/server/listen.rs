//! The sockets of a control node: TCP, UDP and Unix sockets.
//!
//! They are bound before anything else starts, so that a port in use is reported at once. Tests
//! bring their own.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;

use callboard_api::HttpListener;
use tokio::net::{TcpListener, TcpSocket, UdpSocket, UnixListener};
use tracing::warn;

use crate::config::{Address, Config, SocketRights};
use crate::error::Error;

/// Connections that may wait to be accepted. Beyond this the kernel drops them and clients retry
/// after a second: with the usual 128, five thousand reconnecting watchers needed half a minute.
const BACKLOG: u32 = 4096;

/// The sockets of a control node.
#[derive(Debug)]
pub struct Listeners {
    /// HTTP.
    pub http: Vec<HttpListener>,
    /// HTTPS.
    pub https: Vec<TcpListener>,
    /// gRPC without TLS.
    pub grpc: Vec<TcpListener>,
    /// gRPC with TLS.
    pub grpc_tls: Vec<TcpListener>,
    /// DNS over UDP and TCP, on one port each.
    pub dns: Vec<(UdpSocket, TcpListener)>,
    /// Requests from other control nodes.
    pub rpc: TcpListener,
    /// Gossip over UDP and TCP, on one port.
    pub gossip: (UdpSocket, TcpListener),
}

impl Listeners {
    /// Binds the configured addresses.
    ///
    /// # Errors
    /// If an address is in use or not available. Nothing stays bound.
    pub async fn bind(config: &Config) -> Result<Listeners, Error> {
        let net = &config.net;

        // If its port between nodes is taken, a development node uses a free one, so that several
        // can run on one host.
        let address = SocketAddr::new(net.bind, net.server_port);
        let rpc = listen(address).or_else(|source| match or_any(config, address, &source) {
            Some(any) => listen(any),
            None => Err(source),
        });
        let rpc = rpc.map_err(|source| Error::Bind {
            what: "the server port",
            address: Address::Ip(address),
            source,
        })?;
        let gossip = bind_gossip(config).await?;

        let mut listeners = Listeners {
            http: Vec::new(),
            https: Vec::new(),
            grpc: listen_if_free(&net.grpc),
            grpc_tls: listen_if_free(&net.grpc_tls),
            dns: Vec::new(),
            rpc,
            gossip,
        };

        for address in &config.net.http {
            let failed = |source| Error::Bind {
                what: "HTTP",
                address: address.clone(),
                source,
            };
            listeners.http.push(match address {
                Address::Ip(address) => HttpListener::Tcp(listen(*address).map_err(failed)?),
                Address::Unix(path) => {
                    HttpListener::Unix(listen_unix(path, &config.net.sockets).map_err(failed)?)
                }
            });
        }

        for address in &config.net.https {
            let failed = |source| Error::Bind {
                what: "HTTPS",
                address: address.clone(),
                source,
            };
            listeners.https.push(match address {
                Address::Ip(address) => listen(*address).map_err(failed)?,
                Address::Unix(_) => {
                    let reason = "HTTPS needs a TCP address; only HTTP can use a Unix socket";
                    return Err(failed(io::Error::new(io::ErrorKind::Unsupported, reason)));
                }
            });
        }

        for address in &config.net.dns {
            listeners.dns.push(bind_both("DNS", *address).await?);
        }
        Ok(listeners)
    }

    /// The first TCP address of HTTP.
    ///
    /// # Errors
    /// If the socket cannot be used.
    pub fn http_address(&self) -> io::Result<Option<SocketAddr>> {
        let tcp = self.http.iter().find_map(|door| match door {
            HttpListener::Tcp(listener) => Some(listener),
            HttpListener::Tls(..) | HttpListener::Unix(_) => None,
        });
        tcp.map(TcpListener::local_addr).transpose()
    }

    /// The first address of HTTPS.
    ///
    /// # Errors
    /// If the socket cannot be used.
    pub fn https_address(&self) -> io::Result<Option<SocketAddr>> {
        self.https.first().map(TcpListener::local_addr).transpose()
    }

    /// The first addresses of gRPC, without and with TLS.
    ///
    /// # Errors
    /// If a socket cannot be used.
    pub fn grpc_addresses(&self) -> io::Result<(Option<SocketAddr>, Option<SocketAddr>)> {
        let first =
            |listeners: &[TcpListener]| listeners.first().map(TcpListener::local_addr).transpose();
        Ok((first(&self.grpc)?, first(&self.grpc_tls)?))
    }

    /// The first address of DNS.
    ///
    /// # Errors
    /// If the socket cannot be used.
    pub fn dns_address(&self) -> io::Result<Option<SocketAddr>> {
        self.dns
            .first()
            .map(|(_, tcp)| tcp.local_addr())
            .transpose()
    }
}

async fn bind_gossip(config: &Config) -> Result<(UdpSocket, TcpListener), Error> {
    let address = SocketAddr::new(config.net.bind_gossip, config.net.serf_port);
    let bound = bind_both("gossip", address).await;
    if let Err(Error::Bind { source, .. }) = &bound
        && let Some(any) = or_any(config, address, source)
    {
        return bind_both("gossip", any).await;
    }
    bound
}

/// Listens for gRPC on the addresses that are free. The node starts without the others, because
/// several development nodes have the same default.
fn listen_if_free(addresses: &[SocketAddr]) -> Vec<TcpListener> {
    let mut listeners = Vec::new();
    for address in addresses {
        match listen(*address) {
            Ok(listener) => listeners.push(listener),
            Err(error) => warn!(
                %address,
                error = &error as &dyn std::error::Error,
                "gRPC (xDS) is not served here, because the port cannot be opened"
            ),
        }
    }
    listeners
}

/// Listens with a backlog that is large enough for all clients to reconnect at once.
pub(super) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    // The port can be bound again at once after a restart.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Listens on a Unix socket. Replaces the socket of a dead process; any other file at the path is
/// an error.
fn listen_unix(path: &Path, rights: &SocketRights) -> io::Result<UnixListener> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    if std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
        match std::os::unix::net::UnixStream::connect(path) {
            Ok(_) => {
                return Err(io::Error::new(
                    io::ErrorKind::AddrInUse,
                    "another process listens on this socket",
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                std::fs::remove_file(path)?;
            }
            Err(error) => return Err(error),
        }
    }
    let listener = UnixListener::bind(path)?;
    if rights.user.is_some() || rights.group.is_some() {
        std::os::unix::fs::chown(path, rights.user, rights.group)?;
    }
    if let Some(mode) = rights.mode {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    }
    Ok(listener)
}

/// In `-dev` mode, use any free port when the default one is in use, for example by a second node.
fn or_any(config: &Config, address: SocketAddr, error: &io::Error) -> Option<SocketAddr> {
    let any = (config.dev && error.kind() == io::ErrorKind::AddrInUse)
        .then(|| SocketAddr::new(address.ip(), 0))?;
    warn!(%address, "port in use; binding a free one instead");
    Some(any)
}

/// Binds UDP and TCP to one port. With port 0 the system picks a TCP port, which may be in use for
/// UDP: then it tries again.
async fn bind_both(
    what: &'static str,
    address: SocketAddr,
) -> Result<(UdpSocket, TcpListener), Error> {
    let failed = |source| Error::Bind {
        what,
        address: Address::Ip(address),
        source,
    };
    let mut tries = 16;
    loop {
        let tcp = listen(address).map_err(failed)?;
        let bound = tcp.local_addr().map_err(failed)?;
        match UdpSocket::bind(bound).await {
            Ok(udp) => return Ok((udp, tcp)),
            Err(_) if address.port() == 0 && tries > 0 => tries -= 1,
            Err(error) => return Err(failed(error)),
        }
    }
}
