//! The parts of the SDK that use `/proc` or a socket option of Linux.

use std::io;
use std::time::Duration;

use socket2::Socket;

/// Returns the name of this host, unless `/proc` is hidden.
pub(crate) fn host_name() -> Option<String> {
    let line = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(line.trim_end().to_owned())
}

/// Returns the resident memory of this process in bytes.
pub(crate) fn resident_memory() -> Option<u64> {
    // Every client compiles this function, and `procfs` would add six packages for one number. The
    // value is in KiB.
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.split_whitespace()
        .next()?
        .parse::<u64>()
        .ok()?
        .checked_mul(1024)
}

/// Has the system end a TCP connection whose data is not acknowledged in time.
pub(crate) fn set_user_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_this_process_is_read() {
        assert!(resident_memory().is_some_and(|bytes| bytes > 100_000));
    }
}
