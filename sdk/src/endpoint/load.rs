//! The state of one endpoint that picks read, in four words: calls in flight, how long they take,
//! what the server reports of itself, and until when it is ejected.
//!
//! All other statistics are in `stats`. The loads of one service lie in a `load_table`.
//!
//! Values that change together share a word, so that one atomic operation reads or writes all of
//! them. The highest bits are on the left, and widths are in parentheses:
//!
//! ```text
//! calls    | calls begun (40)                                | in flight (24)            |
//! latency  | see `latency`                                                               |
//! report   | in flight (16) | latency in units of 4 µs (24)  | time of arrival, ms (24)  |
//! mark     | end of the ejection or the trial, ms (61)       | OUTLIER | SOFT | TRIAL    |
//! ```

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::Latency;

/// Adds one call (upper 40 bits) and one in flight (lower 24 bits) in a single instruction.
const ONE_CALL: u64 = (1 << IN_FLIGHT_BITS) | 1;
const IN_FLIGHT_BITS: u32 = 24;
const IN_FLIGHT_MASK: u64 = (1 << IN_FLIGHT_BITS) - 1;

const NO_REPORT: u64 = 0;
const REPORT_IN_FLIGHT_SHIFT: u32 = 48;
const REPORT_LATENCY_SHIFT: u32 = 24;
/// The width of a report's latency, and of its time.
const REPORT_FIELD_MASK: u64 = (1 << 24) - 1;
const REPORT_LATENCY_UNIT_US: u32 = 4;

/// The load that a server reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// Requests in flight on the server, of all its clients; capped at 65,535.
    pub in_flight: u32,
    /// The duration of a request at present, in microseconds; exact to 4, capped at 67 s.
    pub latency: u32,
}

/// A load report with its age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The load.
    pub load: Load,
    /// The age in milliseconds when it was read. Ages beyond 4.6 hours wrap.
    pub age: u32,
}

/// Until when an endpoint is ejected or on trial, and why.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EjectionMark(u64);

impl EjectionMark {
    /// Not ejected.
    pub(super) const NONE: Self = Self(0);
    /// The time is that of a trial request, not of the ejection.
    pub(super) const TRIAL: u64 = 1;
    /// Ejected because calls failed, not because connections are refused: counts towards the share
    /// of soft ejections.
    pub(super) const SOFT: u64 = 2;
    /// Ejected by outlier detection; only a successful trial request restores it.
    pub(super) const OUTLIER: u64 = 4;
    const TIME_SHIFT: u32 = 3;

    /// Builds a mark that lasts until `until_ms` of the service's clock.
    pub(super) fn new(until_ms: u64, flags: u64) -> Self {
        Self((until_ms << Self::TIME_SHIFT) | flags)
    }

    /// Returns the end of the ejection or the trial.
    #[inline]
    pub(super) fn until_ms(self) -> u64 {
        self.0 >> Self::TIME_SHIFT
    }

    /// Returns those of `flags` that are set.
    #[inline]
    pub(super) fn flags(self, flags: u64) -> u64 {
        self.0 & flags
    }

    /// Reports whether one of `flags` is set.
    #[inline]
    pub(super) fn has(self, flags: u64) -> bool {
        self.flags(flags) != 0
    }
}

/// The state of one endpoint that picks read. Every call writes the first two words.
#[derive(Debug, Default)]
#[repr(C, align(32))]
pub struct EndpointLoad {
    calls: AtomicU64,
    latency: Latency,
    report: AtomicU64,
    mark: AtomicU64,
}

impl EndpointLoad {
    /// Returns the calls in flight.
    #[inline]
    #[must_use]
    pub fn in_flight(&self) -> u64 {
        self.calls.load(Relaxed) & IN_FLIGHT_MASK
    }

    /// Returns the number of calls since the endpoint is known; wraps after 2^40.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.calls.load(Relaxed) >> IN_FLIGHT_BITS
    }

    /// Returns the moving average of the duration of calls.
    #[inline]
    #[must_use]
    pub fn latency(&self) -> &Latency {
        &self.latency
    }

    /// Returns the load that the server reported last, if it ever did.
    #[inline]
    #[must_use]
    pub fn report(&self, now_ms: u64) -> Option<Report> {
        let word = self.report.load(Relaxed);
        if word == NO_REPORT {
            return None;
        }

        let in_flight = (word >> REPORT_IN_FLIGHT_SHIFT) as u32;
        let latency_units = ((word >> REPORT_LATENCY_SHIFT) & REPORT_FIELD_MASK) as u32;
        // The time is the lowest field, so the others do not affect these bits of the difference.
        let age_ms = (now_ms.wrapping_sub(word) & REPORT_FIELD_MASK) as u32;
        Some(Report {
            load: Load {
                in_flight,
                latency: latency_units * REPORT_LATENCY_UNIT_US,
            },
            age: age_ms,
        })
    }

    /// Records a load report that came at `now_ms` of the service's clock.
    pub fn note_report(&self, load: Load, now_ms: u64) {
        let in_flight = u64::from(load.in_flight.min(u32::from(u16::MAX)));
        let latency_units = u64::from(load.latency / REPORT_LATENCY_UNIT_US).min(REPORT_FIELD_MASK);
        let word = (in_flight << REPORT_IN_FLIGHT_SHIFT)
            | (latency_units << REPORT_LATENCY_SHIFT)
            | (now_ms & REPORT_FIELD_MASK);

        // 0 means no report, so the report of an idle server at time zero is stored as 1.
        self.report.store(word.max(1), Relaxed);
    }

    /// Reports whether the endpoint is ejected at `now_ms` of its clock, or a trial request is
    /// under way.
    #[inline]
    #[must_use]
    pub fn is_ejected(&self, now_ms: u64) -> bool {
        self.mark().until_ms() > now_ms
    }

    /// Reports whether a call has claimed the trial request that can end its ejection.
    pub(crate) fn is_on_trial(&self) -> bool {
        self.mark().has(EjectionMark::TRIAL)
    }

    /// Reports whether it is ejected for failed calls, not for refused connections.
    #[inline]
    pub(crate) fn is_soft_ejection(&self) -> bool {
        self.mark().has(EjectionMark::SOFT)
    }

    /// Begins a call.
    #[inline]
    pub(crate) fn begin(&self) {
        self.calls.fetch_add(ONE_CALL, Relaxed);
    }

    /// Ends a call.
    #[inline]
    pub(crate) fn end(&self) {
        self.calls.fetch_sub(1, Relaxed);
    }

    #[inline]
    pub(super) fn mark(&self) -> EjectionMark {
        EjectionMark(self.mark.load(Relaxed))
    }

    /// Replaces the mark that was read; false when another thread changed it in between, with
    /// equally recent information.
    pub(super) fn try_replace_mark(&self, seen: EjectionMark, next: EjectionMark) -> bool {
        self.mark
            .compare_exchange(seen.0, next.0, Relaxed, Relaxed)
            .is_ok()
    }

    /// Clears everything, for the next endpoint that gets the cell.
    pub(super) fn reset(&self) {
        self.calls.store(0, Relaxed);
        self.latency.reset();
        self.report.store(NO_REPORT, Relaxed);
        self.mark.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_kept_with_its_age() {
        let endpoint = EndpointLoad::default();
        assert_eq!(endpoint.report(7), None);
        endpoint.note_report(
            Load {
                in_flight: 0,
                latency: 0,
            },
            0,
        );
        assert!(endpoint.report(0).is_some(), "an idle server reports too");
        let load = Load {
            in_flight: 17,
            latency: 12_344,
        };
        let late = (1 << 24) - 1;
        endpoint.note_report(load, late);
        assert_eq!(
            endpoint.report(late + 250),
            Some(Report { load, age: 250 }),
            "across the wrap of the counter"
        );
        endpoint.note_report(
            Load {
                in_flight: u32::MAX,
                latency: u32::MAX,
            },
            5,
        );
        let most = Load {
            in_flight: 65_535,
            latency: ((1 << 24) - 1) * 4,
        };
        assert_eq!(endpoint.report(5).map(|report| report.load), Some(most));
    }

    #[test]
    fn calls_and_in_flight_share_a_word() {
        let endpoint = EndpointLoad::default();
        for _ in 0..3 {
            endpoint.begin();
        }
        endpoint.end();
        assert_eq!((endpoint.calls(), endpoint.in_flight()), (3, 2));
        endpoint.reset();
        assert_eq!((endpoint.calls(), endpoint.in_flight()), (0, 0));
    }
}
