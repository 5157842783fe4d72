//! Mirrors each host to the side on which it does not run.
//!
//! A mirror has no node id and no `serfHealth`, so neither side reaps it, and an agent of its name can take it over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use callboard_proto::api::limits::META_PAIRS_MAX;
use callboard_proto::check::SERF_HEALTH;
use serde_json::{Value, json};

use super::ledger::Pairing;
use super::leftovers::Leftovers;
use super::report::Round;
use super::request::{self, Request};
use super::side::{SIDES, Side, on_both};
use super::stand_in::{LIFETIME, StandIn, StandIns};
use super::watchdog::{Watchdog, host_check};
use crate::client::{Api, Target, rows};
use crate::error::{Failure, Kind};
use crate::migrate::document::{BRIDGE, Change, RegistryContents, RowKind, without};
use crate::migrate::hosts::{self, Host, Hosts, MIRRORED};
use crate::migrate::write::Writer;
use crate::output::text;

/// The statuses of members that have left or failed.
const GONE: [u64; 2] = [3, 4];

/// The state between rounds.
pub(super) struct Catalog<'a> {
    apis: &'a [Api; 2],
    pairing: &'a Pairing,
    stand_ins: &'a mut StandIns,
    sides: [Mirrors<'a>; 2],
    secrets: [Option<String>; 2],
}

impl<'a> Catalog<'a> {
    pub(super) fn new(apis: &'a [Api; 2], pairing: &'a Pairing, stand_ins: &'a mut StandIns) -> Self {
        let sides = SIDES.map(|side| Mirrors::new(&apis[side], side));
        Self { apis, pairing, stand_ins, sides, secrets: [None, None] }
    }

    /// Brings the mirrors of both sides up to date.
    pub(super) async fn round(&mut self) -> Result<Round, Failure> {
        let (apis, mut round) = (self.apis, Round::new());
        let requests = request::pending(&apis[Side::Callboard]).await?;
        let hosts = read(apis).await?;
        self.secrets = self.pairing.verify(apis).await?;
        self.stand_ins.retain(|name, stand_in| stand_in.follow(name, &hosts, Instant::now()));
        for (id, request) in requests {
            if let Request::Move(name) = request
                && let Some(response) = self.begin_move(&name.to_lowercase(), &hosts)
            {
                request::respond(&apis[Side::Callboard], &id, response).await?;
            }
        }
        let [consul, callboard] = self.sides.each_mut().map(|side| Box::pin(side.update(&hosts, self.stand_ins)));
        let results: [_; 2] = tokio::join!(consul, callboard).into();
        for (side, result) in SIDES.into_iter().zip(results) {
            round.include(result.map_err(|failure| side.failed(failure))?);
            round.counts[side] = hosts[side].values().filter(|host| !host.is_mirror()).count();
        }
        round.notes.extend(self.stand_ins.keys().map(|name| format!("node {name} is moving")));
        Ok(round)
    }

    /// Makes the watchdogs cover the mirrors of the last round.
    pub(super) async fn guard(&mut self, round: &mut Round) {
        let [consul, callboard] = self.sides.each_mut().map(|mirrors| {
            mirrors.watchdog.cover(mirrors.api, self.secrets[mirrors.side].as_deref(), mirrors.names.clone())
        });
        let results: [_; 2] = tokio::join!(consul, callboard).into();
        for (side, covered) in SIDES.into_iter().zip(results) {
            if let Some(reason) = covered.unwrap_or_else(|failure| Some(failure.line())) {
                round.refused.insert(format!("the watchdog in {side} does not work: {reason}"));
            }
        }
    }

    /// Returns the response once both sides have the stand-in.
    fn begin_move(&mut self, name: &str, hosts: &[Hosts; 2]) -> Option<request::Response> {
        let alive = |side: Side| Some((side, hosts[side].get(name).filter(|host| host.is_alive())?));
        let Some((from, host)) = SIDES.into_iter().find_map(alive) else {
            return Some(Err(format!("no agent named {name} is alive on either side")));
        };
        let stand_in = StandIn::new(host.clone(), from, Instant::now());
        let copy = stand_in.host().name.to_lowercase();
        let copies: Vec<&Host> = hosts.iter().filter_map(|hosts| hosts.get(&copy)).collect();
        if copies.iter().any(|copy| !copy.is_mirror()) {
            return Some(Err(format!("the name of the stand-in, {copy}, belongs to another node")));
        }
        self.stand_ins.insert(name.to_owned(), stand_in);
        let (to, seconds) = (from.other(), LIFETIME.as_secs());
        (copies.len() == 2).then(|| Ok(format!("Stop {from} on {name} and start {to} within {seconds} seconds")))
    }
}

/// The mirrors on one side. Both sides are written at once, so that their delays do not add up.
struct Mirrors<'a> {
    api: &'a Api,
    side: Side,
    names: BTreeSet<String>,
    watchdog: Watchdog,
    leftovers: Leftovers,
    /// The instances that differed in the last round: as wanted and as found.
    rewritten: BTreeMap<String, [Option<Value>; 2]>,
}

impl<'a> Mirrors<'a> {
    fn new(api: &'a Api, side: Side) -> Self {
        let (names, watchdog, leftovers, rewritten) = Default::default();
        Self { api, side, names, watchdog, leftovers, rewritten }
    }

    async fn update(&mut self, hosts: &[Hosts; 2], stand_ins: &StandIns) -> Result<Round, Failure> {
        let (api, side, mut round) = (self.api, self.side, Round::new());
        let (mut wanted, mut present) = (RegistryContents::default(), RegistryContents::default());
        let members = rows(api.json("Error reading the members", Target::new("/v1/agent/members")).await?);
        let gone = members.iter().filter(|member| GONE.iter().any(|status| member["Status"] == *status));
        let gone: BTreeSet<String> = gone.map(|member| text(member, "Name")).collect();
        for (name, host) in hosts[side.other()].iter().filter(|(_, host)| !host.is_mirror()) {
            match hosts[side].get(name).filter(|here| !here.is_mirror()) {
                None => {}
                Some(here) if has_moved(here, host) => hosts::deregister(api, &json!({"Node": here.name})).await?,
                Some(here) if side == Side::Callboard && is_imported(here, host) => here.put_into(&mut present),
                Some(here) => {
                    let is_resolved = has_moved(host, here) || (side == Side::Consul && is_imported(host, here));
                    if !is_resolved && !host.services.is_empty() && !stand_ins.contains_key(name) {
                        round.conflicts.insert(format!("node {name}: both sides have it, so it is not mirrored"));
                    }
                    continue;
                }
            }
            if gone.contains(&host.name) {
                // Consul removes or fails the node of such a member every minute.
                let target = Target::of("/v1/agent/force-leave/", &host.name).flag("prune", true);
                if let Err(failure) = api.put("removing its former member", target, "").await {
                    round.refused.insert(format!("node {name} in {side}: {}", failure.line()));
                }
            }
            if host.services.values().any(is_proxy) {
                round.notes.insert("proxies and gateways are not mirrored: each side has its own mesh".to_owned());
            }
            mirror(host.clone(), &side.other().to_string()).put_into(&mut wanted);
        }
        for stand_in in stand_ins.values() {
            mirror(stand_in.host(), "moving").put_into(&mut wanted);
        }
        for host in hosts[side].values() {
            if host.is_mirror() {
                host.put_into(&mut present);
            } else if let Some(check) = host.checks.get(BRIDGE) {
                present.put(RowKind::Check, format!("{}/{BRIDGE}", host.name), check.clone());
            }
        }
        self.names = self.write(&wanted, &present, &mut round).await?;
        self.leftovers.remove(api, side, &hosts[side], &mut round).await;
        Ok(round)
    }

    /// Returns the names of the mirrors.
    async fn write(
        &mut self,
        wanted: &RegistryContents,
        present: &RegistryContents,
        round: &mut Round,
    ) -> Result<BTreeSet<String>, Failure> {
        let (side, mut changes) = (self.side, wanted.differences(present));
        let (before, mut rewritten) = (std::mem::take(&mut self.rewritten), BTreeMap::new());
        changes.retain(|(change, row)| {
            if (*change, row.noun) != (Change::Changed, RowKind::Service) {
                return *change != Change::Same;
            }
            // An older Consul drops the fields that it does not know, and would do so in every round.
            let both = [wanted, present].map(|contents| contents.get(row.noun, &row.name));
            let is_futile = before.get(&row.to_string()) == Some(&both);
            if is_futile {
                round.notes.insert(format!("{row}: {side} does not store all of its fields"));
            }
            rewritten.insert(row.to_string(), both);
            !is_futile
        });
        let refused = Writer::new(self.api, present).apply(&changes).await?;
        rewritten.retain(|row, _| !refused.contains_key(row));
        self.rewritten = rewritten;
        round.wrote(side, changes.len(), &refused);
        let exists = |name: &String| {
            present.get(RowKind::Node, name).is_some() || !refused.contains_key(&format!("node {name}"))
        };
        Ok(wanted.of(RowKind::Node).into_iter().map(|(name, _)| name).filter(exists).collect())
    }
}

async fn read(apis: &[Api; 2]) -> Result<[Hosts; 2], Failure> {
    on_both(async |side| hosts::read(&apis[side]).await).await
}

/// Removes all mirrors. Consul's nodes without an agent cannot move by themselves, and become Callboard's own.
pub(super) async fn hand_over(apis: &[Api; 2]) -> Result<(), Failure> {
    let hosts = read(apis).await?;
    let waiting = hosts[Side::Consul].values().filter(|host| host.is_alive() && !host.services.is_empty());
    let waiting: Vec<&str> = waiting.map(|host| host.name.as_str()).collect();
    if !waiting.is_empty() {
        return Err(Failure::new(Kind::Conflict, format!("services still run with Consul on {}", waiting.join(", "))));
    }
    for side in [Side::Callboard, Side::Consul] {
        let (mut wanted, mut present) = (RegistryContents::default(), RegistryContents::default());
        for (name, mirror) in hosts[side].iter().filter(|(_, host)| host.is_mirror()) {
            mirror.put_into(&mut present);
            if let Some(host) = hosts[Side::Consul].get(name).filter(|host| !host.has_agent && !host.is_mirror()) {
                host.put_into(&mut wanted);
            }
        }
        if let Some((row, reason)) =
            Writer::new(&apis[side], &present).apply(&wanted.differences(&present)).await?.pop_first()
        {
            return Err(Failure::new(Kind::Failed, format!("{row} in {side}: {reason}")));
        }
    }
    Ok(())
}

/// Whether the client agent of `old` was stopped without leaving, and the host now runs on the other side.
fn has_moved(old: &Host, new: &Host) -> bool {
    old.has_agent && !old.is_alive() && !old.is_server && new.is_alive()
}

/// Whether a node is only a copy of a host, as an import leaves it.
fn is_imported(copy: &Host, host: &Host) -> bool {
    !copy.has_agent && copy.services.keys().all(|id| host.services.contains_key(id))
}

fn has_room(service: &Value) -> bool {
    service["Meta"].as_object().is_none_or(|meta| meta.len() < META_PAIRS_MAX)
}

fn is_proxy(service: &Value) -> bool {
    !service["Kind"].is_null()
}

/// A host as the other side gets it: marked, outside the mesh, and with checks that are not run there.
fn mirror(mut host: Host, origin: &str) -> Host {
    host.node["Meta"][BRIDGE] = json!(origin.to_lowercase());
    let services = host.services.into_iter().filter(|(_, service)| !is_proxy(service));
    host.services = services.map(|(id, service)| (id, without(service, &["Connect", "Proxy"]))).collect();
    host.checks.retain(|_, check| check["ServiceID"].as_str().is_none_or(|id| host.services.contains_key(id)));
    for check in host.checks.values_mut() {
        *check = without(check.take(), &["Definition", "Type"]);
        // An instance without room for the mark must not lose its checks as leftovers.
        if host.services.get(&text(check, "ServiceID")).is_none_or(has_room) {
            check["Notes"] = json!(format!("{} {MIRRORED}", text(check, "Notes")).trim_start());
        }
    }
    for service in host.services.values_mut().filter(|service| has_room(service)) {
        service["Meta"][BRIDGE] = json!(origin.to_lowercase());
    }
    let check = match host.checks.remove(SERF_HEALTH) {
        Some(failed) => host_check(&host.name, "critical", &text(&failed, "Output")),
        None => host_check(&host.name, "passing", "The bridge updates this host"),
    };
    host.checks.insert(BRIDGE.to_owned(), check);
    host
}
