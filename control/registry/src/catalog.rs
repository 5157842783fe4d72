//! Writes and reads instances and checks.
//!
//! The index of a service changes with its instances, their checks, and the rows and checks of
//! their nodes. When the last instance is removed, the service's row is removed too and the
//! extinction index applies.

use std::sync::Arc;

use callboard_proto::check::CheckOwner;
use callboard_proto::condition::Condition;
use callboard_proto::text::Text;
use callboard_proto::text_facts::condition_of_check;
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, Instance, InstanceId, Node, NodeName, ServiceName,
};

use crate::command::{Missing, NodeUpdate, Outcome, Prune, Refusal, Registration};
use crate::row::{CheckRow, InstanceRow, NewCheckRow};
use crate::state::{Change, Registry};
use crate::table::ServiceRow;
use crate::topic::Topic;

impl Registry {
    /// Writes a node, an instance and checks, all or none of them.
    pub(crate) fn register(
        &mut self,
        registration: Registration,
        change: &mut Change<'_>,
    ) -> Outcome {
        let Registration {
            node,
            node_update,
            instance,
            checks,
            checks_replace,
        } = registration;
        let key = node.name.folded();
        // Nothing below can fail, so a refusal leaves no part of the registration behind.
        if let Err(refusal) =
            self.check_registration(&key, &node, node_update, instance.as_deref(), &checks)
        {
            return Outcome::Refused(refusal);
        }

        match node_update {
            NodeUpdate::Put => {
                // An id belongs to one node, so a renamed node replaces its former self.
                if let Some(former_name) = self
                    .former_self(&key, &node)
                    .map(|former| former.name.clone())
                {
                    self.deregister_node(&former_name, change);
                }
                self.put_node(&key, node, change);
            }
            NodeUpdate::Ensure if !self.nodes.contains_key(&key) => {
                self.put_node(&key, node, change);
            }
            NodeUpdate::Ensure | NodeUpdate::Skip => {}
        }

        if let Some(instance) = instance {
            if checks_replace {
                self.drop_unlisted_checks(&key, &instance.id, &checks, change);
            }
            self.put_instance(&key, instance, change);
        }

        // The checks come last, because they copy the service and the tags of their instance.
        for new in checks {
            self.put_check(&key, new, change);
        }
        Outcome::Done
    }

    /// Returns every possible refusal before anything is written.
    fn check_registration(
        &self,
        key: &NodeName,
        node: &Node,
        update: NodeUpdate,
        instance: Option<&Instance>,
        checks: &[NewCheckRow],
    ) -> Result<(), Refusal> {
        self.check_node_name(key, node, update)?;

        for new in checks {
            let wanted = &new.check.instance;
            let registered = wanted.is_none()
                || instance.is_some_and(|instance| instance.id == *wanted)
                || self.instances.contains_key(&(key.clone(), wanted.clone()));
            if !registered {
                return Err(match new.check.owner {
                    CheckOwner::Agent => Refusal::NoSuchInstance(wanted.clone()),
                    CheckOwner::Catalog => Refusal::MissingInstance,
                });
            }
        }
        Ok(())
    }

    fn put_instance(&mut self, key: &NodeName, mut instance: InstanceRow, change: &mut Change<'_>) {
        let known = self.registration_at(&(key.clone(), instance.id.clone()));
        if known.is_some_and(|known| known.same_as(&instance)) {
            return;
        }
        instance.created = known.map_or(change.at, |known| known.created);
        instance.modified = change.at;
        self.publish_instance(key, Arc::new(instance), change);
    }

    /// Stores an instance as callers see it, which is as `registered` but with any weights that an
    /// operator has set, and updates the tables that are derived from it.
    pub(crate) fn publish_instance(
        &mut self,
        key: &NodeName,
        registered: Arc<InstanceRow>,
        change: &mut Change<'_>,
    ) {
        let place = (key.clone(), registered.id.clone());
        let known = self.instances.get(&place).cloned();
        let instance = self.with_decided_weights(&place, registered, change);
        self.table_indexes.services = change.touch_on(key, Topic::Services);

        // An id that is registered under another service leaves the former one.
        if let Some(known) = &known
            && known.service.folded() != instance.service.folded()
        {
            self.leave_service(&known.service, &place, change);
        }

        let service = instance.service.folded();
        let row = self
            .services
            .entry(service)
            .or_insert_with(|| ServiceRow::new(instance.service.clone(), change.at));
        // A slot is the stable number by which hashing clients know an instance. Only a new member
        // gets one, so that an update does not change it.
        if row.members.insert(place.clone()).is_none() {
            self.slots.join(&instance.service.folded(), &place);
        }
        self.bump_service(&instance.service, Some((key, &instance.id)), change);

        let former = known.as_ref().map(|known| &*known.address);
        self.instance_addresses
            .replace(key, former, &instance.address);

        // The mesh table is derived from the row, and checks show its service and tags.
        if let Some(known) = &known {
            self.mesh.leave(&place, known);
            change.touch_mesh_of(known);
        }
        self.mesh.join(&place, &instance);
        change.touch_mesh_of(&instance);
        if known
            .is_some_and(|known| known.service != instance.service || known.tags != instance.tags)
        {
            self.relabel_checks(&place, &instance, change);
        }

        self.instances.insert(place.clone(), instance);
        // Maintenance outlasts a deregistration, so its check returns with the instance.
        self.restore_maintenance(&place, change);
    }

    fn relabel_checks(
        &mut self,
        place: &(NodeName, InstanceId),
        instance: &Instance,
        change: &mut Change<'_>,
    ) {
        let checks: Vec<_> = self.checks_of(&place.0, &place.1).cloned().collect();
        for check in checks {
            let mut check = (*check).clone();
            check.service = instance.service.clone();
            check.service_tags = instance.tags.clone();
            check.modified = change.touch_on(&place.0, Topic::Checks);
            self.table_indexes.checks = change.at;
            self.checks.insert(
                (place.0.clone(), place.1.clone(), check.id.clone()),
                Arc::new(check),
            );
        }
    }

    pub(crate) fn put_check(&mut self, key: &NodeName, new: NewCheckRow, change: &mut Change<'_>) {
        // No release would lift a hold that a client has copied from another cluster.
        if !new.check.is_hold() {
            self.write_check(key, new, change);
        }
    }

    /// Writes a check, unless it is unchanged or would undo an operator's maintenance. A critical
    /// one ends the sessions that depend on it.
    pub(crate) fn write_check(
        &mut self,
        key: &NodeName,
        new: NewCheckRow,
        change: &mut Change<'_>,
    ) {
        let status_given = new.status_given;
        let mut check = new.into_check();
        if self.contradicts_decision(key, &check) {
            return;
        }

        // A check shows the service and the tags of its instance, whatever the writer has sent.
        if let Some(instance) = self.instances.get(&(key.clone(), check.instance.clone())) {
            check.service = instance.service.clone();
            check.service_tags = instance.tags.clone();
        }

        let known = self.check(key, check.id.as_str()).cloned();
        if let Some(known) = &known {
            if check.owner == CheckOwner::Agent && !status_given {
                // A repeated registration must not reset a healthy instance to critical.
                check.status = known.status;
                check.output = known.output.clone();
                check.details.condition = known.details.condition;
            }
            if known.same_as(&check) {
                return;
            }
            // The instance is part of the row's key, so a check that moves to another instance
            // loses its old row. That is no deregistration, and ends no session.
            if known.instance != check.instance {
                self.take_check(key, &known.id, change);
            }
        }

        check.created = known.map_or(change.at, |known| known.created);
        check.modified = change.touch_on(key, Topic::Checks);
        self.table_indexes.checks = change.at;
        self.bump_for_check(key, &check, change);
        self.check_owners
            .insert((key.clone(), check.id.clone()), check.instance.clone());

        if check.status == CheckStatus::Critical {
            self.end_sessions_of_check(key, &check.id, change);
        }
        self.checks.insert(
            (key.clone(), check.instance.clone(), check.id.clone()),
            Arc::new(check),
        );
    }

    fn drop_unlisted_checks(
        &mut self,
        key: &NodeName,
        id: &InstanceId,
        listed: &[NewCheckRow],
        change: &mut Change<'_>,
    ) {
        // An owner does not list the checks that an operator or a release has added.
        let gone: Vec<CheckId> = self
            .checks_of(key, id)
            .filter(|check| {
                !listed.iter().any(|new| new.check.id == check.id)
                    && !self.is_decided(key, &check.id)
                    && !check.is_hold()
            })
            .map(|check| check.id.clone())
            .collect();
        for id in gone {
            self.remove_check(key, &id, change);
        }
    }

    pub(crate) fn update_check(
        &mut self,
        node: &NodeName,
        id: &CheckId,
        status: CheckStatus,
        output: Text,
        condition: Option<Condition>,
        change: &mut Change<'_>,
    ) -> Outcome {
        let key = node.folded();
        let Some(known) = self.check(&key, id.as_str()) else {
            return Outcome::Refused(Refusal::UnknownCheck(id.clone()));
        };

        // Only the end of the maintenance or of the release changes such a check.
        let is_fixed = self.is_decided(&key, id) || known.is_hold();
        let is_unchanged = known.status == status && known.output == output;
        if is_unchanged || is_fixed {
            return Outcome::Done;
        }

        let mut check = (**known).clone();
        check.status = status;
        check.details.condition =
            condition.unwrap_or_else(|| condition_of_check(id.as_str(), &known.notes, &output));
        check.output = output;
        check.modified = change.touch_on(&key, Topic::Checks);
        self.table_indexes.checks = change.at;
        self.bump_for_check(&key, &check, change);
        if status == CheckStatus::Critical {
            self.end_sessions_of_check(&key, id, change);
        }

        self.checks.insert(
            (key, check.instance.clone(), check.id.clone()),
            Arc::new(check),
        );
        Outcome::Done
    }

    pub(crate) fn deregister_instance(
        &mut self,
        node: &NodeName,
        id: &InstanceId,
        prune: Prune,
        missing: Missing,
        change: &mut Change<'_>,
    ) -> Outcome {
        let key = node.folded();
        if !self.remove_instance(&key, id, change) && missing == Missing::Refuse {
            return Outcome::Refused(Refusal::UnknownInstance(id.clone()));
        }

        let empty = self.instances_on(&key).next().is_none()
            && self
                .checks_on(&key)
                .all(|check| self.is_decided(&key, &check.id));
        if prune == Prune::EmptyNode && empty {
            return self.deregister_node(node, change);
        }
        Outcome::Done
    }

    pub(crate) fn deregister_check(
        &mut self,
        node: &NodeName,
        id: &CheckId,
        missing: Missing,
        change: &mut Change<'_>,
    ) -> Outcome {
        let key = node.folded();
        let existed =
            self.end_maintenance_of(&key, id, change) || self.remove_check(&key, id, change);
        if !existed && missing == Missing::Refuse {
            return Outcome::Refused(Refusal::UnknownCheck(id.clone()));
        }
        Outcome::Done
    }

    pub(crate) fn remove_instance(
        &mut self,
        key: &NodeName,
        id: &InstanceId,
        change: &mut Change<'_>,
    ) -> bool {
        let place = (key.clone(), id.clone());
        let Some(instance) = self.instances.remove(&place) else {
            return false;
        };
        self.instance_addresses.remove(key, &instance.address);

        let checks: Vec<_> = self
            .checks_of(key, id)
            .map(|check| check.id.clone())
            .collect();
        for check in checks {
            self.remove_check(key, &check, change);
        }

        self.table_indexes.services = change.touch_on(key, Topic::Services);
        self.note_gone(key, id, change);
        self.mesh.leave(&place, &instance);
        change.touch_mesh_of(&instance);
        self.leave_service(&instance.service, &place, change);
        true
    }

    pub(crate) fn remove_check(
        &mut self,
        key: &NodeName,
        id: &CheckId,
        change: &mut Change<'_>,
    ) -> bool {
        self.end_sessions_of_check(key, id, change);
        self.take_check(key, id, change)
    }

    /// Removes a check without ending the sessions that depend on it.
    fn take_check(&mut self, key: &NodeName, id: &CheckId, change: &mut Change<'_>) -> bool {
        let Some(instance) = self.check_owners.remove(&(key.clone(), id.clone())) else {
            return false;
        };
        if let Some(check) = self.checks.remove(&(key.clone(), instance, id.clone())) {
            self.bump_for_check(key, &check, change);
        }
        self.table_indexes.checks = change.touch_on(key, Topic::Checks);
        true
    }

    fn leave_service(
        &mut self,
        service: &ServiceName,
        place: &(NodeName, InstanceId),
        change: &mut Change<'_>,
    ) {
        let folded = service.folded();
        let Some(row) = self.services.get_mut(&folded) else {
            return;
        };
        row.members.remove(place);
        self.slots.leave(&folded, place, change.at);
        row.touch(
            change.at,
            self.nodes.get(&place.0).map(|node| (&node.name, &place.1)),
        );
        if row.members.is_empty() {
            self.services.remove(&folded);
            self.table_indexes.extinction = change.at;
        }
        change.touch(Topic::Service(folded));
    }

    /// Moves the index of a service. `place` is the instance that changed, if it is only one.
    fn bump_service(
        &mut self,
        service: &ServiceName,
        place: Option<(&NodeName, &InstanceId)>,
        change: &mut Change<'_>,
    ) {
        let folded = service.folded();
        if let Some(row) = self.services.get_mut(&folded) {
            let instance = place.and_then(|(key, id)| Some((&self.nodes.get(key)?.name, id)));
            row.touch(change.touch(Topic::Service(folded)), instance);
        }
    }

    pub(crate) fn bump_services_on(&mut self, key: &NodeName, change: &mut Change<'_>) {
        let instances: Vec<_> = self.instances_on(key).cloned().collect();
        for instance in instances {
            self.bump_service(&instance.service, None, change);
            change.touch_mesh_of(&instance);
        }
    }

    fn bump_for_check(&mut self, key: &NodeName, check: &Check, change: &mut Change<'_>) {
        if check.instance.is_none() {
            self.bump_services_on(key, change);
        } else {
            self.bump_service(&check.service, Some((key, &check.instance)), change);
            if let Some(instance) = self.instances.get(&(key.clone(), check.instance.clone())) {
                change.touch_mesh_of(instance);
            }
        }
    }
}

// Reads.
impl Registry {
    /// All services, by name.
    pub fn services(&self) -> impl Iterator<Item = &ServiceRow> {
        self.services.values()
    }

    /// The row of a service that has instances.
    #[must_use]
    pub fn service_row(&self, name: &ServiceName) -> Option<&ServiceRow> {
        self.services.get(&name.folded())
    }

    /// The instances of a service with their nodes, by node and id.
    pub fn service<'a>(
        &'a self,
        name: &ServiceName,
    ) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<InstanceRow>)> + use<'a> {
        self.service_row(name)
            .into_iter()
            .flat_map(|row| self.members(row))
    }

    /// The instances of a service with their nodes, from the row of the service.
    pub fn members<'a>(
        &'a self,
        row: &'a ServiceRow,
    ) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<InstanceRow>)> {
        row.members
            .iter()
            .filter_map(|place| Some((self.nodes.get(&place.0)?, self.instances.get(place)?)))
    }

    /// One instance.
    #[must_use]
    pub fn instance(&self, node: &NodeName, id: &str) -> Option<&Arc<InstanceRow>> {
        self.instances
            .get(&(node.folded(), InstanceId::parse(id).ok()?))
    }

    /// The instances on a node, by id.
    pub fn instances_on<'a>(
        &'a self,
        node: &NodeName,
    ) -> impl Iterator<Item = &'a Arc<InstanceRow>> + use<'a> {
        let key = node.folded();
        self.instances
            .range((key.clone(), InstanceId::none())..)
            .take_while(move |((node, _), _)| *node == key)
            .map(|(_, instance)| instance)
    }

    /// One check of a node.
    #[must_use]
    pub fn check(&self, node: &NodeName, id: &str) -> Option<&Arc<CheckRow>> {
        let place = (node.folded(), CheckId::parse(id).ok()?);
        let instance = self.check_owners.get(&place)?;
        self.checks.get(&(place.0, instance.clone(), place.1))
    }

    /// The checks of an instance, by id; those of the node itself when the instance is none.
    pub fn checks_of<'a>(
        &'a self,
        node: &NodeName,
        instance: &InstanceId,
    ) -> impl Iterator<Item = &'a Arc<CheckRow>> + use<'a> {
        let place = (node.folded(), instance.clone());
        self.checks
            .range((place.0.clone(), place.1.clone(), CheckId::none())..)
            .take_while(move |((node, instance, _), _)| *node == place.0 && *instance == place.1)
            .map(|(_, check)| check)
    }

    /// All checks on a node, by id.
    pub fn checks_on<'a>(
        &'a self,
        node: &NodeName,
    ) -> impl Iterator<Item = &'a Arc<CheckRow>> + use<'a> {
        let key = node.folded();
        let end = key.clone();
        self.check_owners
            .range((key, CheckId::none())..)
            .take_while(move |((node, _), _)| *node == end)
            .filter_map(|((node, id), instance)| {
                self.checks
                    .get(&(node.clone(), instance.clone(), id.clone()))
            })
    }

    /// All checks on a node, by instance and id. Faster than [`Self::checks_on`], which searches
    /// for each.
    pub fn checks_by_instance<'a>(
        &'a self,
        node: &NodeName,
    ) -> impl Iterator<Item = &'a Arc<CheckRow>> + use<'a> {
        let key = node.folded();
        self.checks
            .range((key.clone(), InstanceId::none(), CheckId::none())..)
            .take_while(move |((node, ..), _)| *node == key)
            .map(|(_, check)| check)
    }

    /// All checks, by node and id.
    pub fn checks(&self) -> impl Iterator<Item = &Arc<CheckRow>> {
        self.check_owners
            .iter()
            .filter_map(|((node, id), instance)| {
                self.checks
                    .get(&(node.clone(), instance.clone(), id.clone()))
            })
    }

    /// The checks with a status, by node and id.
    pub fn checks_with(
        &self,
        status: CheckStatus,
    ) -> Box<dyn Iterator<Item = &Arc<CheckRow>> + '_> {
        match status {
            CheckStatus::Passing => {
                Box::new(self.checks().filter(move |check| check.status == status))
            }
            CheckStatus::Warning | CheckStatus::Critical => Box::new(self.checks.failing(status)),
        }
    }

    /// The index of the last change of any instance.
    #[must_use]
    pub fn services_index(&self) -> Index {
        self.table_indexes.services
    }

    /// The index of the last change of any check.
    #[must_use]
    pub fn checks_index(&self) -> Index {
        self.table_indexes.checks
    }

    /// The index of a service: the last change that may affect its health response.
    #[must_use]
    pub fn service_index(&self, name: &ServiceName) -> Index {
        match self.services.get(&name.folded()) {
            Some(row) => row.index,
            None if self.table_indexes.extinction > Index::ZERO => self.table_indexes.extinction,
            None => self
                .table_indexes
                .nodes
                .max(self.table_indexes.services)
                .max(self.table_indexes.checks),
        }
    }
}
