//! Mesh instances of services, and the virtual address of each such service.
//!
//! The members are derived from the rows of instances. A service gets the lowest free address of
//! 240.0.0.0/4, which is reserved (RFC 1112, section 4), and keeps it while it has mesh instances.
//!
//! That holds for writes in `Command::KeepAddresses`. A plain command that replaces the only mesh
//! instance assigns the lowest free address again, because stored logs
//! must reach the same state.

use std::net::Ipv4Addr;
use std::sync::Arc;

use callboard_proto::{Index, Node, ServiceName};

use crate::row::InstanceRow;
use crate::state::Registry;
use crate::table::{IdAllocator, MeshMembers};

/// The first address of 240.0.0.0/4, which is not assigned.
const NETWORK: u32 = 0xf000_0000;
/// The number of virtual addresses: all of the network except the first and the last.
const NUMBERS_MAX: u32 = (1 << 28) - 2;

impl Registry {
    /// The instances that accept mutual TLS for a service: proxies, or its own instances.
    pub fn mesh_service<'a>(
        &'a self,
        name: &ServiceName,
    ) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<InstanceRow>)> + use<'a> {
        let members = self
            .mesh
            .services
            .get(&name.folded())
            .into_iter()
            .flat_map(|row| &row.members);
        members.filter_map(|place| Some((self.nodes.get(&place.0)?, self.instances.get(place)?)))
    }

    /// The index of the last change that may affect which of these instances are healthy.
    #[must_use]
    pub fn mesh_index(&self, name: &ServiceName) -> Index {
        // Proxies are instances of other services, whose index counts their checks.
        let proxies = self
            .mesh_service(name)
            .map(|(_, instance)| self.service_index(&instance.service));
        proxies.fold(
            self.service_index(name).max(self.services_index()),
            Ord::max,
        )
    }

    /// The virtual address of a service; none without mesh instances.
    #[must_use]
    pub fn virtual_address(&self, name: &ServiceName) -> Option<Ipv4Addr> {
        let number = self.mesh.services.get(&name.folded())?.number;
        (number < NUMBERS_MAX).then(|| Ipv4Addr::from_bits(NETWORK + 1 + number))
    }

    /// The mesh table lists exactly the mesh instances, and virtual addresses are unique.
    pub(crate) fn verify_mesh(&self) -> Result<(), String> {
        let mut mesh_instances = 0;
        for (place, instance) in &self.instances {
            let Some(service) = instance.mesh_service() else {
                continue;
            };
            mesh_instances += 1;
            let noted = self
                .mesh
                .services
                .get(&service.folded())
                .is_some_and(|row| row.members.contains(place));
            if !noted {
                return Err(format!(
                    "instance {} is missing from the mesh of {service}",
                    place.1
                ));
            }
        }

        // Every mesh instance is listed, so equal counts rule out any further member.
        let members = |row: &MeshMembers| row.members.len();
        if self.mesh.services.values().map(members).sum::<usize>() != mesh_instances {
            return Err("the mesh has members that are not mesh instances".to_owned());
        }
        if self
            .mesh
            .services
            .values()
            .any(|row| row.members.is_empty())
        {
            return Err("a service without mesh instances has a virtual address".to_owned());
        }

        // The allocator refuses a number that is used twice.
        let used = self.mesh.services.values().map(|row| row.number).collect();
        IdAllocator::with_used(used)
            .map(drop)
            .ok_or_else(|| "two services have one virtual address".to_owned())
    }
}
