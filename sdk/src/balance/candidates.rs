//! Which endpoints of a snapshot a balancer considers at all.
//!
//! In this order: the filter of the settings, the subset of this client, and panic mode, in which
//! critical endpoints join because too few healthy ones are left. Pure; called by `localities` when
//! a picker is built.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::endpoint_set::EndpointSet;
use super::settings::BalancerSettings;
use super::subset::{Ordinal, ServerPlace, Subset};
use crate::catalog::{Member, Snapshot};

/// A position in the snapshot with its endpoint.
type Row<'a> = (u32, &'a Arc<Member>);

/// Returns the endpoints that the settings allow, with their effective weights. `subset` follows
/// the known servers.
pub(super) fn candidates(
    settings: &BalancerSettings,
    snapshot: &Arc<Snapshot>,
    subset: &mut Subset,
    client: Ordinal,
) -> EndpointSet {
    let is_panic = |healthy: usize, known: usize| {
        (healthy as u64) * 100 < known as u64 * u64::from(settings.panic_threshold.min(100))
    };
    let is_restricted = settings.only.is_some() || settings.subset.is_some();
    // `order` counts drained endpoints too, so this estimate errs only by falling through to the
    // exact count below.
    if !is_restricted && !is_panic(snapshot.eligible_len() as usize, snapshot.order().len()) {
        return EndpointSet::whole(Arc::clone(snapshot));
    }
    let mut known: Vec<Row<'_>> = snapshot
        .order()
        .iter()
        .filter_map(|at| snapshot.member(*at as usize).map(|member| (*at, member)))
        .filter(|(_, member)| member.endpoint().weight() > 0 || is_healthy(member))
        .filter(|(_, member)| {
            settings
                .only
                .as_ref()
                .is_none_or(|filter| filter.meets(member.endpoint()))
        })
        .collect();
    if let Some(size) = settings.subset {
        let place = |(at, member): &Row<'_>| {
            let (id, node) = member.endpoint().identity();
            ServerPlace::of(id, node, snapshot.slot(*at as usize))
        };
        *subset = subset.follow(known.iter().map(place).collect(), size as usize);
        let chosen: BTreeSet<ServerPlace> = subset.chosen(client).collect();
        let own: Vec<Row<'_>> = known
            .iter()
            .filter(|row| chosen.contains(&place(row)))
            .copied()
            .collect();
        // A subset without a healthy endpoint is of no use.
        if own.iter().any(|(_, member)| is_healthy(member)) {
            known = own;
        }
    }
    let panic = is_panic(
        known
            .iter()
            .filter(|(_, member)| is_healthy(member))
            .count(),
        known.len(),
    );
    if !is_restricted && !panic {
        return EndpointSet::whole(Arc::clone(snapshot));
    }
    let weight = |member: &Member| match member.endpoint().weight_effective() {
        0 if panic => member.endpoint().weight(),
        weight => weight,
    };
    EndpointSet::part(
        Arc::clone(snapshot),
        known.into_iter().map(|(at, member)| (at, weight(member))),
    )
}

fn is_healthy(member: &Member) -> bool {
    member.endpoint().weight_effective() > 0
}
