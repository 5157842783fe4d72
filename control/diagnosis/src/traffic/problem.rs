//! A problem with the calls to a service in words, with the instances at which it shows. Pure.
//!
//! `top`, `status`, `doctor` and the console all show this wording.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use callboard_proto::api::traffic::{EjectionCause, FailureCount};
use callboard_proto::good_calls::{CERTAIN, Comparison, Share, TOLERANCE};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::causes::added_up;
use super::counts::Counts;
use super::symptom::Symptom;

/// The share of bad calls at which an instance is a problem although its service has none.
const INSTANCE_SHARE: f64 = 0.25;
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
    /// Whether other instances serve the calls well.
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

/// A deployment, a change of a config entry, a stop, or a rise of calls.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PrecedingChange {
    /// Such as `the deployment of version 2`.
    pub text: String,
    /// The kind of the config entry; null for any other change.
    pub entry_kind: Option<String>,
    /// What has changed.
    #[serde(default)]
    pub kind: ChangeKind,
    /// The instance with its node, the kind of the config entry, or the caller.
    #[serde(default)]
    pub subject: String,
}

/// What has changed before a problem.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "PrecedingChangeKind")]
pub enum ChangeKind {
    /// A config entry of the service was written.
    Rule,
    /// Its last instance was deregistered.
    Stop,
    /// A caller makes far more calls.
    Calls,
    /// An instance of another version was registered.
    #[default]
    #[serde(other)]
    Deployment,
}

impl PrecedingChange {
    /// `text` follows the words "it began after".
    #[must_use]
    pub fn new(kind: ChangeKind, subject: &str, text: String) -> Self {
        Self {
            text,
            entry_kind: (kind == ChangeKind::Rule).then(|| subject.to_owned()),
            kind,
            subject: subject.to_owned(),
        }
    }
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

/// An instance that fails or is ejected, although the registry lets callers use it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TroubledInstance {
    /// The called service.
    pub service: String,
    /// The ID of the instance.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its node.
    pub node: String,
    /// Whether a caller has ejected it.
    pub ejected: bool,
}

/// The attempts at an instance in the time that a problem is about.
pub(super) struct InstanceCalls<'a> {
    pub(super) id: &'a str,
    pub(super) node: &'a str,
    pub(super) counts: Counts,
    /// Its successes in the periods in which it was slower than any route allows.
    pub(super) late: u64,
    /// The causes of its failures. While it has none, as during an ejection, the last known ones.
    pub(super) causes: Vec<&'a FailureCount>,
    /// The routes on which it fails while the other instances do not.
    pub(super) routes: Vec<&'a str>,
    /// The callers that have ejected it.
    pub(super) ejections: BTreeSet<(&'a str, EjectionCause)>,
}

impl InstanceCalls<'_> {
    fn share(&self) -> Share {
        let bad = self.counts.failed.saturating_add(self.late);
        Share::new(bad as f64, self.counts.calls() as f64)
    }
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
/// Also returns all instances that the problem is about.
pub(super) fn describe_problem<'a>(
    service: &str,
    trouble: Option<Trouble>,
    instances: &'a [InstanceCalls<'a>],
    may_read_node: impl Fn(&str) -> bool,
) -> Option<(CallProblem, Vec<&'a InstanceCalls<'a>>)> {
    let called: Vec<_> = instances
        .iter()
        .filter(|at| at.counts.calls() > 0)
        .collect();
    let all = Share::sum(called.iter().map(|at| at.share()));
    let others =
        |at: &InstanceCalls<'_>| Share::new(all.bad - at.share().bad, all.all - at.share().all);

    // Failures that are spread *alike* over the instances point to something that they share.
    let is_failing = trouble
        .as_ref()
        .is_some_and(|it| it.symptom == Symptom::Failing);
    let differ = called.iter().any(|at| {
        is_worse(at.share(), others(at))
            || is_worse(others(at), at.share())
            || !at.routes.is_empty()
    });
    let with_failure = called.iter().filter(|at| at.counts.failed > 0).count();
    let alike = is_failing && !differ && called.len() > 1 && 2 * with_failure > called.len();

    // If the failures of the service belong to no particular instance, each one with a failure is
    // named. Otherwise only those that stand out are.
    let is_outlier = |at: &InstanceCalls<'_>| {
        let is_large = trouble.is_some() || at.share().rate() >= INSTANCE_SHARE;
        is_large && is_worse(at.share(), others(at)) || !at.routes.is_empty()
    };
    let any_failure_counts = is_failing && !instances.iter().any(is_outlier);
    let mut failing: Vec<_> = instances
        .iter()
        .filter(|at| {
            let has_failures = any_failure_counts && at.counts.failed > 0;
            !at.ejections.is_empty() || has_failures || is_outlier(at)
        })
        .collect();
    // The list is cut below, so the worst come first.
    failing.sort_by_key(|at| {
        (
            !is_outlier(at),
            at.ejections.is_empty(),
            Reverse(at.counts.failed),
        )
    });

    // While a service suffers, callers also eject sound instances by chance.
    let has_healthy_instance = match trouble {
        Some(_) => differ,
        None => with_failure < called.len(),
    };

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
    let problem = CallProblem {
        service: service.to_owned(),
        causes: added_up(failing.iter().flat_map(|at| at.causes.iter().copied())),
        critical: trouble.as_ref().is_some_and(|it| it.is_critical),
        symptom: trouble.map(|it| it.symptom),
        text,
        alike,
        omitted: failing.len() - instances.len(),
        instances,
        has_healthy_instance,
        ..CallProblem::default()
    };
    Some((problem, failing))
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

fn is_worse(calls: Share, reference: Share) -> bool {
    let comparison = Comparison::new(calls, reference.rate(), TOLERANCE);
    reference.all > 0.0 && comparison.known_from(reference.all).score() >= CERTAIN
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

    if !instance.routes.is_empty() {
        let routes = listed(instance.routes.iter().copied());
        parts.push(format!("unlike the others it fails on {routes}"));
    }

    if instance.late > 0 {
        parts.push(format!(
            "{} of {} calls were slow",
            instance.late,
            counts.calls()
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

pub(super) fn listed<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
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
