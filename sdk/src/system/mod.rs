//! What only Linux has, and what other systems do in its place.
//!
//! `linux` and `elsewhere` have the same items, so their callers need no `cfg`.

#[cfg(not(target_os = "linux"))]
mod elsewhere;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(feature = "check")]
pub(crate) mod process;

#[cfg(not(target_os = "linux"))]
pub(crate) use elsewhere::*;
#[cfg(target_os = "linux")]
pub(crate) use linux::*;

/// An open TCP connection that has keepalive, or data that awaits an acknowledgement.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AwaitingSocket {
    pub(crate) peer: std::net::SocketAddr,
    /// The retransmissions or probes that were sent since the last acknowledgement.
    pub(crate) unacknowledged: u32,
}
