//! Reads the rest of a request body after the response.
//!
//! Closing a socket with unread bytes makes the kernel send a reset, and the reset discards what
//! the client has not read yet: the response. So an HTTP/1 server reads the rest of the body in
//! parallel to the response, up to a limit (RFC 9112, section 9.6). Used by the control node and
//! the sidecar.

use std::time::Duration;

use bytes::Buf;
use http_body::Body;
use http_body_util::BodyExt as _;

/// Maximum number of bytes that are read.
const BYTES_MAX: u64 = 64 << 20;
/// Maximum pause of the client, and maximum total time: less than the time a stopping server waits
/// for its requests.
const IDLE_MAX: Duration = Duration::from_secs(1);
const TIME_MAX: Duration = Duration::from_secs(4);

/// Reads and drops the rest of a request body. Returns whether its end was reached; otherwise it
/// was too long, too slow or cut off, and the connection must be closed.
pub async fn discard<B>(mut body: B) -> bool
where
    B: Body + Unpin,
{
    let rest = async {
        let mut bytes_read = 0;
        loop {
            let frame = match tokio::time::timeout(IDLE_MAX, body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                Ok(None) => return true,
                Ok(Some(Err(_))) | Err(_) => return false,
            };

            bytes_read += frame.data_ref().map_or(0, Buf::remaining) as u64;
            if bytes_read > BYTES_MAX {
                return false;
            }
        }
    };

    tokio::time::timeout(TIME_MAX, rest).await.unwrap_or(false)
}
