//! Turns the timeline of a service into the lines of charts, as far as a reader may see them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use callboard_proto::acl::Resource;
use schemars::JsonSchema;
use serde::Serialize;

use super::rows::may_read_caller;
use super::sums::rounded;
use super::timeline::{STEP, Sample, Window};

/// The maximum number of instances in a report.
const INSTANCES_MAX: usize = 10;

/// The calls to a service in the last hour.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TimelineReport {
    /// The start of the first step, in milliseconds since 1970.
    start_ms: u64,
    /// The length of a step, in milliseconds.
    step_ms: u64,
    /// Why the steps cover less than an hour; null if they cover all of it.
    shortened_by: Option<ShortenedBy>,
    /// All calls, including those to omitted instances and those that found no instance.
    total: Lines,
    /// The instances with the most failed calls, then the slowest; at most 10.
    instances: Vec<InstanceLines>,
    /// The number of further instances.
    omitted: usize,
}

/// Why a timeline covers less than an hour.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum ShortenedBy {
    /// The leader got its first summary less than an hour ago.
    Leader,
    /// The leader dropped older steps to stay within its bound on memory.
    Memory,
}

/// One value for each step, oldest first.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "TimelineLines")]
struct Lines {
    /// Calls a second.
    rate: Vec<f64>,
    /// The share of the calls that failed or got no response, in 0..=1; null without calls.
    error_share: Vec<Option<f64>>,
    /// The mean time to a response, in milliseconds; null if none was reported.
    latency_ms: Vec<Option<f64>>,
}

/// The calls to one instance.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct InstanceLines {
    /// The ID of the instance.
    #[serde(rename = "ID")]
    id: String,
    /// Its node.
    node: String,
    #[serde(flatten)]
    lines: Lines,
}

impl TimelineReport {
    /// Builds the report of the calls to one service over time: the total, and the instances with
    /// the most failures. Only the calls of readable callers count. An instance is listed only if
    /// its node is readable, and `is_selected` accepts its ID and node.
    pub fn new(
        window: &Window,
        now: SystemTime,
        may_read: impl Fn(Resource, &str) -> bool,
        is_selected: impl Fn(&str, &str) -> bool,
    ) -> Self {
        // Each caller has one series for the whole service, and one for each instance.
        let mut total = Vec::new();
        let mut instances = BTreeMap::<_, (Sample, Vec<_>)>::new();
        for (source, points) in &window.timeline.series {
            // The points are sorted by step, and may reach beyond the window.
            let position = |step| points.partition_point(|(at, _)| *at < step);
            let points = &points[position(window.steps.start)..position(window.steps.end)];
            if points.is_empty() || !may_read_caller(&source.caller, &may_read) {
                continue;
            }

            match &source.instance {
                None => total.push(points),
                Some((id, node)) if is_selected(id, node) && may_read(Resource::Node, node) => {
                    let (sum, series) = instances.entry((id, node)).or_default();
                    for (_, sample) in points {
                        sum.add(*sample, 1.0);
                    }
                    series.push(points);
                }
                Some(_) => {}
            }
        }

        // The instances with the most failures are listed, and then the slowest.
        let mut instances: Vec<_> = instances.into_iter().collect();
        let latency = |sum: &Sample| sum.latency_ms().unwrap_or_default();
        instances.sort_by(|(_, (a, _)), (_, (b, _))| {
            b.failed
                .total_cmp(&a.failed)
                .then(latency(b).total_cmp(&latency(a)))
        });
        let listed = instances
            .iter()
            .take(INSTANCES_MAX)
            .map(|((id, node), (_, series))| InstanceLines {
                id: (*id).clone(),
                node: (*node).clone(),
                lines: Lines::sum(series, &window.steps),
            });

        // Less than an hour is shown if steps were dropped for memory, or if this leader is new.
        let cause = if window.lacks_memory {
            ShortenedBy::Memory
        } else {
            ShortenedBy::Leader
        };
        Self {
            start_ms: now
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .saturating_sub(window.age)
                .as_millis() as u64,
            step_ms: STEP.as_millis() as u64,
            shortened_by: (!window.is_whole_hour).then_some(cause),
            total: Lines::sum(&total, &window.steps),
            instances: listed.collect(),
            omitted: instances.len().saturating_sub(INSTANCES_MAX),
        }
    }
}

impl Lines {
    /// Adds up series whose points are all within `steps`.
    fn sum(series: &[&[(u32, Sample)]], steps: &Range<u32>) -> Self {
        let mut sums = vec![Sample::default(); steps.len()];
        for (step, sample) in series.iter().copied().flatten() {
            sums[(step - steps.start) as usize].add(*sample, 1.0);
        }
        let error_share = |sum: &Sample| {
            // A call may begin in one step and fail in the next.
            let calls = sum.calls.max(sum.failed);
            (calls > 0.0).then(|| rounded((sum.failed / calls).into()))
        };
        Self {
            rate: sums
                .iter()
                .map(|sum| rounded(f64::from(sum.calls) / STEP.as_secs_f64()))
                .collect(),
            error_share: sums.iter().map(error_share).collect(),
            latency_ms: sums
                .iter()
                .map(|sum| sum.latency_ms().map(|ms| rounded(ms.into())))
                .collect(),
        }
    }
}
