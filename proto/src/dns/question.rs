//! The meaning of a name in a question.
//!
//! Names are parsed from the right: the domain, an optional datacenter, the kind of object (`node`,
//! `service`, …), and the object's own name, which may contain dots. Case is ignored. The caller
//! finds out whether the object exists; `answer` handles the requested record type.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::name;

/// The only namespace and partition; labels may name them.
const DEFAULT_TENANT: &str = "default";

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
        if labels.iter().any(|label| label.is_empty()) {
            return None;
        }
        if labels == ["ns"] {
            return Some(Lookup::NameServers);
        }

        let Labels {
            object,
            kind,
            mut scope,
        } = split_at_kind(labels)?;
        let mut lookup = parse_object(object, kind)?;

        // `<name>.port` selects a named port of a service. It may precede or follow the datacenter.
        if let Lookup::Service { service, .. } = &mut lookup
            && let [port, "port", rest @ ..] | [rest @ .., port, "port"] = scope
        {
            *service = crate::ports::at_port(service, port);
            scope = rest;
        }

        match parse_datacenter(scope)? {
            Some(datacenter) if datacenter != self.datacenter => Some(Lookup::ForeignDatacenter {
                datacenter: datacenter.to_owned(),
            }),
            _ => Some(lookup),
        }
    }
}

/// The labels before the domain, as in `v1.web` `service` `dc1`.
struct Labels<'l, 'n> {
    /// The name of the object, perhaps with a tag.
    object: &'l [&'n str],
    /// `service`, `node`, …
    kind: &'n str,
    /// The datacenter, namespace, partition and port, as far as the name has them.
    scope: &'l [&'n str],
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

/// Splits the labels of a DNS name, without its domain, at the keyword that says which kind of
/// object is looked up. `v1.web.service.dc1` has the object `v1.web`, the kind `service` and the
/// scope `dc1`. Returns `None` if the name has no kind.
///
/// The search begins at the right, because the object's own name may be a keyword, as in
/// `node.service`.
fn split_at_kind<'l, 'n>(labels: &'l [&'n str]) -> Option<Labels<'l, 'n>> {
    for (index, &label) in labels.iter().enumerate().rev() {
        let preceding = &labels[..index];
        let scope = &labels[index + 1..];

        // In `web.service.<label>.port`, the label is the name of a port, even if it is a keyword.
        if scope.first() == Some(&"port") && preceding.ends_with(&["service"]) {
            continue;
        }
        if matches!(
            label,
            "service" | "node" | "query" | "addr" | "connect" | "ingress" | "virtual"
        ) {
            return Some(Labels {
                object: preceding,
                kind: label,
                scope,
            });
        }

        // The RFC 2782 form `_web._tcp.dc1` may omit the kind `service`, so the protocol label ends
        // the object. `_all` is not a protocol but the scope "all datacenters", unless it is the
        // second label, where it cannot follow a complete object and kind.
        let is_protocol = index > 0 && label.starts_with('_') && (label != "_all" || index == 1);
        if is_protocol {
            return Some(Labels {
                object: &labels[..=index],
                kind: "service",
                scope,
            });
        }
    }
    None
}

/// Parses the labels after the kind: none, a datacenter, or pairs of a value and its kind. The
/// outer `None` means that the name cannot exist.
fn parse_datacenter<'n>(labels: &[&'n str]) -> Option<Option<&'n str>> {
    if let [datacenter] = labels {
        return Some(Some(datacenter));
    }
    let (pairs, []) = labels.as_chunks::<2>() else {
        return None;
    };

    let mut datacenter = None;
    for [value, kind] in pairs {
        match *kind {
            "dc" if datacenter.is_none() => datacenter = Some(*value),
            "ns" | "ap" if *value == DEFAULT_TENANT => {}
            // Peers and sameness groups are not supported.
            _ => return None,
        }
    }
    Some(datacenter)
}

/// Determines what a DNS name asks for. For `v1.web.service.consul`, `labels` is `["v1", "web"]`
/// and `kind` is `service`, which asks for the instances of `web` with the tag `v1`.
///
/// Returns `None` if the labels cannot name an object of that kind.
fn parse_object(labels: &[&str], kind: &str) -> Option<Lookup> {
    let (last, front) = labels.split_last()?;
    let service = (*last).to_owned();

    Some(match kind {
        "service" => match parse_rfc2782(labels) {
            Some((service, protocol)) => Lookup::Service {
                service: service.to_owned(),
                // The form `_web._tcp` of RFC 2782. As in Consul, `_tcp` selects all instances, and
                // any other protocol is read as a tag.
                tag: (protocol != "tcp").then(|| protocol.to_owned()),
            },
            // A tag may contain dots, as in `v1.2.web`.
            None => Lookup::Service {
                service,
                tag: (!front.is_empty()).then(|| front.join(".")),
            },
        },
        "node" => Lookup::Node {
            name: labels.join("."),
        },
        // A prepared query. Its name may contain dots, like that of a node.
        "query" => Lookup::Query {
            query: match parse_rfc2782(labels) {
                Some((query, _protocol)) => query.to_owned(),
                None => labels.join("."),
            },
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

/// Parses `_<name>._<protocol>` (RFC 2782).
fn parse_rfc2782<'n>(parts: &[&'n str]) -> Option<(&'n str, &'n str)> {
    let [name, protocol] = parts else { return None };
    let name = name.strip_prefix('_')?;
    let protocol = protocol.strip_prefix('_')?;
    (!name.is_empty() && !protocol.is_empty()).then_some((name, protocol))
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
