//! The state of client connections: requests in flight, idle time, and the signal to close.
//!
//! There is no timer for each connection or request. Each worker checks its connections once a
//! second (`ConnectionTracker::sweep`) and wakes only those that must close or can rest. Used by
//! `listeners` and `forward`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

use super::interim::Interim;
use super::limits::{Limit, ReachedLimits};
use super::tunnel_state::TunnelState;

/// Tells a connection whether to close.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum ShutdownSignal {
    /// Continue.
    Run = 0,
    /// Finish the requests in flight and accept no new ones.
    Finish = 1,
    /// Close immediately.
    Drop = 2,
}

/// The state that a connection shares with the tracker and with its requests.
#[derive(Debug, Default)]
pub(crate) struct ConnectionState {
    signal: AtomicU8,
    waker: AtomicWaker,
    /// Requests whose responses have not been sent completely.
    busy: AtomicU32,
    /// Changes with every activity that resets the idle time.
    activity: AtomicU32,
    /// Bytes arrived while no request was in flight: a request head has begun.
    head: AtomicBool,
    /// The client has sent anything at all.
    has_received: AtomicBool,
    /// Request bodies that have not been read to their end. After an early response, one may
    /// outlast the next head.
    uploads: AtomicU32,
    /// The latest HTTP/1 request has its response head.
    responding: AtomicBool,
    /// The client does not read what it is sent.
    blocked: AtomicBool,
    /// hyper or TLS may have bytes for the client that the socket has not taken.
    has_output: AtomicBool,
    /// A sweep has found the connection quiet, so it should give back its buffers.
    should_rest: AtomicBool,
    /// Whether the task of the connection is woken by the next signal.
    registered: AtomicBool,
    /// When the connection was opened, or its client last took bytes.
    used_at: Mutex<Option<Instant>>,
    /// Its place is needed for a new connection.
    evicted: AtomicBool,
    /// Whether a response is under way whose end only the close of the connection will show.
    is_unframed: AtomicBool,
    /// The 1xx responses for the client.
    pub(crate) interim: Interim,
    /// What is in flight, if the connection is a tunnel.
    pub(crate) tunnel: TunnelState,
}

impl ConnectionState {
    /// The current signal.
    #[inline]
    pub(crate) fn signal(&self) -> ShutdownSignal {
        match self.signal.load(Ordering::Relaxed) {
            0 => ShutdownSignal::Run,
            1 => ShutdownSignal::Finish,
            _ => ShutdownSignal::Drop,
        }
    }

    /// Wakes the calling task when the signal changes. A wake-up ends the registration.
    pub(crate) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
        self.registered.store(true, Ordering::Relaxed);
    }

    /// The current signal. The calling task is woken when it changes.
    #[inline]
    pub(crate) fn poll_signal(&self, cx: &Context<'_>) -> ShutdownSignal {
        // A task keeps its waker, so it registers only after a wake-up.
        if !self.registered.load(Ordering::Relaxed) || self.signal() != ShutdownSignal::Run {
            self.register(cx.waker());
        }
        self.signal()
    }

    /// Wakes the task of the connection.
    pub(crate) fn wake(&self) {
        self.registered.store(false, Ordering::Relaxed);
        self.waker.wake();
    }

    /// Records an attempt to write to the client, and whether it took the bytes.
    #[inline]
    pub(crate) fn record_write(&self, is_taken: bool) {
        if is_taken {
            *self.used_at.lock() = Some(Instant::now());
        }

        let is_blocked = !is_taken;
        if self.blocked.load(Ordering::Relaxed) != is_blocked {
            self.blocked.store(is_blocked, Ordering::Relaxed);
            self.record_activity();
        }
    }

    /// Records whether anything is left to send to the client.
    #[inline]
    pub(super) fn record_output(&self, has_output: bool) {
        self.has_output.store(has_output, Ordering::Relaxed);
    }

    /// Returns whether a sweep has asked the connection to rest. It asks once for each quiet time.
    #[inline]
    pub(crate) fn take_rest_request(&self) -> bool {
        self.should_rest.load(Ordering::Relaxed) && self.should_rest.swap(false, Ordering::Relaxed)
    }

    /// Returns whether the connection only waits for its next request.
    pub(crate) fn is_between_requests(&self) -> bool {
        self.is_idle()
            && !self.head.load(Ordering::Relaxed)
            && !self.has_output.load(Ordering::Relaxed)
            && self.signal() == ShutdownSignal::Run
    }

    /// Records activity, such as bytes in a tunnel.
    #[inline]
    pub(crate) fn record_activity(&self) {
        self.activity.store(
            self.activity.load(Ordering::Relaxed).wrapping_add(1),
            Ordering::Relaxed,
        );
    }

    /// Records received bytes.
    #[inline]
    pub(crate) fn received(&self) {
        self.has_received.store(true, Ordering::Relaxed);
        self.expect_head();
    }

    /// Starts the time for a request head, unless a request is in flight.
    #[inline]
    pub(crate) fn expect_head(&self) {
        if self.busy.load(Ordering::Relaxed) == 0 {
            self.head.store(true, Ordering::Relaxed);
        }
    }

    /// Records the head of an HTTP/1 request.
    #[inline]
    pub(crate) fn begin_request(&self) {
        self.responding.store(false, Ordering::Relaxed);
    }

    /// Records that the response head is about to be written.
    #[inline]
    pub(crate) fn begin_response(&self) {
        self.responding.store(true, Ordering::Relaxed);
    }

    /// Returns whether the latest request has its response head.
    pub(crate) fn is_responding(&self) -> bool {
        self.responding.load(Ordering::Relaxed)
    }

    /// Returns whether the client has sent a whole request and not yet received the whole response.
    #[inline]
    pub(crate) fn is_waiting(&self) -> bool {
        !self.is_idle() && self.uploads.load(Ordering::Relaxed) == 0
    }

    /// Returns whether no request is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.busy.load(Ordering::Relaxed) == 0
    }

    /// Returns since when the connection has had nothing to do; none if it is in use or closing.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let is_unused = self.is_idle()
            && !self.blocked.load(Ordering::Relaxed)
            && self.signal() == ShutdownSignal::Run;
        self.used_at.lock().filter(|_| is_unused)
    }

    /// Closes the connection at once, or after a request that has just arrived.
    pub(super) fn evict(&self) {
        self.evicted.store(true, Ordering::Relaxed);
        self.send(ShutdownSignal::Finish);
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.evicted.load(Ordering::Relaxed)
    }

    /// Returns whether a close would now make a response look whole that is not.
    #[inline]
    pub(super) fn is_unframed(&self) -> bool {
        self.is_unframed.load(Ordering::Relaxed)
    }

    /// Returns a number that changes with every activity.
    pub(crate) fn activity(&self) -> u32 {
        self.activity.load(Ordering::Relaxed)
    }

    /// Signals the connection.
    pub(crate) fn send(&self, signal: ShutdownSignal) {
        self.signal.fetch_max(signal as u8, Ordering::Relaxed);
        self.wake();
    }
}

/// Counts one request as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestGuard(Arc<ConnectionState>);

impl RequestGuard {
    /// Starts a request.
    #[inline]
    pub(crate) fn new(state: &Arc<ConnectionState>) -> RequestGuard {
        state.busy.fetch_add(1, Ordering::Relaxed);
        state.head.store(false, Ordering::Relaxed);
        state.record_activity();
        RequestGuard(Arc::clone(state))
    }

    /// Returns whether writes to the client are blocked.
    #[inline]
    pub(crate) fn is_blocked(&self) -> bool {
        self.0.blocked.load(Ordering::Relaxed)
    }

    /// States whether the response is unfinished, and only the close of the connection will end it.
    pub(crate) fn set_unframed(&self, is_unframed: bool) {
        self.0.is_unframed.store(is_unframed, Ordering::Relaxed);
    }
}

impl Drop for RequestGuard {
    #[inline]
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::Relaxed);
        self.0.record_activity();
    }
}

/// Counts the body of an HTTP/1 request until it is dropped, after which the connection watches
/// whether its client leaves.
#[derive(Debug)]
pub(crate) struct UploadGuard(Arc<ConnectionState>);

impl UploadGuard {
    pub(crate) fn new(state: &Arc<ConnectionState>) -> UploadGuard {
        state.uploads.fetch_add(1, Ordering::Relaxed);
        UploadGuard(Arc::clone(state))
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.0.uploads.fetch_sub(1, Ordering::Relaxed);
        self.0.wake();
    }
}

/// How the time limits apply to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionKind {
    /// HTTP/1: a request head must be complete in time.
    Http1,
    /// HTTP/2: only the idle time is limited.
    Http2,
    /// A TCP connection or tunnel, whose time limits are those of its upstream.
    Tunnel,
}

/// The connections of one worker.
#[derive(Debug)]
pub(crate) struct ConnectionTracker {
    rows: Mutex<Vec<Row>>,
    /// The signal for new connections.
    signal: AtomicU8,
    /// Another process has taken the ports.
    replaced: AtomicBool,
    /// The time limit for a request head.
    head_sweeps_max: u32,
    /// The time limit for an idle connection.
    quiet_sweeps_max: u32,
}

/// One connection, as the last sweep saw it.
#[derive(Debug)]
struct Row {
    state: Arc<ConnectionState>,
    kind: ConnectionKind,
    activity: u32,
    /// Sweeps since the last activity.
    quiet_sweeps: u32,
    /// Sweeps since an incomplete request head began.
    head_sweeps: u32,
}

/// Time between two sweeps, the unit of all time limits here.
pub(crate) const SWEEP: Duration = Duration::from_secs(1);

/// Sweeps without a request after which a shutdown closes a connection whose client ignores it.
const SILENT_MAX: u32 = 5;

/// Converts a time limit to a number of sweeps, at least one.
fn sweeps(time: Duration) -> u32 {
    u32::try_from(time.as_secs().max(1)).unwrap_or(u32::MAX)
}

impl ConnectionTracker {
    /// Creates a tracker with the time limits of its connections.
    pub(crate) fn new(request_header: Duration, idle: Duration) -> ConnectionTracker {
        ConnectionTracker {
            rows: Mutex::new(Vec::new()),
            signal: AtomicU8::new(ShutdownSignal::Run as u8),
            replaced: AtomicBool::new(false),
            head_sweeps_max: sweeps(request_header),
            quiet_sweeps_max: sweeps(idle),
        }
    }

    /// Adds a connection. It is removed once its state is not referenced elsewhere.
    pub(crate) fn add(&self, kind: ConnectionKind) -> Arc<ConnectionState> {
        let state = Arc::new(ConnectionState {
            used_at: Mutex::new(Some(Instant::now())),
            ..ConnectionState::default()
        });
        let mut rows = self.rows.lock();

        // The signal is read under the lock, so that a concurrent `send` cannot miss this row.
        let needs_goaway = self.replaced.load(Ordering::Relaxed) && kind == ConnectionKind::Http2;
        let mut signal = self.signal.load(Ordering::Relaxed);
        if needs_goaway {
            signal = signal.max(ShutdownSignal::Finish as u8);
        }
        state.signal.store(signal, Ordering::Relaxed);

        rows.push(Row {
            state: Arc::clone(&state),
            kind,
            activity: 0,
            quiet_sweeps: 0,
            head_sweeps: 0,
        });
        state
    }

    /// Checks every connection: removes closed ones, and signals those that were idle or sent an
    /// incomplete request head for too long.
    pub(crate) fn sweep(&self, reached: &ReachedLimits) {
        let is_closing = self.signal.load(Ordering::Relaxed) != ShutdownSignal::Run as u8;
        self.rows.lock().retain_mut(|row| {
            // Only the tracker holds the state: the connection has ended.
            if Arc::strong_count(&row.state) == 1 {
                return false;
            }
            self.enforce_time_limits(row, is_closing, reached);
            true
        });
    }

    /// Counts one sweep for an open connection, and signals it if it has exceeded a time limit.
    /// `is_closing` is true during a shutdown.
    fn enforce_time_limits(&self, row: &mut Row, is_closing: bool, reached: &ReachedLimits) {
        let activity = row.state.activity();
        let was_active = activity != row.activity;
        row.activity = activity;

        // A request in flight has its own time limits, except while its client reads nothing.
        let is_busy = !row.state.is_idle();
        let is_blocked = row.state.blocked.load(Ordering::Relaxed);
        let has_own_limits = row.kind == ConnectionKind::Tunnel || (is_busy && !is_blocked);
        if was_active || has_own_limits {
            row.quiet_sweeps = 0;
            row.head_sweeps = 0;
            return;
        }

        row.quiet_sweeps += 1;
        if row.kind == ConnectionKind::Http1 && row.quiet_sweeps == 1 {
            row.state.should_rest.store(true, Ordering::Relaxed);
            row.state.wake();
        }

        let is_in_head =
            row.kind == ConnectionKind::Http1 && row.state.head.load(Ordering::Relaxed);
        row.head_sweeps = if is_in_head { row.head_sweeps + 1 } else { 0 };

        // An idle connection gets one more sweep, in which it can close gracefully.
        let drop_after = self.quiet_sweeps_max.saturating_add(u32::from(!is_busy));
        let is_head_late = row.head_sweeps > self.head_sweeps_max;
        let ignores_shutdown = is_closing && row.quiet_sweeps > SILENT_MAX && !is_blocked;
        // A browser opens connections that it never uses, which is no reason for a warning.
        if is_head_late
            && row.state.has_received.load(Ordering::Relaxed)
            && row.state.signal() != ShutdownSignal::Drop
        {
            reached.record(Limit::HeadTime);
        }
        if is_head_late || row.quiet_sweeps > drop_after || ignores_shutdown {
            row.state.send(ShutdownSignal::Drop);
        } else if row.quiet_sweeps > self.quiet_sweeps_max {
            // A request that arrives at this moment is still served.
            row.state.send(ShutdownSignal::Finish);
        }
    }

    /// Lets connections end when their clients expect it: HTTP/2 sends GOAWAY. An HTTP/1 connection
    /// ends with its next response, because a client may be sending a request on it at any time.
    pub(crate) fn finish_when_used(&self) {
        self.replaced.store(true, Ordering::Relaxed);
        self.finish_http2();
    }

    /// Sends GOAWAY on the open HTTP/2 connections.
    pub(crate) fn finish_http2(&self) {
        for row in self.rows.lock().iter() {
            if row.kind == ConnectionKind::Http2 {
                row.state.send(ShutdownSignal::Finish);
            }
        }
    }

    /// Signals every connection, including future ones.
    pub(crate) fn send(&self, signal: ShutdownSignal) {
        let mut rows = self.rows.lock();
        self.signal.fetch_max(signal as u8, Ordering::Relaxed);
        for row in rows.iter_mut() {
            // Every client gets a whole sweep to react.
            row.quiet_sweeps = row.quiet_sweeps.min(SILENT_MAX - 1);
            row.state.send(signal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracker() -> ConnectionTracker {
        ConnectionTracker::new(Duration::from_secs(2), Duration::from_secs(5))
    }

    #[test]
    fn the_late_end_of_an_upload_does_not_end_the_next() {
        let state = tracker().add(ConnectionKind::Http1);
        let _busy = RequestGuard::new(&state);
        let first = UploadGuard::new(&state);
        let second = UploadGuard::new(&state);
        drop(first);
        assert!(!state.is_waiting());
        drop(second);
        assert!(state.is_waiting());
    }

    #[test]
    fn an_idle_connection_is_drained_then_closed() {
        let tracker = tracker();
        let state = tracker.add(ConnectionKind::Http1);
        let orders: Vec<ShutdownSignal> = (0..7)
            .map(|_| {
                tracker.sweep(&ReachedLimits::default());
                state.signal()
            })
            .collect();
        assert_eq!(orders[..5], [ShutdownSignal::Run; 5]);
        assert_eq!(orders[5..], [ShutdownSignal::Finish, ShutdownSignal::Drop]);
    }

    #[test]
    fn a_connection_is_asked_to_rest_once_for_each_quiet_time() {
        let tracker = tracker();
        let state = tracker.add(ConnectionKind::Http1);
        let is_asked = || {
            tracker.sweep(&ReachedLimits::default());
            state.take_rest_request()
        };

        for _ in 0..2 {
            let busy = RequestGuard::new(&state);
            assert_eq!([is_asked(), is_asked()], [false, false]);
            drop(busy);
            assert_eq!([is_asked(), is_asked(), is_asked()], [false, true, false]);
        }
    }

    #[test]
    fn a_connection_with_a_request_in_flight_stays_open() {
        let tracker = tracker();
        let state = tracker.add(ConnectionKind::Http1);
        let busy = RequestGuard::new(&state);
        for _ in 0..100 {
            tracker.sweep(&ReachedLimits::default());
        }
        assert_eq!(state.signal(), ShutdownSignal::Run);
        drop(busy);
        for _ in 0..5 {
            tracker.sweep(&ReachedLimits::default());
        }
        assert_eq!(
            state.signal(),
            ShutdownSignal::Run,
            "idle time starts when the response has been sent"
        );
    }

    #[test]
    fn a_client_that_does_not_read_its_answer_is_disconnected() {
        let tracker = tracker();
        let state = tracker.add(ConnectionKind::Http1);
        let _busy = RequestGuard::new(&state);
        for _ in 0..20 {
            state.record_write(false);
            state.record_write(true);
            state.record_write(false);
            tracker.sweep(&ReachedLimits::default());
        }
        assert_eq!(state.signal(), ShutdownSignal::Run, "it reads slowly");
        for _ in 0..6 {
            tracker.sweep(&ReachedLimits::default());
        }
        assert_eq!(state.signal(), ShutdownSignal::Drop);
    }

    #[test]
    fn an_incomplete_request_head_closes_the_connection() {
        let tracker = tracker();
        let slow = tracker.add(ConnectionKind::Http1);
        let other = tracker.add(ConnectionKind::Http2);
        slow.received();
        other.received();
        for _ in 0..3 {
            tracker.sweep(&ReachedLimits::default());
        }
        assert_eq!(
            (slow.signal(), other.signal()),
            (ShutdownSignal::Drop, ShutdownSignal::Run)
        );
    }

    #[test]
    fn a_shutdown_waits_for_requests_but_not_for_silent_clients() {
        let tracker = ConnectionTracker::new(Duration::from_secs(30), Duration::from_secs(600));
        let silent = tracker.add(ConnectionKind::Http2);
        let waiting = tracker.add(ConnectionKind::Http2);
        let _busy = RequestGuard::new(&waiting);
        for _ in 0..60 {
            tracker.sweep(&ReachedLimits::default());
        }
        tracker.send(ShutdownSignal::Finish);
        tracker.sweep(&ReachedLimits::default());
        assert_eq!(silent.signal(), ShutdownSignal::Finish);
        tracker.sweep(&ReachedLimits::default());
        assert_eq!(
            (silent.signal(), waiting.signal()),
            (ShutdownSignal::Drop, ShutdownSignal::Finish)
        );
    }

    #[test]
    fn a_signal_reaches_later_connections() {
        let tracker = tracker();
        let before = tracker.add(ConnectionKind::Http1);
        tracker.send(ShutdownSignal::Finish);
        let after = tracker.add(ConnectionKind::Http1);
        assert_eq!(
            (before.signal(), after.signal()),
            (ShutdownSignal::Finish, ShutdownSignal::Finish)
        );
    }

    #[test]
    fn activity_resets_idle_time_and_closed_connections_are_removed() {
        let tracker = tracker();
        let state = tracker.add(ConnectionKind::Http2);
        for _ in 0..100 {
            state.record_activity();
            tracker.sweep(&ReachedLimits::default());
        }
        assert_eq!(state.signal(), ShutdownSignal::Run);
        drop(state);
        tracker.sweep(&ReachedLimits::default());
        assert!(tracker.rows.lock().is_empty());
    }
}
