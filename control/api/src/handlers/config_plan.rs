//! `/v1/config-plan`: finds the writes that lead to a set of config entries, and writes nothing.
//!
//! The writes are tried on a copy of the registry, with the checks of `config_entry`. A client could
//! not do that, because its token may hide entries that depend on its own.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use callboard_cluster::acl::{Access, Denial};
use callboard_common::responses::config_plan::{
    ConfigObstacle, ConfigPlan, ConfigStep, WANTED_BYTES_MAX,
};
use callboard_node::catalog::entry_order::kind_order;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, ServiceIntentions};
use callboard_proto::hcl::check_json_size;
use callboard_proto::site;
use callboard_proto::text::clip;
use callboard_registry::{ChangedTopics, Command, ConfigRow, Outcome, Registry};

use super::config_entry::{
    check_change, may_read, permit_change, permit_write, reading, set_command, validate,
};
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, encode};
use crate::route::schema::*;
use crate::route::{Mark, Route, post};

/// How long the writes of one plan may be tried.
const TRIAL_MAX: Duration = Duration::from_secs(45);

const PRUNE: &[Parameter] = &[parameter(
    "prune",
    "Also plan to delete the readable entries that the body lacks, except inline certificates",
    Value::Flag,
)];

pub(crate) const ROUTES: &[Route] = &[post(
    "/v1/config-plan",
    "List the writes that lead to a set of config entries",
    |call| Box::pin(respond(call)),
)
.at_primary()
.with(&[PRUNE])
.accepts(schema_of::<Vec<ConfigEntry>>())
.returns(schema_of::<ConfigPlan>())
.marked(Mark::Referring)
.marked(Mark::Extension)];

async fn respond(call: &mut Call<'_>) -> Result<Response, Failure> {
    let access = call.access()?;
    let body = call.body(WANTED_BYTES_MAX).await?;

    let call = &*call;
    let plan = call.api.heavy(|| plan(call, &access, &body)).await?;
    Ok(call.filtered(&plan, &access))
}

fn plan(call: &Call<'_>, access: &Access, body: &[u8]) -> Result<ConfigPlan, Failure> {
    let registry = call.api.cluster.registry();
    let mut listed = BTreeSet::new();
    let mut changes = Vec::new();
    let site_calls = registry.site_calls();

    for (position, value) in list(body)?.into_iter().enumerate() {
        let refused = |reason| Failure::BadRequest(format!("Entry {position}: {reason}"));
        let mut entry = ConfigEntry::decode(value.to_string().as_bytes())
            .map_err(|error| refused(error.to_string()))?;
        if let Some((resource, name, level)) = reading(entry.kind(), entry.name()) {
            access.permit(resource, name, level)?;
        }
        if !listed.insert(key(&entry)) {
            return Err(refused(
                "an earlier entry has the same kind and name".to_owned(),
            ));
        }

        keep_site_callers(&mut entry, &registry, &site_calls);
        let stored = registry.config(entry.kind(), entry.name());
        if stored.is_none_or(|row| *row.entry != entry) {
            changes.push(Change::Write(entry, stored));
        }
    }

    let mut kept = Vec::new();
    for row in readable(&registry, access).filter(|row| !listed.contains(&key(&row.entry))) {
        let rest = needed_by_site(&row.entry, &registry, &site_calls);
        if rest.as_ref() == Some(&*row.entry) {
            continue;
        }
        if !call.is_on("prune") {
            kept.push(format!("{}/{}", row.entry.kind(), row.entry.name()));
        } else if let Some(rest) = rest {
            changes.push(Change::Write(rest, Some(row)));
        } else {
            changes.push(Change::Delete(row));
        }
    }
    changes.sort_by_cached_key(Change::position);

    // A refusal may name hidden entries, so only a caller who could provoke it by a write gets it.
    let denial = |change: &Change<'_>| {
        change
            .permit(access)
            .err()
            .map(|denial| ConfigObstacle::Denied(denial.to_string()))
    };
    let steps = if changes.iter().any(|change| denial(change).is_some()) {
        changes
            .iter()
            .map(|change| change.step(&registry, denial(change)))
            .collect()
    } else {
        in_valid_order(call, Registry::clone(&registry), &changes)?
    };
    Ok(ConfigPlan { steps, kept })
}

/// Adds the stored intentions that a site needs, unless the entry decides about their callers itself.
/// The files of rules do not have them, and must not cut the services of the site off.
fn keep_site_callers(entry: &mut ConfigEntry, registry: &Registry, calls: &BTreeSet<site::Call>) {
    let ConfigEntry::Intentions(wanted) = entry else {
        return;
    };
    let stored = registry.intentions_entry(&wanted.name);

    for source in stored.into_iter().flat_map(|stored| &stored.sources) {
        let call = site::Call {
            caller: source.name.to_ascii_lowercase(),
            service: wanted.name.to_ascii_lowercase(),
        };
        let mut named = wanted.sources.iter();
        if calls.contains(&call) && !named.any(|it| it.name.eq_ignore_ascii_case(&call.caller)) {
            wanted.sources.push(source.clone());
            wanted.normalise();
        }
    }
}

/// What a site needs of an entry without a file; `None` if it needs nothing.
fn needed_by_site(
    stored: &ConfigEntry,
    registry: &Registry,
    calls: &BTreeSet<site::Call>,
) -> Option<ConfigEntry> {
    let ConfigEntry::Intentions(stored) = stored else {
        return None;
    };
    let mut rest = ConfigEntry::Intentions(Box::new(ServiceIntentions {
        sources: Vec::new(),
        ..ServiceIntentions::clone(stored)
    }));
    keep_site_callers(&mut rest, registry, calls);
    matches!(&rest, ConfigEntry::Intentions(it) if !it.sources.is_empty()).then_some(rest)
}

fn list(body: &[u8]) -> Result<Vec<serde_json::Value>, Failure> {
    let refused =
        |reason: String| Failure::BadRequest(format!("Request decoding failed: {}", clip(&reason)));

    check_json_size(&String::from_utf8_lossy(body)).map_err(|error| refused(error.to_string()))?;
    serde_json::from_slice(body).map_err(|error| refused(error.to_string()))
}

fn key(entry: &ConfigEntry) -> (EntryKind, String) {
    (entry.kind(), entry.name().to_ascii_lowercase())
}

fn readable<'a>(registry: &'a Registry, access: &'a Access) -> impl Iterator<Item = &'a ConfigRow> {
    // A private key does not belong in the files, so the absence of a certificate says nothing.
    let rows = EntryKind::ALL
        .into_iter()
        .filter(|kind| *kind != EntryKind::InlineCertificate)
        .flat_map(|kind| registry.configs(kind));
    rows.filter(move |row| may_read(access, row.entry.kind(), row.entry.name()))
}

/// Tries refused changes again as long as others succeed. Those that remain come last.
fn in_valid_order(
    call: &Call<'_>,
    mut copy: Registry,
    changes: &[Change<'_>],
) -> Result<Vec<ConfigStep>, Failure> {
    let deadline = Instant::now() + TRIAL_MAX;
    let mut steps = Vec::new();
    let mut pending: Vec<&Change<'_>> = changes.iter().collect();
    let mut was_stuck = false;

    loop {
        let earlier_steps = steps.len();
        let mut refused = Vec::new();
        for change in pending {
            if Instant::now() > deadline {
                return Err(Failure::BadRequest(format!(
                    "Checking {} changes takes more than {TRIAL_MAX:?}; apply them in parts",
                    changes.len()
                )));
            }
            match change.try_on(&mut copy, call) {
                Ok(step) => steps.push(step),
                Err(reason) => {
                    refused.push((change, ConfigObstacle::Invalid(reason)));
                    if was_stuck {
                        steps.extend(change.try_interim(&mut copy, call));
                    }
                }
            }
        }

        let is_stuck = steps.len() == earlier_steps;
        if is_stuck && was_stuck {
            steps.extend(
                refused
                    .into_iter()
                    .map(|(change, obstacle)| change.step(&copy, Some(obstacle))),
            );
            return Ok(steps);
        }
        was_stuck = is_stuck;
        pending = refused.into_iter().map(|(change, _)| change).collect();
    }
}

enum Change<'a> {
    /// With the row that it replaces.
    Write(ConfigEntry, Option<&'a ConfigRow>),
    Delete(&'a ConfigRow),
}

impl Change<'_> {
    fn entry(&self) -> &ConfigEntry {
        match self {
            Change::Write(entry, _) => entry,
            Change::Delete(row) => &row.entry,
        }
    }

    /// Writes come first, and deletions in the opposite order of kinds. The intentions for `*` are
    /// written after their exceptions, and deleted before them.
    fn position(&self) -> (usize, bool, (EntryKind, String)) {
        let entry = self.entry();
        let order = kind_order(entry.kind().as_str());
        let is_for_all = entry.name() == "*";
        match self {
            Change::Write(..) => (order, is_for_all, key(entry)),
            Change::Delete(_) => (usize::MAX - order, !is_for_all, key(entry)),
        }
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        match self {
            Change::Write(entry, _) => permit_write(access, entry),
            Change::Delete(row) => permit_change(access, row.entry.kind(), row.entry.name()),
        }
    }

    /// Changes `copy`, or returns why the API would refuse.
    fn try_on(&self, copy: &mut Registry, call: &Call<'_>) -> Result<ConfigStep, String> {
        let kind = self.entry().kind();
        let name = self.entry().name();
        let command = match self {
            Change::Write(entry, _) => {
                if encode(entry, false).len() > BODY_MAX {
                    return Err(format!("the entry has more than {BODY_MAX} bytes"));
                }
                validate(entry)?;
                check_change(call, copy, kind, name, Some(entry))?;
                set_command(entry, None)
            }
            Change::Delete(_) => {
                check_change(call, copy, kind, name, None)?;
                Command::ConfigDelete {
                    kind,
                    name: name.into(),
                    cas: None,
                }
            }
        };

        let step = self.step(copy, None);
        match copy.apply(command, &mut ChangedTopics::default()) {
            Outcome::Refused(refusal) => Err(refusal.to_string()),
            _ => Ok(step),
        }
    }

    /// Writes a resolver with its former subsets too. If one subset replaces another, neither the
    /// resolver nor the rule that names them can be written first.
    fn try_interim(&self, copy: &mut Registry, call: &Call<'_>) -> Option<ConfigStep> {
        let Change::Write(ConfigEntry::Resolver(wanted), stored) = self else {
            return None;
        };
        let ConfigEntry::Resolver(present) =
            &*copy.config(EntryKind::ServiceResolver, &wanted.name)?.entry
        else {
            return None;
        };
        if wanted
            .subsets
            .keys()
            .all(|name| present.subsets.contains_key(name))
        {
            return None;
        }

        let mut both = wanted.clone();
        both.subsets = present.subsets.clone();
        both.subsets.extend(wanted.subsets.clone());

        // If this is refused too, the caller reports the refusal of the wanted entry.
        let step = Change::Write(ConfigEntry::Resolver(both), *stored)
            .try_on(copy, call)
            .ok()?;
        Some(ConfigStep {
            interim: true,
            ..step
        })
    }

    fn step(&self, before: &Registry, obstacle: Option<ConfigObstacle>) -> ConfigStep {
        let (stored, after) = match self {
            Change::Write(entry, stored) => (*stored, Some(entry.clone())),
            Change::Delete(row) => (Some(*row), None),
        };
        ConfigStep {
            kind: self.entry().kind().to_string(),
            name: self.entry().name().to_owned(),
            before: before
                .config(self.entry().kind(), self.entry().name())
                .map(|row| ConfigEntry::clone(&row.entry)),
            after,
            modify_index: stored.map_or(0, |row| row.modified.0),
            interim: false,
            obstacle,
        }
    }
}
