//! The permissions that writing to the catalog needs.
//!
//! - An instance needs `service:write` on its service, and on the service of the instance that it
//!   replaces. A proxy also needs it on the service that it stands for, whose callers it receives.
//! - A check needs the permission of its service or node. An alias check reads with the token that
//!   registers it.
//! - A node needs `node:write` only if its row changes, so that a service can register again on a
//!   known node.
//! - `node:write` includes removing everything on the node.

use callboard_cluster::acl::{Access, Denial, of_check};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::definition::Probe;
use callboard_proto::{Check, CheckId, Instance, InstanceId, Node, NodeName};
use callboard_registry::{NodeUpdate, Registration, Registry};

use crate::request::call::Call;
use crate::response::reply::Failure;

/// Checks the permissions on the service of an instance, and on the one that it stands for as a
/// proxy.
pub(crate) fn write_instance(access: &Access, instance: &Instance) -> Result<(), Denial> {
    access.permit(Resource::Service, instance.service.as_str(), Level::Write)?;
    match instance.mesh_service() {
        Some(service) => access.permit(Resource::Service, service.as_str(), Level::Write),
        None => Ok(()),
    }
}

fn write_check(access: &Access, check: &Check) -> Result<(), Denial> {
    let (resource, name) = of_check(check);
    access.permit(resource, name, Level::Write)
}

fn is_alias(check: &Check) -> bool {
    check
        .definition
        .as_ref()
        .is_some_and(|own| matches!(own.probe, Probe::Alias { .. }))
}

fn find<'a>(registry: &'a Registry, node: &NodeName, id: &InstanceId) -> Option<&'a Instance> {
    registry
        .instance(node, id.as_str())
        .map(|instance| &instance.fields)
}

/// Whether writing the row would change it.
fn changes(registry: &Registry, node: &Node) -> bool {
    registry.node(&node.name).is_none_or(|known| {
        let has_same_id = node.id.is_empty() || node.id == known.id;
        !has_same_id
            || known.address != node.address
            || known.tagged_addresses != node.tagged_addresses
            || known.meta != node.meta
    })
}

impl Call<'_> {
    /// Records the caller's token in the alias checks of a registration, and checks its
    /// permissions.
    pub(crate) fn permit_own_registration(
        &self,
        registration: &mut Registration,
    ) -> Result<(), Failure> {
        if let Some(accessor) = self.access()?.accessor() {
            for new in &mut registration.checks {
                if is_alias(&new.check) {
                    new.details.reader = Some(accessor.clone());
                }
            }
        }
        self.permit_registration(registration)
    }

    /// Checks the permissions for a registration.
    pub(crate) fn permit_registration(&self, registration: &Registration) -> Result<(), Failure> {
        if !self.api.acl.is_enabled() {
            return Ok(());
        }
        let registry = self.api.local.view();
        let access = self.access_in(&registry)?;
        let node = &registration.node.name;

        if registration.node_update == NodeUpdate::Put && changes(&registry, &registration.node) {
            access.permit(Resource::Node, node.as_str(), Level::Write)?;
        }
        if let Some(instance) = &registration.instance {
            write_instance(&access, instance)?;
            // The registration replaces this instance, which may belong to another service.
            if let Some(known) = find(&registry, node, &instance.id) {
                access.permit(Resource::Service, known.service.as_str(), Level::Write)?;
            }
        }

        for new in &registration.checks {
            // The instance of this registration has been checked above.
            let is_of_registered = registration
                .instance
                .as_ref()
                .is_some_and(|instance| instance.id == new.check.instance);
            if new.check.instance.is_none() {
                access.permit(Resource::Node, node.as_str(), Level::Write)?;
            } else if !is_of_registered
                && let Some(instance) = find(&registry, node, &new.check.instance)
            {
                access.permit(Resource::Service, instance.service.as_str(), Level::Write)?;
            }
            // The registration replaces this check, which may belong to another service or the
            // node.
            if let Some(known) = registry.check(node, new.check.id.as_str()) {
                write_check(&access, known)?;
            }

            // An alias check names the token that it reads with. That must be the request's own, or
            // a caller could read with another token's permissions.
            let reader = new.details.reader.as_deref().unwrap_or_default();
            if is_alias(&new.check)
                && !reader.is_empty()
                && access.accessor().is_some_and(|own| *own != *reader)
            {
                let text =
                    "Permission denied: an alias check reads with the token that registers it";
                return Err(Failure::Forbidden(text.to_owned()));
            }
        }
        Ok(())
    }

    /// Checks the permission to change or remove an instance. An unknown one passes; the command
    /// reports it.
    pub(crate) fn permit_instance(&self, node: &NodeName, id: &InstanceId) -> Result<(), Failure> {
        if !self.api.acl.is_enabled() {
            return Ok(());
        }
        let registry = self.api.local.view();
        let access = self.access_in(&registry)?;
        if let Some(instance) = find(&registry, node, id) {
            access.permit(Resource::Service, instance.service.as_str(), Level::Write)?;
        }
        Ok(())
    }

    /// Checks the permission to change or remove a check. An unknown one passes; the command
    /// reports it.
    pub(crate) fn permit_check(&self, node: &NodeName, id: &CheckId) -> Result<(), Failure> {
        if !self.api.acl.is_enabled() {
            return Ok(());
        }
        let registry = self.api.local.view();
        let access = self.access_in(&registry)?;
        if let Some(check) = registry.check(node, id.as_str()) {
            write_check(&access, check)?;
        }
        Ok(())
    }

    /// Checks the permission for a removal from the catalog. `node:write` allows removing anything
    /// on the node.
    pub(crate) fn permit_removal(
        &self,
        node: &NodeName,
        instance: Option<&InstanceId>,
        check: Option<&CheckId>,
    ) -> Result<(), Failure> {
        if !self.api.acl.is_enabled() {
            return Ok(());
        }
        let registry = self.api.local.view();
        let access = self.access_in(&registry)?;
        if access.may(Resource::Node, node.as_str(), Level::Write) {
            return Ok(());
        }
        if let Some(known) = instance.and_then(|id| find(&registry, node, id)) {
            return Ok(access.permit(Resource::Service, known.service.as_str(), Level::Write)?);
        }
        if let Some(known) = check.and_then(|id| registry.check(node, id.as_str())) {
            return Ok(write_check(&access, known)?);
        }
        Ok(access.permit(Resource::Node, node.as_str(), Level::Write)?)
    }
}
