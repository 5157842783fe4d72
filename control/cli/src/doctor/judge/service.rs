//! Judges a named service.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::IpAddr;

use callboard_node::problems::missing_heartbeats;
use callboard_proto::CheckStatus;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::check::{AggregatedStatus, LISTENS_ELSEWHERE};

use crate::check_output::first_line;
use crate::doctor::dns::Reply;
use crate::doctor::finding::{Findings, Part};
use crate::doctor::server::reason;
use crate::doctor::service::{Instance, ServiceFacts};
use crate::report_source::ReadResult;

pub(super) fn judge(findings: &mut Findings, service: &ServiceFacts) {
    let name = &service.name;
    let instances = match &service.instances {
        ReadResult::Seen { value, .. } => value,
        ReadResult::Denied(reason) | ReadResult::Failed(reason) => {
            return findings.failed(
                Part::Service,
                format!("the instances of {name} cannot be read: {reason}"),
                format!("the token needs service:read on {name}, and node:read"),
            );
        }
    };
    if instances.is_empty() {
        let remedy = match &service.near {
            Some(near) => format!("did you mean {near}?"),
            None => format!("register one: callboard services register -name {name} -port PORT"),
        };
        return findings.failed(Part::Service, format!("{name} has no instance"), remedy);
    }
    if let Err(reason) = &service.rules {
        findings.failed(
            Part::Service,
            format!("the rules of {name} cannot be followed: {reason}"),
            "clients keep the last valid rules; correct the config entry: callboard config write \
             FILE",
        );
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
    for found in instances {
        instance(findings, found);
    }
    duplicates(findings, instances);
    let usable = instances
        .iter()
        .any(|instance| is_usable(instance.entry.status()));
    if usable
        && matches!(
            service.dns,
            Some(Ok(Reply::Refused(_) | Reply::Addresses(0)))
        )
    {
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

fn instance(findings: &mut Findings, instance: &Instance) {
    let Instance {
        entry,
        address,
        connected,
    } = instance;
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
    match connected {
        // Its checks fail for the same reason.
        Some(Err(error)) => {
            return findings.failed(
                Part::Service,
                format!("{label}: {}", reason(error)),
                remedy(error, entry),
            );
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
    if entry.status() == AggregatedStatus::Maintenance {
        let remedy = format!(
            "callboard maint -disable -service {}, at {}",
            entry.service.id, entry.node.node
        );
        return findings.warning(
            Part::Service,
            format!("{label}: in maintenance, so it is not called"),
            remedy,
        );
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
        let remedy = missing_heartbeats(check)
            .unwrap_or("look at the log of the application, or correct the check");
        findings.failed(Part::Service, text, remedy);
    }
}

fn remedy<'a>(error: &io::Error, entry: &'a ServiceEntry) -> &'a str {
    // A sidecar sees from the inside where its application listens, and names the remedy.
    let from_sidecar = entry.checks.iter().find_map(|check| {
        let start = check.output.find(LISTENS_ELSEWHERE)?;
        check.output[start..].lines().next()
    });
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
    let mut by_address: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for instance in instances
        .iter()
        .filter(|instance| instance.entry.service.port > 0)
    {
        by_address
            .entry(&instance.address)
            .or_default()
            .push(instance.entry.service.id.as_str());
    }
    for (address, ids) in by_address.iter().filter(|(_, ids)| ids.len() > 1) {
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
