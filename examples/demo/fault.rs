//! A fault that an instance's check does not notice, and how the traffic reacts to it. Pure: time
//! is an argument.
//!
//! The calls that arrive at the faulty instance are compared with those at a healthy one.

use std::time::{Duration, Instant};

use crate::instance::Behavior;

/// The calls at the healthy instance, of each kind of caller, after which the two are compared.
const WINDOW: u64 = 20;

/// The calls that have arrived so far, by kind of caller.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Arrivals {
    pub(crate) faulty: [u64; 2],
    pub(crate) healthy: [u64; 2],
}

impl Arrivals {
    fn since(self, earlier: Self) -> Self {
        let minus =
            |now: [u64; 2], then: [u64; 2]| [0, 1].map(|way| now[way].saturating_sub(then[way]));
        Self {
            faulty: minus(self.faulty, earlier.faulty),
            healthy: minus(self.healthy, earlier.healthy),
        }
    }
}

/// The course of a fault.
#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) id: &'static str,
    pub(crate) behavior: Behavior,
    begun: (Instant, Arrivals),
    /// The start of the current comparison.
    window: Arrivals,
    /// When the instance recovered, how long the fault lasted, and the calls in that time.
    pub(crate) ended: Option<(Instant, Duration, Arrivals)>,
    /// Whether the instance got less than a quarter of its share from both kinds of caller.
    pub(crate) left: bool,
    /// The time from its recovery until it got half of its share from both.
    pub(crate) returned: Option<Duration>,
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
            begun: (now, calls),
            window: calls,
            ended: None,
            left: false,
            returned: None,
        }
    }

    pub(crate) fn end(&mut self, calls: Arrivals, now: Instant) {
        self.ended = Some((now, now - self.begun.0, calls.since(self.begun.1)));
        self.window = calls;
    }

    /// Whether the instance has recovered and still waits for the traffic that left it.
    pub(crate) fn awaits_traffic(&self) -> bool {
        self.left && self.ended.is_some() && self.returned.is_none()
    }

    /// Records new counts. Returns the change in the traffic, if there is one.
    pub(crate) fn observe(&mut self, calls: Arrivals, now: Instant) -> Option<String> {
        let Arrivals { faulty, healthy } = calls.since(self.window);
        if healthy.iter().any(|calls| *calls < WINDOW) {
            return None;
        }
        self.window = calls;
        match self.ended {
            None if !self.left && (0..2).all(|way| faulty[way] * 4 < healthy[way]) => {
                self.left = true;
                Some(format!("traffic has left {}", self.id))
            }
            Some((recovered, ..))
                if self.awaits_traffic() && (0..2).all(|way| faulty[way] * 2 >= healthy[way]) =>
            {
                self.returned = Some(now - recovered);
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
        let calls = |faulty, healthy| Arrivals {
            faulty,
            healthy: [healthy; 2],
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
