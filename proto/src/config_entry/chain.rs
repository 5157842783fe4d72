//! Rules between config entries: routers, splitters and intentions with permissions require HTTP
//! services; a chain requires one protocol, existing subsets, and no cycles.
//!
//! Used by the registry before an entry is written or removed, with the entries as they would be
//! afterwards. Each reference is checked separately; together the checks cover every chain.

use std::collections::BTreeSet;

use super::rules::InvalidEntry;
use super::{ConfigEntry, EntryKind, ServiceDefaults, ServiceResolver};
use crate::text::non_empty_or;

/// Access to the entries, by kind and name.
pub trait Entries {
    /// Returns an entry.
    fn entry(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry>;
}

/// Returns the protocol of a service: its own setting, else the one for all proxies, else `tcp`.
pub fn protocol<'a>(entries: &'a dyn Entries, service: &str) -> &'a str {
    if let Some(ConfigEntry::Defaults(defaults)) =
        entries.entry(EntryKind::ServiceDefaults, service)
        && !defaults.protocol.is_empty()
    {
        return &defaults.protocol;
    }

    let global = match entries.entry(EntryKind::ProxyDefaults, "global") {
        Some(ConfigEntry::Opaque(defaults)) => defaults
            .fields
            .get("Config")
            .or_else(|| defaults.fields.get("config")),
        _ => None,
    };
    global
        .and_then(|config| config.get("protocol")?.as_str())
        .filter(|text| !text.is_empty())
        .unwrap_or("tcp")
}

/// Returns whether a protocol has requests, which routers, splitters and permissions need.
pub(super) fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// Checks that the config entries of `service` are consistent with each other and with those of the
/// services that they refer to. The registry calls this to refuse a write or deletion that would
/// break a discovery chain, so `entries` is the state after that change.
///
/// # Errors
/// Names the service, the broken rule and the other service.
pub fn check(entries: &dyn Entries, service: &str) -> Result<(), InvalidEntry> {
    let protocol = protocol(entries, service);
    let references = references(entries, service);

    // L7 intentions (`Permissions`), routers and splitters all act on single HTTP requests. A plain
    // TCP stream has no requests that a proxy could match.
    if let Some(ConfigEntry::Intentions(intentions)) =
        entries.entry(EntryKind::ServiceIntentions, service)
        && intentions.has_permissions()
        && !is_http(protocol)
    {
        return Err(InvalidEntry(format!(
            "service-intentions {service:?} has Permissions, and the service uses a protocol \
             {protocol:?} whose requests cannot be told apart"
        )));
    }
    if references.needs_http && !is_http(protocol) {
        return Err(InvalidEntry(format!(
            "discovery chain {service:?} uses a protocol {protocol:?} that does not permit \
             advanced routing or splitting behavior"
        )));
    }

    // Each destination must use the same protocol, and must define the subset that is named.
    for (other, subset) in references.destinations {
        check_destination(entries, service, protocol, other, subset)?;
    }

    // With a cycle ("circle" in the errors), such as A splitting to B and B splitting to A, a call
    // would never reach an instance. `via` is a service on the cycle.
    if let Some(via) = find_split_cycle(entries, service) {
        return Err(InvalidEntry(format!(
            "discovery chain {service:?} is split in a circle, by way of service {via:?}"
        )));
    }
    if let Some(via) = find_redirect_cycle(entries, service) {
        return Err(InvalidEntry(format!(
            "discovery chain {service:?} is redirected in a circle, by way of service {via:?}"
        )));
    }
    Ok(())
}

/// Checks that `other`, to which `service` sends calls, has the same protocol and has the subset.
fn check_destination(
    entries: &dyn Entries,
    service: &str,
    service_protocol: &str,
    other: &str,
    subset: &str,
) -> Result<(), InvalidEntry> {
    let other_protocol = protocol(entries, other);
    if other_protocol != service_protocol {
        return Err(InvalidEntry(format!(
            "discovery chain {service:?} uses inconsistent protocols; service {other:?} has \
             {other_protocol:?} which is not {service_protocol:?}"
        )));
    }

    let has_subset = match entries.entry(EntryKind::ServiceResolver, other) {
        Some(ConfigEntry::Resolver(resolver)) => resolver.has_subset(subset),
        _ => subset.is_empty(),
    };
    if !has_subset {
        return Err(InvalidEntry(format!(
            "discovery chain {service:?} asks for a subset that does not exist; service \
             {other:?} does not have a subset named {subset:?}"
        )));
    }
    Ok(())
}

/// Checks that the resolver of an external service sends calls nowhere else. Not part of [`check`],
/// because entries that were stored before this rule existed may break it.
///
/// # Errors
/// Names the service and the field of the resolver.
pub fn check_external(
    defaults: &ServiceDefaults,
    resolver: &ServiceResolver,
) -> Result<(), InvalidEntry> {
    if defaults.external_sni.is_empty() {
        return Ok(());
    }

    let feature = if resolver.redirect.is_some() {
        "redirects"
    } else if !resolver.subsets.is_empty() {
        "subsets"
    } else if !resolver.failover.is_empty() {
        "failover"
    } else {
        return Ok(());
    };
    Err(InvalidEntry(format!(
        "service {:?} has an external SNI set; cannot define {feature} for external services",
        resolver.name
    )))
}

/// Follows the redirects of `service`, and returns the first service that they reach twice.
fn find_redirect_cycle<'a>(entries: &'a dyn Entries, service: &'a str) -> Option<&'a str> {
    let mut visited = BTreeSet::from([service]);
    let mut current = service;
    while let Some(ConfigEntry::Resolver(resolver)) =
        entries.entry(EntryKind::ServiceResolver, current)
    {
        let redirect = resolver.redirect.as_ref()?;
        let leaves_datacenter = !redirect.datacenter.is_empty();
        let stays_in_service = redirect.service.is_empty() || redirect.service == current;
        if leaves_datacenter || stays_in_service {
            return None;
        }

        current = &redirect.service;
        if !visited.insert(current) {
            return Some(current);
        }
    }
    None
}

/// Returns the service through which the splits of `service` lead back to its own splitter.
fn find_split_cycle<'a>(entries: &'a dyn Entries, service: &'a str) -> Option<&'a str> {
    let mut visited: BTreeSet<String> = BTreeSet::new();
    let mut pending: Vec<&str> = nested_splits(entries, service).collect();
    while let Some(current) = pending.pop() {
        for next in nested_splits(entries, current) {
            if next.eq_ignore_ascii_case(service) {
                return Some(current);
            }
            if visited.insert(next.to_ascii_lowercase()) {
                pending.push(next);
            }
        }
    }
    None
}

/// Returns the services whose splitters apply after the splitter of `service`. A split to a subset,
/// or to `service` itself, goes directly to a resolver.
fn nested_splits<'a>(entries: &'a dyn Entries, service: &'a str) -> impl Iterator<Item = &'a str> {
    let splits = match entries.entry(EntryKind::ServiceSplitter, service) {
        Some(ConfigEntry::Splitter(splitter)) => splitter.splits.as_slice(),
        _ => &[],
    };
    splits
        .iter()
        .filter(|split| split.service_subset.is_empty())
        .map(|split| split.service.as_str())
        .filter(move |other| !other.is_empty() && !other.eq_ignore_ascii_case(service))
}

/// What the entries of one service refer to.
struct References<'a> {
    /// Whether the service has a router or a splitter.
    needs_http: bool,
    /// Pairs of a service and its subset.
    destinations: Vec<(&'a str, &'a str)>,
}

/// Collects the services and subsets to which the router, splitter and resolver of `service` send
/// calls, so that [`check`] can verify each of them. Also notes whether the service must use HTTP,
/// which a router or a splitter requires.
fn references<'a>(entries: &'a dyn Entries, service: &'a str) -> References<'a> {
    let mut needs_http = false;
    let mut destinations: Vec<(&str, &str)> = Vec::new();

    if let Some(ConfigEntry::Router(router)) = entries.entry(EntryKind::ServiceRouter, service) {
        needs_http = true;
        for route in &router.routes {
            if let Some(destination) = &route.destination {
                destinations.push((&destination.service, &destination.service_subset));
            }
        }
    }

    if let Some(ConfigEntry::Splitter(splitter)) =
        entries.entry(EntryKind::ServiceSplitter, service)
    {
        needs_http = true;
        for split in &splitter.splits {
            destinations.push((&split.service, &split.service_subset));
        }
    }

    // A destination that names a datacenter is left out. Its subsets are defined by the entries of
    // that datacenter, so they cannot be verified here.
    if let Some(ConfigEntry::Resolver(resolver)) =
        entries.entry(EntryKind::ServiceResolver, service)
    {
        if let Some(redirect) = &resolver.redirect
            && redirect.datacenter.is_empty()
        {
            destinations.push((&redirect.service, &redirect.service_subset));
        }
        for failover in resolver.failover.values() {
            // A failover names its destination either in its own fields, or in a list of targets.
            if failover.targets.is_empty() && failover.datacenters.is_empty() {
                destinations.push((&failover.service, &failover.service_subset));
            }
            for target in &failover.targets {
                if target.datacenter.is_empty() {
                    destinations.push((&target.service, &target.service_subset));
                }
            }
        }
    }

    // An empty name means the service itself.
    for (name, _) in &mut destinations {
        *name = non_empty_or(name, service);
    }
    References {
        needs_http,
        destinations,
    }
}
