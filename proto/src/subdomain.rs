//! The grammar of the names below the catalog's domain, such as `v1.web.service.dc1` in
//! `v1.web.service.dc1.consul`. DNS and the SDK share it, so that a name means the same in both.

use crate::ports;

/// The only namespace and partition; labels may name them.
const DEFAULT_TENANT: &str = "default";

/// The labels before the domain.
#[derive(Debug, Clone, Copy)]
pub struct Subdomain<'n> {
    /// The name of the object, perhaps with a tag.
    pub(crate) object: &'n [&'n str],
    /// `service`, `node`, …
    pub(crate) kind: &'n str,
    /// The named port of a service.
    port: Option<&'n str>,
    /// The datacenter, if the name has one.
    pub datacenter: Option<&'n str>,
}

impl<'n> Subdomain<'n> {
    /// Parses labels in lower case; `None` if the name cannot exist.
    #[must_use]
    pub fn parse(labels: &'n [&'n str]) -> Option<Self> {
        if labels.iter().any(|label| label.is_empty()) {
            return None;
        }
        let Labels {
            object,
            kind,
            scope,
        } = split_at_kind(labels)?;

        // `<name>.port` selects a named port of a service. It may precede or follow the datacenter.
        let (port, scope) = match scope {
            [port, "port", rest @ ..] | [rest @ .., port, "port"] if kind == "service" => {
                (Some(*port), rest)
            }
            _ => (None, scope),
        };

        Some(Self {
            object,
            kind,
            port,
            datacenter: parse_datacenter(scope)?,
        })
    }

    /// Returns the service, perhaps [with a port](ports::at_port), and the tag that its instances
    /// must have; `None` for the name of anything else.
    #[must_use]
    pub fn service(&self) -> Option<(String, Option<String>)> {
        if self.kind != "service" {
            return None;
        }

        let (last, front) = self.object.split_last()?;
        let (service, tag) = match parse_rfc2782(self.object) {
            // As in Consul, `_tcp` selects all instances, and any other protocol is read as a tag.
            Some((service, protocol)) => (service, (protocol != "tcp").then(|| protocol.into())),
            // A tag may contain dots, as in `v1.2.web`.
            None => (*last, (!front.is_empty()).then(|| front.join("."))),
        };

        let service = match self.port {
            Some(port) => ports::at_port(service, port),
            None => service.to_owned(),
        };
        Some((service, tag))
    }

    /// Returns the name or id of a prepared query, which may contain dots; `None` for the name of
    /// anything else.
    #[must_use]
    pub fn query(&self) -> Option<String> {
        if self.kind != "query" || self.object.is_empty() {
            return None;
        }
        Some(match parse_rfc2782(self.object) {
            Some((query, _protocol)) => query.to_owned(),
            None => self.object.join("."),
        })
    }
}

/// The labels before the domain, as in `v1.web` `service` `dc1`.
struct Labels<'n> {
    object: &'n [&'n str],
    kind: &'n str,
    /// The datacenter, namespace, partition and port, as far as the name has them.
    scope: &'n [&'n str],
}

/// Splits the labels of a DNS name, without its domain, at the keyword that says which kind of
/// object is looked up. `v1.web.service.dc1` has the object `v1.web`, the kind `service` and the
/// scope `dc1`. Returns `None` if the name has no kind.
///
/// The search begins at the right, because the object's own name may be a keyword, as in
/// `node.service`.
fn split_at_kind<'n>(labels: &'n [&'n str]) -> Option<Labels<'n>> {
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

/// Parses `_<name>._<protocol>` (RFC 2782).
fn parse_rfc2782<'n>(parts: &[&'n str]) -> Option<(&'n str, &'n str)> {
    let [name, protocol] = parts else { return None };
    let name = name.strip_prefix('_')?;
    let protocol = protocol.strip_prefix('_')?;
    (!name.is_empty() && !protocol.is_empty()).then_some((name, protocol))
}
