//! What macOS and Windows do in place of the module `linux`.

use std::io;
use std::time::Duration;

use socket2::Socket;

use super::AwaitingSocket;

/// Returns the name of this host.
pub(crate) fn host_name() -> Option<String> {
    #[cfg(unix)]
    let name = rustix::system::uname().nodename().to_owned();
    #[cfg(windows)]
    let name = std::env::var_os("COMPUTERNAME")?;

    Some(name.to_string_lossy().into_owned())
}

/// The resident memory is unknown, so heartbeats have only what the application reports.
pub(crate) fn resident_memory() -> Option<u64> {
    None
}

/// There is no `TCP_USER_TIMEOUT`, so the system's own limit on retransmissions applies.
pub(crate) fn set_user_timeout(_socket: &Socket, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// There is no table of sockets, so only the system's own limits find a lost host.
pub(crate) fn awaiting_sockets() -> Vec<AwaitingSocket> {
    Vec::new()
}

/// There is no `TCP_QUICKACK`, so a handshake is always completed.
pub(crate) fn delay_acknowledgements(_socket: &Socket) -> bool {
    false
}
