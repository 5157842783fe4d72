//! Addresses to listen on: TCP ports and Unix sockets.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use serde::{Serialize, Serializer};
use socket2::{Domain, Socket, Type};

/// An address to listen on. Its text is `ADDRESS:PORT` or `unix:/PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListenAddress {
    /// A TCP port.
    Tcp(SocketAddr),
    /// A Unix socket.
    Unix(PathBuf),
}

impl ListenAddress {
    /// A free port on loopback, which the kernel chooses.
    pub(crate) const AUTO: ListenAddress =
        ListenAddress::Tcp(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0));

    /// Returns whether the kernel chooses the port.
    pub(crate) fn is_any_port(&self) -> bool {
        self.tcp().is_some_and(|address| address.port() == 0)
    }

    /// Returns the address of a TCP port.
    #[must_use]
    pub fn tcp(&self) -> Option<SocketAddr> {
        match self {
            ListenAddress::Tcp(address) => Some(*address),
            ListenAddress::Unix(_) => None,
        }
    }
}

/// Returns the address that stands for all of this host: those of IPv4 and IPv6, where one socket
/// can have both.
pub(super) fn all_addresses() -> IpAddr {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None);
    match socket.and_then(|socket| socket.only_v6()) {
        Ok(false) => Ipv6Addr::UNSPECIFIED.into(),
        Ok(true) | Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Tcp(address) => address.fmt(f),
            ListenAddress::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

impl From<SocketAddr> for ListenAddress {
    fn from(address: SocketAddr) -> ListenAddress {
        ListenAddress::Tcp(address)
    }
}

impl FromStr for ListenAddress {
    type Err = String;

    /// Parses `ADDRESS:PORT`, a port alone or `auto` on the loopback address, `:PORT` on all
    /// addresses, or `unix:/PATH`.
    fn from_str(text: &str) -> Result<ListenAddress, String> {
        if text == "auto" {
            return Ok(ListenAddress::AUTO);
        }
        if let Some(path) = text.strip_prefix("unix:") {
            // Both `unix:/run/x` and `unix:///run/x` are in use.
            let path = path.strip_prefix("//").unwrap_or(path);
            if !path.starts_with('/') {
                return Err(format!(
                    "{text:?} is not a Unix socket with an absolute path, such as \
                     unix:/run/payments.sock"
                ));
            }
            return Ok(ListenAddress::Unix(path.into()));
        }

        if let Ok(port) = text.parse::<u16>() {
            return Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port).into());
        }

        if let Some(Ok(port)) = text.strip_prefix(':').map(str::parse) {
            return Ok(SocketAddr::new(all_addresses(), port).into());
        }

        // `localhost` is the only name that is accepted; none is resolved.
        let text = match text.strip_prefix("localhost:") {
            Some(port) => format!("127.0.0.1:{port}"),
            None => text.to_owned(),
        };
        // The cause says only that the syntax is invalid.
        text.parse()
            .map(ListenAddress::Tcp)
            .map_err(|_not_an_address| {
                format!("{text:?} is not an address to listen on, such as 127.0.0.1:9101")
            })
    }
}

impl Serialize for ListenAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
