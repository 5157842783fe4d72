//! Faults of the network that last until the operator mends them.

use std::sync::Arc;

use super::site::Site;
use crate::node::Node;

/// What a link between two hosts drops.
#[derive(Debug, Clone, Copy)]
enum Closed {
    Everything,
    Udp,
    Tcp,
    /// The connections that the first host opens.
    TcpOneWay,
}

impl Closed {
    fn any() -> Closed {
        use Closed::*;
        [Everything, Everything, Udp, Tcp, TcpOneWay][fastrand::usize(..5)]
    }
}

/// Cuts some links, and returns which.
pub(super) fn cut(site: &Site) -> String {
    // The leader comes first, and the client agent last.
    let mut hosts = site.running();
    hosts.sort_by_key(|host| !host.process().is_some_and(|at| at.cluster.is_leader()));
    hosts.push(site.agent.clone());
    let [leader, follower, others @ .., agent] = &hosts[..] else {
        unreachable!("a majority of at least three servers runs");
    };

    let mut links = Vec::new();
    let pattern = match fastrand::u8(..6) {
        0 => {
            links.push((follower, leader, Closed::any()));
            "a follower loses the leader"
        }
        1 => {
            links.push((agent, leader, Closed::any()));
            "the agent loses the leader"
        }
        2 => {
            links.extend(
                others
                    .iter()
                    .map(|other| (leader, other, Closed::Everything)),
            );
            "the leader reaches one other server"
        }
        3 => {
            let closed = [leader, follower, agent, agent][fastrand::usize(..4)];
            links.extend(hosts.iter().map(|other| (closed, other, Closed::Udp)));
            "UDP is closed at one host"
        }
        _ => {
            for _ in 0..fastrand::usize(1..2 * hosts.len()) {
                let pair = fastrand::choose_multiple(&hosts, 2);
                let first = fastrand::usize(..2);
                links.push((pair[first], pair[1 - first], Closed::any()));
            }
            "random links fail"
        }
    };

    links.retain(|(one, other, _)| !Arc::ptr_eq(one, other));
    let closed: Vec<String> = links
        .into_iter()
        .map(|(one, other, closed)| close(site, one, other, closed))
        .collect();
    format!("{pattern} ({}; {} led)", closed.join(", "), leader.name)
}

/// Drops the connections that other hosts open to one, and sometimes their datagrams too. Returns
/// which.
pub(super) fn close_incoming(site: &Site, host: &Node) -> String {
    let mut others = site.servers();
    others.push(site.agent.clone());
    let incoming = others.iter().map(|other| (other.ip, host.ip));

    let mut links = site.setup.network.links.lock();
    links.hangs = true;
    links.tcp_closed.extend(incoming.clone());
    if fastrand::bool() {
        return format!("{} accepts no connection", host.name);
    }
    links.udp_closed.extend(incoming);
    format!("{} accepts no connection and no datagram", host.name)
}

/// Cuts some hosts off from all others.
pub(super) fn isolate(site: &Site, hosts: &[Arc<Node>]) {
    for other in site.servers().iter().chain([&site.agent]) {
        for host in hosts.iter().filter(|host| !Arc::ptr_eq(host, other)) {
            close(site, host, other, Closed::Everything);
        }
    }
}

fn close(site: &Site, one: &Node, other: &Node, closed: Closed) -> String {
    let both_ways = [(one.ip, other.ip), (other.ip, one.ip)];
    let mut links = site.setup.network.links.lock();
    links.hangs = true;
    match closed {
        Closed::Everything => links.cut.extend(both_ways),
        Closed::Udp => links.udp_closed.extend(both_ways),
        Closed::Tcp => links.tcp_closed.extend(both_ways),
        Closed::TcpOneWay => links.tcp_closed.extend(&both_ways[..1]),
    }
    format!("{}-{} {closed:?}", one.name, other.name)
}
