//! The table of services with mutual TLS, and the numbers of their virtual addresses.

use std::sync::Arc;

use callboard_proto::{Instance, InstanceId, NodeName, ServiceName};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::id_allocator::IdAllocator;
use crate::row::InstanceRow;

type InstanceKey = (NodeName, InstanceId);

/// Every service with mesh instances, by folded name.
#[derive(Debug, Clone, Default)]
pub(crate) struct MeshTable {
    pub(crate) services: OrdMap<ServiceName, MeshMembers>,
    pub(crate) free: IdAllocator,
    /// The services that lost a member since [`Self::defer_releases`]; `None` between commands.
    deferred: Option<Vec<ServiceName>>,
}

/// The mesh instances of a service.
#[derive(Debug, Clone)]
pub(crate) struct MeshMembers {
    pub(crate) members: OrdSet<InstanceKey>,
    /// The number of its virtual address, from 0.
    pub(crate) number: u32,
}

/// The table in a checkpoint: the numbers, because they depend on the order of past registrations.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MeshRows(Vec<(ServiceName, u32)>);

impl MeshTable {
    /// Adds an instance, if it accepts mutual TLS.
    pub(crate) fn join(&mut self, place: &InstanceKey, instance: &Instance) {
        let Some(service) = instance.mesh_service() else {
            return;
        };
        let row = self.services.entry(service.folded());
        let row = row.or_insert_with(|| MeshMembers {
            members: OrdSet::new(),
            number: self.free.allocate(),
        });
        row.members.insert(place.clone());
    }

    /// Removes an instance before it is deleted or changed.
    pub(crate) fn leave(&mut self, place: &InstanceKey, instance: &Instance) {
        let Some(service) = instance.mesh_service().map(|service| service.folded()) else {
            return;
        };
        let Some(row) = self.services.get_mut(&service) else {
            return;
        };
        row.members.remove(place);
        match &mut self.deferred {
            Some(deferred) => deferred.push(service),
            None => self.release_if_empty(&service),
        }
    }

    /// Lets services without members keep their addresses until [`Self::release_deferred`].
    pub(crate) fn defer_releases(&mut self) {
        self.deferred = Some(Vec::new());
    }

    /// Frees the addresses of the services that are still without members.
    pub(crate) fn release_deferred(&mut self) {
        for service in self.deferred.take().unwrap_or_default() {
            self.release_if_empty(&service);
        }
    }

    fn release_if_empty(&mut self, service: &ServiceName) {
        if let Some(row) = self
            .services
            .get(service)
            .filter(|row| row.members.is_empty())
        {
            self.free.release(row.number);
            self.services.remove(service);
        }
    }

    pub(crate) fn rows(&self) -> MeshRows {
        MeshRows(
            self.services
                .iter()
                .map(|(service, row)| (service.clone(), row.number))
                .collect(),
        )
    }

    /// Builds the table of mesh services from the instances and the stored numbers of their virtual
    /// addresses. Services without a number get one, in the order of their names.
    pub(crate) fn from_rows<'a>(
        rows: MeshRows,
        instances: impl Iterator<Item = (&'a InstanceKey, &'a Arc<InstanceRow>)>,
    ) -> Result<MeshTable, String> {
        let used = rows.0.iter().map(|(_, number)| *number).collect();
        let free = IdAllocator::with_used(used).ok_or("two services have one virtual address")?;

        let known = rows.0.into_iter();
        let services = known
            .map(|(service, number)| {
                (
                    service,
                    MeshMembers {
                        members: OrdSet::new(),
                        number,
                    },
                )
            })
            .collect();
        let mut table = MeshTable {
            services,
            free,
            deferred: None,
        };

        // The order is fixed, so that every replica assigns the same numbers.
        let mut mesh_instances: Vec<_> = instances
            .filter_map(|(place, instance)| {
                Some((instance.mesh_service()?.folded(), place, instance))
            })
            .collect();
        mesh_instances.sort_by(|one, other| (&one.0, one.1).cmp(&(&other.0, other.1)));
        for (_, place, instance) in mesh_instances {
            table.join(place, instance);
        }
        Ok(table)
    }
}
