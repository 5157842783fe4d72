//! Moves the releases that the first build of 0.6.0 stored in config entries into rows.
//!
//! That build kept a release in the `Meta` of the service's resolver, and wrote its subsets, its
//! split and its protocol into the user's entries. They come back with every old snapshot, and
//! steer calls like any other rule until they are moved.

use std::sync::Arc;

use callboard_proto::ServiceName;
use callboard_proto::config_entry::{
    ConfigEntry, EntryKind, ServiceDefaults, ServiceResolver, Split,
};
use callboard_registry::{
    ChangedTopics, Command, Outcome, Registry, ReleaseCommand, Subject, Version,
};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::plan::ReleasePlan;
use crate::release::{Release, ReleaseState, following};

/// The beginning of the keys in `Meta`, each of which has one field as JSON.
const PREFIX: &str = "callboard-release-";
const SUBSETS: [&str; 2] = ["release-old", "release-new"];

#[derive(Deserialize)]
struct Stored {
    id: u64,
    plan: ReleasePlan,
    state: String,
    percent: u8,
    reason: String,
    old: String,
    /// The name of the user's default subset.
    scope: String,
    /// The protocol that it has written; empty if the service had one.
    protocol: String,
}

impl Stored {
    fn read(resolver: &ServiceResolver) -> Option<Self> {
        let field = |(key, text): (&String, &String)| {
            let name = key.strip_prefix(PREFIX)?;
            Some((name.to_owned(), serde_json::from_str(text).ok()?))
        };
        let fields: Map<String, Value> = resolver.meta.iter().filter_map(field).collect();
        serde_json::from_value(fields.into()).ok()
    }
}

/// The releases that are still stored in resolvers.
pub(crate) fn in_resolvers(registry: &Registry) -> impl Iterator<Item = Release> {
    let resolvers = registry.configs(EntryKind::ServiceResolver);
    resolvers.filter_map(|row| match &*row.entry {
        ConfigEntry::Resolver(resolver) => as_row(resolver, Stored::read(resolver)?),
        _ => None,
    })
}

/// The releases of a service, oldest first: its rows, or else those that its resolver and the
/// history of that hold.
pub(crate) fn releases_of(registry: &Registry, service: &str) -> Vec<Arc<Release>> {
    let rows = registry.releases_of(service);
    if !rows.is_empty() {
        return rows.to_vec();
    }

    let mut releases = in_history(registry, service);
    let is_in_effect = resolver(registry, service).and_then(Stored::read).is_some();
    match releases.last_mut() {
        Some(last) if is_in_effect => last.in_effect = true,
        Some(last) if matches!(last.state, ReleaseState::Promoted | ReleaseState::Aborted) => {}
        // The history does not tell how it ended.
        _ => return Vec::new(),
    }
    releases.into_iter().map(Arc::new).collect()
}

/// Each decision was a version of the resolver, and has its time from there.
fn in_history(registry: &Registry, service: &str) -> Vec<Release> {
    let versions = registry.versions(&Subject::config(EntryKind::ServiceResolver, service));
    let mut releases: Vec<Release> = Vec::new();
    for mut next in versions.iter().filter_map(|version| in_version(version)) {
        let time_ms = next.time_ms;
        let before = releases.pop_if(|last| last.id == next.id);
        if let Some(before) = &before {
            next.time_ms = before.time_ms;
            next.started_ms = before.started_ms;
            next.earlier.clone_from(&before.earlier);
        }
        releases.push(Release {
            revision: releases.len() as u64 + 1,
            in_effect: false,
            ..following(before.as_ref(), next, time_ms)
        });
    }
    releases
}

fn in_version(version: &Version) -> Option<Release> {
    let resolver = serde_json::from_slice(&version.content.as_ref()?.value).ok()?;
    let time = version.author.as_ref().map(|author| author.time);
    Some(Release {
        time_ms: time.unwrap_or_default().as_millis() as u64,
        ..as_row(&resolver, Stored::read(&resolver)?)?
    })
}

/// Returns the commands that move a service's release out of its config entries, where the first
/// build of 0.6.0 stored it, into a row of the registry. `None` if the entries hold no release.
pub(crate) fn commands(registry: &Registry, service: &str) -> Option<Vec<Command>> {
    let resolver = resolver(registry, service)?;
    let stored = Stored::read(resolver)?;

    // Each change of an entry is tried on a copy of the registry, which also has the changes before
    // it. A change that the copy refuses is left out.
    let mut copy = registry.clone();
    let mut commands = Vec::new();

    // An existing row is kept: it is newer than an entry that was imported, or restored from its
    // history.
    if registry.release(service).is_none() {
        for release in releases_of(registry, service) {
            let row = Arc::unwrap_or_clone(release).into();
            commands.push(Command::Release(ReleaseCommand::Put(row)));
        }
    }
    if has_own_split(registry, service) {
        commands.extend(tried(&mut copy, EntryKind::ServiceSplitter, service, None));
    }

    // The release's subsets and protocol are removed too. If a rule of the user has come to need
    // them, the copy refuses that, and the resolver loses only the release's metadata.
    let mut plain = resolver.clone();
    plain.meta.retain(|key, _| !key.starts_with(PREFIX));
    let candidates = [without_subsets(&plain, &stored.scope), plain];
    commands.extend(candidates.into_iter().find_map(|resolver| {
        let empty = ServiceResolver {
            name: resolver.name.clone(),
            ..ServiceResolver::default()
        };
        let entry = (resolver != empty).then(|| ConfigEntry::Resolver(resolver.into()));
        tried(&mut copy, EntryKind::ServiceResolver, service, entry)
    }));

    if let Some(defaults) = without_protocol(registry, service, &stored.protocol) {
        let empty = ServiceDefaults {
            name: defaults.name.clone(),
            ..ServiceDefaults::default()
        };
        let entry = (defaults != empty).then(|| ConfigEntry::Defaults(defaults.into()));
        commands.extend(tried(&mut copy, EntryKind::ServiceDefaults, service, entry));
    }
    Some(commands)
}

fn resolver<'a>(registry: &'a Registry, service: &str) -> Option<&'a ServiceResolver> {
    match &*registry.config(EntryKind::ServiceResolver, service)?.entry {
        ConfigEntry::Resolver(resolver) => Some(resolver),
        _ => None,
    }
}

fn as_row(resolver: &ServiceResolver, stored: Stored) -> Option<Release> {
    // A release that another writer has stopped keeps its share, until an operator decides.
    let state = match (stored.state.as_str(), stored.percent) {
        ("stopped", 0) => ReleaseState::Aborted,
        ("stopped", 100) => ReleaseState::Promoted,
        ("stopped", _) => ReleaseState::Held,
        (name, _) => serde_json::from_value(name.into()).ok()?,
    };

    let scope = resolver.subsets.get(&stored.scope);
    Some(Release {
        service: ServiceName::parse(&resolver.name).ok()?,
        id: stored.id,
        revision: 1,
        plan: stored.plan,
        state,
        percent: stored.percent,
        reason: stored.reason,
        in_effect: true,
        old: stored.old,
        scope: scope.map_or_else(String::new, |subset| subset.filter.clone()),
        protocol: if stored.protocol.is_empty() {
            "http".to_owned()
        } else {
            stored.protocol
        },
        ..Release::default()
    })
}

/// Whether the service has a splitter that leads only to the two versions.
fn has_own_split(registry: &Registry, service: &str) -> bool {
    let is_own = |split: &Split| {
        split.service.is_empty() && SUBSETS.contains(&split.service_subset.as_str())
    };
    let stored = registry.config(EntryKind::ServiceSplitter, service);
    match stored.map(|row| &*row.entry) {
        Some(ConfigEntry::Splitter(splitter)) => splitter.splits.iter().all(is_own),
        _ => false,
    }
}

fn without_subsets(resolver: &ServiceResolver, scope: &str) -> ServiceResolver {
    let mut resolver = resolver.clone();
    for subset in SUBSETS {
        resolver.subsets.remove(subset);
        resolver.failover.remove(subset);
    }
    if SUBSETS.contains(&resolver.default_subset.as_str()) {
        let own = Some(scope).filter(|scope| resolver.has_subset(scope));
        own.unwrap_or_default()
            .clone_into(&mut resolver.default_subset);
    }
    resolver
}

/// The defaults of the service without their protocol, if the release has written that.
fn without_protocol(registry: &Registry, service: &str, written: &str) -> Option<ServiceDefaults> {
    match &*registry.config(EntryKind::ServiceDefaults, service)?.entry {
        ConfigEntry::Defaults(defaults) if !written.is_empty() && defaults.protocol == written => {
            Some(ServiceDefaults {
                protocol: String::new(),
                ..ServiceDefaults::clone(defaults)
            })
        }
        _ => None,
    }
}

/// Replaces or deletes a stored entry in a copy of the registry. Returns the conditional command,
/// unless the copy refuses it.
fn tried(
    copy: &mut Registry,
    kind: EntryKind,
    service: &str,
    entry: Option<ConfigEntry>,
) -> Option<Command> {
    let cas = Some(copy.config(kind, service)?.modified);
    let command = match entry {
        Some(entry) => {
            let body = entry.encode();
            Command::ConfigSet {
                body: body.into(),
                cas,
            }
        }
        None => Command::ConfigDelete {
            kind,
            name: service.into(),
            cas,
        },
    };
    let outcome = copy.apply(command.clone(), &mut ChangedTopics::default());
    (outcome == Outcome::ConditionMet(true)).then_some(command)
}
