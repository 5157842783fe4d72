//! Passes 1xx responses of an instance on to an HTTP/1.1 client, as RFC 9110 section 15.2 requires
//! of a proxy.
//!
//! hyper's server sends only `100 Continue`. So `client_io` writes these responses itself, between
//! the bytes of hyper: after everything before them was flushed, and before the final response.
//! HTTP/2 has no such way around hyper; there they are dropped.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use bytes::{BufMut, Bytes, BytesMut};
use http::header::CONNECTION;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;

/// The maximum size of the responses that wait for one client.
const WAITING_MAX: usize = 64 * 1024;

/// The 1xx responses that wait for one client connection.
#[derive(Debug, Default)]
pub(crate) struct Interim {
    /// Changes when a request begins, and again when its final response comes.
    exchange: AtomicU32,
    /// Whether `waiting` has bytes. It spares each write to the client the lock.
    has_waiting: AtomicBool,
    waiting: Mutex<BytesMut>,
}

/// The request that a 1xx response belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exchange(u32);

impl Interim {
    /// Begins a request.
    pub(crate) fn begin(&self) -> Exchange {
        Exchange(self.exchange.fetch_add(1, Relaxed) + 1)
    }

    /// States that the final response of the present request has come, after which 1xx responses
    /// are dropped.
    pub(crate) fn end(&self) {
        self.exchange.fetch_add(1, Relaxed);
    }

    /// Adds a response. Returns false when it comes too late, or when too many are waiting.
    pub(crate) fn add(&self, exchange: Exchange, status: StatusCode, headers: &HeaderMap) -> bool {
        if self.exchange.load(Relaxed) != exchange.0 {
            return false;
        }
        let mut waiting = self.waiting.lock();
        if waiting.len() > WAITING_MAX {
            return false;
        }

        let reason = status.canonical_reason().unwrap_or_default();
        waiting.put_slice(format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).as_bytes());
        for (name, value) in headers.iter().filter(|(name, _)| **name != CONNECTION) {
            for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
                waiting.put_slice(part);
            }
        }
        waiting.put_slice(b"\r\n");
        self.has_waiting.store(true, Relaxed);
        true
    }

    /// Takes the encoded responses that are waiting.
    #[inline]
    pub(crate) fn take(&self) -> Option<Bytes> {
        if !self.has_waiting.load(Relaxed) {
            return None;
        }
        self.has_waiting.store(false, Relaxed);
        Some(std::mem::take(&mut *self.waiting.lock()).freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_an_earlier_request_is_dropped() {
        let interim = Interim::default();
        let first = interim.begin();
        let hints = HeaderMap::from_iter([(http::header::LINK, "</a.css>".parse().unwrap())]);
        assert!(interim.add(first, StatusCode::EARLY_HINTS, &hints));
        assert_eq!(
            interim.take().unwrap(),
            "HTTP/1.1 103 Early Hints\r\nlink: </a.css>\r\n\r\n"
        );
        interim.end();
        assert!(!interim.add(first, StatusCode::EARLY_HINTS, &hints));
        interim.begin();
        assert!(!interim.add(first, StatusCode::EARLY_HINTS, &hints));
        assert_eq!(interim.take(), None);
    }
}
