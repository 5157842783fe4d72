//! The meaning of a name in a question.
//!
//! Names are parsed from the right: the domain, an optional datacenter, the kind of object (`node`,
//! `service`, …), and the object's own name, which may contain dots. Case is ignored. The caller
//! finds out whether the object exists; `answer` handles the requested record type.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::name;
use crate::subdomain::Subdomain;

/// The domains that are served, and the local datacenter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    domain: String,
    alt_domain: Option<String>,
    datacenter: String,
}

/// A parsed name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedName<'z> {
    /// Its meaning.
    pub lookup: Lookup,
    /// The domain used in the question, without leading or trailing dots; answers use it too. The
    /// primary domain if the name has none.
    pub domain: &'z str,
}

/// The meaning of a name. Names in it are lower case; compare rows without regard to case.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Lookup {
    /// The domain itself.
    Apex,
    /// `ns.<domain>`: the control nodes.
    NameServers,
    /// A node by name.
    Node {
        /// The node name.
        name: String,
    },
    /// The instances of a service.
    Service {
        /// The service name, perhaps [with a port](crate::ports::at_port).
        service: String,
        /// The tag that instances must have.
        tag: Option<String>,
    },
    /// The mesh proxies and mesh-native instances of a service.
    Connect {
        /// The service name.
        service: String,
    },
    /// The ingress gateways of a service.
    Ingress {
        /// The service name.
        service: String,
    },
    /// The virtual address of a service.
    Virtual {
        /// The service name.
        service: String,
    },
    /// A prepared query by name or id.
    Query {
        /// The name or id.
        query: String,
    },
    /// An address written in hexadecimal, as in the targets of SRV records.
    Address(IpAddr),
    /// The names of an address.
    Reverse(IpAddr),
    /// An object in another datacenter, which [`Zone::in_datacenter`] can parse.
    ForeignDatacenter {
        /// The datacenter.
        datacenter: String,
    },
    /// A name in the domain that cannot exist.
    Unknown,
    /// A name outside the domain: for the recursors, or to be refused.
    OutsideDomain,
}

impl Zone {
    /// Creates a zone. Leading and trailing dots are ignored; an empty domain has no names.
    #[must_use]
    pub fn new(domain: &str, alt_domain: Option<&str>, datacenter: &str) -> Self {
        let clean = |domain: &str| domain.trim_matches('.').to_ascii_lowercase();
        Self {
            domain: clean(domain),
            alt_domain: alt_domain.map(clean).filter(|domain| !domain.is_empty()),
            datacenter: datacenter.to_ascii_lowercase(),
        }
    }

    /// Returns the primary domain, without dots at its ends.
    #[must_use]
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// Returns the local datacenter.
    #[must_use]
    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    /// Returns the same domains as another datacenter serves them.
    #[must_use]
    pub fn in_datacenter(&self, datacenter: &str) -> Self {
        Self {
            datacenter: datacenter.to_ascii_lowercase(),
            ..self.clone()
        }
    }

    /// Parses a name: labels joined by dots, the last dot optional.
    #[must_use]
    pub fn lookup(&self, name: &str) -> ParsedName<'_> {
        let name = name.strip_suffix('.').unwrap_or(name);
        if name.len() > name::NAME_BYTES_MAX {
            return self.outside(Lookup::OutsideDomain);
        }
        let name = name.to_ascii_lowercase();

        // Outside the domains, only the reverse names of addresses have a meaning.
        let Some((domain, prefix)) = self.split_domain(&name) else {
            let labels: Vec<&str> = name.split('.').collect();
            return self
                .outside(name::reverse(&labels).map_or(Lookup::OutsideDomain, Lookup::Reverse));
        };

        let lookup = if name == domain {
            Lookup::Apex
        } else {
            let labels: Vec<&str> = prefix.split('.').collect();
            self.parse_labels(&labels).unwrap_or(Lookup::Unknown)
        };
        ParsedName { lookup, domain }
    }

    /// The result for a name that is in neither domain.
    fn outside(&self, lookup: Lookup) -> ParsedName<'_> {
        ParsedName {
            lookup,
            domain: &self.domain,
        }
    }

    /// Returns the domain that a name is in, and the part of the name before it.
    fn split_domain<'n>(&self, name: &'n str) -> Option<(&str, &'n str)> {
        // One domain may be a suffix of the other; the longer one then applies.
        [Some(self.domain.as_str()), self.alt_domain.as_deref()]
            .into_iter()
            .flatten()
            .filter_map(|domain| Some((domain, before(name, domain)?)))
            .max_by_key(|(domain, _)| domain.len())
    }

    /// Parses the labels before the domain; `None` if the name cannot exist.
    fn parse_labels(&self, labels: &[&str]) -> Option<Lookup> {
        if labels == ["ns"] {
            return Some(Lookup::NameServers);
        }

        let subdomain = Subdomain::parse(labels)?;
        let lookup = parse_object(&subdomain)?;
        match subdomain.datacenter {
            Some(datacenter) if datacenter != self.datacenter => Some(Lookup::ForeignDatacenter {
                datacenter: datacenter.to_owned(),
            }),
            _ => Some(lookup),
        }
    }
}

/// Returns the part before a domain, without the dot; `None` if the name is not in the domain.
fn before<'n>(name: &'n str, domain: &str) -> Option<&'n str> {
    if domain.is_empty() {
        return None;
    }
    let rest = name.strip_suffix(domain)?;
    if rest.is_empty() {
        Some(rest)
    } else {
        rest.strip_suffix('.')
    }
}

/// Determines what a DNS name asks for; `None` if the labels cannot name an object of their kind.
fn parse_object(subdomain: &Subdomain<'_>) -> Option<Lookup> {
    if let Some((service, tag)) = subdomain.service() {
        return Some(Lookup::Service { service, tag });
    }
    if let Some(query) = subdomain.query() {
        return Some(Lookup::Query { query });
    }

    let (last, front) = subdomain.object.split_last()?;
    let service = (*last).to_owned();
    Some(match subdomain.kind {
        "node" => Lookup::Node {
            name: subdomain.object.join("."),
        },
        // One label with an IP address in hexadecimal, as in the targets of SRV records.
        "addr" if front.is_empty() => Lookup::Address(name::from_hex(last)?),
        // These kinds have no tag, so labels before the service name are ignored.
        "connect" => Lookup::Connect { service },
        "ingress" => Lookup::Ingress { service },
        "virtual" => Lookup::Virtual { service },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn zone() -> Zone {
        Zone::new("consul.", Some("corp.example."), "dc1")
    }

    fn describe(lookup: Lookup) -> String {
        match lookup {
            Lookup::Apex => "apex".into(),
            Lookup::NameServers => "name servers".into(),
            Lookup::Node { name } => format!("node {name}"),
            Lookup::Service { service, tag: None } => format!("service {service}"),
            Lookup::Service {
                service,
                tag: Some(tag),
            } => format!("service {service} tag {tag}"),
            Lookup::Connect { service } => format!("connect {service}"),
            Lookup::Ingress { service } => format!("ingress {service}"),
            Lookup::Virtual { service } => format!("virtual {service}"),
            Lookup::Query { query } => format!("query {query}"),
            Lookup::Address(address) => format!("address {address}"),
            Lookup::Reverse(address) => format!("reverse {address}"),
            Lookup::ForeignDatacenter { datacenter } => format!("foreign {datacenter}"),
            Lookup::Unknown => "unknown".into(),
            Lookup::OutsideDomain => "outside".into(),
        }
    }

    #[track_caller]
    fn check(name: &str, expect: &str) {
        assert_eq!(describe(zone().lookup(name).lookup), expect, "{name}");
        assert_eq!(
            describe(zone().lookup(&format!("{name}.")).lookup),
            expect,
            "{name}."
        );
        assert_eq!(
            describe(zone().lookup(&name.to_ascii_uppercase()).lookup),
            expect,
            "{name} in upper case"
        );
    }

    #[test]
    fn services() {
        check("web.service.consul", "service web");
        check("web.service.dc1.consul", "service web");
        check("web.service.dc1.dc.consul", "service web");
        check(
            "web.service.default.ns.default.ap.dc1.dc.consul",
            "service web",
        );
        check("web.service.corp.example", "service web");
        check("v1.web.service.consul", "service web tag v1");
        check("v1.2.3.web.service.dc1.consul", "service web tag v1.2.3");
        check("_web._tcp.service.consul", "service web");
        check("_web._v1.service.consul", "service web tag v1");
        check("_web._udp.service.dc1.consul", "service web tag udp");
        check("_web._tcp.consul", "service web");
        check("_web._v1.dc1.consul", "service web tag v1");
        check(
            "_grpclb._tcp.web.service.consul",
            "service web tag _grpclb._tcp",
        );
        check(
            "_grpc_config.web.service.consul",
            "service web tag _grpc_config",
        );
        check("a.node.service.consul", "service node tag a");
        check("service.service.consul", "service service");
    }

    #[test]
    fn other_things() {
        check("consul", "apex");
        check("corp.example", "apex");
        check("ns.consul", "name servers");
        check("n1.node.consul", "node n1");
        check("n1.node.dc1.consul", "node n1");
        check("n1.example.com.node.consul", "node n1.example.com");
        check("q.query.consul", "query q");
        check("a.b.query.dc1.consul", "query a.b");
        check("_q._tcp.query.consul", "query q");
        check("web.connect.consul", "connect web");
        check("web.ingress.consul", "ingress web");
        check("web.virtual.consul", "virtual web");
        check("7f000001.addr.consul", "address 127.0.0.1");
        check("0a000001.addr.dc1.consul", "address 10.0.0.1");
        check(
            "20010db8000000000000000000000001.addr.consul",
            "address 2001:db8::1",
        );
        check("1.0.0.127.in-addr.arpa", "reverse 127.0.0.1");
        check(
            &format!("1.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(23)),
            "reverse 2001:db8::1",
        );
    }

    #[test]
    fn what_cannot_exist() {
        check("service.consul", "unknown");
        check("node.consul", "unknown");
        check("foo.consul", "unknown");
        check("web.bogus.consul", "unknown");
        check("zz.addr.consul", "unknown");
        check("7f000001.x.addr.consul", "unknown");
        check("web..service.consul", "unknown");
        check(".consul", "unknown");
        check("web.service.a.b.consul", "unknown");
        check("web.service.other.ns.consul", "unknown");
        check("web.service.p1.peer.consul", "unknown");
        check("web.service.a.b.c.consul", "unknown");
    }

    #[test]
    fn elsewhere() {
        check("web.service.dc2.consul", "foreign dc2");
        check("n1.node.dc2.dc.consul", "foreign dc2");
        check("_web._tcp.dc2.consul", "foreign dc2");
        check("example.com", "outside");
        check("notconsul", "outside");
        check("consul.example.com", "outside");
        check("", "outside");
        check("256.0.0.127.in-addr.arpa", "outside");
        check("0.0.127.in-addr.arpa", "outside");
        check("in-addr.arpa", "outside");
        assert_eq!(
            zone().lookup(&"x.".repeat(4000)).lookup,
            Lookup::OutsideDomain
        );
    }

    #[test]
    fn answers_use_the_domain_of_the_question() {
        assert_eq!(
            zone().lookup("Web.Service.Corp.Example.").domain,
            "corp.example"
        );
        assert_eq!(zone().lookup("web.service.consul").domain, "consul");
        assert_eq!(zone().lookup("1.0.0.127.in-addr.arpa").domain, "consul");
        let nested = Zone::new("consul", Some("east.consul"), "dc1");
        assert_eq!(
            nested.lookup("web.service.east.consul").domain,
            "east.consul"
        );
        assert_eq!(
            describe(nested.lookup("web.service.east.consul").lookup),
            "service web"
        );
        assert_eq!(
            Zone::new("", None, "dc1").lookup("web.service").lookup,
            Lookup::OutsideDomain
        );
    }

    proptest! {
        #[test]
        fn random_names_never_panic(name in any::<String>()) {
            let _ = zone().lookup(&name);
            let _ = zone().lookup(&format!("{name}.consul"));
            let _ = zone().lookup(&format!("{name}.ip6.arpa"));
        }

        #[test]
        fn random_labels_never_panic(labels in prop::collection::vec(prop::sample::select(vec![
            "web", "service", "node", "query", "addr", "virtual", "_a", "_", "tcp", "_tcp", "dc1", "dc", "ns", "", "é",
            "consul", "arpa",
        ]), 0..8)) {
            let _ = zone().lookup(&labels.join("."));
            let _ = zone().lookup(&format!("{}.consul", labels.join(".")));
        }
    }
}
