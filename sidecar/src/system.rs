//! What the sockets of Linux can do, and what other systems do in its place.
//!
//! `linux` and `elsewhere` have the same items, so `ports` needs no `cfg`.

use std::io;
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;

#[cfg(not(target_os = "linux"))]
pub(crate) use elsewhere::*;
#[cfg(target_os = "linux")]
pub(crate) use linux::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, socketpair};

    use super::{OwnedFd, RangeInclusive, io};

    /// The kernel divides the connections among the sockets that share a port by `SO_REUSEPORT`.
    pub(crate) const REUSE_PORT_BALANCES: bool = true;
    /// Above the ephemeral range, so that the kernel gives none of them to another socket while the
    /// application starts.
    pub(crate) const APPLICATION_PORTS: RangeInclusive<u16> = 61_000..=u16::MAX;

    pub(crate) const HANDOVER_SEND: SendFlags = SendFlags::NOSIGNAL;
    pub(crate) const HANDOVER_RECEIVE: RecvFlags = RecvFlags::CMSG_CLOEXEC;

    /// Keeps other sidecars from choosing a port while the result lives. An abstract socket has the
    /// same scope as a port, the network namespace, and ends with its process.
    pub(crate) fn reserve_port(port: u16) -> io::Result<OwnedFd> {
        let name = SocketAddr::from_abstract_name(format!("callboard-application-port-{port}"))?;
        Ok(UnixDatagram::bind_addr(&name)?.into())
    }

    /// Connects two sockets that keep messages apart, and report the end of the other process.
    pub(crate) fn handover_pair() -> io::Result<(OwnedFd, OwnedFd)> {
        Ok(socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        )?)
    }
}

#[cfg(not(target_os = "linux"))]
mod elsewhere {
    use rustix::net::{RecvFlags, SendFlags};

    use super::{OwnedFd, RangeInclusive, io};

    /// macOS gives all connections to one of the sockets that share a port.
    pub(crate) const REUSE_PORT_BALANCES: bool = false;
    /// Below the ephemeral range of macOS, which reaches to the last port.
    pub(crate) const APPLICATION_PORTS: RangeInclusive<u16> = 45_000..=49_151;

    pub(crate) const HANDOVER_SEND: SendFlags = SendFlags::empty();
    pub(crate) const HANDOVER_RECEIVE: RecvFlags = RecvFlags::empty();

    /// Reserves nothing, because only Linux has abstract sockets.
    pub(crate) fn reserve_port(_port: u16) -> io::Result<OwnedFd> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Refuses a handover, because the Unix sockets of macOS lack `SOCK_SEQPACKET`.
    pub(crate) fn handover_pair() -> io::Result<(OwnedFd, OwnedFd)> {
        let reason = "a hot restart needs Linux; stop the sidecar and start it again";
        Err(io::Error::new(io::ErrorKind::Unsupported, reason))
    }
}
