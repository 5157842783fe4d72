//! The config entries of a service with and without a release, and the commands that lead from one
//! set to another.

use std::collections::BTreeMap;

use callboard_proto::config_entry::{
    ConfigEntry, EntryKind, Failover, FailoverTarget, ServiceDefaults, ServiceResolver,
    ServiceSplitter, Split, Subset,
};
use callboard_proto::{Index, spill};
use callboard_registry::{ChangedTopics, Command, Outcome, Registry};
use twox_hash::XxHash3_64;

use crate::error::Error;
use crate::release::{PREFIX, Release};

pub(crate) const OLD: &str = "release-old";
pub(crate) const NEW: &str = "release-new";

/// An entry with nothing but its name stands for one that does not exist.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Rules {
    pub(crate) defaults: ServiceDefaults,
    pub(crate) resolver: ServiceResolver,
    pub(crate) splitter: ServiceSplitter,
}

impl Rules {
    fn empty(service: &str) -> Self {
        Self {
            defaults: ServiceDefaults {
                name: service.to_owned(),
                ..ServiceDefaults::default()
            },
            resolver: ServiceResolver {
                name: service.to_owned(),
                ..ServiceResolver::default()
            },
            splitter: ServiceSplitter {
                name: service.to_owned(),
                ..ServiceSplitter::default()
            },
        }
    }

    pub(crate) fn read(registry: &Registry, service: &str) -> Self {
        let mut rules = Self::empty(service);
        for kind in [
            EntryKind::ServiceDefaults,
            EntryKind::ServiceResolver,
            EntryKind::ServiceSplitter,
        ] {
            match registry
                .config(kind, service)
                .map(|row| ConfigEntry::clone(&row.entry))
            {
                Some(ConfigEntry::Defaults(entry)) => rules.defaults = *entry,
                Some(ConfigEntry::Resolver(entry)) => rules.resolver = *entry,
                Some(ConfigEntry::Splitter(entry)) => rules.splitter = entry,
                _ => {}
            }
        }
        rules
    }

    pub(crate) fn service(&self) -> &str {
        &self.resolver.name
    }

    pub(crate) fn release(&self) -> Option<Release> {
        Release::read(&self.resolver.meta)
    }

    /// Whether a split leads anywhere but to the two versions.
    pub(crate) fn has_foreign_split(&self) -> bool {
        self.splitter
            .splits
            .iter()
            .any(|split| !split.service.is_empty() || ![OLD, NEW].contains(&&*split.service_subset))
    }

    /// The rules without the subsets, the split and the state of a release.
    pub(crate) fn stripped(&self) -> Self {
        let mut rules = self.clone();
        let resolver = &mut rules.resolver;
        for subset in [OLD, NEW] {
            resolver.subsets.remove(subset);
            resolver.failover.remove(subset);
        }
        if [OLD, NEW].contains(&&*resolver.default_subset) {
            let scope = self.release().map(|release| release.scope);
            resolver.default_subset = scope
                .filter(|scope| resolver.has_subset(scope))
                .unwrap_or_default();
        }
        resolver.meta.retain(|key, _| !key.starts_with(PREFIX));
        if self.has_foreign_split() {
            rules
        } else {
            rules.without_split()
        }
    }

    pub(crate) fn without_split(&self) -> Self {
        Self {
            splitter: Self::empty(&self.splitter.name).splitter,
            ..self.clone()
        }
    }

    /// The rules as they were before the release. The protocol stays if a rule has come to need it.
    pub(crate) fn cleared(&self, registry: &Registry) -> Self {
        let mut rules = self.stripped();
        if self
            .release()
            .is_some_and(|release| release.protocol == self.defaults.protocol)
        {
            rules.defaults.protocol.clear();
        }
        if rules.commands(registry).is_ok() {
            rules
        } else {
            self.stripped()
        }
    }

    /// The rules that give the new instances their share.
    pub(crate) fn with(&self, release: &Release) -> Self {
        let mut rules = self.stripped().without_split();
        let resolver = &mut rules.resolver;
        let digest =
            XxHash3_64::oneshot(&serde_json::to_vec(resolver).expect("an entry is plain data"));
        let scope = std::mem::replace(
            &mut resolver.default_subset,
            if release.percent == 100 { NEW } else { OLD }.to_owned(),
        );
        let within = resolver.subsets.get(&scope).cloned().unwrap_or_default();
        for (name, filter) in [(OLD, &release.old), (NEW, &release.plan.selector())] {
            resolver.subsets.insert(
                name.to_owned(),
                Subset {
                    filter: both(&within.filter, filter),
                    ..within
                },
            );
        }
        resolver.failover.extend(failover(resolver, &scope));
        Release {
            digest,
            scope,
            ..release.clone()
        }
        .write(&mut resolver.meta);
        if release.percent > 0 {
            let split = |(subset, weight): (&str, f64)| Split {
                service_subset: subset.to_owned(),
                weight,
                ..Split::default()
            };
            let share = f64::from(release.percent);
            rules.splitter.splits = [(OLD, 100.0 - share), (NEW, share)].map(split).into();
        }
        if rules.defaults.protocol.is_empty() {
            rules.defaults.protocol.clone_from(&release.protocol);
        }
        rules
    }

    /// The kind of the entry that another writer has changed. Once the release has ended, only its
    /// own parts count.
    pub(crate) fn changed_entry(&self, release: &Release) -> Option<EntryKind> {
        let mut expected = self.with(release);
        if !release.state.is_guarded() {
            expected.resolver.meta.clone_from(&self.resolver.meta);
            expected
                .resolver
                .failover
                .clone_from(&self.resolver.failover);
        }
        let is_being_cleared = release.percent == 100 && self.splitter.splits.is_empty();
        if self.splitter != expected.splitter && !is_being_cleared {
            return Some(EntryKind::ServiceSplitter);
        }
        (self.resolver != expected.resolver).then_some(EntryKind::ServiceResolver)
    }

    fn entries(&self) -> [ConfigEntry; 3] {
        let Self {
            defaults,
            resolver,
            splitter,
        } = self.clone();
        [
            ConfigEntry::Defaults(defaults.into()),
            ConfigEntry::Resolver(resolver.into()),
            ConfigEntry::Splitter(splitter),
        ]
    }

    /// The conditional writes that lead to these rules, tried on a copy of the registry.
    pub(crate) fn commands(&self, registry: &Registry) -> Result<Vec<Command>, Error> {
        let service = self.service();
        let refused = |cause: String| {
            Error::Conflict(format!("the rules of {service} cannot be written: {cause}"))
        };
        let present = Self::read(registry, service).entries();
        let mut commands = Vec::new();
        for entry in self
            .entries()
            .into_iter()
            .filter(|entry| !present.contains(entry))
        {
            let kind = entry.kind();
            let cas = Some(
                registry
                    .config(kind, service)
                    .map_or(Index::ZERO, |row| row.modified),
            );
            if Self::empty(entry.name()).entries().contains(&entry) {
                commands.push(Command::ConfigDelete {
                    kind,
                    name: service.into(),
                    cas,
                });
                continue;
            }
            entry.validate().map_err(|error| refused(error.0))?;
            let body = serde_json::to_string(&entry).expect("an entry is plain data");
            commands.push(Command::ConfigSet {
                body: body.into(),
                cas,
            });
        }
        // A split needs the other two entries, so it comes last and goes first.
        if self.splitter.splits.is_empty() {
            commands.reverse();
        }
        let mut copy = registry.clone();
        for command in &commands {
            if let Outcome::Refused(refusal) =
                copy.apply(command.clone(), &mut ChangedTopics::default())
            {
                return Err(refused(refusal.to_string()));
            }
        }
        Ok(commands)
    }
}

/// Both versions keep the failover of the service. The old one stands in for the new one, in each
/// datacenter.
fn failover(resolver: &ServiceResolver, scope: &str) -> BTreeMap<String, Failover> {
    let as_old = |target: FailoverTarget| FailoverTarget {
        service_subset: OLD.to_owned(),
        ..target
    };
    let mut targets = vec![as_old(FailoverTarget::default())];
    for target in spill::failover(resolver, scope, "") {
        targets.push(target.clone());
        let is_same_service =
            target.service.is_empty() || target.service.eq_ignore_ascii_case(&resolver.name);
        if is_same_service && target.service_subset.is_empty() {
            targets.push(as_old(target));
        }
    }
    let of_old = resolver
        .failover
        .get(scope)
        .map(|own| (OLD.to_owned(), own.clone()));
    of_old
        .into_iter()
        .chain([(
            NEW.to_owned(),
            Failover {
                targets,
                ..Failover::default()
            },
        )])
        .collect()
}

/// Combines two filters, of which the first may be empty.
pub(crate) fn both(first: &str, second: &str) -> String {
    if first.is_empty() {
        second.to_owned()
    } else {
        format!("({first}) and ({second})")
    }
}
