//! Compares the hosts of a file with the members of the cluster, and says which to sync.

use std::collections::BTreeMap;
use std::net::IpAddr;

use callboard_common::responses::site::{SiteStatus, UnitState};
use callboard_proto::site::Description;

use crate::client::{Api, Target};
use crate::error::Failure;
use crate::output::print_line;
use crate::responses::Member;

pub(super) type Addresses = BTreeMap<String, IpAddr>;

/// When a host is best synced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    First,
    Any,
    Last,
}

/// The addresses of the running members by their names; `None` for another datacenter than that of
/// the contacted node, which knows only its own.
pub(super) async fn running_members(
    api: &Api,
    datacenter: &str,
) -> Result<Option<Addresses>, Failure> {
    let target = Target::new("/v1/agent/members");
    let mut members: Vec<Member> = api.json("listing the members", target).await?;
    members.retain(|it| {
        it.status_word() == "alive" && it.tags.get("dc").is_some_and(|dc| dc == datacenter)
    });

    let addresses = members
        .into_iter()
        .filter_map(|it| Some((it.name, it.addr.parse().ok()?)));
    Ok(Some(Addresses::from_iter(addresses)).filter(|all| !all.is_empty()))
}

pub(super) fn check_addresses(
    wanted: &Description,
    members: Option<&Addresses>,
) -> Result<(), Failure> {
    for (name, actual) in members.into_iter().flatten() {
        if let Some(described) = wanted.hosts.get(name).filter(|it| *it != actual) {
            return Err(Failure::usage(format!(
                "the file has {name} at {described}, but its node runs at {actual}"
            )));
        }
    }
    Ok(())
}

/// Names the hosts that differ. One that loses a service comes last, because the service may move,
/// but first if that may keep data.
pub(super) async fn name_the_hosts(
    api: &Api,
    datacenter: &str,
    wanted: &Description,
    members: Option<&Addresses>,
) -> Result<(), Failure> {
    let target = Target::of("/v1/site/status/", datacenter);
    let status: SiteStatus = api.json("reading the hosts", target).await?;

    let mut turns: BTreeMap<&str, Turn> = BTreeMap::new();
    for unit in &status.units {
        let mut placements = wanted.services.get(&unit.service).into_iter().flatten();
        let turn = match unit.state {
            UnitState::Started | UnitState::Stray => continue,
            UnitState::Retired if placements.any(|it| it.unit.may_keep_data()) => Turn::First,
            UnitState::Retired => Turn::Last,
            UnitState::Failed | UnitState::Missing | UnitState::Outdated => Turn::Any,
        };
        let of_host = turns.entry(&unit.host).or_insert(turn);
        if turn == Turn::First || *of_host == Turn::Any {
            *of_host = turn;
        }
    }
    let mut hosts: Vec<&str> = turns.keys().copied().collect();
    hosts.sort_by_key(|host| turns[host]);

    if !hosts.is_empty() {
        let hosts = hosts.join(", then on ");
        print_line(format!("Run `sudo callboard site sync` on {hosts}"))?;
    }
    hosts.retain(|host| members.is_some_and(|running| !running.contains_key(*host)));
    for host in hosts {
        print_line(format!(
            "{host} has no running node. If it is new: callboard site invite {host}"
        ))?;
    }
    Ok(())
}
