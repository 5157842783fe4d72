//! Lets the last instance of a service serve on while its drain waits for requests in flight.
//!
//! Its callers have nowhere else to go, and a request in flight may itself wait for one of them. But
//! new requests must not keep the drain from ending. So the gate holds them back for as long as that
//! brings the end nearer, and lets them in while it does not. Nothing shows which request another
//! waits for. But it mostly has another route, so a stalled drain holds only the routes that are
//! stuck. Used by the SDK's servers and by the sidecar's inbound port.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use http::{Method, Response, StatusCode};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::quiet_stream::time_to_end_streams;
use crate::net::is_subscription;

/// How often the requests in flight are counted.
const POLL: Duration = Duration::from_millis(20);
/// How long requests are held back while none in flight ends.
const STALL: Duration = Duration::from_secs(1);
/// How long they are let in before they are held back again.
const OPEN: Duration = Duration::from_secs(3);
/// The time for what is on its way: a refusal to a caller, or a caller's first bytes.
pub const IN_TRANSIT: Duration = Duration::from_millis(100);

/// The gate of one server. Clones are the same gate.
#[derive(Debug, Clone, Default)]
pub struct DrainGate(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Spares the requests before a drain the lock of `state`.
    is_in_use: AtomicBool,
    state: watch::Sender<State>,
    /// Each [`Newcomer`] has a clone.
    newcomers: Arc<()>,
    /// How many of them are expected to end by themselves, for each route that has any.
    finite: Mutex<HashMap<u64, usize>>,
}

#[derive(Debug, Clone, Default)]
enum State {
    #[default]
    Open,
    Holding,
    HoldingRoutes(HashSet<u64>),
    Closed,
}

/// A request that the gate has let in. Keep it until the end of the response.
#[derive(Debug)]
pub struct Newcomer {
    gate: DrainGate,
    _counted: Arc<()>,
    /// None if the response does not end by itself.
    finite_route: Option<u64>,
}

impl Newcomer {
    /// Notes the response to the request, which had this method.
    pub fn responded<B>(&mut self, method: &Method, response: &Response<B>) {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            || is_subscription(method, response.headers())
        {
            self.end_as_finite();
        }
    }

    fn end_as_finite(&mut self) {
        let mut finite = self.gate.0.finite.lock();
        if let Some(route) = self.finite_route.take()
            && let Some(count @ 2..) = finite.remove(&route)
        {
            finite.insert(route, count - 1);
        }
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.end_as_finite();
    }
}

impl DrainGate {
    /// Returns whether a request has to ask [`Self::admit`].
    #[inline]
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.0.is_in_use.load(Relaxed)
    }

    /// Waits while requests of the route with this hash are held back. Returns none if the request
    /// has to be refused.
    pub async fn admit(&self, route: u64) -> Option<Newcomer> {
        let mut states = self.0.state.subscribe();
        let decided = states.wait_for(|state| match state {
            State::Open | State::Closed => true,
            State::Holding => false,
            State::HoldingRoutes(held) => !held.contains(&route),
        });
        if matches!(*decided.await.ok()?, State::Closed) {
            return None;
        }

        *self.0.finite.lock().entry(route).or_default() += 1;
        Some(Newcomer {
            gate: self.clone(),
            _counted: Arc::clone(&self.0.newcomers),
            finite_route: Some(route),
        })
    }

    /// Serves on until nothing is `in_flight`, or the `time` of the drain is nearly over. Returns when
    /// the port should close.
    pub async fn serve_on(&self, time: Duration, in_flight: impl Fn() -> usize) {
        self.0.is_in_use.store(true, Relaxed);
        let patience = time.saturating_sub(time_to_end_streams(time) + IN_TRANSIT);
        let _in_time = timeout(patience, self.until_idle(time / 2, &in_flight)).await;

        // A request that meets the closing port is reset, and its caller cannot tell whether it has
        // arrived. One refusal keeps a caller away.
        self.0.state.send_replace(State::Closed);
        sleep(IN_TRANSIT).await;
    }

    async fn until_idle(&self, half_time: Duration, in_flight: &impl Fn() -> usize) {
        let began = Instant::now();
        self.hold_while(State::Holding, in_flight, || true).await;
        if in_flight() > 0 {
            tracing::info!(
                in_flight = in_flight(),
                "the last instance serves on while its drain waits"
            );
        }

        while in_flight() > 0 {
            self.0.state.send_replace(State::Open);
            let opened = Instant::now();
            while opened.elapsed() < OPEN {
                sleep(POLL).await;
                if in_flight() == 0 {
                    return;
                }
            }

            let has_time = || began.elapsed() < half_time;
            self.hold_newcomers(in_flight, has_time).await;

            // New requests have turned out to be slow, so further ones might not end in time.
            if self.has_finite(|_| true) && !has_time() {
                return;
            }
        }
    }

    /// Holds requests back until those that the gate has let in have ended, or nothing brings that
    /// nearer.
    async fn hold_newcomers(&self, in_flight: &impl Fn() -> usize, has_time: impl Fn() -> bool) {
        // Holding back new requests does nothing about those from before.
        let are_all_new = || in_flight() < Arc::strong_count(&self.0.newcomers);
        let helps = || self.has_finite(|_| true) || are_all_new();

        let mut stuck = HashSet::new();
        loop {
            self.hold_while(State::Holding, in_flight, helps).await;

            let known = stuck.len();
            stuck.extend(self.0.finite.lock().keys());
            if stuck.len() == known || !has_time() {
                return;
            }

            let has_stuck = || self.has_finite(|route| stuck.contains(route));
            self.hold_while(State::HoldingRoutes(stuck.clone()), in_flight, has_stuck)
                .await;
        }
    }

    fn has_finite(&self, on_route: impl Fn(&u64) -> bool) -> bool {
        self.0.finite.lock().keys().any(on_route)
    }

    /// Keeps the gate in `state` while that `helps`, and the requests in flight keep ending.
    async fn hold_while(
        &self,
        state: State,
        in_flight: &impl Fn() -> usize,
        helps: impl Fn() -> bool,
    ) {
        self.0.state.send_replace(state);

        let mut fewest = usize::MAX;
        let mut fewest_since = Instant::now();
        while fewest > 0 && fewest_since.elapsed() < STALL && helps() {
            sleep(POLL).await;
            let count = in_flight();
            if count < fewest {
                fewest = count;
                fewest_since = Instant::now();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::InFlight;
    use super::*;

    const DRAIN: Duration = Duration::from_secs(30);

    /// What a drain has done to the requests that arrived meanwhile.
    #[derive(Debug)]
    struct Course {
        took: Duration,
        longest_hold: Duration,
    }

    /// Drains a server with one request that lasts `old_s`, while others of `new_ms` arrive.
    async fn drain(old_s: u64, new_ms: u64, every_ms: u64) -> Course {
        let gate = DrainGate::default();
        let flight = InFlight::default();
        let longest_hold = Arc::new(Mutex::new(Duration::ZERO));

        let old = flight.enter();
        tokio::spawn(async move {
            sleep(Duration::from_secs(old_s)).await;
            drop(old);
        });
        let request = |gate: DrainGate, flight: InFlight| async move {
            let arrived = Instant::now();
            let _newcomer = gate.admit(0).await?;
            let held = arrived.elapsed();
            let _counted = flight.enter();
            sleep(Duration::from_millis(new_ms)).await;
            Some(held)
        };
        let load = async {
            loop {
                let request = request(gate.clone(), flight.clone());
                let longest_hold = Arc::clone(&longest_hold);
                tokio::spawn(async move {
                    let held = request.await.unwrap_or_default();
                    let mut longest = longest_hold.lock();
                    *longest = held.max(*longest);
                });
                sleep(Duration::from_millis(every_ms)).await;
            }
        };

        let began = Instant::now();
        tokio::select! {
            biased;
            () = gate.serve_on(DRAIN, || flight.count()) => {}
            () = load => {}
        }
        flight.idle().await;
        Course {
            took: began.elapsed(),
            longest_hold: *longest_hold.lock(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quick_requests_are_served_for_as_long_as_a_slow_one_lasts() {
        let course = drain(20, 50, 10).await;
        assert!(course.longest_hold < STALL + IN_TRANSIT, "{course:?}");
        assert!((20..24).contains(&course.took.as_secs()), "{course:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_requests_that_overlap_all_end_in_time() {
        for (new_ms, every_ms) in [(3_000, 100), (10_000, 100), (10_000, 2_000)] {
            let course = drain(2, new_ms, every_ms).await;
            assert!(course.took < DRAIN, "{new_ms} {every_ms}: {course:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_server_lets_no_further_request_in() {
        let course = drain(0, 10_000, 10).await;
        assert!(course.took < STALL, "{course:?}");
    }
}
