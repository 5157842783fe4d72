//! The names and addresses of the host that the node runs on.

use std::net::{IpAddr, Ipv4Addr};

/// The name and addresses of the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    /// The host name.
    pub(super) name: Option<String>,
    /// Other names that `/etc/hosts` gives it.
    pub(super) aliases: Vec<String>,
    /// The addresses of interfaces that are up.
    pub(super) interfaces: Vec<(String, IpAddr)>,
    /// The source address of outgoing packets; loopback without a default route.
    pub(super) outward: IpAddr,
}

impl Host {
    /// Reads the name of this host, its aliases and its network addresses from the system.
    ///
    /// # Errors
    /// If the host name or the interfaces cannot be read.
    pub(super) fn read() -> std::io::Result<Host> {
        let mut interfaces = Vec::new();
        for found in nix::ifaddrs::getifaddrs()? {
            let up = found.flags.contains(nix::net::if_::InterfaceFlags::IFF_UP);
            let Some(address) = found.address.filter(|_| up) else {
                continue;
            };
            let v4 = address
                .as_sockaddr_in()
                .map(|address| IpAddr::V4(address.ip()));
            let v6 = address
                .as_sockaddr_in6()
                .map(|address| IpAddr::V6(address.ip()));
            interfaces.extend(v4.or(v6).map(|ip| (found.interface_name, ip)));
        }

        let system_name = nix::sys::utsname::uname()?
            .nodename()
            .to_str()
            .map(str::to_owned);
        let name = system_name
            .or_else(|| std::env::var("HOSTNAME").ok())
            .filter(|name| !name.is_empty());

        // Without the file there are no other names.
        let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        let aliases = aliases(&hosts, |ip| {
            ip.is_loopback() || interfaces.iter().any(|(_, own)| own == ip)
        });

        Ok(Host {
            name,
            aliases,
            interfaces,
            outward: outgoing_address(),
        })
    }

    /// Every name of the host.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.name.iter().chain(&self.aliases).cloned()
    }

    pub(super) fn private(&self) -> Vec<IpAddr> {
        self.of_kind(|ip| match ip {
            IpAddr::V4(ip) => ip.is_private() || is_shared(ip),
            IpAddr::V6(ip) => ip.is_unique_local(),
        })
    }

    pub(super) fn public(&self) -> Vec<IpAddr> {
        self.of_kind(|ip| match ip {
            IpAddr::V4(ip) => {
                !(ip.is_private()
                    || is_shared(ip)
                    || ip.is_loopback()
                    || ip.is_link_local()
                    || ip.is_unspecified())
            }
            IpAddr::V6(ip) => {
                !(ip.is_unique_local()
                    || ip.is_loopback()
                    || ip.is_unicast_link_local()
                    || ip.is_unspecified())
            }
        })
    }

    /// The addresses of a kind. The source address of outgoing packets comes first, then IPv4
    /// before IPv6.
    fn of_kind(&self, kind: impl Fn(&IpAddr) -> bool) -> Vec<IpAddr> {
        let mut found: Vec<IpAddr> = self
            .interfaces
            .iter()
            .map(|(_, ip)| *ip)
            .filter(kind)
            .collect();
        found.sort_by_key(|ip| (*ip != self.outward, ip.is_ipv6()));
        found
    }

    pub(super) fn of(&self, name: &str) -> Vec<IpAddr> {
        // A name that no interface has is a regular expression.
        let pattern = regex::Regex::new(name)
            .ok()
            .filter(|_| self.interfaces.iter().all(|row| row.0 != name));
        let fits = |own: &str| {
            pattern
                .as_ref()
                .map_or(own == name, |pattern| pattern.is_match(own))
        };
        let mut found: Vec<IpAddr> = self
            .interfaces
            .iter()
            .filter(|row| fits(&row.0))
            .map(|row| row.1)
            .collect();
        found.sort_by_key(IpAddr::is_ipv6);
        found
    }
}

/// Addresses for carrier-grade NAT (RFC 6598).
pub(super) fn is_shared(ip: &Ipv4Addr) -> bool {
    let [first, second, ..] = ip.octets();
    first == 100 && (64..128).contains(&second)
}

/// The source address of outgoing packets; loopback without a default route.
fn outgoing_address() -> IpAddr {
    // Connecting a UDP socket sends nothing; it only consults the routing table.
    let probe = || -> std::io::Result<IpAddr> {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9))?;
        Ok(socket.local_addr()?.ip())
    };
    probe().unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// The names that the text of `/etc/hosts` gives to the addresses for which `is_own` is true.
fn aliases(hosts: &str, is_own: impl Fn(&IpAddr) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut words = line
            .split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace();
        if words
            .next()
            .and_then(|word| word.parse().ok())
            .is_some_and(|ip| is_own(&ip))
        {
            names.extend(words.map(str::to_owned));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_own_addresses_are_read() {
        let hosts = "127.0.0.1 localhost\n127.0.1.1\tbox.example.com box # this host\n10.0.0.9 \
                     other\n# ::1 x\n";
        assert_eq!(
            aliases(hosts, IpAddr::is_loopback),
            ["localhost", "box.example.com", "box"]
        );
    }
}
