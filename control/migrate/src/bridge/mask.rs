//! Lets lookups see either a host or its stand-in, never both and never neither.
//!
//! The hidden one has a critical check, and one transaction exchanges them.

use callboard_proto::bridge::{BRIDGE, MASK};
use serde_json::{Value, json};

use super::stand_in::{MOVING, StandIn, StandIns};
use crate::error::Error;
use crate::hosts::{Host, Hosts};
use crate::remote::Remote;

pub(super) fn check(node: &str) -> Value {
    json!({"Node": node, "CheckID": MASK, "Name": "Moving host", "Status": "critical",
        "Output": "Another node lists these instances while the agent is replaced"})
}

/// The operation that sets or deletes the check.
pub(super) fn operation(verb: &str, node: &str) -> Value {
    json!({"Check": {"Verb": verb, "Check": check(node)}})
}

/// Shows a stand-in in place of its host. `hosts` is the state from before the stand-in was
/// written.
pub(super) async fn apply(
    remote: &Remote,
    hosts: &Hosts,
    name: &str,
    stand_in: &StandIn,
) -> Result<(), Error> {
    let copy = stand_in.host().name;
    let show = hosts
        .get(&copy.to_lowercase())
        .is_none_or(|copy| copy.is_masked)
        .then(|| operation("delete", &copy));
    let hide = hosts
        .get(name)
        .filter(|host| !host.is_masked)
        .map(|host| operation("set", &host.name));
    if show.is_some() || hide.is_some() {
        remote
            .transact("showing a stand-in", show.into_iter().chain(hide))
            .await?;
    }
    Ok(())
}

/// Shows the hosts whose moves have ended, and hides their stand-ins.
pub(super) async fn lift(
    remote: &Remote,
    hosts: &Hosts,
    stand_ins: &StandIns,
) -> Result<(), Error> {
    let is_stand_in = |host: &Host| host.is_mirror() && host.node["Meta"][BRIDGE] == MOVING;
    for (name, host) in hosts {
        if host.is_masked && !is_stand_in(host) && !stand_ins.contains_key(name) {
            let copy = hosts
                .get(&format!("{name}-{MOVING}"))
                .filter(|copy| is_stand_in(copy));
            let hide = copy.map(|copy| operation("set", &copy.name));
            remote
                .transact(
                    "ending a stand-in",
                    hide.into_iter().chain([operation("delete", &host.name)]),
                )
                .await?;
        }
    }
    Ok(())
}
