//! The parts of the SDK that use `/proc` or a socket option of Linux.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::Socket;

use super::AwaitingSocket;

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

/// Lists such connections of this network namespace.
pub(crate) fn awaiting_sockets() -> Vec<AwaitingSocket> {
    let mut sockets = Vec::new();
    for path in ["/proc/self/net/tcp", "/proc/self/net/tcp6"] {
        // The second is missing without IPv6, and both are if `/proc` is hidden.
        let table = std::fs::read_to_string(path).unwrap_or_default();
        sockets.extend(table.lines().filter_map(awaiting_socket));
    }
    sockets
}

/// Reads a row of the table, whose columns are those of the kernel's `proc_net_tcp.rst`.
fn awaiting_socket(row: &str) -> Option<AwaitingSocket> {
    const ESTABLISHED: &str = "01";
    const NO_TIMER: &str = "00:";

    let columns: Vec<&str> = row.split_whitespace().collect();
    let [_, _, peer, ESTABLISHED, _, timer, resent, _, probes, ..] = columns[..] else {
        return None;
    };
    if timer.starts_with(NO_TIMER) {
        return None;
    }

    let resent = u32::from_str_radix(resent, 16).ok()?;
    Some(AwaitingSocket {
        peer: socket_address(peer)?,
        unacknowledged: resent.max(probes.parse().ok()?),
    })
}

/// The table prints each four bytes of an IP address as a number of this machine.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        let word = u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }

    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(short) => IpAddr::from(short),
        Err(long) => IpAddr::from(<[u8; 16]>::try_from(long).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// Makes a socket that is about to connect delay the last packet of its handshake. Returns whether it
/// will.
pub(crate) fn delay_acknowledgements(socket: &Socket) -> bool {
    socket.set_tcp_quickack(false).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn a_row_of_the_table_of_sockets_is_read() {
        let read = |peer: &str, rest: &str| {
            let socket = awaiting_socket(&format!("1: 0100007F:B0A6 {peer} {rest} 6366 1"))?;
            Some((socket.peer.to_string(), socket.unacknowledged))
        };

        let resending = "01 00000005:00000000 01:00000050 0000000A 0 0";
        let found = read("0700000A:1538", resending);
        assert_eq!(found, Some(("10.0.0.7:5432".to_owned(), 10)));

        let probing = "01 00000000:00000000 02:00000050 00000000 0 12";
        let found = read("00000000000000000000000001000000:0050", probing);
        assert_eq!(found, Some(("[::1]:80".to_owned(), 12)));

        let connecting = "02 00000001:00000000 01:00000050 00000006 0 0";
        let without_timer = "01 00000000:00000000 00:00000000 00000000 0 0";
        for rest in [connecting, without_timer] {
            assert_eq!(read("0700000A:1538", rest), None);
        }
    }

    #[test]
    fn the_memory_of_this_process_is_read() {
        assert!(resident_memory().is_some_and(|bytes| bytes > 100_000));
    }
}
