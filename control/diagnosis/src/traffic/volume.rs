//! The calls and bytes of a pair by the time at which they were made, for rates. Pure.
//!
//! A summary may cover a whole interval or the few milliseconds of a job, and a step may get none or
//! two of a process. So a rate is neither that of the last summaries, nor a sum over arrivals.

use std::collections::BTreeMap;

use callboard_proto::api::traffic::ServiceCalls;

use super::series::{STEP_S, Step};

/// The part of a summary's period that counts: the longest interval between two summaries.
const PERIOD_COUNTED_S: f64 = 300.0;

/// Calls and the bytes of raw connections: in all, or in a second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Amounts {
    pub(super) calls: f64,
    pub(super) sent: f64,
    pub(super) received: f64,
}

/// The time that a summary covers, in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Period {
    pub(super) length_s: f64,
    /// The time since the last summary of its process. No time counts twice.
    pub(super) fresh_s: f64,
    /// How long the ledger has held the summary back.
    pub(super) held_s: f64,
}

/// Times are in seconds since the beginning of the history. Its first summaries began before that.
#[derive(Debug, Clone, Default)]
pub(super) struct Volume {
    steps: BTreeMap<i64, Amounts>,
    /// When the first summary began.
    pub(super) since_s: Option<f64>,
}

impl Amounts {
    /// Calls that still wait are reported again at their end, and count then.
    pub(super) fn of(calls: &ServiceCalls) -> Self {
        let connections = calls.connections.unwrap_or_default();
        Self {
            calls: if calls.waiting { 0 } else { calls.calls } as f64,
            sent: connections.sent_bytes as f64,
            received: connections.received_bytes as f64,
        }
    }

    /// Adds a multiple of other amounts.
    pub(super) fn add(&mut self, other: Self, factor: f64) {
        self.calls += other.calls * factor;
        self.sent += other.sent * factor;
        self.received += other.received * factor;
    }
}

impl Volume {
    /// Divides the amounts of a period among its steps, by the time that it spends in each.
    pub(super) fn add(&mut self, amounts: Amounts, period: Period, now_s: f64) {
        let end_s = now_s - period.held_s;
        let begin_s = end_s - period.length_s.min(period.fresh_s).min(PERIOD_COUNTED_S);
        self.since_s = Some(self.since_s.map_or(begin_s, |it| it.min(begin_s)));

        let length_s = f64::from(STEP_S);
        for step in step_at(begin_s)..=step_at(end_s) {
            let from_s = begin_s.max(step as f64 * length_s);
            let to_s = end_s.min((step + 1) as f64 * length_s);
            let sum = self.steps.entry(step).or_default();
            sum.add(amounts, (to_s - from_s) / period.length_s);
        }
    }

    /// Adds up the step of a time and all later ones.
    pub(super) fn since(&self, from_s: f64) -> Amounts {
        let mut sum = Amounts::default();
        for (_, amounts) in self.steps.range(step_at(from_s)..) {
            sum.add(*amounts, 1.0);
        }
        sum
    }

    /// Forgets what no span from `first` on needs.
    pub(super) fn keep_from(&mut self, first: Step) {
        self.steps = self.steps.split_off(&(i64::from(first) - 1));
    }

    pub(super) fn size(&self) -> usize {
        2 * self.steps.len() * size_of::<(i64, Amounts)>()
    }
}

fn step_at(time_s: f64) -> i64 {
    (time_s / f64::from(STEP_S)).floor() as i64
}
