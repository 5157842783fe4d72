//! `/v1/enforcement`: the intentions and rate limits that instances do not enforce.
//!
//! Consul's API accepts a rule for any service. Only the mesh can tell who calls, and only our own
//! servers count requests. Our callers obey both kinds of rules, but other programs get through.

use std::collections::HashSet;

use callboard::internal::load::PROBE_META;
use callboard::internal::rate_limit::has_limits;
use callboard_cluster::acl::Access;
use callboard_common::consul::CONSUL_SERVICE;
use callboard_common::responses::enforcement::{Enforcement, Gap};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::config_entry::{Action, ConfigEntry, EntryKind};
use callboard_proto::instance::LIMITS_META;
use callboard_proto::intention::{ANY, sorted};
use callboard_proto::{Instance, ServiceName, bridge};
use callboard_registry::{Registry, ServiceRow, Topic};

use crate::query::Query;
use crate::request::call::Call;
use crate::response::reply::Failure;
use crate::route::schema::*;
use crate::route::{Mark, Route, query};

const SERVICE: &[Parameter] = &[parameter(
    "service",
    "Only this service, also if it has no rules",
    Value::Text,
)];

pub(crate) const ROUTES: &[Route] = &[query(
    "/v1/enforcement",
    "List the services whose instances do not enforce their intentions or rate limits",
    list,
)
.with(&[READ, SERVICE])
.returns(schema_of::<Vec<Enforcement>>())
.marked(Mark::Extension)];

fn list(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let wanted = call.params.filled("service").map(str::to_owned);
    let topics = vec![
        Topic::Services,
        Topic::Config(EntryKind::ServiceIntentions),
        Topic::Config(EntryKind::ServiceDefaults),
    ];

    Ok(Query::json(topics, move |registry, access| {
        let selected: Vec<&ServiceRow> = match &wanted {
            Some(wanted) => {
                let name = ServiceName::parse(wanted).ok();
                Vec::from_iter(name.and_then(|name| registry.service_row(&name)))
            }
            None => registry
                .services()
                .filter(|row| has_rules(registry, row.name.as_str()))
                .collect(),
        };
        selected
            .into_iter()
            .map(|row| &row.name)
            .filter(|name| ![CONSUL_SERVICE, bridge::BRIDGE].contains(&name.as_str()))
            .filter(|name| access.allows(Resource::Service, name.as_str(), Level::Read))
            .map(|name| examine(registry, access, name))
            .filter(|row| wanted.is_some() || row.permissive || !row.gaps.is_empty())
            .collect::<Vec<_>>()
    }))
}

fn has_rules(registry: &Registry, service: &str) -> bool {
    registry.intentions_to(service).next().is_some()
        || registry
            .config(EntryKind::ServiceDefaults, service)
            .is_some()
}

fn examine(registry: &Registry, access: &Access, service: &ServiceName) -> Enforcement {
    let name = service.as_str();
    let defaults = registry.config(EntryKind::ServiceDefaults, name);
    let defaults = defaults.and_then(|row| match &*row.entry {
        ConfigEntry::Defaults(defaults) => Some(defaults),
        _ => None,
    });
    let is_limited = defaults.is_some_and(|defaults| has_limits(defaults));

    let mut row = Enforcement {
        service: name.to_owned(),
        permissive: registry.mesh_service(service).next().is_some()
            && defaults.is_some_and(|defaults| defaults.mutual_tls_mode == "permissive"),
        ..Enforcement::default()
    };
    if access.may(Resource::Intention, name, Level::Read) {
        row.restricted_callers = restricted_callers(registry, name);
    }

    // A proxy stands before the instances on its node.
    let proxied: HashSet<_> = registry
        .mesh_service(service)
        .filter(|(_, instance)| !instance.kind.is_empty())
        .map(|(node, _)| &node.name)
        .collect();
    for (node, instance) in registry.service(service) {
        if !instance.kind.is_empty() {
            continue;
        }
        row.outside_mesh += usize::from(!instance.connect_native && !proxied.contains(&node.name));
        row.unlimited += usize::from(is_limited && !applies_limits(instance));
    }

    row.gaps = [intention_gap(&row), limit_gap(&row)]
        .into_iter()
        .flatten()
        .collect();
    row
}

/// The callers whose intention of the highest precedence does not allow every call.
fn restricted_callers(registry: &Registry, service: &str) -> Vec<String> {
    let mut decided: Vec<&str> = Vec::new();
    let mut restricted = Vec::new();
    for intention in sorted(registry.intentions_to(service)) {
        let source = intention.source;
        let covers = |earlier: &&str| *earlier == ANY || earlier.eq_ignore_ascii_case(&source.name);
        if !decided.iter().any(covers) && source.action != Some(Action::Allow) {
            restricted.push(source.name.clone());
        }
        decided.push(&source.name);
    }
    restricted
}

/// Every server of ours that declares a port for load probes applies the limits too.
fn applies_limits(instance: &Instance) -> bool {
    instance.meta.get(PROBE_META).is_some() || instance.meta.get(LIMITS_META).is_some()
}

fn intention_gap(row: &Enforcement) -> Option<Gap> {
    let opening = row
        .opening()
        .filter(|_| !row.restricted_callers.is_empty())?;
    let remedy = if row.outside_mesh > 0 {
        "run it behind a sidecar with --mesh, or allow every caller"
    } else {
        "set MutualTLSMode = \"strict\" in its service-defaults"
    };
    Some(Gap {
        text: format!(
            "its intentions stop only callers with the SDK or a sidecar, because {opening}"
        ),
        remedy: remedy.to_owned(),
    })
}

fn limit_gap(row: &Enforcement) -> Option<Gap> {
    let instances = match row.unlimited {
        0 => return None,
        1 => "1 instance does".to_owned(),
        count => format!("{count} instances do"),
    };
    Some(Gap {
        text: format!(
            "{instances} not apply its rate limits; only each caller with the SDK or a sidecar \
             keeps to them"
        ),
        remedy: "run it behind a sidecar with --inbound auto, or serve it with the SDK".to_owned(),
    })
}
