//! The fixed ports of a unit. A malformed value is left to the sidecar, which names the mistake.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use callboard_proto::site::{Unit, UnitKind};
use serde_json::Value;

/// The ports on which every control node of `init` listens.
pub(super) const NODE_PORTS: [u16; 5] = [8300, 8301, 8500, 8501, 8600];

const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The addresses on which a unit listens, each with the key that names it.
pub(super) fn listeners(unit: &Unit) -> Vec<(&'static str, SocketAddr)> {
    let setting = |key| unit.settings.get(key);
    let mut found = Vec::new();
    let mut add = |key, address: Option<SocketAddr>| {
        found.extend(address.filter(|it| it.port() != 0).map(|it| (key, it)));
    };

    add("port", setting("port").and_then(address));
    for port in named_ports(unit) {
        add("ports", Some((LOOPBACK, port).into()));
    }
    let inbound = setting("inbound").and_then(|it| it.get("listen"));
    add("inbound", inbound.and_then(address));
    add("admin", setting("admin").and_then(address));
    add("outbound", setting("outbound").and_then(address));
    for listen in unit.upstreams().into_iter().filter_map(|it| it.listen) {
        add("upstreams", address(&listen.into()));
    }

    if unit.kind == UnitKind::Edge {
        for listener in edge_listeners(unit) {
            add("routes", Some(listener));
        }
    }
    found
}

/// An edge that follows a config entry has no routes here, so its ports are not known.
fn edge_listeners(unit: &Unit) -> Vec<SocketAddr> {
    let setting = |key| unit.settings.get(key);
    let routes = setting("routes").and_then(Value::as_array);
    let routes = routes.map(Vec::as_slice).unwrap_or_default();
    let from = |route: &Value| match route.as_str() {
        Some(text) => address(&text.split('=').next()?.into()),
        None => address(route.get("from")?),
    };

    let mut listeners: Vec<SocketAddr> = routes.iter().filter_map(from).collect();
    if listeners.len() == routes.len() {
        return listeners;
    }

    let has_tls = setting("cert_dir").or(setting("acme")).is_some();
    let usual = SocketAddr::new(ANY, if has_tls { 443 } else { 80 });
    let main = setting("listen").map_or(Some(usual), address);
    let redirects = setting("acme").is_some() || (has_tls && main == Some(usual));
    let plain = redirects.then_some(SocketAddr::new(ANY, 80));
    listeners.extend(main);
    listeners.extend(setting("listen_http").map_or(plain, address));
    listeners
}

/// Reads `ADDRESS:PORT`, `:PORT` on all addresses, or a port on loopback.
fn address(value: &Value) -> Option<SocketAddr> {
    let text = value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned);
    let (ip, port) = match text.strip_prefix(':') {
        Some(port) => (ANY, port),
        None => (LOOPBACK, &*text),
    };
    let of_port = port.parse().ok().map(|port| SocketAddr::new(ip, port));
    of_port.or_else(|| text.parse().ok())
}

fn named_ports(unit: &Unit) -> impl Iterator<Item = u16> {
    let ports = unit.settings.get("ports").and_then(Value::as_array);
    ports.into_iter().flatten().filter_map(|port| match port {
        Value::String(text) => text.split_once('=')?.1.split(',').next()?.parse().ok(),
        table => table.get("port")?.as_u64()?.try_into().ok(),
    })
}

/// Whether two sockets of one host cannot both be bound.
pub(super) fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let is_everywhere = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && (is_everywhere || one.ip() == other.ip())
}

/// The fixed ports of an application that callers must reach through its sidecar.
#[must_use]
pub fn application_ports(unit: &Unit) -> Vec<u16> {
    let inbound = unit.settings.get("inbound").unwrap_or(&Value::Null);
    let is_direct = inbound["mesh"] == false && inbound["listen"].is_null();
    if unit.kind != UnitKind::Sidecar || is_direct {
        return Vec::new();
    }

    let own = unit.settings.get("port").and_then(address);
    let mut ports = Vec::from_iter(own.map(|it| it.port()));
    ports.extend(named_ports(unit));

    // The sidecar may have the same port on another address.
    let public = address(&inbound["listen"]).map(|it| it.port());
    ports.retain(|port| Some(*port) != public);
    ports
}

/// The ports of the upstreams that are offered at a host name, such as `db:5432`.
fn ports_of_fixed_names(unit: &Unit) -> impl Iterator<Item = u16> {
    let addresses = unit.upstreams().into_iter().filter_map(|it| it.listen);
    addresses.filter_map(|listen| {
        let (host, port) = listen.rsplit_once(':')?;
        let is_name = !["", "localhost"].contains(&host) && listen.parse::<SocketAddr>().is_err();
        port.parse().ok().filter(|_| is_name)
    })
}

/// Whether an upstream is offered at a host name, for which the unit needs a hosts file.
#[must_use]
pub fn has_fixed_names(unit: &Unit) -> bool {
    ports_of_fixed_names(unit).next().is_some()
}

/// The ports that the settings of a unit name.
pub fn fixed_ports(unit: &Unit) -> impl Iterator<Item = u16> {
    let ports = listeners(unit).into_iter().map(|(_, it)| it.port());
    ports.chain(ports_of_fixed_names(unit))
}

/// Whether the unit listens on a port below 1024.
#[must_use]
pub fn has_privileged_port(unit: &Unit) -> bool {
    fixed_ports(unit).any(|port| port < 1024)
}
