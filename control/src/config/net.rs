//! Settings of addresses and ports.
//!
//! A value may contain several addresses, templates that refer to the host's interfaces
//! ([`super::template`]), and for HTTP the path of a Unix socket.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use callboard_cluster::FormerAddress;
use ipnet::IpNet;
use nix::unistd::{Group, User};

use super::default_address;
use super::error::{ConfigError, invalid};
use super::file::FileConfig;
use super::host::Host;
use super::sections::SocketKeys;
use super::template;

/// The maximum number of addresses of one interface.
const ADDRESSES_MAX: usize = 64;

/// An address to listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A TCP port; 0 picks a free one.
    Ip(SocketAddr),
    /// A Unix socket.
    Unix(PathBuf),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Ip(address) => address.fmt(f),
            Address::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Owner and permissions of the Unix sockets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SocketRights {
    /// The id of the owner.
    pub user: Option<u32>,
    /// The id of the group.
    pub group: Option<u32>,
    /// The file mode of the sockets.
    pub mode: Option<u32>,
}

/// Ports assigned to sidecar proxies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRange {
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
}

/// Addresses and ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetSettings {
    /// The address for other nodes.
    pub bind: IpAddr,
    /// The address for gossip.
    pub bind_gossip: IpAddr,
    /// The address that other nodes use to reach this one.
    pub advertise: IpAddr,
    /// The address shown to other datacenters.
    pub advertise_wan: IpAddr,
    /// The address of the port for other datacenters.
    pub bind_wan: IpAddr,
    /// The addresses for clients.
    pub client: Vec<IpAddr>,
    /// The HTTP addresses; empty disables HTTP.
    pub http: Vec<Address>,
    /// The HTTPS addresses; empty disables HTTPS.
    pub https: Vec<Address>,
    /// The DNS addresses, for UDP and TCP; empty disables DNS.
    pub dns: Vec<SocketAddr>,
    /// The addresses for gRPC applications and Envoy; empty disables them.
    pub grpc: Vec<SocketAddr>,
    /// The addresses for xDS with TLS.
    pub grpc_tls: Vec<SocketAddr>,
    /// The port for other control nodes.
    pub server_port: u16,
    /// The gossip port.
    pub serf_port: u16,
    /// The wide-area gossip port, as shown to clients.
    pub serf_wan_port: u16,
    /// Ports for sidecar proxies.
    pub sidecar_ports: PortRange,
    /// Owner and permissions of the Unix sockets.
    pub sockets: SocketRights,
    /// Further tagged addresses of this node.
    pub tagged: BTreeMap<String, String>,
    /// The networks from which gossip is accepted; empty allows all.
    pub gossip_from: Vec<IpNet>,
}

fn bind_address(file: &FileConfig, dev: bool, host: &Host) -> Result<IpAddr, ConfigError> {
    let default = if dev {
        Ipv4Addr::LOCALHOST
    } else {
        Ipv4Addr::UNSPECIFIED
    };
    one("bind_addr", file.bind_addr.as_deref(), default.into(), host)
}

fn advertised_address(
    file: &FileConfig,
    bind: IpAddr,
    host: &Host,
    data_dir: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<IpAddr, ConfigError> {
    let is_set = file
        .advertise_addr
        .as_ref()
        .is_some_and(|text| !text.trim().is_empty());
    let default = if bind.is_unspecified() && !is_set {
        default_address::choose(host, bind, data_dir.and_then(FormerAddress::read), warnings)
    } else {
        bind
    };
    let advertise = one(
        "advertise_addr",
        file.advertise_addr.as_deref(),
        default,
        host,
    )?;

    if advertise.is_unspecified() {
        return Err(invalid(
            "advertise_addr",
            format!("{advertise} is a wildcard address; set an address that other nodes can reach"),
        ));
    }
    Ok(advertise)
}

/// Where one kind of client is served: at its own addresses of `addresses.NAME`, or else at those
/// for all clients. Nowhere if its port is off.
fn listen_addresses(
    name: &str,
    own: Option<&str>,
    port: Option<u16>,
    client: &[IpAddr],
    host: &Host,
) -> Result<Vec<Address>, ConfigError> {
    let Some(port) = port else {
        return Ok(Vec::new());
    };
    match own {
        Some(text) => addresses(&format!("addresses.{name}"), text, port, host),
        None => Ok(client
            .iter()
            .map(|ip| Address::Ip(SocketAddr::new(*ip, port)))
            .collect()),
    }
}

/// Refuses Unix sockets among the addresses of DNS or gRPC.
fn only_ips(name: &str, addresses: Vec<Address>) -> Result<Vec<SocketAddr>, ConfigError> {
    let mut ips = Vec::new();
    for address in addresses {
        let Address::Ip(address) = address else {
            let what = if name == "dns" { "DNS" } else { "gRPC" };
            let reason = format!("{what} cannot use a Unix socket; set an IP address");
            return Err(invalid(&format!("addresses.{name}"), reason));
        };
        ips.push(address);
    }
    Ok(ips)
}

fn gossip_network(text: &str) -> Result<IpNet, ConfigError> {
    text.trim().parse().map_err(|_not_a_network| {
        invalid(
            "serf_lan_allowed_cidrs",
            format!("{text:?} is not a network such as 10.0.0.0/8"),
        )
    })
}

/// Whether a socket that is bound to `one` also takes the address `other`.
fn covers(one: &SocketAddr, other: &SocketAddr) -> bool {
    let is_wildcard_for_other = one.ip().is_unspecified() && one.is_ipv4() == other.is_ipv4();
    one == other || (one.port() == other.port() && is_wildcard_for_other)
}

impl NetSettings {
    /// Decides where the node listens and what it advertises, from the settings and the addresses
    /// of this host. Nothing is bound yet.
    pub(super) fn resolve(
        file: &FileConfig,
        dev: bool,
        host: &Host,
        warnings: &mut Vec<String>,
    ) -> Result<NetSettings, ConfigError> {
        let ports = &file.ports;
        let bind = bind_address(file, dev, host)?;
        let data_dir = file.data_dir.as_deref().filter(|_| !dev);
        let advertise = advertised_address(file, bind, host, data_dir, warnings)?;
        let client = ips(
            "client_addr",
            file.client_addr.as_deref().unwrap_or("127.0.0.1"),
            host,
        )?;

        let serve = |name: &str, own: &Option<String>, port| {
            listen_addresses(name, own.as_deref(), port, &client, host)
        };
        let serve_ips =
            |name: &str, own: &Option<String>, port| only_ips(name, serve(name, own, port)?);
        // Only a development node serves gRPC without being asked to.
        let grpc = port("ports.grpc", ports.grpc, dev.then_some(8502))?;

        let net = NetSettings {
            bind,
            bind_gossip: one("serf_lan", file.serf_lan.as_deref(), bind, host)?,
            advertise,
            bind_wan: one("serf_wan", file.serf_wan.as_deref(), bind, host)?,
            advertise_wan: one(
                "advertise_addr_wan",
                file.advertise_addr_wan.as_deref(),
                advertise,
                host,
            )?,
            http: serve(
                "http",
                &file.addresses.http,
                port("ports.http", ports.http, Some(8500))?,
            )?,
            https: serve(
                "https",
                &file.addresses.https,
                port("ports.https", ports.https, None)?,
            )?,
            dns: serve_ips(
                "dns",
                &file.addresses.dns,
                port("ports.dns", ports.dns, Some(8600))?,
            )?,
            grpc: serve_ips("grpc", &file.addresses.grpc, grpc)?,
            grpc_tls: serve_ips(
                "grpc_tls",
                &file.addresses.grpc_tls,
                port("ports.grpc_tls", ports.grpc_tls, None)?,
            )?,
            client: client.clone(),
            server_port: needed("ports.server", ports.server, 8300)?,
            serf_port: needed("ports.serf_lan", ports.serf_lan, 8301)?,
            serf_wan_port: port("ports.serf_wan", ports.serf_wan, Some(8302))?.unwrap_or(0),
            sidecar_ports: range(
                "sidecar",
                ports.sidecar_min_port,
                ports.sidecar_max_port,
                21000,
                21255,
            )?,
            sockets: rights(&file.unix_sockets)?,
            tagged: tagged(file, host)?,
            gossip_from: file
                .serf_lan_allowed_cidrs
                .iter()
                .map(|text| gossip_network(text))
                .collect::<Result<_, _>>()?,
        };

        net.check_sockets()?;
        Ok(net)
    }

    /// Refuses listen addresses that could not be bound on any host: two that collide, an invalid
    /// path of a Unix socket, or HTTPS on a Unix socket.
    fn check_sockets(&self) -> Result<(), ConfigError> {
        // gRPC is left out: a port of it that cannot be opened does not stop the start.
        let mut tcp = vec![
            ("server", SocketAddr::new(self.bind, self.server_port)),
            (
                "serf_lan",
                SocketAddr::new(self.bind_gossip, self.serf_port),
            ),
        ];
        tcp.extend(self.dns.iter().map(|address| ("dns", *address)));

        for (name, address) in self
            .http
            .iter()
            .map(|it| ("http", it))
            .chain(self.https.iter().map(|it| ("https", it)))
        {
            match address {
                Address::Ip(address) => tcp.push((name, *address)),
                Address::Unix(_) if name == "https" => {
                    return Err(invalid(
                        "addresses.https",
                        "HTTPS needs a TCP address; only HTTP can use a Unix socket",
                    ));
                }
                Address::Unix(path) => {
                    std::os::unix::net::SocketAddr::from_pathname(path)
                        .map_err(|error| invalid("addresses.http", error.to_string()))?;
                }
            }
        }

        // With port 0 the system picks a free port, so it collides with nothing.
        tcp.retain(|(_, address)| address.port() != 0);
        for (place, (name, address)) in tcp.iter().enumerate() {
            if let Some((first, at)) = tcp[..place]
                .iter()
                .find(|(_, at)| covers(at, address) || covers(address, at))
            {
                return Err(invalid(
                    &format!("ports.{name}"),
                    format!("{address} collides with ports.{first} at {at}"),
                ));
            }
        }
        Ok(())
    }
}

/// Collects this node's tagged addresses from `tagged_addresses`, and from the keys for one IP
/// family, such as `advertise_addr_ipv4`.
fn tagged(file: &FileConfig, host: &Host) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut tagged = BTreeMap::new();
    // As with Consul, the tags `lan` and `wan` always have the advertised addresses, so values
    // given for them are skipped.
    for (tag, text) in file
        .tagged_addresses
        .iter()
        .filter(|(tag, _)| !matches!(tag.as_str(), "lan" | "wan"))
    {
        tagged.insert(
            tag.clone(),
            template::expand(text, host).map_err(|reason| invalid("tagged_addresses", reason))?,
        );
    }

    for (tag, text) in [
        ("lan_ipv4", &file.advertise_addr_ipv4),
        ("lan_ipv6", &file.advertise_addr_ipv6),
        ("wan_ipv4", &file.advertise_addr_wan_ipv4),
        ("wan_ipv6", &file.advertise_addr_wan_ipv6),
    ] {
        // The keys for the LAN do not have `lan` in their names.
        let (key, Some(text)) = (
            format!("advertise_addr_{}", tag.trim_start_matches("lan_")),
            text,
        ) else {
            continue;
        };
        let ip = ips(&key, text, host)?
            .into_iter()
            .find(|ip| ip.is_ipv4() == tag.ends_with('4'));
        let ip =
            ip.ok_or_else(|| invalid(&key, format!("{text:?} is not an address of that family")))?;
        tagged.insert(tag.to_owned(), ip.to_string());
    }
    Ok(tagged)
}

/// A port that can be disabled.
fn port(key: &str, given: Option<i64>, default: Option<u16>) -> Result<Option<u16>, ConfigError> {
    match given {
        None => Ok(default),
        Some(..0) => Ok(None),
        Some(port) => u16::try_from(port)
            .map(Some)
            .map_err(|_out_of_range| invalid(key, format!("{port} is not -1 (off) or 0 to 65535"))),
    }
}

/// A port that cannot be disabled.
fn needed(key: &str, given: Option<i64>, default: u16) -> Result<u16, ConfigError> {
    port(key, given, Some(default))?
        .ok_or_else(|| invalid(key, "cannot be disabled; accepted: 0 to 65535"))
}

fn range(
    name: &str,
    first: Option<i64>,
    last: Option<i64>,
    first_default: u16,
    last_default: u16,
) -> Result<PortRange, ConfigError> {
    let first = needed(&format!("ports.{name}_min_port"), first, first_default)?;
    let last = needed(&format!("ports.{name}_max_port"), last, last_default)?;
    if first > last {
        let reason = format!("{last} is below ports.{name}_min_port, {first}");
        return Err(invalid(&format!("ports.{name}_max_port"), reason));
    }
    Ok(PortRange { first, last })
}

fn one(key: &str, text: Option<&str>, default: IpAddr, host: &Host) -> Result<IpAddr, ConfigError> {
    let Some(text) = text.filter(|text| !text.trim().is_empty()) else {
        return Ok(default);
    };
    match ips(key, text, host)?[..] {
        [ip] => Ok(ip),
        ref several => Err(invalid(
            key,
            format!(
                "{text:?} resolves to {} addresses; exactly one is accepted",
                several.len()
            ),
        )),
    }
}

fn ips(key: &str, text: &str, host: &Host) -> Result<Vec<IpAddr>, ConfigError> {
    let addresses = addresses(key, text, 0, host)?
        .into_iter()
        .map(|address| match address {
            Address::Ip(address) => Ok(address.ip()),
            Address::Unix(path) => Err(invalid(
                key,
                format!("unix://{} is not an IP address", path.display()),
            )),
        });
    addresses.collect()
}

/// Parses addresses separated by spaces, after resolving templates.
fn addresses(key: &str, text: &str, port: u16, host: &Host) -> Result<Vec<Address>, ConfigError> {
    let expanded = template::expand(text, host).map_err(|reason| invalid(key, reason))?;
    let mut found = Vec::new();
    for word in expanded.split_whitespace() {
        let address = match word.strip_prefix("unix://") {
            Some("") => return Err(invalid(key, "unix:// must be followed by a path")),
            Some(path) => Address::Unix(path.into()),
            None => {
                // An IPv6 address may be written in brackets.
                let plain = word
                    .strip_prefix('[')
                    .and_then(|word| word.strip_suffix(']'))
                    .unwrap_or(word);
                let ip = plain.parse().map_err(|_not_an_address| {
                    invalid(key, format!("{word:?} is not an IP address"))
                })?;
                Address::Ip(SocketAddr::new(ip, port))
            }
        };
        if !found.contains(&address) {
            found.push(address);
        }
    }

    match found.len() {
        0 => Err(invalid(key, format!("{text:?} contains no address"))),
        count if count > ADDRESSES_MAX => Err(invalid(
            key,
            format!("{count} addresses given; at most {ADDRESSES_MAX} are accepted"),
        )),
        _ => Ok(found),
    }
}

/// The id of a user or a group, given as a number or as a name that `find` looks up.
fn owner_id(
    key: &str,
    given: Option<&str>,
    find: fn(&str) -> nix::Result<Option<u32>>,
) -> Result<Option<u32>, ConfigError> {
    let Some(text) = given.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    match text.parse().map(Some).or_else(|_| find(text)) {
        Ok(None) => Err(invalid(
            key,
            format!("{text:?} is neither a name on this host nor a numeric id"),
        )),
        found => found.map_err(|error| invalid(key, format!("looking up {text:?}: {error}"))),
    }
}

fn rights(keys: &SocketKeys) -> Result<SocketRights, ConfigError> {
    let mode = match keys.mode.as_deref() {
        None | Some("") => None,
        Some(text) => match u32::from_str_radix(text, 8) {
            Ok(mode) if mode <= 0o777 => Some(mode),
            _ => {
                return Err(invalid(
                    "unix_sockets.mode",
                    format!("{text:?} is not an octal mode; expected for example \"0660\""),
                ));
            }
        },
    };

    Ok(SocketRights {
        user: owner_id("unix_sockets.user", keys.user.as_deref(), |name| {
            Ok(User::from_name(name)?.map(|user| user.uid.as_raw()))
        })?,
        group: owner_id("unix_sockets.group", keys.group.as_deref(), |name| {
            Ok(Group::from_name(name)?.map(|group| group.gid.as_raw()))
        })?,
        mode,
    })
}
