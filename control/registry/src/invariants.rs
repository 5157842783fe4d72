//! The invariants of the registry.
//!
//! Checked by the property tests after every command, and after a checkpoint was read.

use callboard_proto::CheckStatus;

use crate::size::key_size;
use crate::state::Registry;
use crate::table::{KvKey, folded};

/// Fails with `text` unless an invariant holds.
fn fact(holds: bool, text: &dyn Fn() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(text()) }
}

impl Registry {
    /// Checks all invariants.
    ///
    /// # Errors
    /// Names the broken invariant and the row.
    pub fn verify(&self) -> Result<(), String> {
        self.verify_table_indexes()?;
        self.verify_nodes()?;
        self.verify_instances()?;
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
            fact(table <= self.index, &|| {
                format!("a table is at {table}, past the index {}", self.index)
            })?;
        }
        Ok(())
    }

    fn verify_nodes(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        for (key, node) in &self.nodes {
            fact(*key == node.name.folded(), &|| {
                format!("node {} stands under {key}", node.name)
            })?;
            fact(node.modified <= tables.nodes, &|| {
                format!("node {} is newer than its table", node.name)
            })?;
            let noted =
                node.id.is_empty() || self.node_ids.contains(&(node.id.clone(), key.clone()));
            fact(noted, &|| {
                format!("node {} is not found by its id", node.name)
            })?;
        }
        let with_id = self
            .nodes
            .values()
            .filter(|node| !node.id.is_empty())
            .count();
        fact(self.node_ids.len() == with_id, &|| {
            "an id is of no node".to_owned()
        })
    }

    fn verify_instances(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        for ((node, id), instance) in &self.instances {
            fact(*id == instance.id, &|| {
                format!("instance {} stands under {id}", instance.id)
            })?;
            fact(self.nodes.contains_key(node), &|| {
                format!("instance {id} is on the unknown node {node}")
            })?;
            fact(instance.modified <= tables.services, &|| {
                format!("instance {id} is newer than its table")
            })?;
            let row = self.services.get(&instance.service.folded());
            let member = row.is_some_and(|row| row.members.contains(&(node.clone(), id.clone())));
            fact(member, &|| {
                format!("instance {id} is missing from service {}", instance.service)
            })?;
            fact(self.slot(node, instance).is_some(), &|| {
                format!("instance {id} has no slot")
            })?;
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
            fact(index >= newest, &|| {
                format!(
                    "service {} is at {index}, its rows at {newest}",
                    instance.service
                )
            })?;
        }
        let members: usize = self.services.values().map(|row| row.members.len()).sum();
        fact(members == self.instances.len(), &|| {
            format!("{members} members, {} instances", self.instances.len())
        })?;
        for row in self.services.values() {
            fact(!row.members.is_empty(), &|| {
                format!("service {} has no instance", row.name)
            })?;
            fact(row.index <= self.index, &|| {
                format!("service {} is past the index", row.name)
            })?;
        }
        Ok(())
    }

    fn verify_checks(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        fact(self.checks.len() == self.check_owners.len(), &|| {
            "a check without its owner".to_owned()
        })?;
        for ((node, instance, id), check) in &self.checks {
            let placed =
                *id == check.id && *instance == check.instance && *node == check.node.folded();
            fact(placed, &|| {
                format!("check {} stands under {node}/{instance}/{id}", check.id)
            })?;
            let owner = self.check_owners.get(&(node.clone(), id.clone()));
            fact(owner == Some(instance), &|| {
                format!("check {id} has another owner")
            })?;
            fact(self.nodes.contains_key(node), &|| {
                format!("check {id} is on the unknown node {node}")
            })?;
            let attached = instance.is_none()
                || self
                    .instances
                    .contains_key(&(node.clone(), instance.clone()));
            fact(attached, &|| {
                format!("check {id} is of the unknown instance {instance}")
            })?;
            fact(check.modified <= tables.checks, &|| {
                format!("check {id} is newer than its table")
            })?;
        }
        Ok(())
    }

    fn verify_keys(&self) -> Result<(), String> {
        let tables = self.table_indexes;
        for (place, entry) in &self.kv {
            let key = &entry.key;
            fact(*place == KvKey::from(key), &|| {
                format!("key {key} stands under {place:?}")
            })?;
            fact(entry.modified <= tables.kv, &|| {
                format!("key {key} is newer than its table")
            })?;
            fact(!self.tombstones.by_key.contains_key(key), &|| {
                format!("key {key} lives and is buried")
            })?;
        }
        fact(
            self.tombstones.by_key.len() == self.tombstones.by_index.len(),
            &|| "tombstones disagree".to_owned(),
        )?;
        let kv_bytes: u64 = self.kv.values().map(|entry| key_size(entry)).sum();
        fact(kv_bytes == self.kv_bytes, &|| {
            format!("keys have {kv_bytes} bytes, not {}", self.kv_bytes)
        })
    }

    fn verify_slots(&self) -> Result<(), String> {
        self.slots.verify()?;
        fact(self.slots.held() == self.instances.len(), &|| {
            "a slot has no instance".to_owned()
        })
    }

    /// Every entry has the right key, and the rules between entries hold.
    fn verify_config(&self) -> Result<(), String> {
        let fact =
            |holds: bool, text: &dyn Fn() -> String| if holds { Ok(()) } else { Err(text()) };
        for ((kind, name), row) in &self.config.rows {
            let placed = row.entry.kind() == *kind && folded(row.entry.name()) == *name;
            fact(placed, &|| {
                format!(
                    "config entry {} stands under {kind}/{name}",
                    row.entry.name()
                )
            })?;
            fact(row.modified <= self.config_index(*kind), &|| {
                format!("{kind}/{name} is newer than its kind")
            })?;
        }
        for (kind, changed) in &self.config.changed {
            fact(*changed <= self.index, &|| {
                format!("{kind} is past the index")
            })?;
        }
        self.config.check().map_err(|error| error.0)
    }

    /// Every lock belongs to an existing session, and every session depends on existing checks that
    /// are not critical.
    fn verify_sessions(&self) -> Result<(), String> {
        let fact =
            |holds: bool, text: &dyn Fn() -> String| if holds { Ok(()) } else { Err(text()) };
        let mut locked = 0;
        for entry in self.kv.values().filter(|entry| !entry.session.is_empty()) {
            let key = &entry.key;
            let session = &entry.session;
            locked += 1;
            fact(self.sessions.contains_key(session), &|| {
                format!("key {key} is held by no session: {session}")
            })?;
            let noted = self.locks.contains(&(session.clone(), key.clone()));
            fact(noted, &|| {
                format!("key {key} is missing from the locks of {session}")
            })?;
            fact(entry.lock_index > 0, &|| {
                format!("key {key} is held and was never taken")
            })?;
        }
        fact(self.locks.len() == locked, &|| {
            format!("{} locks, {locked} locked keys", self.locks.len())
        })?;
        fact(self.sessions.len() == self.sessions_on.len(), &|| {
            "a session without its node".to_owned()
        })?;
        for (id, session) in &self.sessions {
            fact(*id == session.id, &|| {
                format!("session {} stands under {id}", session.id)
            })?;
            fact(session.modified <= self.table_indexes.sessions, &|| {
                format!("session {id} is newer than its table")
            })?;
            let node = session.node.folded();
            fact(self.nodes.contains_key(&node), &|| {
                format!("session {id} is on the unknown node {node}")
            })?;
            let placed = self.sessions_on.contains(&(node.clone(), id.clone()));
            fact(placed, &|| {
                format!("session {id} is missing from node {node}")
            })?;
            for check in session.node_checks.iter().chain(&session.service_checks) {
                let known = self.check(&node, check.as_str());
                fact(known.is_some(), &|| {
                    format!("session {id} depends on the unknown check {check}")
                })?;
                let well = known.is_some_and(|check| check.status != CheckStatus::Critical);
                fact(well, &|| {
                    format!("session {id} depends on the critical check {check}")
                })?;
            }
        }
        Ok(())
    }
}
