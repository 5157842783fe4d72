//! Converts Consul's `ingress-gateway` entry to the ports of an edge. Pure.
//!
//! A field that the edge cannot honour refuses the whole entry, and the error names it. Serving the
//! rest could open a service without the protection that the field asks for.

use std::net::SocketAddr;

use callboard::internal::route::HeaderChanges;
use callboard_proto::api::decode::{Unknown, from_value};
use callboard_proto::config_entry::HeaderModifiers;
use callboard_proto::json::null_as_empty;
use callboard_proto::name::ServiceName;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::plan::{Destination, PortPlan, RoutePlan, TlsVersions, Traffic};
use crate::config::{CallConfig, EdgeConfig, HostPattern, ListenAddress, Protocol, UpstreamConfig};

/// The kind of the entry.
pub(crate) const KIND: &str = "ingress-gateway";

/// Why an entry cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {reason}")]
pub(crate) struct InvalidEntry {
    field: String,
    reason: String,
}

fn invalid(parent: &str, field: &str, reason: impl ToString) -> InvalidEntry {
    InvalidEntry {
        field: format!("{parent}{field}"),
        reason: reason.to_string(),
    }
}

// The decoder compares names without case and underscores, as Consul does.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    tls: Option<Tls>,
    defaults: Option<Limits>,
    #[serde(deserialize_with = "null_as_empty")]
    listeners: Vec<Listener>,
    // These identify the entry, and change nothing at the edge.
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    #[serde(rename = "name")]
    _name: IgnoredAny,
    #[serde(rename = "meta")]
    _meta: IgnoredAny,
    #[serde(rename = "namespace")]
    _namespace: IgnoredAny,
    #[serde(rename = "partition")]
    _partition: IgnoredAny,
    #[serde(rename = "hash")]
    _hash: IgnoredAny,
    #[serde(rename = "createindex")]
    _create_index: IgnoredAny,
    #[serde(rename = "modifyindex")]
    _modify_index: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tls {
    enabled: bool,
    #[serde(rename = "tlsminversion")]
    min_version: String,
    #[serde(rename = "tlsmaxversion")]
    max_version: String,
    #[serde(rename = "ciphersuites", deserialize_with = "null_as_empty")]
    cipher_suites: Vec<String>,
    sds: Option<IgnoredAny>,
}

/// The limits for the calls to a service. Zero is not set.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Limits {
    max_connections: u32,
    max_pending_requests: u32,
    max_concurrent_requests: u32,
    passive_health_check: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Listener {
    port: u16,
    protocol: String,
    tls: Option<Tls>,
    #[serde(deserialize_with = "null_as_empty")]
    services: Vec<Service>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    name: String,
    namespace: String,
    partition: String,
    #[serde(deserialize_with = "null_as_empty")]
    hosts: Vec<String>,
    #[serde(rename = "TLS")]
    tls: Option<Tls>,
    request_headers: Option<HeaderModifiers>,
    response_headers: Option<HeaderModifiers>,
    max_connections: u32,
    max_pending_requests: u32,
    max_concurrent_requests: u32,
    passive_health_check: Option<IgnoredAny>,
}

/// Returns the ports of an entry. `has_tls` says whether the edge has a source of certificates.
pub(crate) fn ports(
    entry: &Value,
    config: &EdgeConfig,
    has_tls: bool,
) -> Result<Vec<PortPlan>, InvalidEntry> {
    let entry: Entry = from_value(entry.clone(), Unknown::Refuse)
        .map_err(|error| invalid("", "its fields", error))?;
    let general_tls = entry.tls.unwrap_or_default();
    general_tls.check("TLS.")?;
    let defaults = entry.defaults.unwrap_or_default();
    let calls = defaults.applied_to(&config.calls, "Defaults.")?;

    let mut ports = Vec::new();
    for (number, listener) in entry.listeners.into_iter().enumerate() {
        let at = format!("Listeners[{number}].");
        let tls = listener.tls_versions(&general_tls, &at)?;
        if tls.is_some() && !has_tls {
            let reason = "the edge needs --cert-dir or --acme for its certificates";
            return Err(invalid(&at, "TLS.Enabled", reason));
        }
        if config
            .listen_http
            .is_some_and(|it| it.port() == listener.port)
        {
            return Err(invalid(&at, "Port", "--listen-http has the same port"));
        }

        ports.push(PortPlan {
            name: listener.port.to_string(),
            listen: SocketAddr::new(config.bind, listener.port),
            tls,
            traffic: listener.traffic(&calls, &at)?,
        });
    }
    Ok(ports)
}

impl Tls {
    fn check(&self, at: &str) -> Result<(), InvalidEntry> {
        if self.sds.is_some() {
            let reason = "not supported; the edge takes its certificates from --cert-dir or --acme";
            return Err(invalid(at, "SDS", reason));
        }
        if !self.cipher_suites.is_empty() {
            let reason = "not supported; the edge has only suites with ECDHE and AEAD";
            return Err(invalid(at, "CipherSuites", reason));
        }

        for (field, version) in [
            ("TLSMinVersion", &self.min_version),
            ("TLSMaxVersion", &self.max_version),
        ] {
            if !matches!(&**version, "" | "TLS_AUTO" | "TLSv1_2" | "TLSv1_3") {
                return Err(invalid(at, field, "accepted: TLS_AUTO, TLSv1_2, TLSv1_3"));
            }
        }
        Ok(())
    }
}

impl Limits {
    fn applied_to(&self, calls: &CallConfig, at: &str) -> Result<CallConfig, InvalidEntry> {
        if self.passive_health_check.is_some() {
            let reason = "not supported; set [ejection] in the settings of the edge";
            return Err(invalid(at, "PassiveHealthCheck", reason));
        }

        let set_or = |limit: u32, default: u32| if limit == 0 { default } else { limit };
        Ok(CallConfig {
            connections_max: set_or(self.max_connections, calls.connections_max),
            pending_max: set_or(self.max_pending_requests, calls.pending_max),
            requests_max: set_or(self.max_concurrent_requests, calls.requests_max),
            ..calls.clone()
        })
    }
}

impl Listener {
    /// Returns none if the listener has no TLS. Its own settings refine the `general` ones.
    fn tls_versions(&self, general: &Tls, at: &str) -> Result<Option<TlsVersions>, InvalidEntry> {
        let own = self.tls.as_ref().unwrap_or(general);
        own.check(&format!("{at}TLS."))?;
        if !own.enabled && !general.enabled {
            return Ok(None);
        }

        let min = first_set(&own.min_version, &general.min_version);
        let max = first_set(&own.max_version, &general.max_version);
        match (min, max) {
            ("TLSv1_3", "TLSv1_2") => Err(invalid(at, "TLS.TLSMaxVersion", "below TLSMinVersion")),
            ("TLSv1_3", _) => Ok(Some(TlsVersions::Only13)),
            (_, "TLSv1_2") => Ok(Some(TlsVersions::Only12)),
            _ => Ok(Some(TlsVersions::Both)),
        }
    }

    fn traffic(&self, calls: &CallConfig, at: &str) -> Result<Traffic, InvalidEntry> {
        let protocol = match &*self.protocol.to_ascii_lowercase() {
            "" | "tcp" => return self.tcp_traffic(calls, at),
            "http" => Protocol::Http,
            "http2" | "grpc" => Protocol::Http2,
            _ => return Err(invalid(at, "Protocol", "accepted: tcp, http, http2, grpc")),
        };

        let mut routes: Vec<RoutePlan> = Vec::new();
        for (number, service) in self.services.iter().enumerate() {
            let at = format!("{at}Services[{number}].");
            for route in service.routes(protocol, calls, &at)? {
                // A host may be listed twice, with and without its port.
                match routes.iter().find(|other| other.host == route.host) {
                    None => routes.push(route),
                    Some(other) if other.to == route.to => {}
                    Some(_) => {
                        let reason = format!("{} leads to another service too", route.host);
                        return Err(invalid(&at, "Hosts", reason));
                    }
                }
            }
        }
        Ok(Traffic::Http(routes))
    }

    fn tcp_traffic(&self, calls: &CallConfig, at: &str) -> Result<Traffic, InvalidEntry> {
        let [service] = &self.services[..] else {
            return Err(invalid(at, "Services", "a tcp listener has one service"));
        };

        let at = format!("{at}Services[0].");
        let is_set = |changes: &Option<HeaderModifiers>| {
            changes
                .as_ref()
                .is_some_and(|it| *it != HeaderModifiers::default())
        };
        for (field, is_set) in [
            ("Hosts", !service.hosts.is_empty()),
            ("RequestHeaders", is_set(&service.request_headers)),
            ("ResponseHeaders", is_set(&service.response_headers)),
        ] {
            if is_set {
                return Err(invalid(&at, field, "needs a listener that speaks HTTP"));
            }
        }
        let upstream = service.upstream(Protocol::Tcp, calls, &at)?;
        Ok(Traffic::Tcp(Box::new(upstream)))
    }
}

fn first_set<'a>(own: &'a str, general: &'a str) -> &'a str {
    if own.is_empty() { general } else { own }
}

impl Service {
    /// Returns how this service is called. `at` is its place in the entry, for errors.
    fn upstream(
        &self,
        protocol: Protocol,
        calls: &CallConfig,
        at: &str,
    ) -> Result<UpstreamConfig, InvalidEntry> {
        if self.name == "*" {
            let reason = "* would publish every service; list those that may be reached";
            return Err(invalid(at, "Name", reason));
        }
        ServiceName::parse(&self.name).map_err(|error| invalid(at, "Name", error))?;
        for (field, value) in [
            ("Namespace", &self.namespace),
            ("Partition", &self.partition),
        ] {
            if !matches!(&**value, "" | "default") {
                return Err(invalid(at, field, "part of Consul Enterprise"));
            }
        }
        if let Some(tls) = &self.tls {
            tls.check(&format!("{at}TLS."))?;
            if tls.enabled || !tls.min_version.is_empty() || !tls.max_version.is_empty() {
                return Err(invalid(at, "TLS", "belongs to the listener"));
            }
        }

        let limits = Limits {
            max_connections: self.max_connections,
            max_pending_requests: self.max_pending_requests,
            max_concurrent_requests: self.max_concurrent_requests,
            passive_health_check: self.passive_health_check,
        };
        let mut calls = limits.applied_to(calls, at)?;
        // HTTP clients share the connections to an instance, and the header names only one.
        calls
            .send_proxy_protocol
            .take_if(|_| protocol != Protocol::Tcp);
        Ok(UpstreamConfig {
            protocol,
            calls,
            // One service without instances must not take the edge away from all others.
            start_empty: true,
            ..UpstreamConfig::new(&self.name, ListenAddress::AUTO)
        })
    }

    /// Returns a route for each of its hosts.
    fn routes(
        &self,
        protocol: Protocol,
        calls: &CallConfig,
        at: &str,
    ) -> Result<Vec<RoutePlan>, InvalidEntry> {
        let mut routes = vec![RoutePlan {
            to: Destination::Service(Box::new(self.upstream(protocol, calls, at)?)),
            // Consul's default: `web.ingress.consul`, `web.ingress.dc1.consul` and so on.
            host: HostPattern::Prefix(format!("{}.ingress.", self.name.to_ascii_lowercase())),
            path: String::new(),
            strip: false,
            request_headers: header_changes(self.request_headers.as_ref())
                .map_err(|reason| invalid(at, "RequestHeaders", reason))?,
            response_headers: header_changes(self.response_headers.as_ref())
                .map_err(|reason| invalid(at, "ResponseHeaders", reason))?,
        }];
        if self.hosts.is_empty() {
            return Ok(routes);
        }

        // Listed hosts replace the default one, and keep the rest of its route.
        let default = routes.remove(0);
        for host in &self.hosts {
            // Envoy compares the port too, so entries name it. The edge does not.
            let name = match host.rsplit_once(':') {
                Some((name, port)) if port.parse::<u16>().is_ok() => name,
                _ => host,
            };
            if name.is_empty() {
                return Err(invalid(at, "Hosts", "a host is empty"));
            }
            routes.push(RoutePlan {
                host: name
                    .parse::<HostPattern>()
                    .map_err(|why| invalid(at, "Hosts", why))?,
                ..default.clone()
            });
        }
        Ok(routes)
    }
}

/// Converts the header changes of a service. Refuses Envoy's variables, and changes of the headers
/// that address or frame a message.
fn header_changes(changes: Option<&HeaderModifiers>) -> Result<HeaderChanges, String> {
    for changes in changes.iter() {
        let mut values = changes.add.values().chain(changes.set.values());
        if let Some(value) = values.find(|value| has_variable(value)) {
            return Err(format!(
                "{value:?} has a variable of Envoy, which the edge lacks"
            ));
        }

        let mut names = changes
            .add
            .keys()
            .chain(changes.set.keys())
            .chain(&changes.remove);
        let frames_message = |name: &&String| {
            let framing = [
                "host",
                "content-length",
                "transfer-encoding",
                "connection",
                "upgrade",
            ];
            framing.iter().any(|it| name.eq_ignore_ascii_case(it))
        };
        if let Some(name) = names.find(frames_message) {
            return Err(format!("{name} cannot be changed"));
        }
    }
    HeaderChanges::new(changes).map_err(|error| error.to_string())
}

/// Recognizes `%DOWNSTREAM_REMOTE_ADDRESS%` and `%REQ(x)%`, but not the escapes of a URL.
fn has_variable(value: &str) -> bool {
    let before_last = value.rsplit_once('%').map_or("", |(before, _)| before);
    before_last.split('%').skip(1).any(|text| {
        let name = text.split('(').next().unwrap_or_default();
        name.len() > 2 && name.bytes().all(|it| it.is_ascii_uppercase() || it == b'_')
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::Config;

    fn plan(entry: &Value) -> Result<Vec<PortPlan>, InvalidEntry> {
        let config = Config::from_toml("edge = { cert_dir = '/c' }").unwrap();
        ports(entry, &config.edge.unwrap(), true)
    }

    #[test]
    fn an_entry_as_consul_returns_it_becomes_ports() {
        let entry = json!({
            "Kind": "ingress-gateway", "Name": "edge", "Meta": {"a": "b"}, "Hash": 1,
            "CreateIndex": 1, "ModifyIndex": 2,
            "TLS": {"Enabled": false, "TLSMinVersion": "TLSv1_3"},
            "Defaults": {"MaxConnections": 7, "MaxPendingRequests": 0},
            "Listeners": [
                {"Port": 443, "Protocol": "http", "TLS": {"Enabled": true}, "Services": [
                    {"Name": "Web", "Hosts": null, "MaxConcurrentRequests": 3},
                    {"Name": "api", "Hosts": ["a.test", "a.test:443", "*.b.test"]}]},
                {"Port": 5432, "Services": [{"Name": "db", "Namespace": "default"}]}]});
        let [https, tcp] = &plan(&entry).unwrap()[..] else {
            panic!("two ports");
        };
        assert_eq!([https.tls, tcp.tls], [Some(TlsVersions::Only13), None]);
        assert!(matches!(&tcp.traffic, Traffic::Tcp(to) if to.calls.connections_max == 7));

        let Traffic::Http(routes) = &https.traffic else {
            panic!("HTTP");
        };
        let hosts: Vec<_> = routes.iter().map(|it| it.host.to_string()).collect();
        assert_eq!(hosts, ["web.ingress.*", "a.test", "*.b.test"]);
        let calls = &routes[0].to.service().unwrap().calls;
        assert_eq!([calls.connections_max, calls.requests_max], [7, 3]);
    }

    #[test]
    fn a_field_that_would_have_no_effect_is_refused_by_name() {
        let with_service = |fields: Value| {
            let mut service = json!({"Name": "web"});
            for (name, value) in fields.as_object().unwrap() {
                service[name] = value.clone();
            }
            let other = json!({"Name": "api", "Hosts": ["api.test"]});
            json!({"Listeners": [{"Port": 1, "Protocol": "http", "Services": [other, service]}]})
        };
        for (entry, named) in [
            (json!({"TLS": {"SDS": {"ClusterName": "a"}}}), "TLS.SDS"),
            (json!({"TLS": {"CipherSuites": ["a"]}}), "TLS.CipherSuites"),
            (
                json!({"TLS": {"TLSMinVersion": "TLSv1_0"}}),
                "TLSMinVersion",
            ),
            (json!({"TLS": {"Enabeld": true}}), "Enabeld"),
            (
                json!({"Defaults": {"PassiveHealthCheck": {}}}),
                "Defaults.PassiveHealthCheck",
            ),
            (
                with_service(json!({"Name": "*"})),
                "Listeners[0].Services[1].Name",
            ),
            (with_service(json!({"Namespace": "a"})), "Namespace"),
            (
                with_service(json!({"TLS": {"SDS": {}}})),
                "Services[1].TLS.SDS",
            ),
            (
                with_service(json!({"Hosts": ["API.test"]})),
                "another service",
            ),
            (with_service(json!({"Hosts": ["a b"]})), "Hosts"),
            (
                with_service(json!({"RequestHeaders": {"Set": {"a": "%REQ(b)%"}}})),
                "variable",
            ),
            (
                with_service(json!({"RequestHeaders": {"Remove": ["Content-Length"]}})),
                "Content-Length",
            ),
        ] {
            let error = plan(&entry).unwrap_err().to_string();
            assert!(error.contains(named), "{entry}: {error}");
        }
        assert!(!has_variable("https://a.test/%C3%BC%2F 100%"));
    }
}
