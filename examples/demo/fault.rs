//! A fault that an instance's check does not notice, and how the traffic reacts to it. Pure: time
//! is an argument.
//!
//! The calls that arrive at the faulty instance are compared with those at a healthy one.

use std::time::{Duration, Instant};

use crate::caller_kind::{CallerKind, PerCaller};
use crate::instance::Behavior;

/// The calls at the healthy instance, of each kind of caller, after which the two are compared.
const WINDOW_CALLS: u64 = 20;

/// The calls that have arrived at the faulty instance and at a healthy one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Arrivals {
    pub(crate) faulty: PerCaller<u64>,
    pub(crate) healthy: PerCaller<u64>,
}

impl Arrivals {
    fn since(self, earlier: Self) -> Self {
        Self {
            faulty: self.faulty.since(earlier.faulty),
            healthy: self.healthy.since(earlier.healthy),
        }
    }

    /// Whether both kinds of caller gave the faulty instance less than a quarter of its share.
    fn avoid_faulty(self) -> bool {
        CallerKind::ALL
            .into_iter()
            .all(|kind| self.faulty[kind] * 4 < self.healthy[kind])
    }

    /// Whether both kinds of caller gave the faulty instance at least half of its share.
    fn use_faulty(self) -> bool {
        CallerKind::ALL
            .into_iter()
            .all(|kind| self.faulty[kind] * 2 >= self.healthy[kind])
    }
}

/// The course of a fault.
#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) id: &'static str,
    pub(crate) behavior: Behavior,
    begun_at: Instant,
    calls_at_start: Arrivals,
    /// The counts at the start of the current comparison.
    window_start: Arrivals,
    pub(crate) recovery: Option<Recovery>,
    /// Whether the traffic has left the instance.
    pub(crate) left: bool,
    /// The time from its recovery until the traffic was back.
    pub(crate) returned: Option<Duration>,
}

/// The end of a fault.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recovery {
    at: Instant,
    /// How long the fault lasted.
    pub(crate) lasted: Duration,
    /// The calls in that time.
    pub(crate) calls: Arrivals,
}

impl Fault {
    pub(crate) fn begin(
        id: &'static str,
        behavior: Behavior,
        calls: Arrivals,
        now: Instant,
    ) -> Self {
        Self {
            id,
            behavior,
            begun_at: now,
            calls_at_start: calls,
            window_start: calls,
            recovery: None,
            left: false,
            returned: None,
        }
    }

    pub(crate) fn end(&mut self, calls: Arrivals, now: Instant) {
        self.recovery = Some(Recovery {
            at: now,
            lasted: now - self.begun_at,
            calls: calls.since(self.calls_at_start),
        });
        self.window_start = calls;
    }

    /// Whether the instance has recovered and still waits for the traffic that left it.
    pub(crate) fn awaits_traffic(&self) -> bool {
        self.left && self.recovery.is_some() && self.returned.is_none()
    }

    /// Records new counts. Returns the change in the traffic, if there is one.
    pub(crate) fn observe(&mut self, calls: Arrivals, now: Instant) -> Option<String> {
        let window = calls.since(self.window_start);
        if window.healthy.sdk.min(window.healthy.sidecar) < WINDOW_CALLS {
            return None;
        }
        self.window_start = calls;

        match self.recovery {
            None if !self.left && window.avoid_faulty() => {
                self.left = true;
                Some(format!("traffic has left {}", self.id))
            }
            Some(recovery) if self.awaits_traffic() && window.use_faulty() => {
                self.returned = Some(now - recovery.at);
                Some(format!("traffic has returned to {}", self.id))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_has_moved_when_both_kinds_of_caller_have() {
        let now = Instant::now();
        let calls = |[sdk, sidecar]: [u64; 2], healthy| Arrivals {
            faulty: PerCaller { sdk, sidecar },
            healthy: PerCaller {
                sdk: healthy,
                sidecar: healthy,
            },
        };
        let mut fault = Fault::begin("b", Behavior::Hangs, calls([100, 100], 100), now);
        assert_eq!(
            fault.observe(calls([100, 100], 110), now),
            None,
            "too few calls"
        );
        assert_eq!(
            fault.observe(calls([102, 120], 120), now),
            None,
            "the sidecar still calls it"
        );
        assert_eq!(
            fault.observe(calls([103, 121], 140), now).as_deref(),
            Some("traffic has left b")
        );
        fault.end(calls([103, 121], 150), now);
        assert_eq!(
            fault.observe(calls([123, 122], 170), now),
            None,
            "the sidecar is not back"
        );
        assert!(fault.awaits_traffic());
        assert_eq!(
            fault.observe(calls([143, 140], 190), now).as_deref(),
            Some("traffic has returned to b")
        );
        assert!(!fault.awaits_traffic());
    }
}
