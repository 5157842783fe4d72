//! The calls of the last hour in steps of 15 seconds, by service, caller and instance, within a
//! bound on memory.
//!
//! When memory is short, the service that uses most of it loses its oldest step, so one large
//! service does not shorten the timelines of the others.

use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{ServiceCalls, TrafficSummary};

use super::rows::rows;

/// The time between two points.
pub(super) const STEP: Duration = Duration::from_secs(15);
/// The steps of an hour.
const STEPS: u32 = 240;
/// The maximum memory of all timelines, in bytes.
const SIZE_MAX: usize = 64 << 20;
/// The part of a summary's period that counts: the longest interval between two summaries.
const PERIOD_COUNTED: Duration = Duration::from_secs(300);
/// The memory of a service and of a series without names and points, in bytes, with the slack of
/// their maps.
const SERVICE_SIZE: usize = 1280;
const SERIES_SIZE: usize = 320;

/// The timelines of all services in one term of the leader.
#[derive(Debug)]
pub(super) struct Timelines {
    term: u64,
    /// The start of step 0; none before the first summary.
    origin: Option<Instant>,
    /// A step is complete that long after its end.
    interval: Duration,
    /// By name in lower case. Shared, so that a report is made without a lock.
    services: BTreeMap<String, Arc<Timeline>>,
    size: usize,
    size_max: usize,
    /// The step in which old steps were last removed.
    swept: u32,
    /// A service that was dropped for lack of memory may have had calls before this step. A new
    /// timeline begins here, since it may be that of such a service.
    dropped_before: u32,
}

/// The calls to one service.
#[derive(Debug, Clone, Default)]
pub(super) struct Timeline {
    /// The samples with their steps, oldest first.
    pub(super) series: BTreeMap<Source, Vec<(u32, Sample)>>,
    /// Earlier steps are incomplete or gone for lack of memory.
    first: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    /// Callers are kept apart because a token may read only some.
    pub(super) caller: String,
    /// The ID and the node; none for all calls to the service.
    pub(super) instance: Option<(String, String)>,
}

/// Numbers of calls. They have fractions because a summary is divided among the steps that it
/// covers.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub(super) calls: f32,
    pub(super) failed: f32,
    /// The calls with a latency, and the sum of their latencies.
    pub(super) timed: f32,
    pub(super) total_ms: f32,
}

/// The complete steps of one service.
#[derive(Debug, Default)]
pub struct Window {
    pub(super) timeline: Arc<Timeline>,
    pub(super) steps: Range<u32>,
    /// The time since the first step began.
    pub(super) age: Duration,
    pub(super) is_whole_hour: bool,
    pub(super) lacks_memory: bool,
}

impl Default for Timelines {
    fn default() -> Self {
        Self::new(0, SIZE_MAX)
    }
}

impl Timelines {
    fn new(term: u64, size_max: usize) -> Self {
        let services = BTreeMap::new();
        Self {
            term,
            origin: None,
            interval: Duration::ZERO,
            services,
            size: 0,
            size_max,
            swept: 0,
            dropped_before: 0,
        }
    }

    /// Starts again in a new term: the time under another leader would look like a time without
    /// calls.
    pub(super) fn in_term(&mut self, term: u64) -> &mut Self {
        if term > self.term {
            *self = Self::new(term, self.size_max);
        }
        self
    }

    /// Adds a valid summary. `interval` is the time until the next one of its process is added.
    pub(super) fn add(&mut self, summary: &TrafficSummary, interval: Duration, now: Instant) {
        let period = Duration::from_millis(summary.period_ms.into());
        let begun = now.checked_sub(period.min(PERIOD_COUNTED)).unwrap_or(now);
        let origin = *self.origin.get_or_insert(begun);

        // The calls are divided among the steps of the period, by the time that it spends in each.
        let from = begun.duration_since(origin);
        let to = now.duration_since(origin);
        let share = |step: u32| {
            (to.min(STEP * (step + 1)) - from.max(STEP * step)).div_duration_f32(period)
        };
        let shares: Vec<_> = (step_at(from)..=step_at(to))
            .map(|step| (step, share(step)))
            .collect();

        self.interval = interval;
        if step_at(to) > self.swept {
            self.swept = step_at(to);
            self.sweep(step_at(to.saturating_sub(interval)).saturating_sub(STEPS));
        }

        // Calls that still wait are reported again at their end.
        for (caller, calls) in rows(summary).filter(|(_, it)| !(it.waiting && it.ended.is_some())) {
            self.add_calls(caller, calls, &shares);
        }
    }

    /// The last hour of a service, or as much of it as is known.
    #[must_use]
    pub(super) fn window(&self, service: &str, now: Instant) -> Window {
        let Some(origin) = self.origin else {
            return Window::default();
        };
        let timeline = self
            .services
            .get(&service.to_ascii_lowercase())
            .cloned()
            .unwrap_or_else(|| self.empty());

        // The newest steps are left out until each process has had the time to report them.
        let elapsed = now.duration_since(origin);
        let end = step_at(elapsed.saturating_sub(self.interval));
        let hour_ago = end.saturating_sub(STEPS);
        let first = timeline.first.clamp(hour_ago, end);
        Window {
            steps: first..end,
            age: elapsed.saturating_sub(STEP * first),
            is_whole_hour: end - first == STEPS,
            lacks_memory: timeline.first > hour_ago,
            timeline,
        }
    }

    fn empty(&self) -> Arc<Timeline> {
        Arc::new(Timeline {
            series: BTreeMap::new(),
            first: self.dropped_before,
        })
    }

    /// Adds one row of a summary to the timeline of its service. `shares` has each step of time
    /// that the summary covers, with its share of the calls.
    fn add_calls(&mut self, caller: &str, calls: &ServiceCalls, shares: &[(u32, f32)]) {
        let name = calls.service.to_ascii_lowercase();
        let mut timeline = self.services.remove(&name).unwrap_or_else(|| {
            self.size += SERVICE_SIZE + name.len();
            self.empty()
        });

        // A report may still hold the timeline. It then keeps the old one, and this is a copy.
        let series = &mut Arc::make_mut(&mut timeline).series;
        for (source, sample) in samples(caller, calls) {
            let points = series.entry(source).or_insert_with_key(|source| {
                self.size += source.size();
                Vec::new()
            });
            for &(step, share) in shares {
                let at = points
                    .binary_search_by_key(&step, |(step, _)| *step)
                    .unwrap_or_else(|at| {
                        // Doubling the capacity would waste up to half of the memory that timelines
                        // may use.
                        points.reserve_exact(1);
                        points.insert(at, (step, Sample::default()));
                        self.size += size_of::<(u32, Sample)>();
                        at
                    });
                points[at].1.add(sample, share);
            }
        }

        self.services.insert(name, timeline);
        if self.size > self.size_max {
            self.make_room();
        }
    }

    /// Removes the steps before `first` from all services.
    fn sweep(&mut self, first: u32) {
        self.services
            .retain(|_, timeline| Arc::make_mut(timeline).keep_from(first));
        self.size = self
            .services
            .iter()
            .map(|(name, timeline)| timeline.size(name))
            .sum();
    }

    /// Frees a sixteenth of the memory, so that few summaries pay for this pass over all services.
    fn make_room(&mut self) {
        let mut largest: BinaryHeap<_> = self
            .services
            .iter()
            .map(|(name, timeline)| (timeline.size(name), name.clone()))
            .collect();

        // The largest timeline loses its oldest step, and competes again with its new size.
        while self.size > self.size_max / 16 * 15
            && let Some((size, name)) = largest.pop()
            && let Some(timeline) = self.services.get_mut(&name).map(Arc::make_mut)
        {
            let oldest = timeline
                .series
                .values()
                .filter_map(|points| points.first())
                .map(|(step, _)| *step)
                .min();
            timeline.first = timeline.first.max(oldest.unwrap_or_default() + 1);

            self.size -= size;
            if timeline.keep_from(timeline.first) {
                let size = timeline.size(&name);
                self.size += size;
                largest.push((size, name));
            } else {
                self.dropped_before = self.dropped_before.max(timeline.first);
                self.services.remove(&name);
            }
        }
    }
}

impl Timeline {
    /// Removes earlier steps; false if nothing is left.
    fn keep_from(&mut self, first: u32) -> bool {
        self.series.retain(|_, points| {
            points.drain(..points.partition_point(|(step, _)| *step < first));
            points.shrink_to_fit();
            !points.is_empty()
        });
        !self.series.is_empty()
    }

    fn size(&self, name: &str) -> usize {
        let series = self
            .series
            .iter()
            .map(|(source, points)| source.size() + size_of_val(points.as_slice()));
        SERVICE_SIZE + name.len() + series.sum::<usize>()
    }
}

impl Source {
    fn size(&self) -> usize {
        SERIES_SIZE
            + self.caller.len()
            + self
                .instance
                .as_ref()
                .map_or(0, |(id, node)| id.len() + node.len())
    }
}

impl Sample {
    fn new(calls: u64, errors: u64, unanswered: u64, latency_us: Option<u32>) -> Self {
        let calls = calls as f32;
        let failed = errors.saturating_add(unanswered) as f32;
        let (timed, total_ms) =
            latency_us.map_or((0.0, 0.0), |us| (calls, calls * us as f32 / 1000.0));
        Self {
            calls,
            failed,
            timed,
            total_ms,
        }
    }

    /// Adds a share of another sample.
    pub(super) fn add(&mut self, other: Self, share: f32) {
        self.calls += other.calls * share;
        self.failed += other.failed * share;
        self.timed += other.timed * share;
        self.total_ms += other.total_ms * share;
    }

    pub(super) fn latency_ms(self) -> Option<f32> {
        (self.timed > 0.0).then(|| self.total_ms / self.timed)
    }
}

/// The sample of each instance, and that of the whole service.
fn samples(caller: &str, calls: &ServiceCalls) -> Vec<(Source, Sample)> {
    let source = |instance| Source {
        caller: caller.to_owned(),
        instance,
    };
    let mut all = Sample::new(calls.calls, calls.errors, calls.unanswered, None);

    let mut samples = Vec::new();
    for endpoint in &calls.endpoints {
        let sample = Sample::new(
            endpoint.calls,
            endpoint.errors,
            endpoint.unanswered,
            endpoint.latency_us,
        );

        // Latencies are reported only by instance, so that of the service is their sum.
        all.timed += sample.timed;
        all.total_ms += sample.total_ms;

        samples.push((
            source(Some((endpoint.id.clone(), endpoint.node.clone()))),
            sample,
        ));
    }
    samples.push((source(None), all));
    samples
}

fn step_at(since_origin: Duration) -> u32 {
    (since_origin.as_secs() / STEP.as_secs()) as u32
}

#[cfg(test)]
#[path = "timeline_tests.rs"]
mod tests;
