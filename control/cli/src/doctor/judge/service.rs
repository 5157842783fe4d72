//! Judges a named service.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::IpAddr;

use callboard_diagnosis::problems::{Conditions, InstanceState, missing_heartbeats};
use callboard_proto::CheckStatus;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::check::AggregatedStatus;
use callboard_proto::text_facts::listens_elsewhere;

use crate::check_output::first_line;
use crate::doctor::dns::Reply;
use crate::doctor::finding::{Findings, Outcome, Part};
use crate::doctor::server::reason;
use crate::doctor::service::{Instance, ServiceFacts, is_remote};

/// Judges whether the named service can be called: its rules, its instances, and its name in DNS.
pub(super) fn judge(findings: &mut Findings, service: &ServiceFacts, now: i64) {
    let name = &service.name;
    let instances = match &service.instances {
        Ok(instances) => instances,
        Err(reason) => {
            return findings.failed(
                Part::Service,
                format!("the instances of {name} cannot be read: {reason}"),
                format!("the token needs service:read on {name}, and node:read"),
            );
        }
    };

    rules(findings, service);
    if let Some(permission) = &service.hidden_by {
        findings.warning(
            Part::Service,
            format!("access control hides instances of {name}: the token lacks {permission}"),
            format!("add {permission} to a policy of the token; its callers need it too"),
        );
    }
    if instances.is_empty() {
        return no_instance(findings, service);
    }

    let open = instances
        .iter()
        .filter(|instance| matches!(instance.connected, Some(Ok(()))))
        .count();
    if open > 0 {
        findings.ok(
            Part::Service,
            format!(
                "{open} of {} instances accept connections from here",
                instances.len()
            ),
        );
    }

    // The fault of an instance fails the examination only if callers have no other.
    let conditions = &service.conditions;
    let state = |instance: &Instance| InstanceState::of_entry(&instance.entry, conditions, now);
    let is_served = instances
        .iter()
        .any(|it| state(it).is_usable() && !matches!(it.connected, Some(Err(_))));
    let fault = if is_served || service.hidden_by.is_some() {
        Outcome::Warning
    } else {
        Outcome::Failed
    };
    for found in instances {
        instance(findings, found, conditions, state(found), fault);
    }

    let is_starting = instances
        .iter()
        .any(|it| state(it) == InstanceState::Starting);
    if !is_served && is_starting {
        findings.warning(
            Part::Service,
            format!("no instance of {name} can be called yet"),
            "wait; if this lasts, start the application, or correct the registered port",
        );
    }

    duplicates(findings, instances);
    dns(findings, service, instances);
}

fn rules(findings: &mut Findings, service: &ServiceFacts) {
    let name = &service.name;
    if let Err(reason) = &service.rules {
        findings.failed(
            Part::Service,
            format!("the rules of {name} cannot be followed: {reason}"),
            "clients keep the last valid rules; correct the config entry: callboard config write \
             FILE",
        );
    }

    let targets = Vec::from_iter(service.targets.iter().map(String::as_str));
    if !targets.iter().all(|it| it.eq_ignore_ascii_case(name)) {
        let text = format!("the rules of {name} lead to {}", targets.join(", "));
        findings.ok(Part::Service, text);
    }
    for target in targets.into_iter().filter(|target| is_remote(target)) {
        let text = format!("{target} is in another datacenter: run doctor there");
        findings.skipped(Part::Service, text);
    }
}

fn no_instance(findings: &mut Findings, service: &ServiceFacts) {
    let ServiceFacts { name, targets, .. } = service;
    // Neither hidden instances nor those of another datacenter are missing.
    if service.hidden_by.is_some() || targets.iter().any(|target| is_remote(target)) {
        return;
    }

    let wanted = targets.get(name).or(targets.first()).unwrap_or(name);
    let remedy = match (&service.stopped, &service.near) {
        (Some(last), _) if wanted == name => format!("{last} has stopped: start it again"),
        (_, Some(near)) if wanted == name => format!("did you mean {near}?"),
        _ => format!("register one: callboard services register -name {wanted} -port PORT"),
    };
    findings.failed(Part::Service, format!("{wanted} has no instance"), remedy);
}

/// DNS follows no rules, so only the service's own instances count.
fn dns(findings: &mut Findings, service: &ServiceFacts, instances: &[Instance]) {
    let name = &service.name;
    let has_address = instances.iter().any(|Instance { entry, .. }| {
        entry.service.service.as_str().eq_ignore_ascii_case(name) && is_usable(entry.status())
    });
    let is_unknown = matches!(
        service.dns,
        Some(Ok(Reply::Refused(_) | Reply::Addresses(0)))
    );
    if has_address && is_unknown {
        findings.failed(
            Part::Service,
            format!("DNS has no address for {name}, although an instance is healthy"),
            format!("the node's dns token needs service:read on {name}, and node:read"),
        );
    }
}

fn is_usable(status: AggregatedStatus) -> bool {
    matches!(
        status,
        AggregatedStatus::Status(CheckStatus::Passing | CheckStatus::Warning)
    )
}

/// Judges an instance. `fault` is the outcome if it has failed.
fn instance(
    findings: &mut Findings,
    instance: &Instance,
    conditions: &Conditions,
    state: InstanceState,
    fault: Outcome,
) {
    let Instance { entry, address, .. } = instance;
    let label = format!("{} on {} at {address}", entry.service.id, entry.node.node);
    let is_loopback =
        |text: &str| text == "localhost" || text.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if is_loopback(&entry.service.address) && !is_loopback(&entry.node.address) {
        findings.warning(
            Part::Service,
            format!("{label}: only its own host reaches this address"),
            "register the address that callers can use (Address)",
        );
    }

    // The port of an instance that gets no calls on purpose may well be closed.
    match state {
        InstanceState::Starting => findings.skipped(Part::Service, format!("{label}: starting")),
        InstanceState::Draining => findings.skipped(Part::Service, format!("{label}: draining")),
        InstanceState::HeldBack => {
            findings.skipped(Part::Service, format!("{label}: held back by a release"));
        }
        InstanceState::Maintenance => findings.warning(
            Part::Service,
            format!("{label}: in maintenance, so it is not called"),
            format!(
                "callboard maint -disable -service {}, at {}",
                entry.service.id, entry.node.node
            ),
        ),
        InstanceState::Warning if entry.service.weights.warning == 0 => {
            let text = format!("{label}: its weight is 0, so it is not called");
            findings.skipped(Part::Service, text);
        }
        _ => port_and_checks(findings, instance, &label, conditions, fault),
    }
}

/// Reports a port that cannot be reached, or else each critical check. `label` names the instance
/// in the findings, and `fault` is their outcome.
fn port_and_checks(
    findings: &mut Findings,
    instance: &Instance,
    label: &str,
    conditions: &Conditions,
    fault: Outcome,
) {
    let entry = &instance.entry;
    match &instance.connected {
        // Its checks fail for the same reason.
        Some(Err(error)) => {
            let text = format!("{label}: {}", reason(error));
            return findings.add(Part::Service, fault, text, remedy(error, entry));
        }
        None if entry.service.port == 0 => {
            findings.skipped(Part::Service, format!("{label}: it has no port"));
        }
        None => findings.skipped(
            Part::Service,
            format!("{label}: not tried, because there are too many instances"),
        ),
        Some(Ok(())) => {}
    }

    for check in entry
        .checks
        .iter()
        .filter(|check| check.status == CheckStatus::Critical)
    {
        let text = format!(
            "{label}: check {} is critical: {}",
            check.name,
            first_line(&check.output)
        );
        let remedy = missing_heartbeats(conditions.of(check).cause)
            .unwrap_or("look at the log of the application, or correct the check");
        findings.add(Part::Service, fault, text, remedy);
    }
}

fn remedy<'a>(error: &io::Error, entry: &'a ServiceEntry) -> &'a str {
    // A sidecar sees from the inside where its application listens, and names the remedy.
    let from_sidecar = entry
        .checks
        .iter()
        .find_map(|check| listens_elsewhere(&check.output));
    if let Some(text) = from_sidecar {
        return text;
    }

    let has_own_check = entry
        .checks
        .iter()
        .any(|check| !check.service.as_str().is_empty());
    match error.kind() {
        ErrorKind::ConnectionRefused if has_own_check && is_usable(entry.status()) => {
            "its checks pass, so it may listen only on 127.0.0.1: let it listen on this address, \
             or correct the registered port"
        }
        ErrorKind::ConnectionRefused => {
            "nothing listens there: start the application, or correct the registered port"
        }
        ErrorKind::TimedOut => {
            "a firewall drops the packets, or the address is not routed: open the port for callers"
        }
        _ => "register the address that callers can use (Address)",
    }
}

/// Instances that share an address: one of them was probably registered again under another id.
fn duplicates(findings: &mut Findings, instances: &[Instance]) {
    let mut by_address: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for instance in instances
        .iter()
        .filter(|instance| instance.entry.service.port > 0)
    {
        by_address
            .entry((instance.entry.service.service.as_str(), &instance.address))
            .or_default()
            .push(instance.entry.service.id.as_str());
    }
    for ((_, address), ids) in by_address.iter().filter(|(_, ids)| ids.len() > 1) {
        let text = format!(
            "{} have the same address {address}, which gets the calls of all",
            ids.join(", ")
        );
        findings.warning(
            Part::Service,
            text,
            "deregister the old ones: callboard services deregister -id ID",
        );
    }
}
