//! A coarse clock that costs one relaxed load to read: milliseconds since the process first used
//! it.
//!
//! A pick uses it to see whether an ejection is over; reading `Instant::now` there would cost more
//! than the whole pick. A thread updates it while an endpoint is ejected, and is parked otherwise.
//! It is not a tokio task: a balancer may outlive the runtime it was built on, be shared by several
//! or used without one, and a runtime blocked by the application would stop time exactly when calls
//! fail. Rare decisions (a failure, a trial request) read the exact time themselves and update the
//! clock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const MICROS_PER_MS: u64 = 1000;
/// Clocks start at one millisecond, so that 0 can mean "never".
const START_US: u64 = MICROS_PER_MS;
/// The interval at which the thread updates the clock.
const TICK: Duration = Duration::from_millis(5);

static STARTED: OnceLock<Instant> = OnceLock::new();
/// The coarse time of the process.
static LAST_TICK_MS: AtomicU64 = AtomicU64::new(1);
/// Until when the thread keeps ticking.
static NEEDED_UNTIL_MS: AtomicU64 = AtomicU64::new(0);
static TICKER: OnceLock<Option<Thread>> = OnceLock::new();

/// A coarse clock in milliseconds that is cheap to read: that of the process, or one that tests
/// control.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    simulated: Option<Simulated>,
}

#[derive(Clone, Debug)]
enum Simulated {
    /// In microseconds.
    Manual(Arc<AtomicU64>),
    #[cfg(feature = "testing")]
    Following {
        now: fn() -> Instant,
        started: Instant,
    },
}

impl Simulated {
    fn micros(&self) -> u64 {
        match self {
            Self::Manual(micros) => micros.load(Relaxed),
            #[cfg(feature = "testing")]
            Self::Following { now, started } => {
                micros(now().saturating_duration_since(*started)) + START_US
            }
        }
    }
}

impl Clock {
    /// The time of day at which a manual clock starts, in seconds since 1970.
    pub const MANUAL_EPOCH: u64 = 1_700_000_000;

    /// Returns the clock of this process.
    #[must_use]
    pub fn process() -> Self {
        Self::default()
    }

    /// Returns a clock that moves only by [`Clock::advance`]; clones share it.
    #[must_use]
    pub fn manual() -> Self {
        Self {
            simulated: Some(Simulated::Manual(Arc::new(AtomicU64::new(START_US)))),
        }
    }

    /// Returns a clock that follows another source of time, such as a runtime whose time is paused.
    #[cfg(feature = "testing")]
    pub(crate) fn following(now: fn() -> Instant) -> Self {
        Self {
            simulated: Some(Simulated::Following {
                now,
                started: now(),
            }),
        }
    }

    /// Advances a manual clock; has no effect on other clocks.
    pub fn advance(&self, by: Duration) {
        if let Some(Simulated::Manual(manual)) = &self.simulated {
            manual.fetch_add(micros(by), Relaxed);
        }
    }

    /// Reads the last tick: never ahead of the exact time, and at most about 10 ms behind it while
    /// an endpoint is ejected.
    #[inline]
    #[must_use]
    pub fn coarse(&self) -> u64 {
        match &self.simulated {
            None => LAST_TICK_MS.load(Relaxed),
            Some(simulated) => simulated.micros() / MICROS_PER_MS,
        }
    }

    /// Reads the exact time, and ticks.
    #[must_use]
    pub fn exact(&self) -> u64 {
        match &self.simulated {
            None => tick(),
            Some(simulated) => simulated.micros() / MICROS_PER_MS,
        }
    }

    /// Reads the exact time in microseconds, on the same scale, for the duration of calls. Ticks
    /// once a millisecond, so that the coarse clock advances wherever calls are made.
    #[inline]
    #[must_use]
    pub fn micros(&self) -> u64 {
        match &self.simulated {
            None => {
                let now_us = micros(STARTED.get_or_init(Instant::now).elapsed()) + START_US;
                let now_ms = now_us / MICROS_PER_MS;
                if now_ms > LAST_TICK_MS.load(Relaxed) {
                    LAST_TICK_MS.fetch_max(now_ms, Relaxed);
                }
                now_us
            }
            Some(simulated) => simulated.micros(),
        }
    }

    /// Reads the time of day, in milliseconds since 1970. May step back and differ between
    /// machines: fit for ages of minutes, not for order, and too slow for a pick.
    #[must_use]
    pub fn wall(&self) -> u64 {
        match &self.simulated {
            Some(Simulated::Manual(manual)) => {
                let elapsed_ms = (manual.load(Relaxed) - START_US) / MICROS_PER_MS;
                Self::MANUAL_EPOCH * 1000 + elapsed_ms
            }
            _ => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, millis),
        }
    }

    /// Keeps the coarse clock ticking until it reads `until_ms`.
    pub(crate) fn keep_until(&self, until_ms: u64) {
        if self.simulated.is_some() {
            return;
        }

        NEEDED_UNTIL_MS.fetch_max(until_ms, SeqCst);
        if let Some(ticker) = TICKER.get_or_init(spawn_ticker) {
            ticker.unpark();
        }
    }
}

/// Converts to whole milliseconds, saturating.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts to whole microseconds, saturating.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Sets the coarse clock of the process to the exact time, and returns it in milliseconds.
fn tick() -> u64 {
    let now_ms = millis(STARTED.get_or_init(Instant::now).elapsed()) + 1;
    LAST_TICK_MS.fetch_max(now_ms, Relaxed).max(now_ms)
}

/// Starts the ticking thread. If it cannot be started, the clock still ticks on every failure and
/// trial request.
fn spawn_ticker() -> Option<Thread> {
    let spawned = thread::Builder::new()
        .name("callboard-clock".into())
        .stack_size(64 * 1024)
        .spawn(run_ticker);
    spawned.ok().map(|handle| handle.thread().clone())
}

fn run_ticker() {
    loop {
        // Tick once more after the last deadline, so that picks see the deadline pass.
        let now_ms = tick();
        if now_ms > NEEDED_UNTIL_MS.load(SeqCst) {
            thread::park();
        } else {
            thread::sleep(TICK);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manual_clock_moves_by_hand_and_is_shared() {
        let clock = Clock::manual();
        let other = clock.clone();
        clock.advance(Duration::from_secs(2));
        assert_eq!(other.coarse(), 2001);
        assert_eq!(other.exact(), 2001);
        clock.advance(Duration::from_micros(1500));
        assert_eq!((other.exact(), other.micros()), (2002, 2_002_500));
        assert_eq!(other.wall(), Clock::MANUAL_EPOCH * 1000 + 2001);
    }

    #[test]
    fn the_process_clock_never_goes_back_and_coarse_never_leads() {
        let clock = Clock::process();
        let mut last = 0;
        for _ in 0..1000 {
            let coarse = clock.coarse();
            let exact = clock.exact();
            assert!(coarse <= exact && exact >= last);
            last = exact;
        }
    }
}
