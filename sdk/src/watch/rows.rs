//! Converts the registry's rows of a service into endpoints.

use std::collections::BTreeMap;

use callboard_proto::CheckStatus;
use callboard_proto::api::agent::SLOT_META;
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::check::{AggregatedStatus, CALLERS_VERDICT, SERF_HEALTH};
use callboard_proto::condition::{Cause, Condition, Phase};
use callboard_proto::instance::{STARTED_META, UDP_META};
use callboard_proto::text_facts;

use crate::endpoint::{Endpoint, Health, Proxied, RowIndexes, Silence};
use crate::load::PROBE_META;
use crate::registry::parse_json;

/// The metadata key that names the zone, of the instance or else of its node.
const ZONE: &str = "zone";

/// Decodes the response of `GET /v1/health/service/:name`.
///
/// # Errors
/// When the response does not have the documented form.
pub fn endpoints(body: &[u8]) -> Result<Vec<Endpoint>, serde_json::Error> {
    let entries: Vec<WatchedEntry> = parse_json(body)?;
    Ok(entries.iter().map(watched_endpoint).collect())
}

fn critical_checks(entry: &ServiceEntry) -> impl Iterator<Item = &HealthCheck> {
    let checks = entry.checks.iter();
    checks.filter(|check| check.status == CheckStatus::Critical)
}

/// Converts one row of `GET /v1/health/service/:name` into an endpoint.
#[must_use]
pub fn endpoint(entry: &ServiceEntry) -> Endpoint {
    convert(entry, HealthCheck::condition)
}

/// As [`endpoint`], for a row that may state why its checks fail.
#[must_use]
pub fn watched_endpoint(entry: &WatchedEntry) -> Endpoint {
    convert(entry, |check| entry.condition_of(check))
}

fn convert(entry: &ServiceEntry, condition_of: impl Fn(&HealthCheck) -> Condition) -> Endpoint {
    let service = &entry.service;
    let mut endpoint = with_status(addressed(entry), entry);
    endpoint = with_labels(endpoint, entry);

    let timed_out = Condition::caused_by(Cause::TimedOut);
    endpoint.is_busy = endpoint.health() == Health::Critical
        && !endpoint.is_in_maintenance
        && critical_checks(entry).all(|check| condition_of(check) == timed_out);
    endpoint.silence = silence_of(entry, &condition_of).filter(|_| !endpoint.is_in_maintenance);
    let failures = critical_checks(entry).map(|check| check.modify_index.0);
    endpoint.indexes = RowIndexes {
        registered: service.create_index.0,
        changed: service.modify_index.0,
        failed: failures.min().unwrap_or_default(),
    };

    // An instance that has crashed drains too, but nobody has planned that.
    let is_lost = critical_checks(entry).any(|check| shows_loss(check, condition_of(check)));
    let mut phases = critical_checks(entry).map(|check| condition_of(check).phase);
    if !is_lost && let Some(phase) = phases.find(|phase| *phase != Phase::Running) {
        endpoint.phase = phase;
    }

    // Callers report their failures to the leader, which adds this check if several agree.
    let mut checks = entry.checks.iter();
    endpoint.is_suspect = checks.any(|check| check.id.as_str().starts_with(CALLERS_VERDICT));

    if !service.socket_path.is_empty() {
        endpoint = endpoint.at_path(&service.socket_path);
    } else if service.connect["Native"] == true {
        endpoint.mesh_service = Some(service.service.as_str().into());
    }
    if &*service.kind == "connect-proxy" {
        endpoint.proxied = Some(Box::new(proxy_destination(entry)));
    }

    // Only Callboard's control nodes assign slots.
    endpoint.former_slot = service
        .meta
        .get(SLOT_META)
        .and_then(|slot| slot.parse().ok());
    match service.slot {
        Some(slot) => endpoint.in_slot(slot),
        None => endpoint,
    }
}

/// Returns what the registry no longer hears, unless a check has also said no.
fn silence_of(
    entry: &ServiceEntry,
    condition_of: impl Fn(&HealthCheck) -> Condition,
) -> Option<Silence> {
    let mut silence = None;
    for check in critical_checks(entry) {
        let condition = condition_of(check);
        if check.id.as_str() == SERF_HEALTH {
            silence = Some(Silence::Node);
        } else if condition.cause == Cause::Expired && !quotes_failure(&check.output) {
            silence.get_or_insert(Silence::Heartbeats);
        } else if condition != Condition::caused_by(Cause::TimedOut) {
            return None;
        }
    }
    silence
}

/// Returns whether the last heartbeat before an expiry has said no. In Consul, a check that is
/// critical already expires too, and only its output still shows that.
fn quotes_failure(expiry: &str) -> bool {
    expiry.split_once("): ").is_some_and(|(_, last_output)| {
        let last = text_facts::condition_of(last_output);
        last.phase != Phase::Running || last.cause == Cause::NotListening
    })
}

/// Returns whether a critical check says that the registry has lost its instance.
fn shows_loss(check: &HealthCheck, condition: Condition) -> bool {
    check.id.as_str() == SERF_HEALTH
        || matches!(condition.cause, Cause::Expired | Cause::ProcessEnded)
}

/// Builds an endpoint with the identity and the address of a row. An instance without an address
/// has that of its node.
fn addressed(entry: &ServiceEntry) -> Endpoint {
    let ServiceEntry { node, service, .. } = entry;
    let host = if service.address.is_empty() {
        &node.address
    } else {
        &service.address
    };
    Endpoint::new(service.id.as_str(), host, service.port).on_node(node.node.as_str())
}

/// Adds the weights and the health of a row.
fn with_status(mut endpoint: Endpoint, entry: &ServiceEntry) -> Endpoint {
    let health = match entry.status() {
        AggregatedStatus::Status(CheckStatus::Passing) => Health::Passing,
        AggregatedStatus::Status(CheckStatus::Warning) => Health::Warning,
        AggregatedStatus::Status(CheckStatus::Critical) => Health::Critical,
        // Maintenance is deliberate. A weight of zero excludes the endpoint even from panic mode.
        AggregatedStatus::Maintenance => {
            endpoint.is_in_maintenance = true;
            return endpoint.weighted(0, 0).with_health(Health::Critical);
        }
    };

    if entry.service.meta.get(UDP_META).is_some() {
        return endpoint.weighted(0, 0).with_health(health);
    }

    let weights = &entry.service.weights;
    endpoint
        .weighted(weights.passing.into(), weights.warning.into())
        .with_health(health)
}

/// Adds the tags and the metadata of a row, and the settings that are stored in its metadata.
fn with_labels(endpoint: Endpoint, entry: &ServiceEntry) -> Endpoint {
    let ServiceEntry { node, service, .. } = entry;
    let zone = service.meta.get(ZONE).or_else(|| node.meta.get(ZONE));
    let probe_port = service.meta.get(PROBE_META);
    let meta: BTreeMap<String, String> = service
        .meta
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect();

    // An empty zone and port 0 stand for none.
    let endpoint = endpoint
        .in_zone(zone.map_or("", |zone| &**zone))
        .probed_on(probe_port.and_then(|port| port.parse().ok()).unwrap_or(0))
        .tagged(service.tags.iter().map(ToString::to_string).collect())
        .with_meta(meta);

    match service.meta.get(STARTED_META).map(|text| text.parse()) {
        Some(Ok(seconds)) => endpoint.started_at(seconds),
        Some(Err(_)) | None => endpoint,
    }
}

/// Returns the instance to which the proxy of a row forwards, as exactly as the row names it.
fn proxy_destination(entry: &ServiceEntry) -> Proxied {
    let proxy = &entry.service.proxy;
    if let Some(id) = proxy["DestinationServiceID"].as_str()
        && !id.is_empty()
    {
        return Proxied::Id(id.to_owned());
    }
    match proxy["LocalServicePort"].as_u64() {
        None | Some(0) => Proxied::Any,
        Some(port) => Proxied::Port(port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_converted_into_an_endpoint() {
        let body = br#"[{"Node":{"ID":"","Node":"n1","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":null,
            "Meta":{"zone":"a"},"CreateIndex":1,"ModifyIndex":2},"Service":{"ID":"web-1","Service":"web","Tags":["v1"],
            "Address":"","Meta":{"callboard-started":"1700000000","callboard-probe":"4001"},"Port":80,"Weights":{"Passing":3,"Warning":1},"EnableTagOverride":false},
            "Checks":[{"Node":"n1","CheckID":"c","Name":"c","Status":"warning"}]},
            {"Node":{"Node":"n2","Address":"10.0.0.2"},"Service":{"ID":"web-2","Service":"web","Address":"10.1.1.1","Port":81,"Slot":7},
            "Checks":[{"Node":"n2","CheckID":"_node_maintenance","Name":"m","Status":"critical"}]}]"#;
        let rows = endpoints(body).unwrap();
        assert_eq!(
            (
                rows[0].authority(),
                rows[0].weight_effective(),
                rows[0].zone()
            ),
            ("10.0.0.1:80", 1, Some("a"))
        );
        assert_eq!(
            (rows[0].identity(), rows[0].tags()),
            (("web-1", "n1"), &["v1".to_owned()][..])
        );
        assert_eq!(
            (rows[1].authority(), rows[1].health()),
            ("10.1.1.1:81", Health::Critical)
        );
        assert_eq!(
            (rows[0].weight(), rows[1].weight()),
            (3, 0),
            "an endpoint in maintenance is never called"
        );
        assert_eq!((rows[0].slot(), rows[1].slot()), (None, Some(7)));
        assert_eq!(
            (rows[0].started(), rows[1].started()),
            (Some(1_700_000_000), None)
        );
        assert_eq!(
            (rows[0].probe_port(), rows[1].probe_port()),
            (Some(4001), None)
        );
        assert!(endpoints(b"{}").is_err());
        let body = br#"[{"Node":{"Node":"n1","Address":"10.0.0.1"},"Service":{"ID":"db","Service":"db","Port":0,
            "SocketPath":"/run/db.sock"},"Checks":[]}]"#;
        let row = &endpoints(body).unwrap()[0];
        assert_eq!((row.authority(), row.socket()), ("unix:/run/db.sock", None));
    }
}
