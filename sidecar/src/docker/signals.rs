//! The signals that the engine has sent to a container, and which of them its present run has got.
//!
//! Events and inspections arrive separately, so their times connect them. The order of the events
//! decides where the engine's clock has stepped.

use std::collections::BTreeMap;
use std::time::SystemTime;

/// The last signal of each number.
#[derive(Default)]
pub(super) struct Signals(BTreeMap<i32, Sent>);

struct Sent {
    at: SystemTime,
    is_before_start: bool,
}

impl Signals {
    pub(super) fn record_signal(&mut self, number: i32, at: SystemTime) {
        let is_before_start = false;
        self.0.insert(
            number,
            Sent {
                at,
                is_before_start,
            },
        );
    }

    /// Earlier signals are kept, because the run that they ended may be the last that was inspected.
    pub(super) fn record_start(&mut self, at: SystemTime) {
        // One that claims to be later would count for the new run.
        self.0.retain(|_, sent| sent.at <= at);
        for sent in self.0.values_mut() {
            sent.is_before_start = true;
        }
    }

    /// Returns the signals of the run that began at `started_at`.
    pub(super) fn of_run(
        &self,
        started_at: SystemTime,
        now: SystemTime,
    ) -> impl Iterator<Item = i32> {
        let is_start_wrong = started_at > now;
        self.0
            .iter()
            .filter(move |(_, sent)| {
                sent.at > started_at || (is_start_wrong && !sent.is_before_start)
            })
            .map(|(number, _)| *number)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_signal_belongs_to_its_run_whatever_the_clock_said() {
        const AHEAD: u64 = 86_400;
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);

        // A restart, and later a stop.
        for (ended, started) in [(10, 20), (AHEAD + 10, 20), (10, AHEAD + 20)] {
            let mut signals = Signals::default();
            let of_run = |signals: &Signals| Vec::from_iter(signals.of_run(at(started), at(40)));
            signals.record_signal(9, at(ended));
            signals.record_start(at(started));
            assert_eq!(of_run(&signals), [0; 0], "{ended}, {started}");

            signals.record_signal(15, at(30));
            assert_eq!(of_run(&signals), [15], "{ended}, {started}");
        }
    }
}
