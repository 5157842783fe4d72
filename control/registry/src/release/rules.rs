//! Derives the config entries by which callers divide their calls between the versions of a release.
//!
//! They are the stored entries with a subset for each version, and a split. They are never stored,
//! so users read back what they wrote. The subsets also exist while one version has all calls:
//! callers learn of rules and of instances at different moments, and must not spread their calls
//! evenly in between.

use std::sync::Arc;

use callboard_proto::config_entry::chain::{self, Entries as _};
use callboard_proto::config_entry::{
    ConfigEntry, EntryKind, Failover, FailoverTarget, InvalidEntry, RELEASE_SUBSETS,
    ServiceDefaults, ServiceResolver, ServiceSplitter, Split, Subset,
};
use callboard_proto::text::Text;
use callboard_proto::{Index, spill};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::command::Release;
use crate::state::{Change, Registry};
use crate::table::{ConfigRow, ConfigTable, folded};

type Rows = OrdMap<(EntryKind, Text), ConfigRow>;

impl Registry {
    /// The entries of a kind as callers follow them, by name.
    #[must_use]
    pub fn configs_with_releases(&self, kind: EntryKind) -> Vec<ConfigRow> {
        self.config_with_releases().of(kind).cloned().collect()
    }

    /// One of [`Self::configs_with_releases`].
    #[must_use]
    pub fn config_with_release(&self, kind: EntryKind, name: &str) -> Option<&ConfigRow> {
        let derived = self.releases.rules.get(&(kind, folded(name)));
        derived.or_else(|| self.config(kind, name))
    }

    /// Checks that the stored entries let a release split the calls of its service.
    ///
    /// # Errors
    /// Names the entry or the rule that forbids it.
    pub fn check_split(&self, release: &Release) -> Result<(), InvalidEntry> {
        // All derived entries are those of this service, and a resolver affects as much as any.
        let service = folded(release.service.as_str());
        let split = with(&self.config, &entries(&self.config, release, 1)?);
        split.check_change(&self.config, EntryKind::ServiceResolver, &service)
    }

    pub(crate) fn config_with_releases(&self) -> ConfigTable {
        with(&self.config, &self.releases.rules)
    }

    pub(super) fn update_release_rules(&mut self, change: &mut Change<'_>) {
        let rules = self.release_rules();
        let places: Vec<(EntryKind, Text)> = self
            .releases
            .rules
            .diff(&rules)
            .map(|item| match item {
                DiffItem::Add(key, _)
                | DiffItem::Remove(key, _)
                | DiffItem::Update { new: (key, _), .. } => key.clone(),
            })
            .collect();
        for (kind, name) in places {
            self.touch_config(kind, name, change);
        }
        self.releases.rules = rules;
    }

    /// The entries of all releases in effect.
    pub(super) fn release_rules(&self) -> Rows {
        let mut rules = Rows::new();
        for release in self.releases().filter(|release| release.in_effect) {
            let service = release.service.as_str();
            // Where a user has since made a split impossible, the old version keeps the calls.
            let valid = [release.percent, 0].into_iter().find_map(|percent| {
                let rows = entries(&self.config, release, percent).ok()?;
                chain::check(&with(&self.config, &rows), service).ok()?;
                Some(rows)
            });
            rules.extend(valid.unwrap_or_default());
        }
        rules
    }
}

/// The stored entries, with these in place of their namesakes.
fn with(stored: &ConfigTable, rows: &Rows) -> ConfigTable {
    let mut table = stored.clone();
    for (place, row) in rows {
        table.rows.insert(place.clone(), row.clone());
    }
    table
}

/// Derives the config entries that send `percent` of the calls to the new version of a service that
/// is being released. They are the user's stored entries, with a subset for each version.
fn entries(stored: &ConfigTable, release: &Release, percent: u8) -> Result<Rows, InvalidEntry> {
    let service = release.service.as_str();
    let (mut defaults, user_resolver, mut splitter) = stored_entries(stored, service);
    if user_resolver.redirect.is_some() || !defaults.external_sni.is_empty() {
        return Err(InvalidEntry(
            "a Redirect or an ExternalSNI leads its calls elsewhere".to_owned(),
        ));
    }

    // Without a split, the default subset alone decides which version gets the calls.
    let selector = release.plan.selector();
    let mut resolver = user_resolver.clone();
    let [old, new] = add_versions(&mut resolver, &user_resolver, "", &selector);
    resolver.default_subset = if percent == 100 { new } else { old };

    // Each part of the user's split that stays in the service is divided between the versions.
    let share = f64::from(percent);
    for split in std::mem::take(&mut splitter.splits) {
        if !is_same_service(&split.service, service) {
            splitter.splits.push(split);
            continue;
        }
        let subsets = add_versions(
            &mut resolver,
            &user_resolver,
            &split.service_subset,
            &selector,
        );
        for (subset, share) in subsets.into_iter().zip([100.0 - share, share]) {
            splitter.splits.push(Split {
                service_subset: subset,
                weight: split.weight * share / 100.0,
                ..split.clone()
            });
        }
    }

    // A split is needed only while both versions have a share, and it needs a protocol other than
    // TCP.
    let mut entries = vec![ConfigEntry::Resolver(resolver.into())];
    if (1..100).contains(&percent) {
        entries.push(ConfigEntry::Splitter(splitter));
        if defaults.protocol.is_empty() && chain::protocol(stored, service) == "tcp" {
            defaults.protocol.clone_from(&release.protocol);
            entries.push(ConfigEntry::Defaults(defaults.into()));
        }
    }
    Ok(entries.into_iter().map(row).collect())
}

/// The entries of a service. For one that does not exist, an entry with the same effect.
fn stored_entries(
    stored: &ConfigTable,
    service: &str,
) -> (ServiceDefaults, ServiceResolver, ServiceSplitter) {
    let defaults = match stored.entry(EntryKind::ServiceDefaults, service) {
        Some(ConfigEntry::Defaults(entry)) => ServiceDefaults::clone(entry),
        _ => ServiceDefaults {
            name: service.to_owned(),
            ..ServiceDefaults::default()
        },
    };
    let resolver = match stored.entry(EntryKind::ServiceResolver, service) {
        Some(ConfigEntry::Resolver(entry)) => ServiceResolver::clone(entry),
        _ => ServiceResolver {
            name: service.to_owned(),
            ..ServiceResolver::default()
        },
    };
    let splitter = match stored.entry(EntryKind::ServiceSplitter, service) {
        Some(ConfigEntry::Splitter(entry)) => entry.clone(),
        _ => ServiceSplitter {
            name: service.to_owned(),
            splits: vec![Split {
                weight: 100.0,
                ..Split::default()
            }],
            ..ServiceSplitter::default()
        },
    };
    (defaults, resolver, splitter)
}

/// Divides a subset of the user's resolver `own` into one of the old instances and one of the new,
/// adds both to `resolver`, and returns their names. `selector` is the filter of the new version.
/// The empty name stands for the default subset.
fn add_versions(
    resolver: &mut ServiceResolver,
    own: &ServiceResolver,
    subset: &str,
    selector: &str,
) -> [String; 2] {
    let (subset, prefix) = if subset.is_empty() {
        (own.default_subset.as_str(), String::new())
    } else {
        (subset, format!("{subset}-"))
    };
    let [old, new] = RELEASE_SUBSETS.map(|name| format!("{prefix}{name}"));

    // Retired versions count as old here. Their checks keep callers away.
    // Both keep the filter of the user's subset, so that no caller gets an instance outside of it.
    let whole = own.subsets.get(subset).cloned().unwrap_or_default();
    for (name, filter) in [(&old, &*format!("not ({selector})")), (&new, selector)] {
        let filter = match whole.filter.as_str() {
            "" => filter.to_owned(),
            within => format!("({within}) and ({filter})"),
        };
        let only_passing = whole.only_passing;
        resolver.subsets.insert(
            name.clone(),
            Subset {
                filter,
                only_passing,
            },
        );
    }

    // Both versions keep the user's failover targets. The new one first falls back to the old one:
    // here, and after each target that is the same service elsewhere. The old one falls back to
    // the new one only after all of the user's targets.
    let in_subset = |name: &str, target: FailoverTarget| FailoverTarget {
        service_subset: name.to_owned(),
        ..target
    };
    let mut of_old = spill::failover(own, subset, "");
    let mut of_new = vec![in_subset(&old, FailoverTarget::default())];
    for target in &of_old {
        of_new.push(target.clone());
        if is_same_service(&target.service, &own.name) && target.service_subset.is_empty() {
            of_new.push(in_subset(&old, target.clone()));
        }
    }
    of_old.push(in_subset(&new, FailoverTarget::default()));
    for (name, targets) in [(&old, of_old), (&new, of_new)] {
        let failover = Failover {
            targets,
            ..Failover::default()
        };
        resolver.failover.insert(name.clone(), failover);
    }
    [old, new]
}

fn is_same_service(named: &str, service: &str) -> bool {
    named.is_empty() || named.eq_ignore_ascii_case(service)
}

/// A derived entry was never written, so it has no indexes.
fn row(entry: ConfigEntry) -> ((EntryKind, Text), ConfigRow) {
    let key = (entry.kind(), folded(entry.name()));
    let body = entry.encode();
    let row = ConfigRow {
        entry: Arc::new(entry),
        body: body.into(),
        created: Index::ZERO,
        modified: Index::ZERO,
    };
    (key, row)
}
