//! Lets the last instance of a service serve on while its drain waits for requests in flight.
//!
//! Its callers have nowhere else to go, and a request in flight may itself wait for one of them. But
//! new requests must not keep the drain from ending. So once only those are left, the gate holds
//! further ones back. Nothing shows which request another waits for. But it mostly has another route,
//! so after a moment the gate holds only the routes that are stuck. Used by the SDK's servers and by
//! the sidecar's inbound port.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use http::{Method, Response, StatusCode};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::quiet_stream::time_to_end_streams;
use crate::net::is_subscription;

/// How often the requests in flight are counted.
const POLL: Duration = Duration::from_millis(20);
/// How long the requests of all routes are held back at a time.
const STALL: Duration = Duration::from_secs(1);
/// How long a stuck route is held back while none of its requests ends. Also the least time for which
/// all are let in between two tries to end the drain.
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
    next_number: AtomicU64,
    /// The requests that were let in and have not ended, by their numbers.
    admitted: Mutex<HashMap<u64, Admitted>>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Holding,
    HoldingRoutes(HashSet<u64>),
    Closed,
}

#[derive(Debug)]
struct Admitted {
    route: u64,
    since: Instant,
    /// Whether its response does not end by itself.
    is_stream: bool,
    /// Whether it has outlasted a try to end the drain. The next try waits for its end.
    has_outlasted: bool,
}

/// A request that the gate has let in. Keep it until the end of the response.
#[derive(Debug)]
pub struct Newcomer {
    gate: DrainGate,
    number: u64,
}

impl Newcomer {
    /// Notes the response to the request, which had this method.
    pub fn responded<B>(&mut self, method: &Method, response: &Response<B>) {
        if let Some(request) = self.gate.0.admitted.lock().get_mut(&self.number) {
            request.is_stream = response.status() == StatusCode::SWITCHING_PROTOCOLS
                || is_subscription(method, response.headers());
        }
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.gate.0.admitted.lock().remove(&self.number);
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
            State::Holding => false,
            State::HoldingRoutes(held) => !held.contains(&route),
            State::Closed => true,
        });
        if matches!(*decided.await.ok()?, State::Closed) {
            return None;
        }

        let number = self.0.next_number.fetch_add(1, Relaxed);
        let request = Admitted {
            route,
            since: Instant::now(),
            is_stream: false,
            has_outlasted: false,
        };
        self.0.admitted.lock().insert(number, request);
        Some(Newcomer {
            gate: self.clone(),
            number,
        })
    }

    /// Serves on until nothing is `in_flight`, or the `time` of the drain is nearly over. Returns when
    /// the port should close.
    pub async fn serve_on(&self, time: Duration, in_flight: &(dyn Fn() -> usize + Sync)) {
        self.0.is_in_use.store(true, Relaxed);

        let closes_at =
            Instant::now() + time.saturating_sub(time_to_end_streams(time) + IN_TRANSIT);
        let mut wait = DrainWait {
            shared: &self.0,
            in_flight,
            closes_at,
            longest: HashMap::new(),
        };
        let _in_time = timeout_at(closes_at, wait.until_idle()).await;

        // A request that meets the closing port is reset, and its caller cannot tell whether it has
        // arrived. One refusal keeps a caller away.
        self.0.state.send_replace(State::Closed);
        sleep(IN_TRANSIT).await;
    }
}

impl Shared {
    fn count(&self, is_counted: impl Fn(&Admitted) -> bool) -> usize {
        let admitted = self.admitted.lock();
        admitted.values().filter(|it| is_counted(it)).count()
    }
}

/// Opens and shuts a gate until its server is idle.
struct DrainWait<'a> {
    shared: &'a Shared,
    /// Also counts the requests from before the drain, which the gate has not seen.
    in_flight: &'a (dyn Fn() -> usize + Sync),
    closes_at: Instant,
    /// The longest time that a request of each route has taken.
    longest: HashMap<u64, Duration>,
}

impl DrainWait<'_> {
    async fn until_idle(&mut self) {
        self.hold_all().await;
        if (self.in_flight)() > 0 {
            tracing::info!(
                in_flight = (self.in_flight)(),
                "the last instance serves on while its drain waits"
            );
        }

        while (self.in_flight)() > 0 {
            self.let_all_in().await;

            // Holding back new requests does nothing about those from before.
            let in_flight = (self.in_flight)();
            if in_flight > 0 && in_flight <= self.shared.count(|it| !it.has_outlasted) {
                self.try_to_end().await;
            }
        }
    }

    /// Holds requests back until those in flight have ended, or that turns out not to help.
    async fn try_to_end(&mut self) {
        let shared = self.shared;
        let mut stuck = HashSet::new();
        loop {
            self.hold_all().await;

            let known = stuck.len();
            stuck.extend(shared.admitted.lock().values().map(|it| it.route));
            if stuck.len() == known || !self.hold_routes(&stuck).await {
                break;
            }
        }

        for request in shared.admitted.lock().values_mut() {
            request.has_outlasted = stuck.contains(&request.route);
        }
    }

    async fn hold_all(&mut self) {
        self.shared.state.send_replace(State::Holding);

        let until = Instant::now() + STALL;
        loop {
            sleep(POLL).await;
            self.note_durations();
            if (self.in_flight)() == 0 || Instant::now() >= until {
                return;
            }
        }
    }

    async fn let_all_in(&mut self) {
        let until = Instant::now() + OPEN;
        loop {
            self.let_in_all_but(&HashSet::new()).await;
            if (self.in_flight)() == 0 || Instant::now() >= until {
                return;
            }
        }
    }

    /// Holds some routes back while their requests keep ending. Returns whether all have ended.
    async fn hold_routes(&mut self, routes: &HashSet<u64>) -> bool {
        let mut fewest = usize::MAX;
        let mut fewest_since = Instant::now();
        while fewest > 0 && fewest_since.elapsed() < OPEN {
            self.let_in_all_but(routes).await;

            let count = self.shared.count(|it| routes.contains(&it.route));
            if count < fewest {
                fewest = count;
                fewest_since = Instant::now();
            }
        }
        fewest == 0
    }

    /// For one poll, lets in the requests of other routes, if they are likely to end in time.
    async fn let_in_all_but(&mut self, routes: &HashSet<u64>) {
        let time_left = self.closes_at.saturating_duration_since(Instant::now());
        let too_slow = (self.longest.iter())
            .filter(|(_, longest)| **longest + **longest / 4 >= time_left)
            .map(|(route, _)| route);
        let held = routes.iter().chain(too_slow).copied().collect();
        self.shared.state.send_replace(State::HoldingRoutes(held));

        sleep(POLL).await;
        self.note_durations();
    }

    fn note_durations(&mut self) {
        let now = Instant::now();
        let admitted = self.shared.admitted.lock();
        for request in admitted.values().filter(|it| !it.is_stream) {
            let longest = self.longest.entry(request.route).or_default();
            *longest = (now - request.since).max(*longest);
        }
    }
}

#[cfg(test)]
#[path = "drain_gate_tests.rs"]
mod tests;
