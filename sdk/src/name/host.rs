//! Parses a host with the syntax of the registry's DNS, such as `payments.service.consul:8080`.
//! Pure.

use callboard_proto::name::ServiceName;
use callboard_proto::subdomain::Subdomain;

/// Turns the name or id of a prepared query into a name that can be watched and called like that of
/// a service.
pub const QUERY_SUFFIX: &str = ".query.consul";

/// Why an authority names no service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// The request names no host.
    #[error(
        "the request names no host; send a Host header or an absolute URI such as \
         http://NAME.service.{domain}/"
    )]
    Missing {
        /// The catalog's domain.
        domain: String,
    },
    /// The name is outside the catalog's domain.
    #[error(
        "host {host:?} is not a name in the catalog; expected NAME.service.{domain} (list other \
         hosts in no_proxy)"
    )]
    Foreign {
        /// The host, truncated to a printable length.
        host: String,
        /// The catalog's domain.
        domain: String,
    },
    /// The name is in the domain but is not a service name.
    #[error(
        "host {host:?} is not of the form [TAG.]NAME.service[.DATACENTER].{domain} or \
         NAME.query[.DATACENTER].{domain}"
    )]
    Malformed {
        /// The host, truncated to a printable length.
        host: String,
        /// The catalog's domain.
        domain: String,
    },
}

/// The service that an authority names.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Host {
    /// The service, lower case.
    pub service: ServiceName,
    /// The tag that an instance must have.
    pub tag: Option<String>,
    /// The datacenter, if the name contains one.
    pub datacenter: Option<String>,
}

/// The longest accepted host: the longest name in DNS.
const HOST_MAX: usize = 253;
/// The maximum number of characters of a host that an error shows.
const SHOWN_MAX: usize = 100;

impl HostError {
    fn foreign(host: &str, domain: &str) -> Self {
        Self::Foreign {
            host: host.chars().take(SHOWN_MAX).collect(),
            domain: domain.to_owned(),
        }
    }

    fn malformed(host: &str, domain: &str) -> Self {
        Self::Malformed {
            host: host.chars().take(SHOWN_MAX).collect(),
            domain: domain.to_owned(),
        }
    }
}

/// Parses an authority that names a service or a prepared query as in the registry's DNS, such as
/// `[TAG.]NAME.service[.PORT_NAME.port][.DATACENTER].DOMAIN[.][:PORT]`, in any case. A single label
/// other than `localhost` is a service too.
///
/// The port is ignored: the catalog contains the port of each instance.
///
/// # Errors
/// When the host is missing, outside `domain`, or not of that form.
pub fn parse_host(authority: &str, domain: &str) -> Result<Host, HostError> {
    let host = host_of(authority);
    if host.is_empty() {
        return Err(HostError::Missing {
            domain: domain.to_owned(),
        });
    }
    if host.len() > HOST_MAX {
        return Err(HostError::foreign(host, domain));
    }

    // As in DNS, neither the case nor a final dot matters.
    let lower = host.to_ascii_lowercase();
    let lower = lower.strip_suffix('.').unwrap_or(&lower);
    if is_single_label(lower) {
        let service = ServiceName::parse(lower)
            .map_err(|_invalid_name| HostError::malformed(host, domain))?;
        return Ok(Host {
            service,
            tag: None,
            datacenter: None,
        });
    }

    // The domain has to begin at a label: `a.notconsul` is not in `consul`.
    let subdomain = lower
        .strip_suffix(domain)
        .and_then(|rest| rest.strip_suffix('.'))
        .ok_or_else(|| HostError::foreign(host, domain))?;
    parse_subdomain(subdomain).ok_or_else(|| HostError::malformed(host, domain))
}

/// Finds the service or the prepared query that a host without its domain names. Returns `None` for
/// any other object, such as a node, and for an invalid name.
fn parse_subdomain(subdomain: &str) -> Option<Host> {
    let labels: Vec<&str> = subdomain.split('.').collect();
    let subdomain = Subdomain::parse(&labels)?;

    let (service, tag) = match subdomain.query() {
        Some(query) => (query + QUERY_SUFFIX, None),
        None => subdomain.service()?,
    };
    Some(Host {
        service: ServiceName::parse(&service).ok()?,
        tag,
        datacenter: subdomain.datacenter.map(str::to_owned),
    })
}

/// Returns whether a host is one label other than `localhost`, which names a service.
pub(crate) fn is_single_label(host: &str) -> bool {
    !host.is_empty() && !host.contains(['.', ':', '[']) && !host.eq_ignore_ascii_case("localhost")
}

/// Removes the port from an authority.
fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn shown(authority: &str) -> String {
        match parse_host(authority, "consul") {
            Ok(host) => format!(
                "{} tag={} dc={}",
                host.service.as_str(),
                host.tag.as_deref().unwrap_or("-"),
                host.datacenter.as_deref().unwrap_or("-")
            ),
            Err(HostError::Missing { .. }) => "missing".into(),
            Err(HostError::Foreign { .. }) => "foreign".into(),
            Err(HostError::Malformed { .. }) => "malformed".into(),
        }
    }

    #[test]
    fn names_have_the_same_meaning_as_in_dns() {
        for (authority, expected) in [
            ("payments.service.consul", "payments tag=- dc=-"),
            ("payments.service.consul:8080", "payments tag=- dc=-"),
            ("payments.service.consul.", "payments tag=- dc=-"),
            ("PayMents.Service.Consul:80", "payments tag=- dc=-"),
            ("payments.service.dc1.consul", "payments tag=- dc=dc1"),
            ("v1.payments.service.consul", "payments tag=v1 dc=-"),
            ("v1.payments.service.dc1.consul:1", "payments tag=v1 dc=dc1"),
            ("_payments._tcp.service.consul", "payments tag=- dc=-"),
            ("_payments._v1.service.consul", "payments tag=v1 dc=-"),
            ("_payments._v1.consul", "payments tag=v1 dc=-"),
            ("_payments._tcp.dc1.consul", "payments tag=- dc=dc1"),
            ("v1.2.payments.service.consul", "payments tag=v1.2 dc=-"),
            ("payments.service.dc1.dc.consul", "payments tag=- dc=dc1"),
            ("_best._tcp.query.consul", "best.query.consul tag=- dc=-"),
            ("best.query.dc1.consul", "best.query.consul tag=- dc=dc1"),
            ("", "missing"),
            (":80", "missing"),
            ("example.com", "foreign"),
            ("localhost:9100", "foreign"),
            ("127.0.0.1:9100", "foreign"),
            ("[::1]:9100", "foreign"),
            ("a.notconsul", "foreign"),
            ("Payments:80", "payments tag=- dc=-"),
            (".consul", "malformed"),
            ("service.consul", "malformed"),
            ("payments.consul", "malformed"),
            ("payments.node.consul", "malformed"),
            ("payments..service.consul", "malformed"),
            ("payments.service.a.b.consul", "malformed"),
        ] {
            assert_eq!(shown(authority), expected, "{authority}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_parsed_without_a_panic(authority in ".{0,300}") {
            let _ = parse_host(&authority, "consul");
        }

        #[test]
        fn a_valid_service_name_is_parsed_unchanged(name in "[a-z][a-z0-9-]{0,30}[a-z0-9]", port in any::<u16>()) {
            let read = parse_host(&format!("{name}.service.consul:{port}"), "consul").unwrap();
            prop_assert_eq!(read.service.as_str(), name);
            prop_assert_eq!(read.tag, None);
        }
    }
}
