//! Reads the health of the catalog from the registry, with the permissions of a caller.

use std::collections::BTreeSet;

use callboard_cluster::acl::Access;
use callboard_diagnosis::problems::{
    CatalogHealth, CheckCondition, CheckFacts, Conditions, InstanceHealth, InstanceState,
    ReadResult,
};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::health::HealthCheck;
use callboard_proto::condition::Cause;
use callboard_proto::instance::STARTED_META;
use callboard_proto::{Check, CheckStatus, ServiceName};
use callboard_registry::Registry;

use crate::catalog::instance_checks;
use crate::catalog::visible::{can_read_check, can_read_instance};
use crate::connect::now;

/// Reads a state of the registry with the permissions of a caller.
#[must_use]
pub fn catalog_health(registry: &Registry, access: &Access) -> CatalogHealth {
    let with_status = |status| {
        read_as(access, |access| {
            let checks = registry.checks().filter(|check| check.status == status);
            let readable = checks.filter(|check| can_read_check(access, check));
            readable.map(|check| HealthCheck::of(check)).collect()
        })
    };
    let checks = [CheckStatus::Critical, CheckStatus::Warning].map(with_status);

    let services = read_as(access, |access| {
        let names = registry.services().map(|row| row.name.as_str());
        names
            .filter(|name| access.allows(Resource::Service, name, Level::Read))
            .count()
    });

    let suspects = suspects(registry, access).into_iter().map(|name| {
        let instances = read_as(access, |access| instances(registry, access, name));
        (name.to_string(), instances)
    });
    CatalogHealth {
        checks,
        conditions: Conditions::new(check_conditions(registry, &access.anew())),
        services,
        suspects: suspects.collect(),
    }
}

/// Lists the readable checks that do not pass, or have found an open port.
#[must_use]
pub fn check_conditions(registry: &Registry, access: &Access) -> Vec<CheckCondition> {
    registry
        .checks()
        .filter(|check| {
            check.status != CheckStatus::Passing || check.details.condition.cause == Cause::OpenPort
        })
        .filter(|check| can_read_check(access, check))
        .map(|check| CheckCondition::new(check, check.details.condition))
        .collect()
}

/// The result of a read, which tells whether the permissions left out rows of this read.
fn read_as<T>(access: &Access, read: impl FnOnce(&Access) -> T) -> ReadResult<T> {
    let access = access.anew();
    let value = read(&access);
    ReadResult::Seen {
        value,
        is_filtered: access.left_out(),
    }
}

/// The readable services that a readable check which does not pass concerns.
fn suspects<'a>(registry: &'a Registry, access: &Access) -> BTreeSet<&'a ServiceName> {
    let is_suspicious =
        |check: &Check| check.status != CheckStatus::Passing && can_read_check(access, check);
    let mut names = BTreeSet::new();
    for check in registry.checks().filter(|check| is_suspicious(check)) {
        if !check.instance.is_none() {
            let instance = registry.instance(&check.node, check.instance.as_str());
            names.extend(instance.map(|instance| &instance.service));
        } else if let Some(node) = registry.node(&check.node) {
            let readable = registry
                .instances_on(&node.name)
                .filter(|instance| can_read_instance(access, node, instance));
            names.extend(readable.map(|instance| &instance.service));
        }
    }
    names
}

fn instances(registry: &Registry, access: &Access, service: &ServiceName) -> Vec<InstanceHealth> {
    let now = now().unix_timestamp();
    let readable = registry
        .service(service)
        .filter(|(node, instance)| can_read_instance(access, node, instance));
    readable
        .map(|(node, instance)| {
            let checks = instance_checks(registry, node, instance);
            let checks = checks.map(|check| CheckFacts::of_row(check, check.details.condition));
            let started = instance.meta.get(STARTED_META);
            InstanceHealth {
                node: node.name.clone(),
                id: instance.id.clone(),
                state: InstanceState::of(checks, started.map(|text| &**text), now),
            }
        })
        .collect()
}
