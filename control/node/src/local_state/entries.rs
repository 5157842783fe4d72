//! All entries of the local state, compared with the registry. Pure.

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::bridge::MASK;
use callboard_proto::check::{CheckOwner, SERF_HEALTH};
use callboard_proto::{CheckId, Index, InstanceId, Node, NodeName};
use callboard_registry::{
    CheckRow, Command, InstanceRow, Missing, NodeUpdate, Prune, Registration, Registry, RowChange,
};

use super::attempt::Attempt;
use super::effect::Effect;
use super::entry::{
    Entry, Key, Registered, Writer, is_of_agent, same_check, same_service, to_restore,
};
use super::local_write::LocalWrite;
use super::row_addresses::RowAddresses;
use super::stored::{is_mirrored, registered_on, registers_itself};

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

    /// Gives a registered entry other permissions. Returns whether they differ.
    pub(super) fn set_writer(&mut self, key: &Key, writer: &Writer) -> bool {
        let Some(Entry::Registered(registered)) = self.by_key.get_mut(key) else {
            return false;
        };
        std::mem::replace(&mut registered.writer, writer.clone()) != *writer
    }

    /// A registered service.
    pub(super) fn service(&self, id: &InstanceId) -> Option<&Arc<InstanceRow>> {
        match self.by_key.get(&Key::Service(id.clone()))? {
            Entry::Registered(registered) => registered.instance.as_ref(),
            Entry::Deregistered(_) => None,
        }
    }

    /// A registered check of a service, or of the node.
    pub(super) fn check(&self, of: &InstanceId, id: &CheckId) -> Option<&Arc<CheckRow>> {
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
        let Some(write) = LocalWrite::of(command) else {
            return Vec::new();
        };
        let keys = self.keys_touched(write, effect);

        let mut changed = Vec::new();
        for key in &keys {
            let rows = self.rows(key, effect.after, &keys);
            let before = self.by_key.remove(key);
            let entry = match rows {
                Some(rows) => entry_with_rows(rows, before.clone(), write, effect, writer),
                None => self.entry_without_rows(key, before.as_ref(), effect, writer),
            };

            if entry != before {
                changed.push(key.clone());
            }
            self.by_key.extend(entry.map(|entry| (key.clone(), entry)));
        }

        self.written.extend(changed.iter().cloned());
        changed
    }

    /// Returns the keys of all entries of the local state that a write may have changed. An *entry*
    /// is a service with its checks, or a check of its own. The caller updates these entries, and
    /// marks those whose rows are gone for deregistration.
    fn keys_touched(&self, write: LocalWrite<'_>, effect: &Effect<'_>) -> BTreeSet<Key> {
        let (service, mut checks) = match write {
            LocalWrite::Register(registration) => {
                let service = registration.instance.as_ref().map(|instance| &instance.id);
                let checks = registration.checks.iter().map(|new| new.check.id.clone());
                (service, checks.collect())
            }
            LocalWrite::DeregisterService(id) => (Some(id), Vec::new()),
            LocalWrite::DeregisterCheck(id) | LocalWrite::UpdateCheck(id) => {
                (None, vec![id.clone()])
            }
        };

        // A write of a service can also remove or move checks that it does not name. A check that
        // stands for an operator's decision, such as maintenance, is left out: deregistering it
        // would end the decision.
        let mut keys = BTreeSet::new();
        if let Some(service) = service {
            keys.insert(Key::Service(service.clone()));
            let earlier = effect
                .before
                .checks_of(&self.node, service)
                .map(|check| check.id.clone());
            checks.extend(earlier.filter(|id| !effect.before.is_decided(&self.node, id)));
        }

        // A check that has moved touches the entry that it left and the one that it joined.
        // `keys` tells `key_of` about a service that this write registers for the first time.
        for id in checks {
            let rows = [effect.before, effect.after]
                .map(|registry| registry.check(&self.node, id.as_str()));
            for row in rows.into_iter().flatten() {
                keys.insert(self.key_of(row, &keys));
            }
            keys.insert(Key::Check(id));
        }
        keys
    }

    /// The entry of a key that has no rows of its own after a write: none, or a note that its rows
    /// must still be removed from the registry.
    fn entry_without_rows(
        &self,
        key: &Key,
        before: Option<&Entry>,
        effect: &Effect<'_>,
        writer: &Writer,
    ) -> Option<Entry> {
        // A check that still exists has become part of the entry of its service.
        let has_joined_service = self.is_in(key, effect.after);
        let is_removed_already = effect
            .written
            .is_some_and(|registry| !self.is_in(key, registry));
        if has_joined_service || is_removed_already {
            return None;
        }

        match before {
            Some(Entry::Deregistered(first_writer)) => {
                Some(Entry::Deregistered(first_writer.clone()))
            }
            None if !self.is_in(key, effect.before) => None,
            Some(Entry::Registered(_)) | None => Some(Entry::Deregistered(writer.clone())),
        }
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

        let MapEntry::Vacant(position) = self
            .by_key
            .entry(Key::Service(rows.instance.as_ref()?.id.clone()))
        else {
            return None;
        };

        let key = position.key().clone();
        position.insert(Entry::Registered(rows));
        self.written.insert(key.clone());
        Some(key)
    }

    /// The entry that a check belongs to: that of its service, if this agent has it or `new`
    /// contains it.
    fn key_of(&self, check: &CheckRow, new: &BTreeSet<Key>) -> Key {
        let service = Key::Service(check.instance.clone());
        let with_service =
            !check.instance.is_none() && (new.contains(&service) || self.is_registered(&service));
        if with_service {
            service
        } else {
            Key::Check(check.id.clone())
        }
    }

    /// The rows that a registry has for an entry. None for a check that is part of the entry of its
    /// service; `new` is as in [`Self::key_of`].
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
                if self.key_of(check, new) != *key {
                    return None;
                }
                (None, vec![check.clone()])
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
        let uncertain = self.by_key.iter().filter(|(_, entry)| !is_there(entry));
        self.missing_of(uncertain.map(|(key, _)| key), registry, node)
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

    /// Returns the commands that bring the registry in line with a service or check that is
    /// registered with this agent; none if the registry has it as it is.
    fn register(
        &self,
        ours: &Registered,
        registry: &Registry,
        node: &impl Fn() -> Node,
    ) -> Vec<Command> {
        // Only the rows that are missing or differ are written. Most are shared with the registry,
        // which the comparison of pointers shows at once.
        let known = |check: &CheckRow| registry.check(&self.node, check.id.as_str());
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
            .map(|check| CheckRow::clone(check).into_new(false))
            .collect();

        let mut commands = Vec::new();
        if instance.is_some() || !checks.is_empty() {
            commands.push(Command::Register(Box::new(Registration {
                node: node(),
                node_update: NodeUpdate::Ensure,
                instance: instance.map(|ours| {
                    let theirs = registry.registration(&self.node, &ours.id);
                    to_restore(ours, theirs.map(Arc::as_ref))
                }),
                checks,
                checks_replace: false,
            })));
        }

        // The registration above changes the status of no known check. A status that was reported
        // while there was no leader (`newer`) therefore needs a command of its own.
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
            condition: Some(check.details.condition),
        }));
        commands
    }

    /// Finds the services and checks that the registry has on this node but that were not
    /// registered with this agent, and returns the commands that remove them. Those that
    /// applications keep registered by themselves are left alone.
    pub(super) fn unknown_in(&self, registry: &Registry) -> Vec<(Key, Command)> {
        let is_known = |key: &Key| self.by_key.contains_key(key);

        // The leader keeps the service `consul` of a server registered.
        let services = registry.instances_on(&self.node).filter(|instance| {
            instance.id.as_str() != CONSUL_SERVICE
                && !registers_itself(instance)
                && !is_known(&Key::Service(instance.id.clone()))
        });
        let services: BTreeSet<Key> = services
            .map(|instance| Key::Service(instance.id.clone()))
            .collect();

        // The checks of an unknown service are removed with it. Others are not this agent's to
        // remove: `SERF_HEALTH` is the leader's, `MASK` belongs to the bridge to Consul, and some
        // stand for an operator's decision, such as maintenance.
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
    fn is_of_application(&self, check: &CheckRow, registry: &Registry) -> bool {
        let instance = registry.instance(&self.node, check.instance.as_str());
        check.owner == CheckOwner::Agent
            && (check.is_of_application()
                || check.details.reader.is_some()
                || instance.is_some_and(|instance| registers_itself(instance)))
    }

    /// Adds entries for ids that have none. Returns their keys.
    pub(super) fn adopt(&mut self, found: Vec<(Key, Entry)>) -> Vec<Key> {
        let mut adopted = Vec::new();
        for (key, entry) in found {
            if let MapEntry::Vacant(position) = self.by_key.entry(key) {
                adopted.push(position.key().clone());
                position.insert(entry);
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
    /// registry had the write, and before it was stored here. A write that the registry lacks is
    /// not undone, because its index is higher than that of the row. Returns the changed keys.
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

        // The attempt of a burst names no keys: it covers all services created after an index.
        for attempt in interrupted {
            if let Some(after) = attempt.after {
                let found = self.created_after(after, &attempt.writer, registry);
                changed.extend(self.adopt(found));
            }
        }
        changed
    }

    /// Entries for the agent's services that the registry has created after an index.
    fn created_after(
        &self,
        after: Index,
        writer: &Writer,
        registry: &Registry,
    ) -> Vec<(Key, Entry)> {
        let mut found = Vec::new();
        for (key, entry) in registered_on(registry, &self.node) {
            if let Entry::Registered(mut rows) = entry
                && rows
                    .instance
                    .as_ref()
                    .is_some_and(|instance| instance.created > after)
            {
                rows.writer = writer.clone();
                found.push((key, Entry::Registered(rows)));
            }
        }
        found
    }

    /// Replaces an entry by the registry's rows, if those are newer. Returns the key of the entry.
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
        if !is_newer {
            return None;
        }

        let writer = writer.clone();
        let entry = Entry::Registered(Registered { writer, ..rows });
        self.by_key.insert(key.clone(), entry);
        Some(key)
    }

    /// Forgets a service, or a check of its own or of a service. Returns the key of the changed
    /// entry.
    fn forget(&mut self, key: &Key) -> Option<Key> {
        if self.by_key.remove(key).is_some() {
            return Some(key.clone());
        }

        // A check without an entry of its own may be part of that of its service.
        let Key::Check(id) = key else { return None };
        self.by_key.iter_mut().find_map(|(key, entry)| {
            let Entry::Registered(ours) = entry else {
                return None;
            };
            let position = ours.checks.iter().position(|check| check.id == *id)?;
            ours.checks.remove(position);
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
        let gone: Vec<Key> = self
            .by_key
            .iter()
            .filter(|(key, entry)| self.is_gone(key, entry, registry))
            .map(|(key, _)| key.clone())
            .collect();
        for key in &gone {
            self.by_key.remove(key);
        }
        gone
    }

    fn is_gone(&self, key: &Key, entry: &Entry, registry: &Registry) -> bool {
        match entry {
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
        }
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

    /// The entry with new rows. `updated` is the check whose status was reported, if any, and
    /// `written` tells whether the registry has that status.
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

    /// Takes the registry's rows where they have the same definition. Returns whether the entry
    /// must be stored again.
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

            // A status that waits to be written is newer than that of the registry.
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

/// The entry of a key that has `rows` after a write.
fn entry_with_rows(
    rows: Registered,
    before: Option<Entry>,
    write: LocalWrite<'_>,
    effect: &Effect<'_>,
    writer: &Writer,
) -> Option<Entry> {
    let registrant = matches!(write, LocalWrite::Register(_)).then_some(writer);
    if let Some(Entry::Registered(before)) = before {
        let updated = match write {
            LocalWrite::UpdateCheck(id) => Some(id),
            _ => None,
        };
        let is_written = effect.written.is_some();
        return Some(Entry::Registered(
            before.with(rows, updated, is_written, registrant),
        ));
    }

    // Only a registration makes rows those of this agent.
    let Some(writer) = registrant.cloned() else {
        return before;
    };
    Some(Entry::Registered(Registered { writer, ..rows }))
}

fn changed_row<T>(change: RowChange<'_, T>) -> &T {
    let (RowChange::Added(row) | RowChange::Updated { after: row, .. } | RowChange::Removed(row)) =
        change;
    row
}

fn same_status(ours: &CheckRow, theirs: &CheckRow) -> bool {
    ours.status == theirs.status && ours.output == theirs.output
}
