//! Decides whether the calls to a service need attention, and at which instances. Pure.
//!
//! `top`, `status`, `doctor` and the console all show this decision and its wording.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use callboard_proto::api::traffic::{EjectionCause, FailureCount};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::counts::Counts;

/// The failures that cause a warning about a service.
const WARNING: Threshold = Threshold {
    failed: 3,
    share: 0.01,
};
/// The failures that make the problem critical.
const CRITICAL: Threshold = Threshold {
    failed: 5,
    share: 0.05,
};
/// The failures at which an instance is named although it is not ejected.
const INSTANCE: Threshold = Threshold {
    failed: 3,
    share: 0.05,
};
/// The maximum number of instances in a problem.
const INSTANCES_MAX: usize = 10;
/// The maximum number of names in a sentence.
const NAMES_MAX: usize = 3;

/// A minimum number and share of failed calls. Both must be reached.
#[derive(Clone, Copy)]
struct Threshold {
    failed: u64,
    share: f64,
}

/// A service whose calls fail, or that has a failing or ejected instance.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "TrafficProblem")]
pub struct CallProblem {
    /// The called service.
    pub service: String,
    /// Whether at least 5 calls and 5 % of the calls failed, other than by a connection that was
    /// then opened to another instance; otherwise it is a warning.
    pub critical: bool,
    /// A readable description of the problem.
    pub(crate) text: String,
    /// Whether the failures are spread over all called instances.
    pub alike: bool,
    /// The instances that fail or are ejected, the worst first; at most 10.
    pub instances: Vec<FailingInstance>,
    /// The number of further such instances.
    pub(crate) omitted: usize,
    /// The failed calls by cause and route, the most frequent first; at most 12 rows.
    #[serde(default)]
    pub causes: Vec<FailureCount>,
    /// Whether an instance has served all its calls.
    #[serde(skip)]
    has_healthy_instance: bool,
}

/// An instance that fails or is ejected.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct FailingInstance {
    /// The ID of the instance.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its node.
    pub node: String,
    /// A readable description of the problem.
    pub(crate) text: String,
}

/// The calls to an instance in the last summaries.
pub(super) struct InstanceCalls<'a> {
    pub(super) id: &'a str,
    pub(super) node: &'a str,
    pub(super) counts: Counts,
    /// The callers that have ejected it.
    pub(super) ejections: BTreeSet<(&'a str, EjectionCause)>,
}

impl CallProblem {
    /// Adds the causes. An attempt that gets no connection is repeated at another instance, so no
    /// caller suffers from it while one is healthy.
    pub(super) fn with_causes(self, causes: Vec<FailureCount>) -> Self {
        let is_unsent = |row: &FailureCount| row.cause == FailureCount::NO_CONNECTION;
        let is_retried = !causes.is_empty() && causes.iter().all(is_unsent);
        Self {
            critical: self.critical && !(is_retried && self.has_healthy_instance),
            causes,
            ..self
        }
    }

    /// The problem, its worst instances and its main causes as one sentence.
    pub fn sentence(&self) -> String {
        let causes = self
            .causes
            .iter()
            .take(NAMES_MAX)
            .map(|row| match row.route.as_str() {
                "" => format!("{} ({})", row.cause, row.calls),
                route => format!("{} on {route} ({})", row.cause, row.calls),
            });
        match causes.collect::<Vec<_>>().join(", ").as_str() {
            "" => self.with_instances(),
            causes => format!("{}; cause: {causes}", self.with_instances()),
        }
    }

    fn with_instances(&self) -> String {
        let shown = self.instances.iter().take(NAMES_MAX);
        let more = self.instances.len() - shown.len() + self.omitted;
        let mut parts: Vec<String> = if self.alike {
            shown
                .map(|instance| format!("{} on {}", instance.id, instance.node))
                .collect()
        } else {
            shown
                .map(|instance| format!("{} on {}: {}", instance.id, instance.node, instance.text))
                .collect()
        };

        if parts.is_empty() {
            return self.text.clone();
        }

        parts.extend((more > 0).then(|| format!("and {more} more")));
        if self.alike {
            format!("{}: {}", self.text, parts.join(", "))
        } else {
            format!("{}; {}", self.text, parts.join("; "))
        }
    }
}

/// Whether so many calls failed that [`judge`] can find a problem without an ejection.
pub(super) fn has_failures(calls: Counts) -> bool {
    calls.failed >= WARNING.failed.min(INSTANCE.failed)
}

/// Describes the problem with the calls to a service, if too many fail or an instance stands out by
/// its failures or ejections. Instances on nodes that are not readable count, but are not named.
pub(super) fn judge(
    service: &str,
    calls: Counts,
    instances: &[InstanceCalls<'_>],
    may_read_node: impl Fn(&str) -> bool,
) -> Option<CallProblem> {
    // Failures that are spread *alike* over the instances point to something that they share.
    let is_failing = reaches(calls, WARNING);
    let called: Vec<Counts> = instances
        .iter()
        .map(|at| at.counts)
        .filter(|counts| counts.calls() > 0)
        .collect();
    let alike = is_failing && fail_alike(&called);

    // If the failures of the service belong to no particular instance, each one with a failure is
    // named. Otherwise only those that stand out are.
    let stands_out =
        |at: &InstanceCalls<'_>| !at.ejections.is_empty() || reaches(at.counts, INSTANCE);
    let any_failure_counts = alike || (is_failing && !instances.iter().any(stands_out));
    let mut failing: Vec<_> = instances
        .iter()
        .filter(|at| stands_out(at) || (any_failure_counts && at.counts.failed > 0))
        .collect();
    // The list is cut below, so the worst come first: ejected ones, then by their failures.
    failing.sort_by_key(|at| (at.ejections.is_empty(), Reverse(at.counts.failed)));

    let text = if alike {
        format!(
            "{}, at all {} called instances alike",
            failures(calls),
            called.len()
        )
    } else if is_failing {
        failures(calls)
    } else {
        count_of_failing(&failing)?
    };

    let named = failing
        .iter()
        .filter(|at| may_read_node(at.node))
        .take(INSTANCES_MAX);
    let instances: Vec<_> = named.map(|at| describe(at)).collect();
    Some(CallProblem {
        service: service.to_owned(),
        critical: reaches(calls, CRITICAL),
        text,
        alike,
        omitted: failing.len() - instances.len(),
        instances,
        causes: Vec::new(),
        has_healthy_instance: called.iter().any(|counts| counts.failed == 0),
    })
}

/// Says how many instances fail or are ejected; none if there are none.
fn count_of_failing(failing: &[&InstanceCalls<'_>]) -> Option<String> {
    let are_all_ejected = failing.iter().all(|at| !at.ejections.is_empty());
    Some(match (failing.len(), are_all_ejected) {
        (0, _) => return None,
        (1, true) => "1 instance is ejected".to_owned(),
        (1, false) => "1 instance fails".to_owned(),
        (count, true) => format!("{count} instances are ejected"),
        (count, false) => format!("{count} instances fail"),
    })
}

/// A cause of ejection in a few words.
pub fn cause_words(cause: EjectionCause) -> &'static str {
    match cause {
        EjectionCause::Connect => "no connection",
        EjectionCause::Failures => "failed or unanswered calls",
        EjectionCause::Outlier => "worse than the other instances",
        EjectionCause::Peers => "reports of other clients",
        _ => "unknown cause",
    }
}

fn reaches(counts: Counts, threshold: Threshold) -> bool {
    counts.failed >= threshold.failed && counts.failed_share() >= threshold.share
}

/// Whether most instances had a failure, and each had between half and twice the failures that its
/// number of calls would explain. A difference of two calls counts as noise.
fn fail_alike(called: &[Counts]) -> bool {
    let mut all = Counts::default();
    for counts in called {
        all.add(*counts);
    }

    let has_its_part = |counts: &Counts| {
        let expected = counts.calls() as f64 * all.failed_share();
        (expected / 2.0 - 2.0..=expected * 2.0 + 2.0).contains(&(counts.failed as f64))
    };
    let with_failure = called.iter().filter(|counts| counts.failed > 0).count();
    called.len() > 1 && with_failure * 2 > called.len() && called.iter().all(has_its_part)
}

fn failures(calls: Counts) -> String {
    // Rounded down, so that 100% means all.
    let percent = u128::from(calls.failed) * 100 / u128::from(calls.calls().max(1));
    format!(
        "{percent}% of calls fail ({} of {}{})",
        calls.failed,
        calls.calls(),
        unanswered(calls)
    )
}

fn unanswered(counts: Counts) -> String {
    if counts.unanswered == 0 {
        String::new()
    } else {
        format!(", {} unanswered", counts.unanswered)
    }
}

/// Says in words how many calls to an instance failed, and which callers have ejected it.
fn describe(instance: &InstanceCalls<'_>) -> FailingInstance {
    let counts = instance.counts;
    let mut parts = Vec::new();
    if counts.failed > 0 {
        parts.push(format!(
            "{} of {} calls failed{}",
            counts.failed,
            counts.calls(),
            unanswered(counts)
        ));
    }

    if !instance.ejections.is_empty() {
        let callers: BTreeSet<&str> = instance
            .ejections
            .iter()
            .map(|(caller, _)| *caller)
            .collect();
        let causes: BTreeSet<&str> = instance
            .ejections
            .iter()
            .map(|(_, cause)| cause_words(*cause))
            .collect();
        parts.push(format!(
            "ejected by {} ({})",
            listed(&callers),
            listed(&causes)
        ));
    }

    FailingInstance {
        id: instance.id.to_owned(),
        node: instance.node.to_owned(),
        text: parts.join(", "),
    }
}

fn listed(names: &BTreeSet<&str>) -> String {
    let shown = names
        .iter()
        .take(NAMES_MAX)
        .copied()
        .collect::<Vec<_>>()
        .join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
