//! The flow-control windows of HTTP/2.
//!
//! A stream carries at most one window in a round trip, and an unread stream holds one in memory.
//! hyper's adaptive windows do not serve: they make the window of the connection as small as that
//! of one stream, so that an unread stream stops all others. So a client chooses the window when it
//! connects, by the round trip, and sends no ping for that.

use std::io;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, timeout};

use super::dialer::Stream;
use super::frames::PREFACE;

/// The window of a connection: the largest that HTTP/2 has. It covers the windows of all streams, so
/// that unread ones cannot stop the others.
pub const CONNECTION_WINDOW: u32 = i32::MAX as u32;
/// How much of a request a client may send before it is read. tonic's server allows as much.
pub const REQUEST_WINDOW: u32 = 1024 * 1024;

/// The range of the same for a response. tonic's channel always allows the maximum.
const RESPONSE_WINDOW_MIN: u32 = 256 * 1024;
const RESPONSE_WINDOW_MAX: u32 = 2 * 1024 * 1024;
/// The round trip from which a response has the largest window.
const FAR: Duration = Duration::from_millis(16);

/// The way to a server.
pub(super) struct Path {
    round_trip: Duration,
    /// Whether measuring it has sent the client's preface.
    pub(super) is_preface_sent: bool,
}

impl Path {
    /// Measures the path of a connection that has taken `dialing` to open. Takes at most [`FAR`].
    pub(super) async fn measure(stream: &mut Stream, dialing: Duration) -> io::Result<Self> {
        let mut path = Self {
            round_trip: dialing,
            is_preface_sent: false,
        };

        // Without a handshake of TLS, a relay that is near may hide a server that is far. Only the
        // server responds to the preface.
        if let Stream::Tcp(stream) = stream
            && dialing < FAR
        {
            let began = Instant::now();
            stream.write_all(PREFACE).await?;
            path.is_preface_sent = true;

            // An error is left in the socket, for hyper.
            let _readable = timeout(FAR, stream.readable()).await;
            path.round_trip = dialing.max(began.elapsed());
        }
        Ok(path)
    }

    /// Returns how much of a response the server may send before it is read.
    pub(super) fn response_window(&self) -> u32 {
        let share = self.round_trip.div_duration_f64(FAR).min(1.0);
        RESPONSE_WINDOW_MIN.max((f64::from(RESPONSE_WINDOW_MAX) * share) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_of_a_response_grows_with_the_round_trip() {
        for (round_trip_ms, window_kib) in [(0, 256), (2, 256), (8, 1024), (16, 2048), (150, 2048)]
        {
            let path = Path {
                round_trip: Duration::from_millis(round_trip_ms),
                is_preface_sent: false,
            };
            assert_eq!(path.response_window(), window_kib * 1024);
        }
    }
}
