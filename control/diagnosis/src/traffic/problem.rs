//! A problem with the calls to a service in words, with the instances at which it shows. Pure.
//!
//! `top`, `status`, `doctor` and the console all show this wording.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use callboard_proto::api::traffic::{EjectionCause, FailureCount};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::counts::Counts;
use super::episode::Sample;
use super::symptom::Symptom;

/// The share of failures at which an instance is named although it is not ejected...
const INSTANCE_SHARE: f32 = 0.25;
/// ...if chance cannot explain them at this share.
const INSTANCE_NOISE: f32 = 0.005;
/// The maximum number of instances in a problem.
const INSTANCES_MAX: usize = 10;
/// The maximum number of names in a sentence.
const NAMES_MAX: usize = 3;

/// A service whose calls fail, or that has a failing or ejected instance.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "TrafficProblem")]
pub struct CallProblem {
    /// The called service.
    pub service: String,
    /// Whether callers suffer; otherwise it is a warning.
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
    #[serde(default)]
    pub has_healthy_instance: bool,
    /// How calls suffer; null if only an instance stands out.
    pub symptom: Option<Symptom>,
    /// The time since they do, as far as the history reaches.
    pub age_seconds: Option<u64>,
    /// The deepest service behind this one that explains the problem; null if there is none.
    pub caused_by: Option<String>,
    /// The services whose problems this one explains, the nearest first.
    #[serde(default)]
    pub affects: Vec<String>,
    /// Whether the evidence for `CausedBy` or `Affects` is weak.
    #[serde(default)]
    pub uncertain: bool,
    /// What happened to the service just before.
    pub preceded_by: Option<PrecedingChange>,
    /// The time since the first known call to the service.
    #[serde(skip)]
    pub called_for_s: u64,
}

/// A deployment, or a change of a config entry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PrecedingChange {
    /// Such as `the deployment of version 2`.
    pub text: String,
    /// The kind of the config entry; null for a deployment.
    pub entry_kind: Option<String>,
}

/// How a service as a whole suffers.
pub(super) struct Trouble {
    pub(super) symptom: Symptom,
    pub(super) is_critical: bool,
    pub(super) text: String,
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
    /// The problem with its consequences, its worst instances and its main causes as one sentence.
    pub fn sentence(&self) -> String {
        self.with_causes() + &self.prelude()
    }

    /// How it is related to other services, to follow a description. Empty if it is not.
    pub fn relation(&self) -> String {
        let affected = self.affects.iter().map(String::as_str);
        let verb = if self.affects.len() == 1 {
            "suffers"
        } else {
            "suffer"
        };
        match (&self.caused_by, self.uncertain) {
            (Some(root), false) => format!(", because of {root}"),
            (Some(root), true) => format!(", probably because of {root}"),
            (None, _) if self.affects.is_empty() => String::new(),
            (None, false) => format!(", so {} {verb}", listed(affected)),
            (None, true) => format!(", which is probably why {} {verb}", listed(affected)),
        }
    }

    /// What came just before it, to end a description. Empty if nothing did.
    pub fn prelude(&self) -> String {
        let change = self.preceded_by.as_ref();
        change.map_or_else(String::new, |change| {
            format!("; it began after {}", change.text)
        })
    }

    fn with_causes(&self) -> String {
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

        let text = format!("{}{}", self.text, self.relation());
        if parts.is_empty() {
            return text;
        }

        parts.extend((more > 0).then(|| format!("and {more} more")));
        if self.alike {
            format!("{}: {}{}", self.text, parts.join(", "), self.relation())
        } else {
            format!("{text}; {}", parts.join("; "))
        }
    }
}

/// Describes the problem of a service that suffers, or has an instance that stands out by its
/// failures or ejections. Instances on nodes that are not readable count, but are not named.
pub(super) fn describe_problem(
    service: &str,
    trouble: Option<Trouble>,
    instances: &[InstanceCalls<'_>],
    may_read_node: impl Fn(&str) -> bool,
) -> Option<CallProblem> {
    // Failures that are spread *alike* over the instances point to something that they share.
    let is_failing = trouble
        .as_ref()
        .is_some_and(|it| it.symptom == Symptom::Failing);
    let called: Vec<Counts> = instances
        .iter()
        .map(|at| at.counts)
        .filter(|counts| counts.calls() > 0)
        .collect();
    let alike = is_failing && fail_alike(&called);

    // If the failures of the service belong to no particular instance, each one with a failure is
    // named. Otherwise only those that stand out are.
    let stands_out = |at: &InstanceCalls<'_>| !at.ejections.is_empty() || fails_often(at.counts);
    let any_failure_counts = alike || (is_failing && !instances.iter().any(stands_out));
    let mut failing: Vec<_> = instances
        .iter()
        .filter(|at| stands_out(at) || (any_failure_counts && at.counts.failed > 0))
        .collect();
    // The list is cut below, so the worst come first: ejected ones, then by their failures.
    failing.sort_by_key(|at| (at.ejections.is_empty(), Reverse(at.counts.failed)));

    let text = match &trouble {
        Some(Trouble { text, .. }) if alike => {
            format!("{text}, at all {} called instances alike", called.len())
        }
        Some(Trouble { text, .. }) => text.clone(),
        None => count_of_failing(&failing)?,
    };

    let named = failing
        .iter()
        .filter(|at| may_read_node(at.node))
        .take(INSTANCES_MAX);
    let instances: Vec<_> = named.map(|at| describe(at)).collect();
    Some(CallProblem {
        service: service.to_owned(),
        critical: trouble.as_ref().is_some_and(|it| it.is_critical),
        symptom: trouble.map(|it| it.symptom),
        text,
        alike,
        omitted: failing.len() - instances.len(),
        instances,
        has_healthy_instance: called.iter().any(|counts| counts.failed == 0),
        ..CallProblem::default()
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

fn fails_often(instance: Counts) -> bool {
    let sample = Sample {
        bad: instance.failed as f32,
        all: instance.calls() as f32,
    };
    sample.share() >= INSTANCE_SHARE && sample.is_beyond(INSTANCE_NOISE)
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

/// `which` narrows the calls, as in ` on GET /`.
pub(super) fn failures(calls: Counts, which: &str) -> String {
    // Rounded down, so that 100% means all.
    let percent = u128::from(calls.failed) * 100 / u128::from(calls.calls().max(1));
    format!(
        "{percent}% of calls{which} fail ({} of {}{})",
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
            listed(callers.into_iter()),
            listed(causes.into_iter())
        ));
    }

    FailingInstance {
        id: instance.id.to_owned(),
        node: instance.node.to_owned(),
        text: parts.join(", "),
    }
}

fn listed<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let mut parts: Vec<String> = names.take(NAMES_MAX).map(str::to_owned).collect();
    parts.extend((more > 0).then(|| format!("{more} more")));

    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() {
        last
    } else {
        format!("{} and {last}", parts.join(", "))
    }
}
