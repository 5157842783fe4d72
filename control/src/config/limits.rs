//! Settings that limit clients: sizes, rates, connections, paths, and the headers of every
//! response.

use std::time::Duration;

use callboard_cluster::QUOTA_DEFAULT;
use callboard_proto::duration::GoDuration;
use callboard_proto::kv::VALUE_MAX;
use callboard_registry::RESTORE_MAX;
use http::{HeaderName, HeaderValue};
use ipnet::IpNet;

use super::error::{ConfigError, invalid};
use super::file::FileConfig;
use super::sections::RequestKeys;

/// The default number of HTTP connections of one address.
const CONNECTIONS_DEFAULT: usize = 200;
/// The same between nodes. More than Consul's 100, because each request in progress has a
/// connection of its own.
const NODE_CONNECTIONS_DEFAULT: usize = 1024;
/// The default limit for request headers, in bytes.
const HEADERS_DEFAULT: usize = 400 * 1024;
/// The largest accepted limit for a value or a transaction, in bytes: a command must fit into one
/// log entry.
pub(super) const BODY_MAX: u64 = 2 * 1024 * 1024;
/// The largest accepted limit for request headers, in bytes.
pub(super) const HEADERS_MAX: u64 = 4 * 1024 * 1024;
/// The largest accepted quota, in bytes: a snapshot of twice the quota must be restorable.
const QUOTA_MAX: u64 = RESTORE_MAX / 2;
/// The largest accepted limit for the wait of a blocking query.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// What happens to requests beyond the rate limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RateMode {
    /// Requests are not counted.
    #[default]
    Disabled,
    /// Excess requests are logged and served.
    Permissive,
    /// Excess requests are rejected with status 429.
    Enforcing,
}

/// Rate limits.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RequestRates {
    /// What happens to requests beyond the limits.
    pub mode: RateMode,
    /// Reads per second; `None` is unlimited.
    pub read: Option<f64>,
    /// Writes per second; `None` is unlimited.
    pub write: Option<f64>,
}

/// Limits for clients.
#[derive(Debug, Clone, PartialEq)]
pub struct LimitSettings {
    /// The maximum number of HTTP connections per client address.
    pub connections_per_client: usize,
    /// The maximum number of connections per address to the port between nodes.
    pub node_connections_per_client: usize,
    /// The largest value of a key, in bytes.
    pub kv_value_max: usize,
    /// The largest transaction, in bytes.
    pub txn_body_max: usize,
    /// The quota of the registry, in bytes.
    pub registry_max: usize,
    /// Rate limits.
    pub requests: RequestRates,
    /// The largest headers of one request, in bytes.
    pub header_bytes_max: usize,
}

/// Settings of the HTTP API.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HttpSettings {
    /// Headers of every response.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    /// Path prefixes that are rejected with status 403.
    pub block_endpoints: Vec<String>,
    /// Networks that may send requests other than GET; empty allows all.
    pub allow_write_from: Vec<IpNet>,
    /// The names by which browsers may use a node that needs no token: those of this host, its DNS
    /// domain, and those of the settings.
    pub host_names: Vec<String>,
    /// Whether paths with control characters are accepted.
    pub unprintable_paths: bool,
    /// Whether responses say that addresses are translated for other datacenters.
    pub translate_addresses: bool,
}

/// Wait times of blocking queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuerySettings {
    /// The wait of a query that sets none.
    pub wait_default: Duration,
    /// The longest wait.
    pub wait_max: Duration,
}

impl LimitSettings {
    /// Validates the limits on connections, sizes and rates, and applies defaults.
    pub(super) fn resolve(file: &FileConfig) -> Result<LimitSettings, ConfigError> {
        let keys = &file.limits;

        Ok(LimitSettings {
            connections_per_client: connections(
                keys.http_max_conns_per_client,
                CONNECTIONS_DEFAULT,
            ),
            node_connections_per_client: connections(
                keys.rpc_max_conns_per_client,
                NODE_CONNECTIONS_DEFAULT,
            ),
            kv_value_max: size(
                "limits.kv_max_value_size",
                keys.kv_max_value_size,
                BODY_MAX,
                VALUE_MAX,
            )?,
            txn_body_max: size(
                "limits.txn_max_req_len",
                keys.txn_max_req_len,
                BODY_MAX,
                VALUE_MAX,
            )?,
            registry_max: size(
                "limits.registry_max_size",
                keys.registry_max_size,
                QUOTA_MAX,
                QUOTA_DEFAULT as usize,
            )?,
            requests: rates(&keys.request_limits)?,
            // hyper uses this as the maximum size of its read buffer, and accepts none below 8 KiB.
            header_bytes_max: size(
                "http_config.max_header_bytes",
                file.http_config.max_header_bytes,
                HEADERS_MAX,
                HEADERS_DEFAULT,
            )?
            .max(8 * 1024),
        })
    }
}

/// A limit in bytes. As with Consul, 0 stands for the default.
fn size(key: &str, given: Option<u64>, max: u64, default: usize) -> Result<usize, ConfigError> {
    match given {
        None | Some(0) => Ok(default),
        Some(size) if size <= max => Ok(usize::try_from(size).unwrap_or(default)),
        Some(size) => Err(invalid(
            key,
            format!("{size} is too large; at most {max} is accepted"),
        )),
    }
}

/// A limit of connections. As with Consul, 0 means unlimited.
fn connections(given: Option<u64>, default: usize) -> usize {
    match given {
        None => default,
        Some(0) => usize::MAX,
        Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
    }
}

fn rates(keys: &RequestKeys) -> Result<RequestRates, ConfigError> {
    let rate = |key: &str, given: Option<f64>| match given {
        None => Ok(None),
        // -1 means unlimited.
        Some(rate) if rate < 0.0 => Ok(None),
        Some(rate) if rate > 0.0 && rate.is_finite() => Ok(Some(rate)),
        Some(_) => Err(invalid(key, "must be greater than 0, or -1 for unlimited")),
    };
    Ok(RequestRates {
        mode: match keys.mode.as_deref() {
            None | Some("disabled" | "") => RateMode::Disabled,
            Some("permissive") => RateMode::Permissive,
            Some("enforcing") => RateMode::Enforcing,
            Some(other) => {
                let reason =
                    format!("{other:?} is invalid; accepted: disabled, permissive, enforcing");
                return Err(invalid("limits.request_limits.mode", reason));
            }
        },
        read: rate("limits.request_limits.read_rate", keys.read_rate)?,
        write: rate("limits.request_limits.write_rate", keys.write_rate)?,
    })
}

fn response_header(
    (name, value): (&String, &String),
) -> Result<(HeaderName, HeaderValue), ConfigError> {
    let key = format!("http_config.response_headers.{name}");
    let field = HeaderName::try_from(name.as_str())
        .map_err(|_invalid_name| invalid(&key, "is not a valid header name"))?;
    let value = HeaderValue::from_bytes(value.as_bytes())
        .map_err(|_invalid_value| invalid(&key, "a header value must be printable"))?;
    Ok((field, value))
}

/// An entry of `allow_write_http_from`. A single address counts as a network.
fn writing_network(text: &str) -> Result<IpNet, ConfigError> {
    let network = text.trim();
    network
        .parse::<IpNet>()
        .or_else(|_| network.parse::<std::net::IpAddr>().map(IpNet::from))
        .map_err(|_not_an_address| {
            let reason =
                format!("{network:?} is not a network; expected for example \"10.0.0.0/8\"");
            invalid("http_config.allow_write_http_from", reason)
        })
}

impl HttpSettings {
    /// Validates the keys of `http_config`. `own_names` are the host names of this node, which are
    /// allowed besides `allowed_hosts`.
    pub(super) fn resolve(
        file: &FileConfig,
        own_names: &[String],
    ) -> Result<HttpSettings, ConfigError> {
        let keys = &file.http_config;
        if let Some(path) = keys
            .block_endpoints
            .iter()
            .find(|path| !path.starts_with('/'))
        {
            let reason = format!("{path:?} must begin with a slash, for example \"/v1/kv\"");
            return Err(invalid("http_config.block_endpoints", reason));
        }

        let is_name = |name: &str| {
            !name.is_empty()
                && !name.contains(|letter: char| letter.is_whitespace() || ":/".contains(letter))
        };
        if let Some(name) = keys.allowed_hosts.iter().find(|name| !is_name(name)) {
            let reason = format!(
                "{name:?} is not a host name; expected for example \"consul.example.com\" or \
                 \"*.example.com\", without scheme and port"
            );
            return Err(invalid("http_config.allowed_hosts", reason));
        }

        let headers = keys.response_headers.iter().map(response_header);
        let networks = keys
            .allow_write_http_from
            .iter()
            .map(|text| writing_network(text));
        Ok(HttpSettings {
            host_names: own_names
                .iter()
                .chain(&keys.allowed_hosts)
                .cloned()
                .collect(),
            response_headers: headers.collect::<Result<_, _>>()?,
            block_endpoints: keys.block_endpoints.clone(),
            allow_write_from: networks.collect::<Result<_, _>>()?,
            unprintable_paths: file.disable_http_unprintable_char_filter.unwrap_or(false),
            translate_addresses: file.translate_wan_addrs.unwrap_or(false),
        })
    }
}

impl QuerySettings {
    pub(super) fn resolve(file: &FileConfig) -> Result<QuerySettings, ConfigError> {
        let time = |key: &str, given: Option<GoDuration>, default| match given
            .and_then(GoDuration::positive)
        {
            None => Ok(Duration::from_secs(default)),
            Some(time) if time <= WAIT_MAX => Ok(time),
            Some(_) => Err(invalid(key, "must be at most 24h")),
        };
        let wait_max = time("max_query_time", file.max_query_time, 600)?;
        Ok(QuerySettings {
            wait_default: time("default_query_time", file.default_query_time, 300)?.min(wait_max),
            wait_max,
        })
    }
}
