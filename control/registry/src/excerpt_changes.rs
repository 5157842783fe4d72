//! Brings a client agent's excerpt up to date without sending the instances and checks that it has.
//!
//! A server keeps nothing about the agent: it sends the rows that were modified after the agent's
//! newest one, and a checksum of all rows. If the agent's rows do not match it afterwards, as after
//! a restore, it asks for a whole excerpt.

use std::collections::BTreeSet;
use std::sync::Arc;

use callboard_proto::acl::rows::SecretHash;
use callboard_proto::{Check, CheckId, Index, Instance, InstanceId, NodeName};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::excerpt::{Excerpt, check_for_agent, followed_node};
use crate::row::{CheckRow, DetailList, HasRows, InstanceRow};
use crate::state::Registry;
use crate::table::ServiceRow;

/// Describes the instances and checks that an agent has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExcerptVersion {
    newest: Index,
    rows: usize,
}

/// The difference to a version. The order of the fields is part of the format of the port between
/// nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ExcerptChanges {
    /// As callers see them, with the folded name of the node.
    instances: Vec<(NodeName, Arc<InstanceRow>)>,
    checks: Vec<Arc<CheckRow>>,
    /// The hashes of all instances and checks, sorted; only if one was removed.
    kept: Option<Vec<u64>>,
    /// The sum of those hashes.
    checksum: u64,
    /// All other rows, which are few.
    frame: Excerpt,
}

impl ExcerptChanges {
    /// A hash of the whole excerpt, whatever version the changes refer to.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let frame =
            postcard::to_allocvec(&self.frame).expect("rows are plain data and always encode");
        XxHash3_64::oneshot(&frame).wrapping_add(self.checksum)
    }
}

impl HasRows for ExcerptChanges {
    fn list_details(&self, list: &mut DetailList) {
        self.instances.list_details(list);
        self.checks.list_details(list);
        self.frame.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.instances.take_details(list);
        self.checks.take_details(list);
        self.frame.take_details(list);
    }
}

/// Identifies one state of a row. `detail` tells instances from checks, and most rows of another
/// history apart.
fn hash(id: &str, modified: Index, detail: u32) -> u64 {
    XxHash3_64::oneshot_with_seed(modified.0 ^ (u64::from(detail) << 44), id.as_bytes())
}

fn instance_hash(row: &Instance) -> u64 {
    hash(row.id.as_str(), row.modified, row.port.into())
}

fn check_hash(row: &Check) -> u64 {
    hash(row.id.as_str(), row.modified, (1 << 16) | row.status as u32)
}

impl Registry {
    /// The version of a registry that was made from an excerpt.
    #[must_use]
    pub fn excerpt_version(&self) -> ExcerptVersion {
        let newest = self.table_indexes.services.max(self.table_indexes.checks);
        ExcerptVersion {
            newest,
            rows: self.instances.len() + self.checks.len(),
        }
    }

    /// Computes the update for the client agent of node `own`: what it lacks of its
    /// [`Self::excerpt`] of the registry. `known` has the newest index and the number of the
    /// instances and checks that it has. Also returns its [`Self::nodes_for_agent`].
    #[must_use]
    pub fn excerpt_changes(
        &self,
        own: &NodeName,
        secrets: &[SecretHash],
        known: ExcerptVersion,
    ) -> (ExcerptChanges, BTreeSet<NodeName>) {
        let mut changes = ExcerptChanges::default();
        let mut hashes = Vec::new();
        let mut created_earlier = 0;
        // Notes a row for the checksum and the count, and tells whether the agent lacks it.
        let mut is_news = |hash: u64, created: Index, modified: Index| {
            hashes.push(hash);
            created_earlier += usize::from(created <= known.newest);
            modified > known.newest
        };

        // The agent's own node comes first; its alias checks name the further nodes to visit.
        let own = own.folded();
        let mut readers = Vec::new();
        let mut nodes = BTreeSet::from([own.clone()]);
        let mut unvisited = vec![own.clone()];
        while let Some(name) = unvisited.pop() {
            let instances = self
                .instances_on(&name)
                .filter(|row| is_news(instance_hash(row), row.created, row.modified));
            changes
                .instances
                .extend(instances.map(|row| (name.clone(), row.clone())));
            let is_own = name == own;
            for row in self.checks_by_instance(&name) {
                if is_news(check_hash(row), row.created, row.modified) {
                    changes.checks.push(check_for_agent(row, &own));
                }
                if is_own {
                    unvisited.extend(followed_node(row).filter(|node| nodes.insert(node.clone())));
                    readers.extend(Some(row).filter(|row| row.details.reader.is_some()));
                }
            }
        }

        // A sum, so that the order in which the agent visits its rows does not matter.
        changes.checksum = hashes.iter().copied().fold(0, u64::wrapping_add);
        // If the rows that existed at the agent's index are not as many as it has, some were
        // removed. It then gets the hashes of all rows, to find out which.
        if created_earlier != known.rows {
            hashes.sort_unstable();
            changes.kept = Some(hashes);
        }
        changes.frame = self.excerpt_frame(&own, &nodes, readers.into_iter(), secrets);
        (changes, nodes)
    }

    /// Applies a server's update to a client agent's registry, and returns the new registry. `None`
    /// if the result does not match the server's checksum; the agent then needs a whole excerpt.
    #[must_use]
    pub fn with_excerpt_changes(&self, changes: ExcerptChanges) -> Option<Registry> {
        // Instances and checks carry over; all other rows come whole with the changes.
        let Registry {
            instances,
            instance_addresses,
            services,
            checks,
            check_owners,
            slots,
            mesh,
            ..
        } = self.clone();
        let mut next = Registry {
            instances,
            instance_addresses,
            services,
            checks,
            check_owners,
            slots,
            mesh,
            ..changes.frame.into()
        };

        // Removals are not listed; the server names the rows that remain.
        if let Some(kept) = changes.kept {
            let is_gone = |hash| kept.binary_search(&hash).is_err();
            for (place, _) in self
                .instances
                .iter()
                .filter(|(_, row)| is_gone(instance_hash(row)))
            {
                next.drop_instance_row(place);
            }
            for ((node, _, id), _) in self
                .checks
                .iter()
                .filter(|(_, row)| is_gone(check_hash(row)))
            {
                next.drop_check_row(node, id);
            }
        }

        // Readers wait on the index of a service, so it rises for each one that the changes affect.
        let mut touched: Vec<_> = changes
            .instances
            .iter()
            .map(|(_, row)| row.service.folded())
            .collect();
        touched.extend(changes.checks.iter().map(|row| row.service.folded()));
        // The health of every service includes its node and the checks of that node.
        if next.nodes != self.nodes || changes.checks.iter().any(|row| row.instance.is_none()) {
            touched.extend(next.services.keys().cloned());
        }

        let mut services_at = self.table_indexes.services;
        let mut checks_at = self.table_indexes.checks;
        for (node, row) in changes.instances {
            services_at = services_at.max(row.modified);
            next.put_instance_row((node, row.id.clone()), row);
        }
        for row in changes.checks {
            checks_at = checks_at.max(row.modified);
            let node = row.node.folded();
            // The check may have moved to another instance, which is part of its key.
            next.drop_check_row(&node, &row.id);
            next.check_owners
                .insert((node.clone(), row.id.clone()), row.instance.clone());
            next.checks
                .insert((node, row.instance.clone(), row.id.clone()), row);
        }

        next.table_indexes.services = services_at;
        next.table_indexes.checks = checks_at;
        next.index = next.index.max(self.index).max(services_at).max(checks_at);
        for name in touched {
            if let Some(service) = next.services.get_mut(&name) {
                service.touch(next.index, None);
            }
        }

        // The server has only assumed which rows this agent has. The checksum confirms that.
        let hashes = next.instances.values().map(|row| instance_hash(row));
        let checksum = hashes
            .chain(next.checks.values().map(|row| check_hash(row)))
            .fold(0, u64::wrapping_add);
        (checksum == changes.checksum).then_some(next)
    }

    fn put_instance_row(&mut self, place: (NodeName, InstanceId), row: Arc<InstanceRow>) {
        self.drop_instance_row(&place);
        let service = self.services.entry(row.service.folded());
        service
            .or_insert_with(|| ServiceRow::new(row.service.clone(), row.modified))
            .members
            .insert(place.clone());
        self.slots.join(&row.service.folded(), &place);
        self.mesh.join(&place, &row);
        self.instance_addresses.add(&place.0, &row.address);
        self.instances.insert(place, row);
    }

    fn drop_instance_row(&mut self, place: &(NodeName, InstanceId)) {
        let Some(row) = self.instances.remove(place) else {
            return;
        };
        let name = row.service.folded();
        self.mesh.leave(place, &row);
        self.instance_addresses.remove(&place.0, &row.address);
        self.slots.leave(&name, place, row.modified);
        if let Some(service) = self.services.get_mut(&name) {
            service.members.remove(place);
            if service.members.is_empty() {
                self.services.remove(&name);
            }
        }
    }

    fn drop_check_row(&mut self, node: &NodeName, id: &CheckId) {
        if let Some(instance) = self.check_owners.remove(&(node.clone(), id.clone())) {
            self.checks.remove(&(node.clone(), instance, id.clone()));
        }
    }
}
