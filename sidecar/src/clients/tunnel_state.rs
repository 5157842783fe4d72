//! Whether a tunnel that carries no bytes at the moment has something in flight.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};

/// Written by the task of the tunnel, and read by its worker.
#[derive(Debug, Default)]
pub(crate) struct TunnelState {
    /// The directions in which the receiver has not taken all bytes.
    unwritten: AtomicU8,
    /// An exchange seems incomplete: the client has spoken last and may be waiting, as for a slow
    /// query, or a message has arrived only in part.
    awaits_more: AtomicBool,
    /// Whether bytes have come from the instance since the worker last asked.
    has_heard: AtomicBool,
}

impl TunnelState {
    /// Runs a write that may have to wait for its receiver. One that is given up stays unwritten.
    pub(crate) async fn writing<T>(&self, write: impl Future<Output = T>) -> T {
        self.unwritten.fetch_add(1, Relaxed);
        let written = write.await;
        self.unwritten.fetch_sub(1, Relaxed);
        written
    }

    /// Records whether an exchange seems incomplete.
    #[inline]
    pub(crate) fn set_awaits_more(&self, awaits: bool) {
        self.awaits_more.store(awaits, Relaxed);
    }

    /// Records that bytes have come from the instance.
    #[inline]
    pub(crate) fn heard(&self) {
        self.has_heard.store(true, Relaxed);
    }

    /// Returns whether that has happened since the last call.
    pub(crate) fn take_heard(&self) -> bool {
        self.has_heard.swap(false, Relaxed)
    }

    /// Returns whether closing the tunnel would lose bytes that it has read.
    pub(crate) fn has_unwritten(&self) -> bool {
        self.unwritten.load(Relaxed) > 0
    }

    /// Returns whether nothing seems to be in flight.
    pub(crate) fn is_at_rest(&self) -> bool {
        !self.has_unwritten() && !self.awaits_more.load(Relaxed)
    }
}
