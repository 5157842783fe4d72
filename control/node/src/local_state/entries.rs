//! All entries of the local state, compared with the registry. Pure.

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use callboard_cluster::identity::CONSUL_SERVICE;
use callboard_proto::api::check::NewCheck;
use callboard_proto::bridge::MASK;
use callboard_proto::check::{CheckOwner, SERF_HEALTH};
use callboard_proto::{Check, CheckId, Index, Instance, InstanceId, Node, NodeName};
use callboard_registry::{Command, Missing, NodeUpdate, Prune, Registration, Registry, RowChange};

use super::adopt::{is_mirrored, registered_on, registers_itself};
use super::attempt::Attempt;
use super::effect::Effect;
use super::entry::{
    Entry, Key, Registered, Writer, is_of_agent, same_check, same_service, to_restore,
};
use super::row_addresses::RowAddresses;

/// The entries of one node.
#[derive(Debug, Default)]
pub(super) struct Entries {
    node: NodeName,
    by_key: BTreeMap<Key, Entry>,
    /// The entries that were written since the last comparison, which may have seen their rows
    /// already.
    written: BTreeSet<Key>,
}

impl Entries {
    pub(super) fn new(node: NodeName, mut by_key: BTreeMap<Key, Entry>) -> Entries {
        for entry in by_key.values_mut() {
            let Entry::Registered(registered) = entry else {
                continue;
            };
            // The node may have been renamed since the entry was stored.
            for check in registered
                .checks
                .iter_mut()
                .filter(|check| check.node != node)
            {
                Arc::make_mut(check).node = node.clone();
            }
        }
        Entries {
            node,
            by_key,
            written: BTreeSet::new(),
        }
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Entry> {
        self.by_key.get(key)
    }

    pub(super) fn remove(&mut self, key: &Key) -> bool {
        self.by_key.remove(key).is_some()
    }

    /// A registered service.
    pub(super) fn service(&self, id: &InstanceId) -> Option<&Arc<Instance>> {
        match self.by_key.get(&Key::Service(id.clone()))? {
            Entry::Registered(registered) => registered.instance.as_ref(),
            Entry::Deregistered(_) => None,
        }
    }

    /// A registered check of a service, or of the node.
    pub(super) fn check(&self, of: &InstanceId, id: &CheckId) -> Option<&Arc<Check>> {
        let keys = [Key::Service(of.clone()), Key::Check(id.clone())];
        let checks = keys.iter().filter_map(|key| match self.by_key.get(key)? {
            Entry::Registered(registered) => Some(&registered.checks),
            Entry::Deregistered(_) => None,
        });
        checks.flatten().find(|check| check.id == *id)
    }

    pub(super) fn registered(&self) -> impl Iterator<Item = (&Key, &Registered)> {
        self.by_key.iter().filter_map(|(key, entry)| match entry {
            Entry::Registered(registered) => Some((key, registered)),
            Entry::Deregistered(_) => None,
        })
    }

    fn is_registered(&self, key: &Key) -> bool {
        matches!(self.by_key.get(key), Some(Entry::Registered(_)))
    }

    /// Records the effect of a command. Returns the keys of changed entries.
    pub(super) fn record(
        &mut self,
        command: &Command,
        effect: &Effect<'_>,
        writer: &Writer,
    ) -> Vec<Key> {
        let mut keys = BTreeSet::new();
        let mut checks = Vec::new();
        match command {
            Command::Register(registration) => {
                keys.extend(
                    registration
                        .instance
                        .iter()
                        .map(|instance| Key::Service(instance.id.clone())),
                );
                checks.extend(registration.checks.iter().map(|new| new.check.id.clone()));
            }
            Command::DeregisterInstance { id, .. } => drop(keys.insert(Key::Service(id.clone()))),
            Command::DeregisterCheck { id, .. } | Command::UpdateCheck { id, .. } => {
                checks.push(id.clone());
            }
            _ => return Vec::new(),
        }
        // A command can also remove or move checks that it does not name.
        for key in &keys {
            if let Key::Service(id) = key {
                let ids = effect
                    .before
                    .checks_of(&self.node, id)
                    .map(|check| check.id.clone());
                // Deregistering such a check later would end the decision.
                checks.extend(ids.filter(|id| !effect.before.is_decided(&self.node, id)));
            }
        }
        for id in checks {
            let rows = [effect.before, effect.after]
                .map(|registry| registry.check(&self.node, id.as_str()));
            for row in rows.into_iter().flatten() {
                keys.insert(self.key_of(row, &keys));
            }
            keys.insert(Key::Check(id));
        }
        let named = if let Command::UpdateCheck { id, .. } = command {
            Some(id)
        } else {
            None
        };
        let registers = matches!(command, Command::Register(_));
        let mut changed = Vec::new();
        for key in &keys {
            let rows = self.rows(key, effect.after, &keys);
            let before = self.by_key.remove(key);
            let known = before.clone();
            let entry = match (rows, before) {
                (Some(rows), Some(Entry::Registered(before))) => {
                    Some(Entry::Registered(before.with(
                        rows,
                        named,
                        effect.written.is_some(),
                        registers.then_some(writer),
                    )))
                }
                (Some(rows), _) if registers => Some(Entry::Registered(Registered {
                    writer: writer.clone(),
                    ..rows
                })),
                (Some(_), before) => before,
                (None, _) if self.is_in(key, effect.after) => None,
                (None, _)
                    if effect
                        .written
                        .is_some_and(|registry| !self.is_in(key, registry)) =>
                {
                    None
                }
                (None, Some(Entry::Deregistered(writer))) => Some(Entry::Deregistered(writer)),
                (None, before) => {
                    let known = before.is_some() || self.is_in(key, effect.before);
                    known.then(|| Entry::Deregistered(writer.clone()))
                }
            };
            if entry != known {
                changed.push(key.clone());
            }
            self.by_key.extend(entry.map(|entry| (key.clone(), entry)));
        }
        self.written.extend(changed.iter().cloned());
        changed
    }

    /// As [`Self::record`] for the rows of a new service, unless one of their ids has an entry.
    /// Returns its key.
    pub(super) fn add(&mut self, rows: Registered) -> Option<Key> {
        if rows
            .checks
            .iter()
            .any(|check| self.by_key.contains_key(&Key::Check(check.id.clone())))
        {
            return None;
        }
        let MapEntry::Vacant(place) = self
            .by_key
            .entry(Key::Service(rows.instance.as_ref()?.id.clone()))
        else {
            return None;
        };
        let key = place.key().clone();
        place.insert(Entry::Registered(rows));
        self.written.insert(key.clone());
        Some(key)
    }

    /// The entry that a check belongs to: that of its service, if this agent has it or `new`
    /// contains it.
    fn key_of(&self, check: &Check, new: &BTreeSet<Key>) -> Key {
        let service = Key::Service(check.instance.clone());
        let with_service =
            !check.instance.is_none() && (new.contains(&service) || self.is_registered(&service));
        if with_service {
            service
        } else {
            Key::Check(check.id.clone())
        }
    }

    /// The rows that a registry has for an entry.
    fn rows(&self, key: &Key, registry: &Registry, new: &BTreeSet<Key>) -> Option<Registered> {
        let (instance, checks) = match key {
            Key::Service(id) => {
                let instance = registry.registration(&self.node, id)?.clone();
                let checks = registry
                    .checks_of(&self.node, id)
                    .filter(|check| is_of_agent(check));
                (Some(instance), checks.cloned().collect())
            }
            Key::Check(id) => {
                let check = registry.check(&self.node, id.as_str())?;
                (
                    None,
                    (self.key_of(check, new) == *key).then(|| vec![check.clone()])?,
                )
            }
        };
        Some(Registered {
            instance,
            checks,
            newer: BTreeSet::new(),
            writer: Writer::Client,
        })
    }

    fn is_in(&self, key: &Key, registry: &Registry) -> bool {
        match key {
            Key::Service(id) => registry.instance(&self.node, id.as_str()).is_some(),
            Key::Check(id) => registry.check(&self.node, id.as_str()).is_some(),
        }
    }

    /// The commands that bring the registry in line, by entry. `node` is the row of this node.
    pub(super) fn missing_in(
        &self,
        registry: &Registry,
        node: impl Fn() -> Node,
    ) -> Vec<(Key, Vec<Command>)> {
        let rows = RowAddresses::on(registry, &self.node);
        let is_there = |entry: &Entry| match entry {
            Entry::Registered(registered) => rows.contains_all_of(registered),
            _ => false,
        };
        self.missing_of(
            self.by_key
                .iter()
                .filter(|(_, entry)| !is_there(entry))
                .map(|(key, _)| key),
            registry,
            node,
        )
    }

    /// As [`Self::missing_in`], for some entries.
    pub(super) fn missing_of<'a>(
        &self,
        keys: impl IntoIterator<Item = &'a Key>,
        registry: &Registry,
        node: impl Fn() -> Node,
    ) -> Vec<(Key, Vec<Command>)> {
        let commands = |key: &Key| {
            let commands = match self.by_key.get(key)? {
                Entry::Registered(registered) => self.register(registered, registry, &node),
                Entry::Deregistered(_) if self.is_in(key, registry) => vec![self.deregister(key)],
                Entry::Deregistered(_) => Vec::new(),
            };
            (!commands.is_empty()).then(|| (key.clone(), commands))
        };
        keys.into_iter().filter_map(commands).collect()
    }

    pub(super) fn take_written(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.written)
    }

    pub(super) fn keys(&self) -> BTreeSet<Key> {
        self.by_key.keys().cloned().collect()
    }

    /// The keys of the entries whose rows may differ between two states of the registry.
    pub(super) fn keys_changed(&self, before: &Registry, now: &Registry) -> BTreeSet<Key> {
        let own = self.node.folded();
        let instances = now
            .instances_since(before)
            .filter(|(node, _)| **node == own);
        let checks = now
            .checks_since(before)
            .map(changed_row)
            .filter(|check| check.node.folded() == own);
        let checks = checks.flat_map(|check| {
            [
                Key::Service(check.instance.clone()),
                Key::Check(check.id.clone()),
            ]
        });
        instances
            .map(|(_, change)| Key::Service(changed_row(change).id.clone()))
            .chain(checks)
            .collect()
    }

    fn register(
        &self,
        ours: &Registered,
        registry: &Registry,
        node: &impl Fn() -> Node,
    ) -> Vec<Command> {
        let known = |check: &Check| registry.check(&self.node, check.id.as_str());
        let instance = ours.instance.as_ref().filter(|instance| {
            let theirs = registry.registration(&self.node, &instance.id);
            theirs.is_none_or(|theirs| {
                !Arc::ptr_eq(instance, theirs) && !same_service(instance, theirs)
            })
        });
        let checks = ours.checks.iter().filter(|check| {
            known(check)
                .is_none_or(|theirs| !Arc::ptr_eq(check, theirs) && !same_check(check, theirs))
                && !registry.is_decided(&self.node, &check.id)
        });
        // A check that the registry knows keeps its status there.
        let checks: Vec<_> = checks
            .map(|check| NewCheck {
                check: (**check).clone(),
                status_given: false,
            })
            .collect();
        let mut commands = Vec::new();
        if instance.is_some() || !checks.is_empty() {
            commands.push(Command::Register(Box::new(Registration {
                node: node(),
                node_update: NodeUpdate::Ensure,
                instance: instance
                    .map(|ours| to_restore(ours, registry.registration(&self.node, &ours.id))),
                checks,
                checks_replace: false,
            })));
        }
        let newer = ours
            .checks
            .iter()
            .filter(|check| ours.newer.contains(&check.id));
        let newer =
            newer.filter(|check| known(check).is_some_and(|theirs| !same_status(check, theirs)));
        commands.extend(newer.map(|check| Command::UpdateCheck {
            node: self.node.clone(),
            id: check.id.clone(),
            status: check.status,
            output: check.output.clone(),
        }));
        commands
    }

    /// The rows of this node that the agent does not know, with the commands that remove them.
    /// Those that applications keep registered are not its own to remove.
    pub(super) fn unknown_in(&self, registry: &Registry) -> Vec<(Key, Command)> {
        let is_known = |key: &Key| self.by_key.contains_key(key);
        let services = registry.instances_on(&self.node).filter(|instance| {
            instance.id.as_str() != CONSUL_SERVICE
                && !registers_itself(instance)
                && !is_known(&Key::Service(instance.id.clone()))
        });
        let services: BTreeSet<Key> = services
            .map(|instance| Key::Service(instance.id.clone()))
            .collect();
        let known: HashSet<&CheckId> = self
            .registered()
            .flat_map(|(_, entry)| &entry.checks)
            .map(|check| &check.id)
            .collect();
        let checks = registry.checks_on(&self.node).filter(|check| {
            ![SERF_HEALTH, MASK].contains(&check.id.as_str())
                && !known.contains(&check.id)
                && !is_known(&Key::Check(check.id.clone()))
                && !services.contains(&Key::Service(check.instance.clone()))
                && !self.is_of_application(check, registry)
                && !registry.is_decided(&self.node, &check.id)
        });
        let checks: Vec<Key> = checks.map(|check| Key::Check(check.id.clone())).collect();
        services
            .into_iter()
            .chain(checks)
            .map(|key| (key.clone(), self.deregister(&key)))
            .collect()
    }

    /// Whether an application may keep a check registered. The row of a check that reads with a
    /// token does not show its owner.
    fn is_of_application(&self, check: &Check, registry: &Registry) -> bool {
        let instance = registry.instance(&self.node, check.instance.as_str());
        check.owner == CheckOwner::Agent
            && (check.is_of_application()
                || !check.reader().is_empty()
                || instance.is_some_and(|instance| registers_itself(instance)))
    }

    /// Adds entries for ids that have none. Returns their keys.
    pub(super) fn adopt(&mut self, found: Vec<(Key, Entry)>) -> Vec<Key> {
        let mut adopted = Vec::new();
        for (key, entry) in found {
            if let MapEntry::Vacant(place) = self.by_key.entry(key) {
                adopted.push(place.key().clone());
                place.insert(entry);
            }
        }
        adopted
    }

    fn deregister(&self, key: &Key) -> Command {
        let node = self.node.clone();
        let missing = Missing::Ignore;
        match key {
            Key::Service(id) => Command::DeregisterInstance {
                node,
                id: id.clone(),
                prune: Prune::Keep,
                missing,
            },
            Key::Check(id) => Command::DeregisterCheck {
                node,
                id: id.clone(),
                missing,
            },
        }
    }

    /// Adopts the values for which the registry is authoritative: the status of checks, and tags
    /// that others may change. Returns the keys of changed entries.
    pub(super) fn follow(&mut self, keys: &BTreeSet<Key>, registry: &Registry) -> Vec<Key> {
        let mut changed = Vec::new();
        for key in keys {
            if let Some(Entry::Registered(ours)) = self.by_key.get_mut(key)
                && ours.follow(&self.node, registry)
            {
                changed.push(key.clone());
            }
        }
        changed
    }

    /// Adopts the services that the registry has in a newer version: the agent was killed after the
    /// registry had the write, and before it was stored here. Writes that the registry lacks
    /// have a higher index than its rows. Returns the keys of changed entries.
    pub(super) fn take_over_newer(&mut self, registry: &Registry) -> Vec<Key> {
        let mut changed = Vec::new();
        for (key, entry) in &mut self.by_key {
            if let Entry::Registered(ours) = entry
                && let Some(instance) = &mut ours.instance
                && let Some(theirs) = registry.registration(&self.node, &instance.id)
                && theirs.modified > instance.modified
                && !is_mirrored(theirs)
                && !same_service(instance, theirs)
            {
                let checks = registry.checks_of(&self.node, &theirs.id);
                ours.checks = checks.filter(|check| is_of_agent(check)).cloned().collect();
                *instance = theirs.clone();
                changed.push(key.clone());
            }
        }
        changed
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Adopts the results of interrupted writes from the registry. Returns the keys of changed
    /// entries.
    pub(super) fn take_over(&mut self, interrupted: &[Attempt], registry: &Registry) -> Vec<Key> {
        let mut changed = Vec::new();
        for attempt in interrupted {
            for key in &attempt.keys {
                changed.extend(match (attempt.removes, self.is_in(key, registry)) {
                    (false, true) => self.take_over_registered(key, &attempt.writer, registry),
                    (true, false) => self.forget(key),
                    // The registry does not have the write.
                    (false, false) | (true, true) => None,
                });
            }
        }
        for attempt in interrupted {
            let Some(after) = attempt.after else { continue };
            let found =
                registered_on(registry, &self.node)
                    .into_iter()
                    .filter_map(|(key, entry)| {
                        let Entry::Registered(rows) = entry else {
                            return None;
                        };
                        let is_new = rows.instance.as_ref()?.created > after;
                        is_new.then(|| {
                            (
                                key,
                                Entry::Registered(Registered {
                                    writer: attempt.writer.clone(),
                                    ..rows
                                }),
                            )
                        })
                    });
            changed.extend(self.adopt(found.collect()));
        }
        changed
    }

    fn take_over_registered(
        &mut self,
        key: &Key,
        writer: &Writer,
        registry: &Registry,
    ) -> Option<Key> {
        let none = BTreeSet::new();
        let key = match key {
            Key::Service(_) => key.clone(),
            Key::Check(id) => self.key_of(registry.check(&self.node, id.as_str())?, &none),
        };
        let rows = self.rows(&key, registry, &none)?;
        let is_newer = match self.by_key.get(&key) {
            None => true,
            Some(Entry::Registered(ours)) => ours.modified() < rows.modified(),
            Some(Entry::Deregistered(_)) => false,
        };
        is_newer.then(|| {
            self.by_key.insert(
                key.clone(),
                Entry::Registered(Registered {
                    writer: writer.clone(),
                    ..rows
                }),
            );
            key
        })
    }

    /// Forgets a service, or a check of its own or of a service. Returns the key of the changed
    /// entry.
    fn forget(&mut self, key: &Key) -> Option<Key> {
        if self.by_key.remove(key).is_some() {
            return Some(key.clone());
        }
        let Key::Check(id) = key else { return None };
        self.by_key.iter_mut().find_map(|(key, entry)| {
            let Entry::Registered(ours) = entry else {
                return None;
            };
            let place = ours.checks.iter().position(|check| check.id == *id)?;
            ours.checks.remove(place);
            ours.newer.remove(id);
            Some(key.clone())
        })
    }

    /// Whether there are deregistered entries.
    pub(super) fn has_deregistered(&self) -> bool {
        self.by_key
            .values()
            .any(|entry| matches!(entry, Entry::Deregistered(_)))
    }

    /// Forgets deregistered entries that the registry does not have, and checks of services that
    /// other clients registered and that are gone. Returns their keys.
    pub(super) fn forget_gone(&mut self, registry: &Registry) -> Vec<Key> {
        let is_gone = |key: &Key, entry: &Entry| match entry {
            Entry::Deregistered(_) => !self.is_in(key, registry),
            Entry::Registered(Registered {
                instance: None,
                checks,
                ..
            }) => {
                let services = checks
                    .iter()
                    .map(|check| &check.instance)
                    .filter(|id| !id.is_none());
                services
                    .cloned()
                    .map(Key::Service)
                    .any(|service| !self.is_in(&service, registry))
            }
            Entry::Registered(_) => false,
        };
        let gone: Vec<Key> = self
            .by_key
            .iter()
            .filter(|(key, entry)| is_gone(key, entry))
            .map(|(key, _)| key.clone())
            .collect();
        for key in &gone {
            self.by_key.remove(key);
        }
        gone
    }
}

impl Registered {
    /// The index of the last change of any of the entry's rows.
    fn modified(&self) -> Option<Index> {
        let checks = self.checks.iter().map(|check| check.modified);
        self.instance
            .iter()
            .map(|instance| instance.modified)
            .chain(checks)
            .max()
    }

    /// The entry with new rows. `updated` is the check whose status was reported, if any.
    fn with(
        self,
        rows: Registered,
        updated: Option<&CheckId>,
        written: bool,
        writer: Option<&Writer>,
    ) -> Registered {
        let mut newer = self.newer;
        if let Some(id) = updated {
            if written {
                newer.remove(id);
            } else {
                newer.insert(id.clone());
            }
        }
        newer.retain(|id| rows.checks.iter().any(|check| check.id == *id));
        Registered {
            newer,
            writer: writer.cloned().unwrap_or(self.writer),
            ..rows
        }
    }

    fn follow(&mut self, node: &NodeName, registry: &Registry) -> bool {
        let mut changed = false;
        if let Some(ours) = &mut self.instance
            && let Some(theirs) = registry.registration(node, &ours.id)
            && !Arc::ptr_eq(ours, theirs)
            && same_service(ours, theirs)
        {
            changed |= ours.tags != theirs.tags;
            *ours = theirs.clone();
        }
        for ours in &mut self.checks {
            let Some(theirs) = registry.check(node, ours.id.as_str()) else {
                continue;
            };
            if Arc::ptr_eq(ours, theirs) || !same_check(ours, theirs) {
                continue;
            }
            let same = same_status(ours, theirs);
            if !same && self.newer.contains(&ours.id) {
                continue;
            }
            changed |= self.newer.remove(&ours.id) || !same;
            *ours = theirs.clone();
        }
        changed
    }
}

fn changed_row<T>(change: RowChange<'_, T>) -> &T {
    let (RowChange::Added(row) | RowChange::Updated { after: row, .. } | RowChange::Removed(row)) =
        change;
    row
}

fn same_status(ours: &Check, theirs: &Check) -> bool {
    ours.status == theirs.status && ours.output == theirs.output
}
