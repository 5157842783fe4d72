//! Listening sockets that another process has bound: the service manager, or the process that this
//! one replaces.
//!
//! Each belongs to a port of the settings, by its name or by its address. Used when ports are
//! bound.

use std::io;

use listenfd::ListenFd;

use super::handover::Predecessor;
use super::socket::BoundSocket;
use crate::config::ListenAddress;

/// The sockets that no port has taken yet.
#[derive(Debug, Default)]
pub struct Inherited {
    sockets: Vec<(String, BoundSocket)>,
    pub(crate) predecessor: Option<Predecessor>,
}

impl Inherited {
    /// Takes the sockets of a systemd socket unit (`LISTEN_FDS`), or those of the process that has
    /// started this one to replace it.
    ///
    /// # Errors
    /// When that process ends meanwhile.
    pub fn from_environment() -> io::Result<Inherited> {
        let mut inherited = Inherited::from_service_manager();
        if let Some(predecessor) = Predecessor::find()? {
            inherited.sockets.extend(predecessor.sockets()?);
            inherited.predecessor = Some(predecessor);
        }
        Ok(inherited)
    }

    fn from_service_manager() -> Inherited {
        let mut passed = ListenFd::from_env();
        let mut inherited = Inherited::default();
        for number in 0..passed.len() {
            match take_listener(&mut passed, number) {
                Some(socket) => inherited.add(String::new(), socket),
                None => tracing::warn!(
                    number,
                    "a socket of the service manager is not a listening stream; ignored"
                ),
            }
        }
        inherited
    }

    /// Adds a socket. The name is that of a port, or empty.
    pub(crate) fn add(&mut self, name: String, socket: BoundSocket) {
        self.sockets.push((name, socket));
    }

    /// Takes the sockets of a port: those with its name, unless it has moved, and those with its
    /// address.
    pub(crate) fn take(&mut self, name: &str, wanted: &ListenAddress) -> Vec<BoundSocket> {
        let taken = self.sockets.extract_if(.., |(socket_name, socket)| {
            let is_named = socket_name == name;
            socket
                .address()
                .is_ok_and(|address| is_at(&address, wanted, is_named))
        });
        taken.map(|(_, socket)| socket).collect()
    }

    /// Takes the sockets with a name, wherever they listen.
    pub(crate) fn take_named(&mut self, name: &str) -> Vec<BoundSocket> {
        let taken = self
            .sockets
            .extract_if(.., |(socket_name, _)| socket_name == name);
        taken.map(|(_, socket)| socket).collect()
    }

    /// Takes all sockets that are left in `other`.
    pub(crate) fn take_rest_of(&mut self, other: &mut Inherited) {
        self.sockets.append(&mut other.sockets);
    }

    /// Closes the sockets that no port has taken.
    pub(crate) fn close_rest(self) {
        for (name, socket) in self.sockets {
            let address = socket.address().ok().map(|address| address.to_string());
            tracing::warn!(
                name,
                address,
                "no port of the settings uses an inherited socket; closing it"
            );
        }
    }
}

/// Takes a socket of the service manager, if it is a TCP or Unix listener. An attempt with the
/// wrong type fails, and leaves the socket in place.
fn take_listener(passed: &mut ListenFd, number: usize) -> Option<BoundSocket> {
    let is_shared = true;
    if let Ok(Some(listener)) = passed.take_tcp_listener(number) {
        return Some(BoundSocket::tcp(listener, is_shared));
    }
    let listener = passed.take_unix_listener(number).ok()??;
    Some(BoundSocket::unix(listener, is_shared))
}

/// Returns whether a socket listens where a port is wanted. Port 0 is any port, for a socket that
/// has the port's name.
fn is_at(address: &ListenAddress, wanted: &ListenAddress, is_named: bool) -> bool {
    match (address, wanted) {
        (ListenAddress::Tcp(address), ListenAddress::Tcp(wanted)) => {
            // A socket unit with a port alone listens on all addresses of IPv4 and IPv6.
            let both_any = address.ip().is_unspecified() && wanted.ip().is_unspecified();
            let ip_matches = address.ip() == wanted.ip() || both_any;
            let port_matches = address.port() == wanted.port() || (wanted.port() == 0 && is_named);
            ip_matches && port_matches
        }
        (address, wanted) => address == wanted,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_takes_its_sockets_by_name_or_address() {
        let mut inherited = Inherited::default();
        let sockets = ["upstream web", "admin", "", "upstream web"].map(|name| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            inherited.add(name.to_owned(), BoundSocket::tcp(listener, false));
            ListenAddress::from(address)
        });
        let any = "127.0.0.1:0".parse().unwrap();
        let elsewhere = "127.0.0.2:0".parse().unwrap();
        assert!(
            inherited.take("admin", &elsewhere).is_empty(),
            "the port has moved"
        );
        let web: Vec<_> = inherited
            .take("upstream web", &any)
            .iter()
            .map(|socket| socket.address().unwrap())
            .collect();
        assert_eq!(web, [sockets[0].clone(), sockets[3].clone()]);
        assert!(inherited.take("upstream web", &any).is_empty());
        assert_eq!(inherited.take("outbound", &sockets[2]).len(), 1);
        assert_eq!(inherited.sockets.len(), 1);
    }
}
