//! Chooses the port of an application for `--port auto`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;

use socket2::{Domain, Socket, Type};

use crate::error::Error;
use crate::system::{APPLICATION_PORTS, reserve_port};

/// A port that was free on all addresses. It is not kept bound, because an application without
/// `SO_REUSEADDR` could not bind it then.
pub(crate) struct ApplicationPort {
    pub(crate) number: u16,
    /// Keeps other sidecars away while the application does not listen.
    _reservation: Option<OwnedFd>,
}

impl ApplicationPort {
    pub(crate) fn choose() -> Result<Self, Error> {
        // At random, so that sidecars rarely collide where they cannot reserve a port.
        Self::choose_from(fastrand::usize(..)).map_err(|source| Error::Listen {
            what: "the application".to_owned(),
            address: format!(
                "a port from {} to {}",
                APPLICATION_PORTS.start(),
                APPLICATION_PORTS.end()
            ),
            source,
        })
    }

    /// Tries each of [`APPLICATION_PORTS`] once, beginning with the one at `offset`.
    fn choose_from(offset: usize) -> io::Result<Self> {
        let count = APPLICATION_PORTS.len();
        for number in APPLICATION_PORTS.cycle().skip(offset % count).take(count) {
            match Self::take(number) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                taken => return taken,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    fn take(number: u16) -> io::Result<Self> {
        let reservation = match reserve_port(number) {
            Ok(reservation) => Some(reservation),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => None,
            Err(error) => {
                tracing::warn!(
                    %error,
                    port = number,
                    "could not reserve the port; another sidecar may choose it too"
                );
                None
            }
        };

        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, number)).into())?;
        Ok(Self {
            number,
            _reservation: reservation,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_an_application_is_not_ephemeral_and_not_in_use() {
        let first = ApplicationPort::choose_from(0).unwrap().number;
        let _application = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, first)).unwrap();

        let second = ApplicationPort::choose_from(0).unwrap().number;
        let ephemeral = if cfg!(target_os = "linux") {
            32_768..=60_999
        } else {
            49_152..=u16::MAX
        };
        assert!(
            !ephemeral.contains(&first) && first < second,
            "{first}, {second}"
        );
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_port_is_not_chosen_again_while_its_application_starts() {
        let first = ApplicationPort::choose_from(1_000).unwrap();
        let second = ApplicationPort::choose_from(1_000).unwrap();
        assert_ne!(first.number, second.number);
    }
}
