//! The two sides of a world, and their ports. Every host has a network namespace of its own, so the
//! ports are fixed, and an instance returns on the same one.

/// The admin port of the clients' sidecar.
pub(super) const ADMIN_PORT: u16 = 9102;
/// A port of HAProxy that leads to no service. It is bound last, so it shows that all are open.
pub(super) const HAPROXY_READY_PORT: u16 = 9103;

/// Each side has its own clients and its own copies of the applications, on the same hosts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Side {
    Ours,
    Plain,
}

impl Side {
    /// The port at which the clients' sidecar or HAProxy takes calls for a service.
    pub(super) fn front_port(self, service: usize) -> u16 {
        let first = match self {
            Self::Ours => 10_000,
            Self::Plain => 20_000,
        };
        first + 100 * service as u16
    }
}

/// One instance of one side. The numbers are positions in the world.
#[derive(Debug, Clone, Copy)]
pub(super) struct Instance {
    pub(super) side: Side,
    pub(super) service: usize,
    pub(super) number: usize,
}

impl Instance {
    pub(super) fn application_port(self) -> u16 {
        self.side.front_port(self.service) + 10 * (self.number as u16 + 1)
    }

    pub(super) fn inbound_port(self) -> u16 {
        self.application_port() + 1
    }

    /// Where callers connect if the service is far away.
    pub(super) fn relay_port(self) -> u16 {
        self.application_port() + 2
    }

    /// The upstream of its sidecar for the service that it calls.
    pub(super) fn dependency_port(self) -> u16 {
        self.application_port() + 3
    }
}
