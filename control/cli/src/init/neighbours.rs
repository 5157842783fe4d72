//! Compares a service with the other units of the directory, and with the catalog.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::spelling;
use serde::de::IgnoredAny;

use super::directory::{Directory, Node};
use super::units::{Units, Uses};
use crate::client::{Api, Target};
use crate::error::Failure;
use crate::output::print_note;

/// The first of the ports that `ports.sh` closes.
const FIRST_CLOSED_PORT: u16 = 61_000;

/// Names a port that another unit has on one of the hosts. That one may be changed next, so this is
/// no error.
pub(super) fn check_ports(
    cluster: &Directory,
    hosts: &[Node],
    service: &str,
    uses: &Uses,
) -> Result<(), Failure> {
    for host in hosts {
        let units = Units::of(cluster, host);
        for other in units.services()?.iter().filter(|it| *it != service) {
            if let Some(port) = units.uses(other)?.ports.intersection(&uses.ports).next() {
                print_note(format!(
                    "warning: {other} has the port {port} on {} too; only one of them can start",
                    host.name
                ));
            }
        }
    }

    for port in uses.ports.range(FIRST_CLOSED_PORT..) {
        print_note(format!(
            "note: other hosts reach the port {port} only if /etc/callboard/ports.nft opens it"
        ));
    }
    Ok(())
}

/// The services that the units of a service call, on any host.
pub(super) fn called_by(cluster: &Directory, service: &str) -> Result<BTreeSet<String>, Failure> {
    let mut called = BTreeSet::new();
    for host in &cluster.nodes {
        called.extend(Units::of(cluster, host).uses(service)?.upstreams);
    }
    Ok(called)
}

/// Names the upstreams that neither the directory nor the catalog has. They may be added later, so
/// this is no error.
pub(super) async fn note_unknown(
    cluster: &Directory,
    api: &Api,
    uses: &Uses,
) -> Result<(), Failure> {
    let target = Target::new("/v1/catalog/services");
    let listed: BTreeMap<String, IgnoredAny> = api.json("listing the services", target).await?;
    let mut known: BTreeSet<String> = listed.keys().map(|it| it.to_ascii_lowercase()).collect();
    for host in &cluster.nodes {
        known.extend(Units::of(cluster, host).services()?);
    }

    for name in uses.upstreams.difference(&known) {
        let guess = spelling::nearest(&known, name).map(|near| format!("; did you mean {near}?"));
        print_note(format!(
            "note: there is no service {name} yet{}",
            guess.unwrap_or_default()
        ));
    }
    Ok(())
}
