//! Which endpoints of a snapshot a balancer considers at all.
//!
//! In this order: the filter of the settings, the subset of this client, and panic mode, in which
//! critical endpoints join because too few healthy ones are left. Pure; called when a picker is built,
//! and by a call that can reach none of the candidates.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::endpoint_set::EndpointSet;
use super::role::Role;
use super::settings::BalancerSettings;
use super::subset::{Ordinal, ServerPlace, Subset};
use crate::endpoint::EndpointKey;
use crate::snapshot::{Member, Snapshot};

/// A position in the snapshot with its endpoint.
type Row<'a> = (u32, &'a Arc<Member>);

/// Returns the endpoints over which a balancer builds its pickers, with their weights.
///
/// Usually these are all healthy endpoints ([`EndpointSet::whole`]). Four steps can change that:
///
/// 1. The filter `settings.only` removes endpoints, also those that have lost that `role`.
/// 2. Subsetting keeps those that are assigned to the client with the ordinal `client`, unless none
///    of them is healthy. `subset` holds the assignment, and is updated to this snapshot.
/// 3. If too few of the rest are healthy, panic mode adds the critical ones, as in Envoy. With a
///    threshold of 50 % and two of five healthy, all five are returned.
/// 4. If none is healthy, those are added that are only busy or silent: no check has said no.
///
/// A *drained* endpoint, one with no weight even while it passes, takes no part in these steps.
/// Neither does a silent one whose process has ended.
pub(super) fn candidates(
    settings: &BalancerSettings,
    snapshot: &Arc<Snapshot>,
    role: &Role,
    subset: &mut Subset,
    client: Ordinal,
) -> EndpointSet {
    // Fast path, which visits no endpoint. `listed` includes drained endpoints, so it can rule
    // panic mode out but cannot prove it.
    let is_restricted = settings.only.is_some() || settings.subset.is_some();
    let eligible = snapshot.eligible_len() as usize;
    let listed = snapshot.order().len();
    let may_be_panic = is_below_panic_threshold(settings, eligible, listed);
    if !is_restricted && !may_be_panic && eligible > 0 {
        return EndpointSet::whole(Arc::clone(snapshot));
    }

    // Keep critical endpoints for now, so that a change of health does not change the subset.
    let mut rows: Vec<Row<'_>> = snapshot
        .order()
        .iter()
        .filter_map(|at| snapshot.member(*at as usize).map(|member| (*at, member)))
        .filter(|(_, member)| is_considered(settings, role, member))
        .collect();
    if let Some(size) = settings.subset {
        let places = rows.iter().map(|row| place_of(snapshot, row)).collect();
        *subset = subset.follow(places, size as usize);
        rows = narrow_to_subset(rows, snapshot, subset, client);
    }

    let healthy = rows.iter().filter(|(_, member)| is_healthy(member)).count();
    let is_panic = is_below_panic_threshold(settings, healthy, rows.len());
    if !is_restricted && !is_panic && healthy > 0 {
        return EndpointSet::whole(Arc::clone(snapshot));
    }

    // A critical endpoint has an effective weight of 0, so `part` leaves it out. Steps 3 and 4
    // give it its configured weight instead.
    let weighted = rows.into_iter().map(|(at, member)| {
        let is_last_resort = healthy == 0 && may_serve(member);
        let weight = match member.endpoint().weight_effective() {
            0 if is_panic || is_last_resort => member.endpoint().weight(),
            weight => weight,
        };
        (at, weight)
    });
    EndpointSet::part(Arc::clone(snapshot), weighted)
}

/// Returns a busy or silent endpoint that a call has not `tried`, if there are healthy ones and none
/// of them can be reached.
pub(super) fn last_resort(
    settings: &BalancerSettings,
    snapshot: &Snapshot,
    role: &Role,
    tried: &[EndpointKey],
) -> Option<Arc<Member>> {
    let eligible = snapshot.eligible_len() as usize;
    if eligible == 0 || eligible == snapshot.members().len() {
        return None;
    }

    let reachable = (snapshot.members().iter())
        .filter(|member| is_considered(settings, role, member) && !member.stats().is_unreachable());
    let mut left = Vec::new();
    for member in reachable {
        if is_healthy(member) {
            return None;
        }
        if may_serve(member) && !tried.contains(&member.stats().key()) {
            left.push(member);
        }
    }
    fastrand::choice(left).cloned()
}

/// Returns the rows in a client's subset, or all rows if none of those is healthy.
fn narrow_to_subset<'a>(
    rows: Vec<Row<'a>>,
    snapshot: &Snapshot,
    subset: &Subset,
    client: Ordinal,
) -> Vec<Row<'a>> {
    let chosen: BTreeSet<ServerPlace> = subset.chosen(client).collect();
    let in_subset: Vec<Row<'_>> = rows
        .iter()
        .filter(|row| chosen.contains(&place_of(snapshot, row)))
        .copied()
        .collect();

    if in_subset.iter().any(|(_, member)| is_healthy(member)) {
        in_subset
    } else {
        rows
    }
}

fn place_of(snapshot: &Snapshot, (at, member): &Row<'_>) -> ServerPlace {
    let (id, node) = member.endpoint().identity();
    ServerPlace::of(id, node, snapshot.slot(*at as usize))
}

fn is_below_panic_threshold(settings: &BalancerSettings, healthy: usize, total: usize) -> bool {
    let percent = u64::from(settings.panic_threshold.min(100));
    (healthy as u64) * 100 < total as u64 * percent
}

fn is_considered(settings: &BalancerSettings, role: &Role, member: &Member) -> bool {
    let filter = settings.only.as_ref();
    !is_drained(member)
        && filter.is_none_or(|filter| filter.meets(member.endpoint()))
        && !role.excludes(member.endpoint())
        && !member.has_ended()
}

/// Reports whether no check of a critical endpoint has said no.
fn may_serve(member: &Member) -> bool {
    member.endpoint().is_busy || member.endpoint().is_silent()
}

/// Reports whether an endpoint has no weight now, and would have none while passing.
fn is_drained(member: &Member) -> bool {
    member.endpoint().weight() == 0 && !is_healthy(member)
}

fn is_healthy(member: &Member) -> bool {
    member.endpoint().weight_effective() > 0
}
