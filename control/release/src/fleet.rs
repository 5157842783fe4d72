//! The instances of the two versions of a service.

use std::collections::HashSet;

use callboard_node::catalog::service_entry;
use callboard_node::traffic::is_critical;
use callboard_proto::ServiceName;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use callboard_registry::Registry;

use crate::release::Release;
use crate::rules::{NEW, OLD, Rules};

/// The instances that match a filter.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) registered: usize,
    /// Those that are not critical.
    pub(crate) usable: usize,
    /// Node and ID of each, and of their proxies.
    pub(crate) places: HashSet<(String, String)>,
}

impl Group {
    /// An invalid name or filter matches nothing.
    pub(crate) fn read(registry: &Registry, service: &str, filter: &str) -> Self {
        let mut group = Self::default();
        let (Ok(name), Ok(filter)) = (
            ServiceName::parse(service),
            Filter::<ServiceEntry>::parse(filter),
        ) else {
            return group;
        };
        for (node, instance) in registry.service(&name).chain(registry.mesh_service(&name)) {
            if filter.matches(&service_entry(registry, node, instance, &Text::default()))
                && group
                    .places
                    .insert((node.name.to_string(), instance.id.to_string()))
                && instance.service.folded() == name.folded()
            {
                group.registered += 1;
                group.usable += usize::from(!is_critical(registry, &node.name, &instance.id));
            }
        }
        group
    }
}

#[derive(Debug, Default)]
pub(crate) struct Fleet {
    pub(crate) old: Group,
    pub(crate) new: Group,
    /// The number of instances, besides the new ones, that would get calls without the release.
    pub(crate) others: usize,
}

impl Fleet {
    pub(crate) fn read(registry: &Registry, rules: &Rules, release: &Release) -> Self {
        let subsets = rules.with(release).resolver.subsets;
        let [old, new] =
            [OLD, NEW].map(|name| Group::read(registry, rules.service(), &subsets[name].filter));
        let scope = subsets
            .get(&release.scope)
            .map_or("", |subset| &subset.filter);
        let others = Group::read(registry, rules.service(), scope)
            .registered
            .saturating_sub(new.registered);
        Self { old, new, others }
    }
}
