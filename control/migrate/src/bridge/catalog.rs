//! Mirrors each host to the side on which it does not run.
//!
//! A mirror has no node id and no `serfHealth`, so neither side reaps it, and an agent of its name
//! can take it over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use callboard_common::target::Target;
use callboard_proto::api::limits::META_PAIRS_MAX;
use callboard_proto::bridge::{BRIDGE, MASK, Side};
use callboard_proto::check::SERF_HEALTH;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::context::{Context, on_both};
use super::leftovers::{Leftovers, removal};
use super::report::{Finding, Round};
use super::request::Response;
use super::stand_in::{LIFETIME, MOVING, StandIn, StandIns};
use super::watchdog::host_check;
use super::{mask, watchdog};
use crate::document::{Change, RegistryContents, Row, RowId, RowKind};
use crate::error::Error;
use crate::hosts;
use crate::hosts::{Host, Hosts, MIRRORED};
use crate::json::{rows, text, without};
use crate::ledger::Part;
use crate::remote::Remote;
use crate::write::Writer;

/// The statuses of members that have left or failed.
const GONE: [u64; 2] = [3, 4];

/// The metadata key that marks the mirror of a node without an agent.
pub(super) const EXTERNAL: &str = "callboard-bridge-external";

/// The state between rounds.
pub(super) struct Catalog<'a> {
    context: &'a Context<'a>,
    stand_ins: &'a mut StandIns,
    sides: [Mirrors<'a>; 2],
}

impl<'a> Catalog<'a> {
    pub(super) fn new(context: &'a Context<'a>, stand_ins: &'a mut StandIns) -> Self {
        Self {
            context,
            stand_ins,
            sides: Side::BOTH.map(|side| Mirrors::new(&context.remotes[side], side)),
        }
    }

    /// Brings the mirrors up to date: the copies that each cluster has of the other's hosts.
    /// Returns for each side the nodes that its watchdogs must change if the bridge dies.
    pub(super) async fn round(&mut self) -> Result<[watchdog::Cover; 2], Error> {
        let context = self.context;
        context
            .report
            .send_modify(|report| report.begin(Part::Catalog));

        // The tokens are verified after the read: if one had lost rights, hidden hosts would look
        // like hosts that are gone.
        let hosts = read(&context.remotes).await?;
        let secrets = context.verify().await?;
        self.stand_ins
            .retain(|name, stand_in| stand_in.follow(name, &hosts, Instant::now()));

        let results = join_all(
            self.sides
                .each_mut()
                .map(|side| side.update(&hosts, self.stand_ins)),
        )
        .await;

        let mut round = Round::default();
        for (side, result) in Side::BOTH.into_iter().zip(results) {
            let result = result?;
            round.written += result.written;
            round.findings.extend(result.findings);
            round.counts[side] = hosts[side]
                .values()
                .filter(|host| !host.is_mirror())
                .count();
        }
        for name in self.stand_ins.keys() {
            round.add(Finding::Note, format!("node {name} is moving"));
        }

        // Stand-ins and leftovers end with time, and not with a change that would wake this task.
        let has_leftovers = hosts
            .iter()
            .flat_map(Hosts::values)
            .any(|host| !host.leftovers.is_empty());
        if !self.stand_ins.is_empty() || has_leftovers {
            context.due(Part::Catalog).notify_one();
        }
        context
            .report
            .send_modify(|report| report.advance(Part::Catalog, round));

        Ok(Side::BOTH.map(|side| watchdog::Cover {
            mirrors: self.sides[side].names.clone(),
            masked: self
                .stand_ins
                .values()
                .map(|stand_in| stand_in.host.name.clone())
                .collect(),
            secret: secrets[side].clone(),
        }))
    }

    /// Prepares the host `name` for the change of its agent to the other cluster. Returns once both
    /// sides show its stand-in, a copy under another name that keeps its instances visible, so that
    /// the agent can be stopped. The inner `Err` is a refusal for the user.
    pub(super) async fn begin_move(&mut self, name: &str) -> Result<Response, Error> {
        let hosts = read(&self.context.remotes).await?;
        let alive =
            |side: Side| Some((side, hosts[side].get(name).filter(|host| host.is_alive())?));
        let Some((from, host)) = Side::BOTH.into_iter().find_map(alive) else {
            return Ok(Err(format!(
                "no agent named {name} is alive on either side"
            )));
        };

        // The bridge must not overwrite a node that a user has given this name.
        let stand_in = StandIn::new(host.clone(), from, Instant::now());
        let stand_in_name = stand_in.host().name.to_lowercase();
        if hosts
            .iter()
            .filter_map(|hosts| hosts.get(&stand_in_name))
            .any(|node| !node.is_mirror())
        {
            return Ok(Err(format!(
                "the name of the stand-in, {stand_in_name}, belongs to another node"
            )));
        }

        // A round writes the stand-in. Refused rows do not fail it, so the result is read back.
        self.stand_ins.insert(name.to_owned(), stand_in);
        Box::pin(self.round()).await?;
        if read(&self.context.remotes)
            .await?
            .iter()
            .any(|hosts| hosts.get(&stand_in_name).is_none_or(|node| node.is_masked))
        {
            self.stand_ins.remove(name);
            return Ok(Err(format!(
                "the stand-in was refused\n{}",
                self.context.report.borrow().details()
            )));
        }

        Ok(Ok(format!(
            "Stop {from} on {name} and start {} within {} seconds",
            from.other(),
            LIFETIME.as_secs()
        )))
    }
}

/// The rows of the mirrors on one side: as they should be, and as they are.
#[derive(Default)]
struct MirrorRows {
    wanted: RegistryContents,
    present: RegistryContents,
}

/// The mirrors on one side. Both sides are written at once, so that their delays do not add up.
struct Mirrors<'a> {
    remote: &'a Remote,
    side: Side,
    names: BTreeSet<String>,
    leftovers: Leftovers,
    /// The instances that differed in the last round: as wanted and as found.
    rewritten: BTreeMap<RowId, [Option<Value>; 2]>,
    /// The mirrors as they were wanted in the last round, if that was completed.
    settled: Option<RegistryContents>,
    /// The nodes without an agent whose mirrors a user has written.
    undone: BTreeSet<String>,
    /// The nodes with a refused row.
    incomplete: BTreeSet<String>,
}

impl<'a> Mirrors<'a> {
    fn new(remote: &'a Remote, side: Side) -> Self {
        Self {
            remote,
            side,
            names: BTreeSet::new(),
            leftovers: Leftovers::default(),
            rewritten: BTreeMap::new(),
            settled: None,
            undone: BTreeSet::new(),
            incomplete: BTreeSet::new(),
        }
    }

    /// Makes the mirrors on this side match the hosts of the other one and the stand-ins.
    async fn update(&mut self, hosts: &[Hosts; 2], stand_ins: &StandIns) -> Result<Round, Error> {
        let Self { remote, side, .. } = *self;
        let mut round = Round::default();

        // A host whose move has ended is shown again before its stand-in is removed.
        mask::lift(remote, &hosts[side], stand_ins).await?;

        let mut rows = MirrorRows::default();
        self.add_hosts(hosts, stand_ins, &mut rows, &mut round)
            .await?;
        for host in hosts[side].values() {
            put_mirrored(host, &mut rows.present);
        }
        for (name, stand_in) in stand_ins {
            self.add_stand_in(name, stand_in, hosts, &mut rows);
        }
        self.names = self.write(&rows.wanted, &rows.present, &mut round).await?;

        // A stand-in takes the place of its host only once all of its rows are there.
        for (name, stand_in) in stand_ins {
            if !self.incomplete.contains(&stand_in.host().name) {
                mask::apply(remote, &hosts[side], name, stand_in).await?;
            }
        }
        self.leftovers
            .remove(remote, side, &hosts[side], &mut round)
            .await;
        Ok(round)
    }

    /// Adds to `rows.wanted` a mirror (a copy for this side) of each host of the other side. What
    /// this side still has under the host's name is removed or taken over; if it is a node in its
    /// own right, the host is not mirrored.
    async fn add_hosts(
        &self,
        hosts: &[Hosts; 2],
        stand_ins: &StandIns,
        rows: &mut MirrorRows,
        round: &mut Round,
    ) -> Result<(), Error> {
        let Self { remote, side, .. } = *self;
        let gone = former_members(remote).await?;

        let originals = hosts[side.other()]
            .iter()
            .filter(|(_, host)| !host.is_mirror());
        for (name, host) in originals {
            // This side may have a node of that name that is no mirror.
            match hosts[side].get(name).filter(|here| !here.is_mirror()) {
                None => {}
                // The agent here has stopped without leaving, and the host runs on the other side.
                Some(here) if has_moved(here, host) => {
                    hosts::deregister(remote, &json!({"Node": here.name})).await?;
                }
                // The rows of an earlier import are taken over as the mirror.
                Some(here) if side == Side::Callboard && is_imported(here, host) => {
                    here.put_into(&mut rows.present);
                }
                Some(here) => {
                    // The two cases above may hold for the other side, which then resolves them.
                    let is_resolved =
                        has_moved(host, here) || (side == Side::Consul && is_imported(host, here));
                    if !is_resolved && !host.services.is_empty() && !stand_ins.contains_key(name) {
                        let line =
                            format!("node {name}: both sides have it, so it is not mirrored");
                        round.add(Finding::Conflict, line);
                    }
                    continue;
                }
            }

            // Consul removes or fails the node of a former member every minute, and would do that
            // to the mirror of the same name. So the member is pruned first.
            if gone.contains(&host.name) {
                let target = Target::of("/v1/agent/force-leave/", &host.name).flag("prune", true);
                if let Err(failure) = remote.put("removing its former member", target, "").await {
                    round.add(
                        Finding::Refused,
                        format!("node {name} in {side}: {failure}"),
                    );
                }
            }

            if host.services.values().any(is_proxy) {
                let line = "proxies and gateways are not mirrored: each side has its own mesh";
                round.add(Finding::Note, line);
            }
            mirror(host.clone(), &side.other().to_string()).put_into(&mut rows.wanted);
        }
        Ok(())
    }

    /// Adds the rows for the moving host `name`: its stand-in, and its mirror if no agent has it.
    fn add_stand_in(
        &self,
        name: &str,
        stand_in: &StandIn,
        hosts: &[Hosts; 2],
        rows: &mut MirrorRows,
    ) {
        let MirrorRows { wanted, present } = rows;
        let host = &stand_in.host;

        // The new agent finds its node hidden, also when the old one has left before.
        let is_between_agents = self.side != stand_in.from
            && !hosts[stand_in.from].contains_key(name)
            && hosts[self.side].get(name).is_none_or(Host::is_mirror);
        if is_between_agents {
            mirror(host.clone(), &stand_in.from.to_string()).put_into(wanted);
        }
        mirror(stand_in.host(), MOVING).put_into(wanted);

        // Either node begins hidden, so that lookups never see the instances twice.
        for node in [&host.name, &stand_in.host().name] {
            let is_new = wanted.get(RowKind::Node, node).is_some()
                && present.get(RowKind::Node, node).is_none();
            if is_new {
                wanted.put(RowKind::Check, format!("{node}/{MASK}"), mask::check(node));
            }
        }
    }

    /// Tells the operator of writes by users to mirrors, which the bridge undoes with `changes`.
    /// Only mirrors of external nodes, which have no agent, are reported.
    fn note_undone(
        &mut self,
        changes: &[(Change, Row)],
        wanted: &RegistryContents,
        round: &mut Round,
    ) {
        let is_external = |name: &String| {
            wanted
                .get(RowKind::Node, name)
                .is_some_and(|node| !node["Meta"][EXTERNAL].is_null())
        };

        // `settled` is what the last round wanted. If that is still wanted and the row differs, a
        // user has written it, unless the bridge's own write was refused (`incomplete`). The checks
        // of the bridge and its watchdog change by themselves.
        if let Some(settled) = self.settled.take() {
            let changed = changes
                .iter()
                .map(|(_, row)| row)
                .filter(|row| !row.name.ends_with(BRIDGE) && !row.name.ends_with(watchdog::STALE));
            let by_user = changed.filter(|row| settled.mark(&row.id()) == wanted.mark(&row.id()));
            self.undone.extend(
                by_user
                    .map(|row| hosts::place(row).0)
                    .filter(|node| !self.incomplete.contains(node)),
            );
        }

        self.undone.retain(is_external);
        let side = self.side;
        for node in &self.undone {
            round.add(
                Finding::Note,
                format!(
                    "node {node}: a write to its mirror in {side} was undone; write in {}",
                    side.other()
                ),
            );
        }
    }

    /// Makes the mirrors on this side, its copies of the other side's hosts, as `wanted` by writing
    /// where `present` differs. Returns the names of the mirrored nodes that exist afterwards.
    async fn write(
        &mut self,
        wanted: &RegistryContents,
        present: &RegistryContents,
        round: &mut Round,
    ) -> Result<BTreeSet<String>, Error> {
        let side = self.side;
        let mut changes = wanted.differences(present);
        changes.retain(|(change, _)| *change != Change::Same);

        // An older Consul drops the fields that it does not know. An instance that differs exactly
        // as in the last round would do so after every write, so it is not written again.
        let mut rewritten = BTreeMap::new();
        changes.retain(|(change, row)| {
            if (*change, row.noun) != (Change::Changed, RowKind::Service) {
                return true;
            }
            let wanted_and_present =
                [wanted, present].map(|contents| contents.get(row.noun, &row.name));
            let is_futile = self.rewritten.get(&row.id()) == Some(&wanted_and_present);
            if is_futile {
                round.add(
                    Finding::Note,
                    format!("{row}: {side} does not store all of its fields"),
                );
            }
            rewritten.insert(row.id(), wanted_and_present);
            !is_futile
        });

        self.note_undone(&changes, wanted, round);
        let refused = Writer::new(self.remote, present).apply(&changes).await?;

        // The next round needs these to recognise futile writes, and writes by users.
        let failed = changes
            .iter()
            .filter(|(_, row)| refused.contains_key(&row.id()));
        self.incomplete = failed.map(|(_, row)| hosts::place(row).0).collect();
        self.settled = Some(wanted.clone());
        rewritten.retain(|row, _| !refused.contains_key(row));
        self.rewritten = rewritten;
        round.wrote(side, changes.len(), &refused);

        // A node whose write was refused exists only if it did before.
        let exists = |name: &String| {
            present.get(RowKind::Node, name).is_some()
                || !refused.contains_key(&RowId {
                    noun: RowKind::Node,
                    name: name.clone(),
                })
        };
        Ok(wanted
            .of(RowKind::Node)
            .into_iter()
            .map(|(name, _)| name)
            .filter(exists)
            .collect())
    }
}

async fn read(remotes: &[Remote; 2]) -> Result<[Hosts; 2], Error> {
    on_both(async |side| hosts::read(&remotes[side]).await).await
}

/// The names of the members that have left a cluster, or have failed.
async fn former_members(remote: &Remote) -> Result<BTreeSet<String>, Error> {
    let members = remote
        .json("reading the members", Target::new("/v1/agent/members"))
        .await?;
    let gone = rows(members)
        .into_iter()
        .filter(|member| GONE.iter().any(|status| member["Status"] == *status));
    Ok(gone.map(|member| text(&member, "Name")).collect())
}

/// Adds the rows of a host that the bridge has written.
fn put_mirrored(host: &Host, contents: &mut RegistryContents) {
    if host.is_mirror() {
        host.put_into(contents);
    } else if let Some(check) = host.checks.get(BRIDGE) {
        contents.put(
            RowKind::Check,
            format!("{}/{BRIDGE}", host.name),
            check.clone(),
        );
    }
}

/// Whether the client agent of `old` was stopped without leaving, and the host now runs on the
/// other side.
fn has_moved(old: &Host, new: &Host) -> bool {
    old.has_agent && !old.is_alive() && !old.is_server && new.is_alive()
}

/// Whether a node is only a copy of a host, as an import leaves it.
fn is_imported(copy: &Host, host: &Host) -> bool {
    !copy.has_agent
        && copy
            .services
            .keys()
            .all(|id| host.services.contains_key(id))
}

/// Whether the metadata of an instance can take the bridge's mark.
fn has_room(service: &Value) -> bool {
    service["Meta"]
        .as_object()
        .is_none_or(|meta| meta.len() < META_PAIRS_MAX)
}

fn is_proxy(service: &Value) -> bool {
    !service["Kind"].is_null()
}

/// Converts a host to its mirror, the copy that the other cluster gets: marked, outside the mesh,
/// and with checks that are not run there.
///
/// The mark is the metadata key `BRIDGE` with the `origin` of the host. On a check, it is the end
/// of the notes. A later round tells the bridge's rows from those of users and agents by it.
fn mirror(mut host: Host, origin: &str) -> Host {
    host.node["Meta"][BRIDGE] = json!(origin.to_lowercase());
    if !host.has_agent {
        host.node["Meta"][EXTERNAL] = json!("true");
    }

    // Proxies go, with their checks: each side has its own mesh.
    let services = host
        .services
        .into_iter()
        .filter(|(_, service)| !is_proxy(service));
    host.services = services
        .map(|(id, service)| (id, without(service, &["Connect", "Proxy"])))
        .collect();
    host.checks.retain(|_, check| {
        check["ServiceID"]
            .as_str()
            .is_none_or(|id| host.services.contains_key(id))
    });

    // Without its definition, a check only carries the result.
    for check in host.checks.values_mut() {
        *check = without(check.take(), &["Definition", "Type"]);
        // An instance with the maximum number of metadata pairs gets no mark, so its checks get
        // none either. Otherwise they would be removed as leftovers of the mirror once an agent
        // takes the node over, while the instance stays.
        if host
            .services
            .get(&text(check, "ServiceID"))
            .is_none_or(has_room)
        {
            check["Notes"] = json!(format!("{} {MIRRORED}", text(check, "Notes")).trim_start());
        }
    }
    for service in host
        .services
        .values_mut()
        .filter(|service| has_room(service))
    {
        service["Meta"][BRIDGE] = json!(origin.to_lowercase());
    }

    // A check of the bridge shows the agent's health, since a cluster reaps a node that has
    // `serfHealth` and is no member. `host` has `serfHealth` only while that fails.
    let check = match host.checks.remove(SERF_HEALTH) {
        Some(failed) => host_check(&host.name, "critical", &text(&failed, "Output")),
        None => host_check(&host.name, "passing", "The bridge updates this host"),
    };
    host.checks.insert(BRIDGE.to_owned(), check);
    host
}

/// A mirror without its marks.
pub(super) fn unmirrored(mut host: Host) -> Host {
    for row in host.services.values_mut().chain([&mut host.node]) {
        row["Meta"] = without(row["Meta"].take(), &[BRIDGE, EXTERNAL]);
    }
    host.checks.remove(BRIDGE);
    host.checks.remove(watchdog::STALE);
    for check in host.checks.values_mut() {
        check["Notes"] = json!(text(check, "Notes").trim_end_matches(MIRRORED).trim_end());
    }
    host
}

/// Removes each mirror, or replaces it with its `heir`.
pub(super) async fn remove_mirrors(
    remote: &Remote,
    heir: impl Fn(&str, &Host) -> Option<Host>,
) -> Result<(), Error> {
    let mut wanted = RegistryContents::default();
    let mut present = RegistryContents::default();
    let hosts = hosts::read(remote).await?;
    mask::lift(remote, &hosts, &StandIns::new()).await?;
    for (name, host) in &hosts {
        put_mirrored(host, &mut present);
        if let Some(heir) = heir(name, host).filter(|_| host.is_mirror()) {
            heir.put_into(&mut wanted);
        }
        for (kind, row) in &host.leftovers {
            remote
                .transact("removing a mirrored row", [removal(&host.name, *kind, row)])
                .await?;
        }
    }

    match Writer::new(remote, &present)
        .apply(&wanted.differences(&present))
        .await?
        .pop_first()
    {
        Some((row, reason)) => Err(Error::failed(format!("{row}: {reason}"))),
        None => Ok(()),
    }
}
