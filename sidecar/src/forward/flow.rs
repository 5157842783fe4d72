//! Counts the bytes of one raw connection or tunnel, and derives the outcome for its instance.
//!
//! An accepted connection proves little: the inbound port of an instance accepts it before it finds
//! its application dead. So the outcome depends on how the connection goes on. Filled by `tunnel`.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use callboard::balance::{Outcome, PickGuard};
use callboard::internal::balance::OpenConnection;
use callboard::internal::{PickGuardExt as _, Rejection};
use parking_lot::Mutex;

use super::websocket::Frames;
use crate::clients::browsers::{self, BrowserGuard};
use crate::clients::connection::{ConnectionState, ShutdownSignal};
use crate::outcome::Failure;
use crate::telemetry::metrics::Counters;

/// A connection that lasts this long is a success of its instance, even if it stays open for days,
/// unless its client still waits for the first byte.
pub(super) const ESTABLISHED_AFTER: Duration = Duration::from_millis(500);

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Instance,
}

impl Side {
    pub(super) fn other(self) -> Side {
        match self {
            Side::Client => Side::Instance,
            Side::Instance => Side::Client,
        }
    }
}

/// The bytes of one connection, and the side that broke it.
pub(crate) struct Flow<'a> {
    state: &'a Arc<ConnectionState>,
    counters: &'a Counters,
    /// Counts a raw connection in the traffic summary.
    summarized: OnceLock<OpenConnection>,
    /// Indexed by the sending side.
    bytes: [AtomicU64; 2],
    first_to_end: OnceLock<Side>,
    broken: OnceLock<(Side, String)>,
    /// Why the instance has refused the connection, if that is how it broke.
    rejection: OnceLock<Rejection>,
    /// For a WebSocket, the frames of each side.
    frames: Option<Box<Mutex<[Frames; 2]>>>,
    /// The guard for the client's first bytes, and the port at which they arrive.
    browsers: Option<(&'a BrowserGuard, u16)>,
}

impl<'a> Flow<'a> {
    /// Begins to observe a connection.
    pub(crate) fn new(state: &'a Arc<ConnectionState>, counters: &'a Counters) -> Flow<'a> {
        Flow {
            state,
            counters,
            summarized: OnceLock::new(),
            bytes: Default::default(),
            first_to_end: OnceLock::new(),
            broken: OnceLock::new(),
            rejection: OnceLock::new(),
            frames: None,
            browsers: None,
        }
    }

    /// Makes the connection fail if a page of another site has opened it.
    pub(super) fn guard_against_pages(&mut self, guard: &'a BrowserGuard, port: u16) {
        self.browsers = Some((guard, port));
    }

    /// Counts the connection as one that the inbound port serves, and not as a call of this process.
    pub(super) fn count_as_served(&mut self, connection: OpenConnection) {
        self.summarized = connection.into();
    }

    /// Gives the traffic summary the cause for which a served connection has failed.
    pub(super) fn fail_served(&self, failure: Failure) {
        if let (Some(connection), Some(cause)) = (self.summarized.get(), failure.served_cause()) {
            connection.fail(cause);
        }
    }

    /// Declares that the connection is a WebSocket.
    pub(super) fn follow_frames(&mut self) {
        self.frames = Some(Box::default());
    }

    /// Returns whether the connection is a WebSocket.
    pub(super) fn is_websocket(&self) -> bool {
        self.frames.is_some()
    }

    pub(super) fn state(&self) -> &Arc<ConnectionState> {
        self.state
    }

    /// Records bytes that a side has sent, and returns how many of them to pass on: all, except
    /// after the last frame of a WebSocket.
    ///
    /// # Errors
    /// If they are the refusal of a port that requires mutual TLS, which the client would take for
    /// data of its own protocol, or the request of a web page.
    #[inline]
    pub(super) fn read(&self, from: Side, bytes: &[u8]) -> io::Result<usize> {
        let is_first_response = from == Side::Instance && self.bytes(from) == 0;
        if is_first_response && bytes.starts_with(Rejection::PLAINTEXT_ALERT) {
            return Err(self.record_error(from, io::Error::other(Rejection::Plaintext)));
        }

        if from == Side::Client
            && self.bytes(from) == 0
            && let Some((guard, port)) = self.browsers
            && let Err(refusal) = guard.check_bytes(bytes, port)
        {
            return Err(self.record_error(from, io::Error::other(browsers::explain(&refusal))));
        }

        // A message of a WebSocket needs no response, so only an incomplete one is in flight.
        let (passed, is_incomplete) = match &self.frames {
            None => (bytes.len(), from == Side::Client),
            Some(frames) => {
                let mut frames = frames.lock();
                let passed = frames[from as usize].advance(bytes);
                (passed, !frames.iter().all(Frames::is_between_frames))
            }
        };
        self.state.tunnel.set_awaits_more(is_incomplete);
        Ok(passed)
    }

    /// Passes on no further frame of a WebSocket, and resolves when the begun ones are written. Poll
    /// it in the task of the copying, and after it.
    pub(super) async fn finish_frames(&self) {
        if let Some(frames) = &self.frames {
            for side in &mut *frames.lock() {
                side.is_last = true;
            }
        }

        // Needs no waker: only the copying changes this.
        poll_fn(|_| {
            if self.state.tunnel.is_at_rest() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Counts bytes of a side that the other has taken.
    #[inline]
    pub(super) fn moved(&self, from: Side, length: usize) {
        let total = match from {
            Side::Client => &self.counters.bytes_out,
            Side::Instance => &self.counters.bytes_in,
        };
        total.fetch_add(length as u64, Relaxed);
        self.bytes[from as usize].fetch_add(length as u64, Relaxed);
        self.state.record_activity();
        if from == Side::Instance {
            self.state.tunnel.heard();
        }

        match (self.summarized.get(), from) {
            (Some(connection), Side::Client) => connection.sent(length),
            (Some(connection), Side::Instance) => connection.received(length),
            (None, _) => {}
        }
    }

    /// Returns how many bytes a side has sent.
    pub(super) fn bytes(&self, from: Side) -> u64 {
        self.bytes[from as usize].load(Relaxed)
    }

    /// Notes that the socket of a side has failed, and returns the error.
    #[cold]
    pub(super) fn record_error(&self, side: Side, error: io::Error) -> io::Error {
        self.broken.get_or_init(|| (side, error.to_string()));
        if side == Side::Instance
            && let Some(rejection) = Rejection::of(&error)
        {
            self.rejection.get_or_init(|| rejection);
        }
        error
    }

    /// Returns why the instance has refused the connection, if it has.
    pub(super) fn rejection(&self) -> Option<Rejection> {
        self.rejection.get().copied()
    }

    /// Returns why the connection is not a success. Many clients end with a reset, which only
    /// counts while they wait for their first byte.
    pub(super) fn failure(&self) -> Option<(Failure, &str)> {
        match self.broken.get()? {
            (Side::Instance, text) => {
                Some((self.rejection().map_or(Failure::Reset, Into::into), text))
            }
            (Side::Client, text) if self.is_client_waiting() => Some((Failure::Cancelled, text)),
            (Side::Client, _) => None,
        }
    }

    /// Runs the copying of the connection, and records its outcome for the instance. A connection
    /// may stay open for days, so the outcome is recorded as soon as it is clear.
    pub(crate) async fn watch(&self, picked: &mut PickGuard, copying: impl Future<Output = ()>) {
        self.summarized.get_or_init(|| picked.open_connection());

        let mut copying = pin!(copying);
        let is_open = tokio::select! {
            biased;
            () = &mut copying => false,
            () = self.until_outcome_is_clear() => true,
        };

        // In some protocols the server speaks first, so closing without a byte is silence too.
        let closed_without_data =
            self.first_to_end.get() == Some(&Side::Instance) && self.bytes(Side::Instance) == 0;
        if !self.is_reset_by_instance() {
            if self.is_client_waiting() || closed_without_data {
                picked.record_silence();
            } else {
                picked.record(Outcome::Success);
            }
        }

        if is_open {
            copying.await;
        }
        if self.is_reset_by_instance() {
            match self.rejection() {
                Some(rejection) => picked.record_rejection(rejection),
                None => picked.record_broken(),
            }
        }
    }

    /// Resolves when an open connection shows whether its instance responds. Poll it in the task of
    /// the copying, and after it.
    async fn until_outcome_is_clear(&self) {
        tokio::time::sleep(ESTABLISHED_AFTER).await;

        // Needs no waker: only the copying changes this, and it is polled first.
        poll_fn(|_| {
            if self.is_client_waiting() && self.first_to_end.get().is_none() {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;

        // An instance that hangs never closes its side, and a client may still read after it has
        // closed its own.
        if self.is_client_waiting() {
            tokio::time::sleep(ESTABLISHED_AFTER).await;
        }
    }

    fn is_reset_by_instance(&self) -> bool {
        matches!(self.broken.get(), Some((Side::Instance, _)))
    }

    /// Returns whether the client has sent bytes and received none.
    fn is_client_waiting(&self) -> bool {
        self.bytes(Side::Client) > 0 && self.bytes(Side::Instance) == 0
    }

    /// Notes that a side has sent all its bytes.
    pub(super) fn ended(&self, side: Side) {
        self.first_to_end.get_or_init(|| side);
    }

    /// Runs `work` to its end. Returns `None` if the connection gets `ShutdownSignal::Drop` first.
    pub(super) async fn run_until_aborted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            self.state.register(cx.waker());
            if self.state.signal() == ShutdownSignal::Drop {
                return Poll::Ready(None);
            }
            work.as_mut().poll(cx).map(Some)
        })
        .await
    }
}
