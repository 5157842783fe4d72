//! `/v1/agent/…`: requests of applications to their local agent, and its responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::check::{CheckRequest, NewCheck};
use super::decode::{Ignored, Unknown};
use super::health::HealthCheck;
pub use super::instance::{AddressRequest, ConnectRequest, WeightsRequest};
use super::limits::{ADDRESS_MAX, TAG_MAX, TEXT_MAX};
use super::proxy::{KIND_MAX, Owner, ProxyRequest, validate_kind};
use super::valid::{InvalidRequest, text, validate_meta};
use crate::index::Index;
use crate::instance::{Instance, ServiceAddress, Weights};
use crate::json::null_as_empty;
use crate::name::{InstanceId, NodeName, ServiceName};
use crate::text::{Map, Meta, Tags, Text, non_empty_or};

/// The query parameter with the node that a process registers on.
pub const NODE_PARAM: &str = "node";
/// The query parameter with that node's address.
pub const NODE_ADDRESS_PARAM: &str = "node-address";
/// The metadata key by which a process with the SDK or a sidecar recognizes its own registration:
/// its time and a random number, in hexadecimal digits.
pub const OWNER_META: &str = "callboard-owner";
/// The metadata key with the slot that a process had before it registered at another node.
pub const SLOT_META: &str = "callboard-slot";

/// Body of `PUT /v1/agent/service/register`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = crate::schema::with_ports_and_locality))]
#[serde(default)]
pub struct ServiceRequest {
    #[serde(
        rename(serialize = "ID", deserialize = "id"),
        skip_serializing_if = "String::is_empty"
    )]
    /// The id, unique on the node; the name when empty.
    pub id: String,
    #[serde(rename(serialize = "Name", deserialize = "name"))]
    /// The service name.
    pub name: String,
    #[serde(
        rename(serialize = "Tags", deserialize = "tags"),
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Tags.
    pub tags: Vec<String>,
    #[serde(
        rename(serialize = "Address", deserialize = "address"),
        skip_serializing_if = "String::is_empty"
    )]
    /// IP or host name; the node's when empty.
    pub address: String,
    #[serde(
        rename(serialize = "TaggedAddresses", deserialize = "taggedaddresses"),
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Addresses by network.
    pub tagged_addresses: BTreeMap<String, AddressRequest>,
    #[serde(
        rename(serialize = "Meta", deserialize = "meta"),
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Arbitrary key-value metadata.
    pub meta: BTreeMap<String, String>,
    #[serde(rename(serialize = "Port", deserialize = "port"))]
    /// Port, 0 for none.
    pub port: u16,
    #[serde(
        rename(serialize = "SocketPath", deserialize = "socketpath"),
        skip_serializing_if = "String::is_empty"
    )]
    /// The path of a Unix socket, instead of address and port.
    pub socket_path: String,
    #[serde(
        rename(serialize = "Check", deserialize = "check"),
        skip_serializing_if = "Option::is_none"
    )]
    /// One check.
    pub check: Option<CheckRequest>,
    #[serde(
        rename(serialize = "Checks", deserialize = "checks"),
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// More checks.
    pub checks: Vec<CheckRequest>,
    #[serde(
        rename(serialize = "Weights", deserialize = "weights"),
        skip_serializing_if = "Option::is_none"
    )]
    /// The weights for load balancing.
    pub weights: Option<WeightsRequest>,
    #[serde(
        rename(serialize = "EnableTagOverride", deserialize = "enabletagoverride"),
        skip_serializing_if = "std::ops::Not::not"
    )]
    /// Whether other clients may change the tags.
    pub enable_tag_override: bool,
    #[serde(
        rename(serialize = "Kind", deserialize = "kind"),
        skip_serializing_if = "String::is_empty"
    )]
    /// Empty for an ordinary service.
    pub kind: String,
    #[serde(
        rename(serialize = "Proxy", deserialize = "proxy"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Proxy settings, stored as written.
    pub proxy: Option<serde_json::Value>,
    #[serde(
        rename(serialize = "Connect", deserialize = "connect"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Mesh settings.
    pub connect: Option<ConnectRequest>,
    #[serde(rename(deserialize = "token"), skip_serializing)]
    /// Accepted and ignored.
    pub token: Ignored,
    #[serde(
        rename(deserialize = "namespace"),
        alias = "partition",
        alias = "locality",
        alias = "ports",
        alias = "peername",
        skip_serializing
    )]
    /// Not used: a request's `Ports` and `Locality` become the port and metadata, the others are
    /// accepted if they are empty or default.
    pub ignored: Ignored,
}

/// The maximum number of checks of one instance.
pub const CHECKS_MAX: usize = 64;
/// The maximum number of tags of one instance.
pub const TAGS_MAX: usize = 256;

impl ServiceRequest {
    /// Validates the body of `PUT /v1/agent/service/register`, and converts it to the instance and
    /// the health checks that the registry stores for `node`.
    ///
    /// # Errors
    /// Names the field and the accepted values, in the wording that clients match on.
    pub fn validate(
        mut self,
        node: &NodeName,
    ) -> Result<(Instance, Vec<NewCheck>), InvalidRequest> {
        // Parsed only for the error: the agent endpoint refuses unknown fields in `Proxy`, but
        // `self.instance()` below would ignore them.
        self.read_proxy(Unknown::Refuse)?;

        // Consul accepts a single `Check`, a list of `Checks`, or both.
        let mut checks = Vec::from_iter(self.check.take());
        checks.append(&mut self.checks);
        if checks.len() > CHECKS_MAX {
            return Err(InvalidRequest(format!(
                "Invalid check: {} checks given; at most {CHECKS_MAX} are accepted",
                checks.len()
            )));
        }

        let mut instance = self.instance()?;
        instance.tagged_addresses = tagged_addresses_with_defaults(&instance);

        // As in Consul, default ids are numbered only if there are several checks.
        let is_numbered = checks.len() > 1;
        let default_name = format!("Service '{}' check", instance.service);
        let mut new_checks = Vec::new();
        for (index, check) in checks.into_iter().enumerate() {
            let default_id = if is_numbered {
                format!("service:{}:{}", instance.id, index + 1)
            } else {
                format!("service:{}", instance.id)
            };
            let mut new_check = check.validate(
                node,
                instance.id.clone(),
                Some(&default_id),
                Some(&default_name),
            )?;
            // Health responses show the name and the tags of the service in each of its checks.
            new_check.check.service = instance.service.clone();
            new_check.check.service_tags = instance.tags.clone();
            new_checks.push(new_check);
        }
        Ok((instance, new_checks))
    }

    /// Validates the fields of the instance itself, and converts them to the form that the registry
    /// stores. Catalog registrations and transactions call this directly.
    ///
    /// The agent endpoint calls [`Self::validate`], which adds the checks and the default tagged
    /// addresses.
    ///
    /// # Errors
    /// Names the field and the accepted values.
    pub fn instance(self) -> Result<Instance, InvalidRequest> {
        if self.name.is_empty() {
            return Err(InvalidRequest("Missing service name".to_owned()));
        }
        let service = ServiceName::parse(&self.name)
            .map_err(|error| InvalidRequest(format!("Invalid service name: {error}")))?;
        let id = InstanceId::parse(non_empty_or(&self.id, &self.name))
            .map_err(|error| InvalidRequest(format!("Invalid service ID: {error}")))?;

        // The agent endpoint and service definition files support `Connect.SidecarService`, and
        // remove it first (`Sidecar::take`). So a sidecar that is still here came another way.
        if self.has_sidecar() {
            return Err(InvalidRequest(
                "Invalid SidecarService: accepted only by /v1/agent/service/register".to_owned(),
            ));
        }

        let tagged_addresses = self.valid_tagged_addresses()?;
        if matches!(self.address.as_str(), "0.0.0.0" | "::" | "[::]") {
            return Err(InvalidRequest(format!(
                "Invalid service address: Address {:?} is the wildcard; give one that callers can \
                 reach",
                self.address
            )));
        }
        if self.tags.len() > TAGS_MAX {
            return Err(InvalidRequest(format!(
                "Invalid Tags: {} given; at most {TAGS_MAX} are accepted",
                self.tags.len()
            )));
        }

        let proxy = self.valid_proxy()?;
        let meta = self.valid_meta()?;
        Ok(Instance {
            service,
            id,
            kind: text("Kind", &self.kind, KIND_MAX)?,
            tags: self.valid_tags()?,
            address: text("Address", &self.address, ADDRESS_MAX)?,
            tagged_addresses,
            meta,
            port: self.port,
            socket_path: text("SocketPath", &self.socket_path, TAG_MAX)?,
            weights: self.weights.unwrap_or_default().validate()?,
            enable_tag_override: self.enable_tag_override,
            proxy,
            connect_native: self.is_connect_native(),
            // The registry assigns the indexes when it stores the instance.
            created: Index::ZERO,
            modified: Index::ZERO,
        })
    }

    pub(super) fn has_sidecar(&self) -> bool {
        self.connect
            .as_ref()
            .is_some_and(|connect| connect.sidecar_service.is_some())
    }

    pub(super) fn is_connect_native(&self) -> bool {
        self.connect.as_ref().is_some_and(|connect| connect.native)
    }

    /// Parses the proxy settings, if there are any.
    pub(super) fn read_proxy(
        &self,
        unknown: Unknown,
    ) -> Result<Option<ProxyRequest>, InvalidRequest> {
        match &self.proxy {
            None | Some(serde_json::Value::Null) => Ok(None),
            Some(value) => ProxyRequest::read(value, unknown).map(Some),
        }
    }

    /// Checks that the proxy settings fit the kind of the instance. Returns them as they are
    /// stored: canonical JSON, or an empty text.
    fn valid_proxy(&self) -> Result<Text, InvalidRequest> {
        if let Some(given) = &self.proxy {
            crate::json::check_stored("Proxy", given).map_err(InvalidRequest)?;
        }
        let proxy = self.read_proxy(Unknown::Ignore)?;
        let owner = Owner {
            kind: &self.kind,
            port: self.port,
            socket_path: &self.socket_path,
            native: self.is_connect_native(),
        };
        validate_kind(owner, proxy.as_ref())?;

        let Some(proxy) = proxy else {
            return Ok(Text::default());
        };
        let canonical = serde_json::to_string(&proxy)
            .map_err(|error| InvalidRequest(format!("Proxy: {error}")))?;
        text("Proxy", &canonical, TEXT_MAX)
    }

    fn valid_tagged_addresses(&self) -> Result<Map<ServiceAddress>, InvalidRequest> {
        let mut addresses = BTreeMap::new();
        for (tag, request) in &self.tagged_addresses {
            let ip = request.address.parse::<std::net::IpAddr>();
            let fits_tag = match tag.as_str() {
                "lan_ipv4" | "wan_ipv4" => ip.is_ok_and(|ip| ip.is_ipv4()),
                "lan_ipv6" | "wan_ipv6" => ip.is_ok_and(|ip| ip.is_ipv6()),
                _ => true,
            };
            if !fits_tag {
                return Err(InvalidRequest(format!(
                    "Invalid TaggedAddresses: {tag:?} must hold an IP address of that family"
                )));
            }

            let address = ServiceAddress {
                address: text("TaggedAddresses", &request.address, ADDRESS_MAX)?,
                port: request.port,
            };
            addresses.insert(Text::from(tag.as_str()), address);
        }
        Ok(addresses.into())
    }

    /// Checks the metadata, including the named ports that are stored in it.
    fn valid_meta(&self) -> Result<Meta, InvalidRequest> {
        let meta = validate_meta("Service Meta", &self.meta)?;
        if let Some(ports) = meta.get(crate::ports::PORTS_META) {
            crate::ports::check(ports)
                .map_err(|error| InvalidRequest(format!("Invalid Ports: {error}")))?;
        }
        Ok(meta)
    }

    fn valid_tags(&self) -> Result<Tags, InvalidRequest> {
        self.tags
            .iter()
            .map(|tag| text("Tags", tag, TEXT_MAX))
            .collect()
    }
}

/// Returns the tagged addresses of an instance with the defaults that an agent adds: if `Address`
/// is an IP address, it is also listed as `lan_ipv4` and `wan_ipv4`, or as their IPv6 equivalents.
fn tagged_addresses_with_defaults(instance: &Instance) -> Map<ServiceAddress> {
    let Ok(ip) = instance.address.parse::<std::net::IpAddr>() else {
        return instance.tagged_addresses.clone();
    };

    let address = ServiceAddress {
        address: instance.address.clone(),
        port: instance.port,
    };
    let networks = if ip.is_ipv4() {
        ["lan_ipv4", "wan_ipv4"]
    } else {
        ["lan_ipv6", "wan_ipv6"]
    };
    let defaults = networks
        .into_iter()
        .map(|network| (Text::from(network), address.clone()));

    // The addresses of the request come last, so that they replace the defaults.
    let explicit = instance
        .tagged_addresses
        .iter()
        .map(|(network, address)| (network.clone(), address.clone()));
    defaults.chain(explicit).collect()
}

/// A value of `GET /v1/agent/services`. Clients compare whole objects, so absent keys are part of
/// the format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = crate::schema::with_ports))]
#[serde(rename_all = "PascalCase", remote = "AgentService")]
pub struct AgentService {
    #[serde(default, skip_serializing_if = "str::is_empty")]
    /// Empty for an ordinary service.
    pub kind: Text,
    #[serde(rename = "ID")]
    /// The id, unique on the node.
    pub id: InstanceId,
    /// The service name.
    pub service: ServiceName,
    /// Tags.
    pub tags: Tags,
    /// Arbitrary key-value metadata.
    pub meta: Meta,
    /// Port, 0 for none.
    pub port: u16,
    /// IP or host name; the node's when empty.
    pub address: Text,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    /// The path of a Unix socket, instead of address and port.
    pub socket_path: Text,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    /// Addresses by network.
    pub tagged_addresses: Map<ServiceAddress>,
    /// The weights for load balancing.
    pub weights: Weights,
    /// Whether other clients may change the tags.
    pub enable_tag_override: bool,
    #[serde(default)]
    /// Its datacenter.
    pub datacenter: Text,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    /// A hash of all fields; only in the response for a single service.
    pub content_hash: Text,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    /// Proxy settings; only for proxies.
    pub proxy: Option<serde_json::Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    /// Mesh settings; only with native mutual TLS.
    pub connect: Option<serde_json::Value>,
}

super::port_list::with_ports!(AgentService, "Ports", meta, port);

impl AgentService {
    /// Converts a row to its response format.
    #[must_use]
    pub fn of(instance: &Instance, datacenter: &Text) -> AgentService {
        AgentService {
            kind: instance.kind.clone(),
            id: instance.id.clone(),
            service: instance.service.clone(),
            tags: instance.tags.clone(),
            meta: instance.meta.clone(),
            port: instance.port,
            address: instance.address.clone(),
            socket_path: instance.socket_path.clone(),
            tagged_addresses: instance.tagged_addresses.clone(),
            weights: instance.weights,
            enable_tag_override: instance.enable_tag_override,
            datacenter: datacenter.clone(),
            content_hash: Text::default(),
            proxy: serde_json::from_str(&instance.proxy).ok(),
            connect: instance
                .connect_native
                .then(|| serde_json::json!({"Native": true})),
        }
    }
}

/// A response of `GET /v1/agent/health/service/…`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct AgentServiceHealth {
    /// `passing`, `warning`, `critical` or `maintenance`.
    pub aggregated_status: Text,
    /// The instance; null when unknown.
    pub service: Option<AgentService>,
    /// Its checks and those of the node; null when unknown.
    pub checks: Option<Vec<HealthCheck>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::decode::{Unknown, from_slice};

    fn read(body: &str) -> Result<(Instance, Vec<NewCheck>), String> {
        let request: ServiceRequest =
            from_slice(body.as_bytes(), Unknown::Refuse).map_err(|error| error.to_string())?;
        request
            .validate(&NodeName::parse("n1").unwrap())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn check_ids_follow_the_service() {
        let ids = |body: &str| -> Vec<String> {
            read(body)
                .unwrap()
                .1
                .iter()
                .map(|new| new.check.id.to_string())
                .collect()
        };
        assert_eq!(
            ids(r#"{"name":"web","check":{"ttl":"10s"}}"#),
            ["service:web"]
        );
        assert_eq!(
            ids(r#"{"name":"web","id":"w1","checks":[{"ttl":"10s"},{"ttl":"5s"}]}"#),
            ["service:w1:1", "service:w1:2"]
        );
        assert_eq!(
            ids(r#"{"name":"web","check":{"ttl":"1s"},"checks":[{"ttl":"10s","CheckID":"x"}]}"#),
            ["service:web:1", "x"]
        );
    }

    #[test]
    fn nulls_from_spring_clients_are_accepted() {
        let (instance, checks) = read(r#"{"ID":"a","Name":"web","Tags":null,"Meta":null,"Check":{"TTL":"30s","Header":null},"Checks":null,"Weights":null}"#).unwrap();
        assert_eq!(instance.weights, Weights::default());
        assert_eq!(checks.len(), 1);
    }

    #[test]
    fn an_error_names_the_field() {
        let check = |body: &str, part: &str| {
            let error = read(body).unwrap_err();
            assert!(error.contains(part), "{body}: {error}");
        };
        check(r#"{}"#, "Missing service name");
        check(
            r#"{"name":"a","address":"0.0.0.0"}"#,
            "Invalid service address",
        );
        check(r#"{"name":"a","weights":{"passing":0}}"#, "Invalid Weights");
        check(r#"{"name":"a","meta":{"a b":"c"}}"#, "Invalid Service Meta");
        check(r#"{"name":"a","meta":{"consul-x":"c"}}"#, "reserved");
        check(r#"{"name":"a","port":"80"}"#, "port: ");
        check(
            r#"{"name":"a","check":{"ttl":"1s","status":"x"}}"#,
            "Status for checks must 'passing', 'warning', 'critical'",
        );
        check(
            r#"{"name":"a","tagged_addresses":{"lan_ipv4":{"address":"::1"}}}"#,
            "lan_ipv4",
        );
        check(r#"{"name":"a","x":1}"#, "unknown field \"x\"");
        let long = format!(r#"{{"name":"{}"}}"#, "x".repeat(600));
        check(&long, "at most 512");
    }

    #[test]
    fn an_agent_service_has_no_additional_key() {
        let (instance, _) = read(r#"{"name":"foo"}"#).unwrap();
        let shown = serde_json::to_value(AgentService::of(&instance, &"dc1".into())).unwrap();
        let expected = serde_json::json!({"Address":"","Datacenter":"dc1","EnableTagOverride":false,"ID":"foo","Meta":{},
            "Port":0,"Service":"foo","Tags":[],"Weights":{"Passing":1,"Warning":1}});
        assert_eq!(shown, expected);
    }

    #[test]
    fn a_list_with_one_port_and_a_locality_are_stored() {
        let (instance, _) = read(r#"{"name":"a","ports":[{"name":"http","port":80,"default":true}],"locality":{"region":"r","zone":"z"},"meta":{"zone":"own"},"namespace":"default"}"#).unwrap();
        assert_eq!(instance.port, 80);
        assert_eq!(
            (
                instance.meta.get("region").map(|it| &**it),
                instance.meta.get("zone").map(|it| &**it)
            ),
            (Some("r"), Some("own"))
        );
        for (body, part) in [
            (
                r#"{"name":"a","ports":[{"port":80},{"port":81}]}"#,
                "Invalid Ports: exactly one",
            ),
            (
                r#"{"name":"a","port":1,"ports":[{"port":80}]}"#,
                "cannot both be set",
            ),
            (r#"{"name":"a","namespace":"team-b"}"#, "Namespace"),
            (
                r#"{"name":"a","check":{"ttl":"1s","partition":"b"}}"#,
                "Partition",
            ),
        ] {
            let error = read(body).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn a_literal_address_is_listed_by_family_unless_stated_otherwise() {
        let (instance, _) = read(
            r#"{"name":"a","address":"10.0.0.1","port":80,"tagged_addresses":{"wan_ipv4":{"address":"1.2.3.4","port":9}}}"#,
        )
        .unwrap();
        let listed = |network: &str| {
            instance
                .tagged_addresses
                .get(network)
                .map(|own| (&*own.address, own.port))
        };
        assert_eq!(listed("lan_ipv4"), Some(("10.0.0.1", 80)));
        assert_eq!(listed("wan_ipv4"), Some(("1.2.3.4", 9)));
        assert_eq!(listed("lan_ipv6"), None);
    }

    #[test]
    fn a_serialized_request_can_be_parsed() {
        let request = ServiceRequest {
            name: "web".into(),
            port: 80,
            tags: vec!["a".into()],
            check: Some(CheckRequest {
                ttl: crate::duration::GoDuration(1_000_000_000),
                ..CheckRequest::default()
            }),
            weights: Some(WeightsRequest {
                passing: 2,
                warning: 1,
            }),
            ..ServiceRequest::default()
        };
        let body = serde_json::to_vec(&request).unwrap();
        assert_eq!(
            from_slice::<ServiceRequest>(&body, Unknown::Refuse),
            Ok(request)
        );
    }
}
