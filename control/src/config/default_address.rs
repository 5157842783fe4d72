//! Chooses the address that a node advertises if it listens on all addresses, and has no
//! `advertise_addr`.

use std::net::IpAddr;

use callboard_cluster::FormerAddress;

use super::host::Host;

/// How the names of interfaces begin that lead to the containers and guests of this host. Other
/// hosts cannot reach their addresses, and often have the same ones.
const GUEST_INTERFACES: [&str; 13] = [
    "br-", "cali", "cilium", "cni", "docker", "flannel", "incusbr", "kube-", "lxcbr", "lxdbr",
    "nomad", "podman", "virbr",
];

/// Returns the address, and warns if another one is as good. `bind` is a wildcard.
pub(super) fn choose(
    host: &Host,
    bind: IpAddr,
    former: Option<FormerAddress>,
    warnings: &mut Vec<String>,
) -> IpAddr {
    let is_served = |ip: &IpAddr| ip.is_ipv4() || bind.is_ipv6();
    let former = former.map(|former| match former {
        FormerAddress::Stored(address) => address,
        FormerAddress::OfDefaultRoute => host.outward,
    });
    if let Some(former) = former.filter(|ip| is_served(ip) && !ip.is_loopback())
        && host.interfaces.iter().any(|(_, own)| *own == former)
    {
        return former;
    }

    // The sort is stable, so within a family private addresses stay first.
    let private = host.private();
    let mut candidates = [private.clone(), host.public()].concat();
    candidates.retain(|ip| is_served(ip) && (*ip == host.outward || !leads_to_guests(host, ip)));
    candidates.sort_by_key(IpAddr::is_ipv6);

    let kind = |ip: IpAddr| (ip.is_ipv6(), private.contains(&ip));
    if let [first, second, ..] = candidates[..]
        && first != host.outward
        && kind(first) == kind(second)
    {
        warnings.push(format!(
            "advertise_addr is not set, and this host has several addresses; taking {first}, not \
             {second}"
        ));
    }
    candidates.first().copied().unwrap_or(host.outward)
}

fn leads_to_guests(host: &Host, address: &IpAddr) -> bool {
    let mut owners = host.interfaces.iter().filter(|(_, own)| own == address);
    owners.all(|(name, _)| GUEST_INTERFACES.iter().any(|it| name.starts_with(it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The choice among `interfaces`, of which the first has the default route, and whether it
    /// comes with a warning.
    fn choice(interfaces: &str, bind: &str, former: Option<FormerAddress>) -> (String, bool) {
        let interfaces: Vec<(String, IpAddr)> = interfaces
            .split(' ')
            .map(|pair| pair.split_once('=').unwrap())
            .map(|(name, address)| (name.to_owned(), address.parse().unwrap()))
            .collect();
        let host = Host {
            name: None,
            aliases: Vec::new(),
            outward: interfaces[0].1,
            interfaces,
        };

        let mut warnings = Vec::new();
        let chosen = choose(&host, bind.parse().unwrap(), former, &mut warnings);
        (chosen.to_string(), !warnings.is_empty())
    }

    #[test]
    fn a_new_node_takes_the_private_address_that_other_hosts_can_reach() {
        for (interfaces, expected, warns) in [
            ("eth0=203.0.113.9 eth1=10.0.0.2", "10.0.0.2", false),
            ("eth0=10.0.0.2 wg0=10.9.0.2", "10.0.0.2", false),
            ("eth0=203.0.113.9 docker0=172.17.0.1", "203.0.113.9", false),
            ("br-lan=192.168.1.1", "192.168.1.1", false),
            ("lo=127.0.0.1 eth0=10.0.0.2", "10.0.0.2", false),
            ("lo=127.0.0.1 eth0=203.0.113.9", "203.0.113.9", false),
            ("lo=127.0.0.1 eth0=10.0.0.2 wg0=10.9.0.2", "10.0.0.2", true),
            ("lo=127.0.0.1 eth0=fd00::2", "127.0.0.1", false),
        ] {
            let chosen = choice(interfaces, "0.0.0.0", None);
            assert_eq!(chosen, (expected.to_owned(), warns), "{interfaces}");
        }
        assert_eq!(choice("lo=127.0.0.1 eth0=fd00::2", "::", None).0, "fd00::2");
    }

    #[test]
    fn a_former_address_is_kept_while_it_can_work() {
        let stored = |address: &str| FormerAddress::Stored(address.parse().unwrap());
        for (former, expected) in [
            (FormerAddress::OfDefaultRoute, "203.0.113.9"),
            (stored("203.0.113.9"), "203.0.113.9"),
            (stored("10.0.0.77"), "10.0.0.2"),
            (stored("127.0.0.1"), "10.0.0.2"),
        ] {
            let interfaces = "eth0=203.0.113.9 lo=127.0.0.1 eth1=10.0.0.2";
            assert_eq!(choice(interfaces, "0.0.0.0", Some(former)).0, expected);
        }
    }
}
