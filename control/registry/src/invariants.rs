//! The invariants of the registry.
//!
//! Checked by the property tests after every command, and after a checkpoint was read.

use callboard_proto::CheckStatus;

use crate::ensure::ensure;
use crate::size::key_size;
use crate::state::Registry;
use crate::table::{KvKey, folded};

impl Registry {
    /// Checks all invariants.
    ///
    /// # Errors
    /// Names the broken invariant and the row.
    pub fn verify(&self) -> Result<(), String> {
        self.verify_table_indexes()?;
        self.verify_nodes()?;
        self.verify_instances()?;
        self.verify_addresses()?;
        self.verify_checks()?;
        self.verify_keys()?;
        self.verify_slots()?;
        self.acl.verify(self.index)?;
        self.verify_sessions()?;
        self.verify_decisions()?;
        self.verify_queries()?;
        self.verify_coordinates()?;
        self.verify_config()?;
        self.verify_autopilot()?;
        self.verify_acme()?;
        self.verify_mesh()?;
        self.verify_connect()
    }

    fn verify_table_indexes(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        for table in [
            tables.nodes,
            tables.services,
            tables.checks,
            tables.kv,
            tables.sessions,
            tables.extinction,
        ] {
            ensure!(
                table <= self.index,
                "a table is at {table}, past the index {}",
                self.index
            );
        }
        Ok(())
    }

    fn verify_nodes(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        for (key, node) in &self.nodes {
            ensure!(
                *key == node.name.folded(),
                "node {} stands under {key}",
                node.name
            );
            ensure!(
                node.modified <= tables.nodes,
                "node {} is newer than its table",
                node.name
            );
            let noted =
                node.id.is_empty() || self.node_ids.contains(&(node.id.clone(), key.clone()));
            ensure!(noted, "node {} is not found by its id", node.name);
        }
        let with_id = self
            .nodes
            .values()
            .filter(|node| !node.id.is_empty())
            .count();
        ensure!(self.node_ids.len() == with_id, "an id is of no node");
        Ok(())
    }

    /// Checks that every instance has its node and is listed by its service, that services list
    /// nothing else, and that no table or service has an index older than its rows.
    fn verify_instances(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        for ((node, id), instance) in &self.instances {
            ensure!(
                *id == instance.id,
                "instance {} stands under {id}",
                instance.id
            );
            ensure!(
                self.nodes.contains_key(node),
                "instance {id} is on the unknown node {node}"
            );
            ensure!(
                instance.modified <= tables.services,
                "instance {id} is newer than its table"
            );
            let row = self.services.get(&instance.service.folded());
            let member = row.is_some_and(|row| row.members.contains(&(node.clone(), id.clone())));
            ensure!(
                member,
                "instance {id} is missing from service {}",
                instance.service
            );
            ensure!(
                self.slot(node, instance).is_some(),
                "instance {id} has no slot"
            );

            // A blocking query on the service must notice every change of the rows that it shows.
            let newest = self
                .checks_of(node, id)
                .map(|check| check.modified)
                .chain(self.nodes.get(node).map(|node| node.modified))
                .chain(
                    self.checks_of(node, &callboard_proto::InstanceId::none())
                        .map(|check| check.modified),
                )
                .fold(instance.modified, Ord::max);
            let index = row.map(|row| row.index).unwrap_or_default();
            ensure!(
                index >= newest,
                "service {} is at {index}, its rows at {newest}",
                instance.service
            );
        }

        // Every instance is a member of its service, so equal counts rule out any further member.
        let members: usize = self.services.values().map(|row| row.members.len()).sum();
        ensure!(
            members == self.instances.len(),
            "{members} members, {} instances",
            self.instances.len()
        );
        for row in self.services.values() {
            ensure!(
                !row.members.is_empty(),
                "service {} has no instance",
                row.name
            );
            ensure!(
                row.index <= self.index,
                "service {} is past the index",
                row.name
            );
        }
        Ok(())
    }

    /// Every check is stored under its own key, and belongs to a node or instance that exists.
    fn verify_checks(&self) -> Result<(), String> {
        let tables = self.table_indexes;

        // Every check has an owner, as tested below, so equal counts rule out any further owner.
        ensure!(
            self.checks.len() == self.check_owners.len(),
            "a check without its owner"
        );

        for ((node, instance, id), check) in self.checks.iter() {
            let placed =
                *id == check.id && *instance == check.instance && *node == check.node.folded();
            ensure!(
                placed,
                "check {} stands under {node}/{instance}/{id}",
                check.id
            );
            let owner = self.check_owners.get(&(node.clone(), id.clone()));
            ensure!(owner == Some(instance), "check {id} has another owner");
            ensure!(
                self.nodes.contains_key(node),
                "check {id} is on the unknown node {node}"
            );
            let attached = instance.is_none()
                || self
                    .instances
                    .contains_key(&(node.clone(), instance.clone()));
            ensure!(attached, "check {id} is of the unknown instance {instance}");
            ensure!(
                check.modified <= tables.checks,
                "check {id} is newer than its table"
            );
        }

        for status in [CheckStatus::Warning, CheckStatus::Critical] {
            let found = self.checks().filter(|check| check.status == status);
            ensure!(
                found.eq(self.checks_with(status)),
                "the list of checks that are {} is wrong",
                status.as_str()
            );
        }
        Ok(())
    }

    fn verify_keys(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        for (place, entry) in &self.kv {
            let key = &entry.key;
            ensure!(
                *place == KvKey::from(key),
                "key {key} stands under {place:?}"
            );
            ensure!(
                entry.modified <= tables.kv,
                "key {key} is newer than its table"
            );
            ensure!(
                !self.tombstones.by_key.contains_key(key),
                "key {key} lives and is buried"
            );
        }
        ensure!(
            self.tombstones.by_key.len() == self.tombstones.by_index.len(),
            "tombstones disagree"
        );
        let kv_bytes: u64 = self.kv.values().map(|entry| key_size(entry)).sum();
        ensure!(
            kv_bytes == self.kv_bytes,
            "keys have {kv_bytes} bytes, not {}",
            self.kv_bytes
        );
        Ok(())
    }

    fn verify_slots(&self) -> Result<(), String> {
        self.slots.verify()?;
        ensure!(
            self.slots.held() == self.instances.len(),
            "a slot has no instance"
        );
        Ok(())
    }

    /// Every entry has the right key, and the rules between entries hold.
    fn verify_config(&self) -> Result<(), String> {
        for ((kind, name), row) in self.config.rows.iter() {
            let placed = row.entry.kind() == *kind && folded(row.entry.name()) == *name;
            ensure!(
                placed,
                "config entry {} stands under {kind}/{name}",
                row.entry.name()
            );
            ensure!(
                row.modified <= self.config_index(*kind),
                "{kind}/{name} is newer than its kind"
            );
        }
        for (kind, changed) in &self.config.changed {
            ensure!(*changed <= self.index, "{kind} is past the index");
        }
        self.config.check().map_err(|error| error.0)
    }

    /// Every lock belongs to an existing session, and every session depends on existing checks that
    /// are not critical.
    fn verify_sessions(&self) -> Result<(), String> {
        // The table of locks must list exactly the locked keys.
        let mut locked = 0;
        for entry in self.kv.values().filter(|entry| !entry.session.is_empty()) {
            let key = &entry.key;
            let session = &entry.session;
            locked += 1;
            ensure!(
                self.sessions.contains_key(session),
                "key {key} is held by no session: {session}"
            );
            let noted = self.locks.contains(&(session.clone(), key.clone()));
            ensure!(noted, "key {key} is missing from the locks of {session}");
            ensure!(
                entry.lock_index > 0,
                "key {key} is held and was never taken"
            );
        }

        ensure!(
            self.locks.len() == locked,
            "{} locks, {locked} locked keys",
            self.locks.len()
        );
        ensure!(
            self.sessions.len() == self.sessions_on.len(),
            "a session without its node"
        );

        for (id, session) in &self.sessions {
            ensure!(
                *id == session.id,
                "session {} stands under {id}",
                session.id
            );
            ensure!(
                session.modified <= self.table_indexes.sessions,
                "session {id} is newer than its table"
            );
            let node = session.node.folded();
            ensure!(
                self.nodes.contains_key(&node),
                "session {id} is on the unknown node {node}"
            );
            let placed = self.sessions_on.contains(&(node.clone(), id.clone()));
            ensure!(placed, "session {id} is missing from node {node}");

            for check in session.node_checks.iter().chain(&session.service_checks) {
                let known = self.check(&node, check.as_str());
                ensure!(
                    known.is_some(),
                    "session {id} depends on the unknown check {check}"
                );
                let well = known.is_some_and(|check| check.status != CheckStatus::Critical);
                ensure!(well, "session {id} depends on the critical check {check}");
            }
        }
        Ok(())
    }
}
