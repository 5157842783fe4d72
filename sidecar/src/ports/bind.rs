//! Binds the addresses of the ports, once for each worker.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use socket2::{Domain, Type};

use super::inherited::Inherited;
use super::socket::BoundSocket;
use crate::config::ListenAddress;
use crate::error::Error;
use crate::system::{APPLICATION_PORTS, REUSE_PORT_BALANCES};

/// The length of the kernel's accept queue.
const BACKLOG: i32 = 4_096;
/// How often a free port is chosen again.
const ATTEMPTS: usize = 32;

/// Makes a further handle to each socket of a port. The workers take the sockets themselves, and
/// these are kept for a process that replaces this one.
pub(crate) fn copy_sockets(
    what: &str,
    address: &ListenAddress,
    sockets: &[BoundSocket],
) -> Result<Vec<BoundSocket>, Error> {
    let copies: io::Result<_> = sockets.iter().map(BoundSocket::try_clone).collect();
    copies.map_err(|source| Error::Listen {
        what: what.to_owned(),
        address: address.to_string(),
        source,
    })
}

/// Binds an address once for each worker, or takes the sockets that another process has bound to
/// it. Returns it with the port that was chosen for port 0.
pub(crate) fn bind(
    what: &str,
    address: &ListenAddress,
    count: usize,
    inherited: &mut Inherited,
) -> Result<(ListenAddress, Vec<BoundSocket>), Error> {
    let taken = inherited.take(what, address);
    let bound = match address {
        _ if !taken.is_empty() => share(taken, count),
        ListenAddress::Tcp(address) if REUSE_PORT_BALANCES => bind_reachable(*address, count),
        ListenAddress::Tcp(address) => {
            bind_tcp(*address, 1, false).and_then(|(_, single)| share(single, count))
        }
        ListenAddress::Unix(path) => bind_unix(path, count),
    };
    bound.map_err(|source| Error::Listen {
        what: what.to_owned(),
        address: address.to_string(),
        source,
    })
}

/// Binds a port on loopback whose number is free on all addresses, so that [`bind_beside`] can add
/// one later. The sockets of a replaced process keep the port.
pub(crate) fn bind_for_any_address(
    what: &str,
    count: usize,
    inherited: &mut Inherited,
) -> Result<(ListenAddress, Vec<BoundSocket>), Error> {
    let taken = inherited.take_named(what);
    let bound = if taken.is_empty() {
        free_port().and_then(|port| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            Ok((address.into(), bind_beside(address, count)?))
        })
    } else {
        share(taken, count)
    };
    bound.map_err(|source| Error::Listen {
        what: what.to_owned(),
        address: "auto".to_owned(),
        source,
    })
}

/// Binds an address for each worker, although this process may have the port on another address.
pub(crate) fn bind_beside(address: SocketAddr, count: usize) -> io::Result<Vec<BoundSocket>> {
    let sockets = if REUSE_PORT_BALANCES { count } else { 1 };
    let (_, bound) = bind_tcp(address, sockets, true)?;
    Ok(share(bound, count)?.1)
}

/// Returns whether a socket that listens on `listening` accepts connections to `ip`.
pub(crate) fn covers(listening: IpAddr, ip: IpAddr) -> bool {
    listening == ip || (listening.is_unspecified() && (listening.is_ipv6() || ip.is_ipv4()))
}

/// Returns a port that no socket has on any address. The socket that finds it does not listen.
fn free_port() -> io::Result<u16> {
    let find = || {
        let socket = socket2::Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
        let address = socket.local_addr()?.as_socket();
        Ok(address.ok_or(io::ErrorKind::AddrNotAvailable)?.port())
    };

    for _ in 1..ATTEMPTS {
        let port: io::Result<u16> = find();
        if !port
            .as_ref()
            .is_ok_and(|port| APPLICATION_PORTS.contains(port))
        {
            return port;
        }
    }
    find()
}

/// Adds handles until there is a socket for each worker. Each socket has a queue of its own, so
/// none may be left out: there may be more of them than workers.
fn share(
    mut sockets: Vec<BoundSocket>,
    count: usize,
) -> io::Result<(ListenAddress, Vec<BoundSocket>)> {
    let address = sockets
        .first()
        .ok_or(io::ErrorKind::AddrNotAvailable)?
        .address()?;
    for next in 0..count.saturating_sub(sockets.len()) {
        sockets.push(sockets[next].try_clone()?);
    }
    Ok((address, sockets))
}

/// As [`bind_tcp`], but a free port is none of [`APPLICATION_PORTS`], which a firewall may close.
/// The kernel chooses those only where its range was widened.
fn bind_reachable(
    address: SocketAddr,
    count: usize,
) -> io::Result<(ListenAddress, Vec<BoundSocket>)> {
    // With a single worker, a second sidecar could silently share the port.
    let shares_port = count > 1;
    for _ in 1..ATTEMPTS {
        let (bound, sockets) = bind_tcp(address, count, shares_port)?;
        let may_be_closed = bound
            .tcp()
            .is_some_and(|it| APPLICATION_PORTS.contains(&it.port()));
        if address.port() != 0 || !may_be_closed {
            return Ok((bound, sockets));
        }
    }
    bind_tcp(address, count, shares_port)
}

/// Binds `count` sockets to one address. The kernel divides the connections among them.
fn bind_tcp(
    mut address: SocketAddr,
    count: usize,
    shares_port: bool,
) -> io::Result<(ListenAddress, Vec<BoundSocket>)> {
    let mut listeners = Vec::with_capacity(count);
    for _ in 0..count {
        let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(shares_port)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;

        let listener = std::net::TcpListener::from(socket);
        // For port 0 the kernel has chosen a port, which the other listeners share.
        address = listener.local_addr()?;
        listeners.push(BoundSocket::tcp(listener, false));
    }
    Ok((address.into(), listeners))
}

/// Binds one socket to a path, and returns `count` handles to it.
fn bind_unix(path: &Path, count: usize) -> io::Result<(ListenAddress, Vec<BoundSocket>)> {
    // Connections to a regular file are refused too, so the next check would take it for an
    // abandoned socket.
    let is_other_file = path
        .metadata()
        .is_ok_and(|file| !file.file_type().is_socket());
    if is_other_file {
        return Err(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "the path exists and is not a socket",
        ));
    }

    // The file stays when a process ends. It is replaced only where no process accepts connections.
    let is_abandoned = std::os::unix::net::UnixStream::connect(path)
        .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
    if is_abandoned {
        std::fs::remove_file(path)?;
    }

    let listener = std::os::unix::net::UnixListener::bind(path)?;
    share(vec![BoundSocket::unix(listener, false)], count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regular_file_is_not_replaced_by_a_socket() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web");
        std::fs::write(&path, "data").unwrap();
        assert!(
            bind_unix(&path, 1).is_err_and(|error| error.to_string().contains("is not a socket"))
        );
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "data");
    }
}
