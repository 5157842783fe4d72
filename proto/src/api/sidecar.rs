//! `connect.sidecar_service`: a proxy that is registered together with a service, with defaults for
//! omitted fields.
//!
//! This module sets the proxy's names, port and checks; its request is then handled like any other.
//! Used by the agent endpoints, which also deregister the proxy with its service.

use std::collections::BTreeSet;

use serde_json::Value;

use super::agent::ServiceRequest;
use super::check::CheckRequest;
use super::decode::{Unknown, from_value};
use super::proxy::ProxyRequest;
use super::valid::InvalidRequest;
use crate::duration::GoDuration;
use crate::text::non_empty_or;

/// The suffix of a proxy's id and name, after those of its service.
const SUFFIX: &str = "-sidecar-proxy";

/// The interval of the default check that the proxy listens: 10 s.
const LISTENING_CHECK_INTERVAL: GoDuration = GoDuration(10_000_000_000);

fn invalid(reason: impl std::fmt::Display) -> InvalidRequest {
    InvalidRequest(format!("Invalid SidecarService: {reason}"))
}

/// The id of the proxy of an instance.
#[must_use]
pub fn sidecar_id(id: &str) -> String {
    format!("{id}{SUFFIX}")
}

/// The first free port of a range, or the port that the proxy already has.
#[must_use]
pub fn free_port(range: (u16, u16), taken: &BTreeSet<u16>, present: Option<u16>) -> Option<u16> {
    let mut ports = range.0..=range.1;
    match present {
        Some(port) if ports.contains(&port) => Some(port),
        _ => ports.find(|port| !taken.contains(port)),
    }
}

/// A proxy to be registered with a service.
#[derive(Debug, Clone, PartialEq)]
pub struct Sidecar {
    request: ServiceRequest,
}

impl Sidecar {
    /// Removes `Connect.SidecarService` from the registration of a service, so that the agent can
    /// register the sidecar proxy as an instance of its own. Returns `None` if there is no sidecar.
    ///
    /// Fields that the sidecar omits get defaults from `service`. [`Self::at`] adds the port and
    /// the default checks afterwards.
    ///
    /// # Errors
    /// Names the invalid field.
    pub fn take(service: &mut ServiceRequest) -> Result<Option<Sidecar>, InvalidRequest> {
        let Some(connect) = &mut service.connect else {
            return Ok(None);
        };
        let mut request: ServiceRequest = match connect.sidecar_service.take() {
            None | Some(Value::Null) => return Ok(None),
            Some(value) => {
                from_value(value, Unknown::Refuse).map_err(|error| invalid(error.detail()))?
            }
        };

        if request.has_sidecar() {
            return Err(invalid("a sidecar cannot have a nested sidecar"));
        }
        if service.is_connect_native() {
            return Err(invalid("a service that is Connect Native needs no sidecar"));
        }

        // When the service is deregistered, the agent finds its sidecar by this derived id.
        let service_id = non_empty_or(&service.id, &service.name);
        let id = sidecar_id(service_id);
        if !request.id.is_empty() && request.id != id {
            return Err(invalid(format_args!(
                "ID must be {id:?} or empty, because it is deregistered with its service"
            )));
        }
        request.id = id;
        fill_instance_defaults(&mut request, service);

        // The request holds `Proxy` as plain JSON, so it is parsed, completed and written back.
        let mut proxy = request.read_proxy(Unknown::Refuse)?.unwrap_or_default();
        fill_proxy_defaults(&mut proxy, service, service_id);
        request.proxy = Some(serde_json::to_value(&proxy).map_err(invalid)?);
        Ok(Some(Sidecar { request }))
    }

    /// Its id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.request.id
    }

    /// Its port, if given.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        (self.request.port != 0).then_some(self.request.port)
    }

    /// Returns its request with a port and, by default, two checks: whether the proxy listens, and
    /// the service's health.
    #[must_use]
    pub fn at(mut self, port: u16) -> ServiceRequest {
        self.request.port = port;
        if self.request.check.is_none() && self.request.checks.is_empty() {
            self.request.checks = self.default_checks();
        }
        self.request
    }

    fn default_checks(&self) -> Vec<CheckRequest> {
        let host = non_empty_or(&self.request.address, "127.0.0.1");
        let port = self.request.port;
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let listening = CheckRequest {
            name: "Connect Sidecar Listening".to_owned(),
            tcp: if is_bare_ipv6 {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            },
            interval: LISTENING_CHECK_INTERVAL,
            ..CheckRequest::default()
        };

        let service_id = self.request.id.strip_suffix(SUFFIX).unwrap_or_default();
        let alias = CheckRequest {
            name: format!("Connect Sidecar Aliasing {service_id}"),
            alias_service: service_id.to_owned(),
            ..CheckRequest::default()
        };
        vec![listening, alias]
    }
}

/// Fills in the name, kind, tags and metadata that a sidecar omits.
fn fill_instance_defaults(sidecar: &mut ServiceRequest, service: &ServiceRequest) {
    if sidecar.name.is_empty() {
        sidecar.name = format!("{}{SUFFIX}", service.name);
    }
    if sidecar.kind.is_empty() {
        "connect-proxy".clone_into(&mut sidecar.kind);
    }

    if sidecar.tags.is_empty() {
        sidecar.tags.clone_from(&service.tags);
    }
    if sidecar.meta.is_empty() {
        sidecar.meta.clone_from(&service.meta);
        // The named ports are those of the service, not of its proxy.
        sidecar.meta.remove(crate::ports::PORTS_META);
    }
}

/// Points the proxy at its service, where the settings name no other destination.
fn fill_proxy_defaults(proxy: &mut ProxyRequest, service: &ServiceRequest, service_id: &str) {
    if proxy.destination_service_name.is_empty() {
        proxy.destination_service_name.clone_from(&service.name);
    }
    if proxy.destination_service_id.is_empty() {
        service_id.clone_into(&mut proxy.destination_service_id);
    }

    // A Unix socket replaces address and port.
    if proxy.local_service_socket_path.is_empty() {
        if proxy.local_service_address.is_empty() {
            "127.0.0.1".clone_into(&mut proxy.local_service_address);
        }
        if proxy.local_service_port == 0 {
            proxy.local_service_port = service.port;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::super::decode::from_value;
    use super::*;

    fn service(sidecar: Value) -> ServiceRequest {
        let body = json!({"Name": "web", "ID": "web1", "Port": 80, "Meta": {"a": "b"}, "connect": {"sidecar_service": sidecar}});
        from_value(body, Unknown::Refuse).unwrap()
    }

    #[test]
    fn omitted_fields_have_defaults() {
        let mut request = service(json!({}));
        let sidecar = Sidecar::take(&mut request).unwrap().unwrap();
        assert_eq!((sidecar.id(), sidecar.port()), ("web1-sidecar-proxy", None));
        assert_eq!(Sidecar::take(&mut request), Ok(None), "it is taken once");
        let request = sidecar.at(21000);
        assert_eq!(
            (request.name.as_str(), request.kind.as_str()),
            ("web-sidecar-proxy", "connect-proxy")
        );
        assert_eq!(request.meta["a"], "b");
        let proxy = request.proxy.unwrap();
        assert_eq!(
            (&proxy["DestinationServiceID"], &proxy["LocalServicePort"]),
            (&json!("web1"), &json!(80))
        );
        let checks: Vec<_> = request
            .checks
            .iter()
            .map(|check| (check.tcp.as_str(), check.alias_service.as_str()))
            .collect();
        assert_eq!(checks, [("127.0.0.1:21000", ""), ("", "web1")]);
    }

    #[test]
    fn given_fields_are_kept() {
        let said = json!({"port": 9000, "tags": ["x"], "check": {"ttl": "1m"}, "proxy": {"local_service_port": 1}});
        let sidecar = Sidecar::take(&mut service(said)).unwrap().unwrap();
        assert_eq!(sidecar.port(), Some(9000));
        let request = sidecar.at(9000);
        assert_eq!(
            (request.tags.as_slice(), request.checks.len()),
            (&["x".to_owned()][..], 0)
        );
        assert_eq!(request.proxy.unwrap()["LocalServicePort"], 1);
    }

    #[test]
    fn an_error_names_the_invalid_field() {
        for (sidecar, part) in [
            (json!({"Connect": {"SidecarService": {}}}), "nested"),
            (json!({"Nope": 1}), "Nope"),
            (json!({"ID": "other"}), "web1-sidecar-proxy"),
        ] {
            let error = Sidecar::take(&mut service(sidecar))
                .unwrap_err()
                .to_string();
            assert!(
                error.starts_with("Invalid SidecarService: ") && error.contains(part),
                "{error}"
            );
        }
    }

    proptest! {
        #[test]
        fn a_free_port_is_in_the_range_and_not_taken(taken in proptest::collection::btree_set(10u16..20, 0..10), present in proptest::option::of(5u16..25)) {
            match free_port((10, 19), &taken, present) {
                Some(port) => {
                    prop_assert!((10..=19).contains(&port));
                    prop_assert!(present == Some(port) || !taken.contains(&port));
                }
                None => prop_assert_eq!(taken.len(), 10),
            }
        }
    }
}
