//! A release as the API, the command line and the console show it.

use std::time::Instant;

use callboard_node::history::VersionShown;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, ServiceResolver};
use callboard_proto::text::Text;
use callboard_registry::{Registry, Subject};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::course::{Next, next};
use crate::evidence::{Calls, Evidence};
use crate::fleet::{Fleet, Group};
use crate::plan::ReleasePlan;
use crate::release::{Release, ReleaseState};
use crate::rules::Rules;

/// The last release of a service.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseReport {
    /// The service.
    pub service: String,
    /// What was asked for.
    pub plan: ReleasePlan,
    /// The decision that is in effect.
    pub current: ReleaseDecision,
    /// Those before it that the history has, oldest first; also of earlier releases.
    pub earlier: Vec<ReleaseDecision>,
    /// Whether the release is still part of the service's rules.
    pub in_rules: bool,
    /// What it waits for.
    pub waiting: Option<String>,
    /// The old version.
    pub old: VersionFigures,
    /// The new version.
    pub new: VersionFigures,
    /// What it cannot see or steer.
    pub notes: Vec<String>,
}

/// A change of a release.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseDecision {
    /// Tells the releases of a service apart.
    pub release: u64,
    /// The new instances in words, such as `version 2`.
    pub label: String,
    /// The state afterwards.
    pub state: ReleaseState,
    /// The share of the new instances afterwards.
    pub percent: u8,
    /// Why, with the numbers.
    pub reason: String,
    /// The time in RFC 3339; null without the history.
    pub time: Option<Text>,
}

/// The instances of a version, and their calls in the present step.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VersionFigures {
    /// The registered instances.
    pub instances: usize,
    /// Those that are not critical.
    pub usable: usize,
    /// The attempts that callers have reported.
    pub calls: u64,
    /// Those that failed or got no response.
    pub failed: u64,
    /// The geometric mean of the time to a good response.
    pub latency_ms: Option<f64>,
}

impl VersionFigures {
    fn new(group: &Group, calls: Calls) -> Self {
        let Group {
            registered: instances,
            usable,
            ..
        } = *group;
        Self {
            instances,
            usable,
            calls: calls.all as u64,
            failed: calls.failed as u64,
            latency_ms: calls.latency_ms(),
        }
    }
}

impl ReleaseDecision {
    fn new((release, time): (Release, Option<Text>)) -> Self {
        let Release {
            id,
            plan,
            state,
            percent,
            reason,
            ..
        } = release;
        Self {
            release: id,
            label: plan.label(),
            state,
            percent,
            reason,
            time,
        }
    }
}

impl ReleaseReport {
    /// Returns none if neither the rules nor their history have a release.
    pub(crate) fn new(
        registry: &Registry,
        service: &str,
        evidence: &Evidence,
        now: Instant,
    ) -> Option<Self> {
        let rules = Rules::read(registry, service);
        let in_rules = rules.release().is_some();
        let mut past = past(registry, service);
        let (last, _) = past.last()?;
        if !in_rules && last.state != ReleaseState::Promoted {
            past.push((
                last.becoming(
                    ReleaseState::Stopped,
                    "it was removed from the service-resolver",
                ),
                None,
            ));
        }
        let (release, time) = past.pop()?;
        let fleet = Fleet::read(registry, &rules, &release);
        let waiting = match next(&release, &fleet, evidence, now) {
            Next::Wait(what) if release.state.is_guarded() => Some(what),
            _ => None,
        };
        Some(Self {
            service: rules.service().to_owned(),
            plan: release.plan.clone(),
            earlier: past.into_iter().map(ReleaseDecision::new).collect(),
            in_rules,
            waiting,
            old: VersionFigures::new(&fleet.old, evidence.step.old),
            new: VersionFigures::new(&fleet.new, evidence.step.new),
            notes: if in_rules {
                notes(registry, service, &release, &fleet)
            } else {
                Vec::new()
            },
            current: ReleaseDecision::new((release, time)),
        })
    }
}

/// The states that the versions of the resolver hold, each with its time.
fn past(registry: &Registry, service: &str) -> Vec<(Release, Option<Text>)> {
    let subject = Subject::config(EntryKind::ServiceResolver, service);
    let states = registry
        .versions(&subject)
        .into_iter()
        .filter_map(|version| {
            let resolver: ServiceResolver =
                serde_json::from_slice(&version.content.as_ref()?.value).ok()?;
            Some((
                Release::read(&resolver.meta)?,
                VersionShown::of(&subject, &version, false).time,
            ))
        });
    let mut states: Vec<_> = states.collect();
    states.dedup_by(|later, earlier| later.0 == earlier.0);
    states
}

fn notes(registry: &Registry, service: &str, release: &Release, fleet: &Fleet) -> Vec<String> {
    let mut notes = vec![
        "Callers by DNS or the health API follow no rules, and reach every version.".to_owned(),
    ];
    if let Some(ConfigEntry::Router(router)) = registry
        .config(EntryKind::ServiceRouter, service)
        .map(|row| &*row.entry)
        && router
            .routes
            .iter()
            .flat_map(|route| &route.destination)
            .any(|to| !to.service_subset.is_empty())
    {
        notes.push("Routes that name a subset are not steered by the release.".to_owned());
    }
    if release.percent == 0 && fleet.old.usable == 0 {
        notes.push(
            "No old instance is usable, and the new ones get no calls; promote or clear the \
             release."
                .to_owned(),
        );
    }
    if release.state == ReleaseState::Promoted && fleet.others > 0 {
        notes.push("Its rules are removed when all other instances are deregistered.".to_owned());
    }
    if !release.state.is_guarded() {
        return notes;
    }
    notes.push(
        "Only calls by the SDK and the sidecar are judged; Envoy and gRPC follow the split, but \
         report nothing."
            .to_owned(),
    );
    if let Some(primary) = registry.primary() {
        notes.push(format!(
            "The split applies in all datacenters, but only calls within {} decide.",
            primary.datacenter
        ));
    }
    if !release.protocol.is_empty() {
        notes.push(format!(
            "The service had no protocol, so the release declares it as {}.",
            release.protocol
        ));
    }
    if (1..fleet.old.usable).contains(&fleet.new.usable) {
        notes.push(
            "There are fewer new instances than old ones, and in the end they get all calls."
                .to_owned(),
        );
    }
    notes
}
