//! The endpoints of one service at one index: a value that never changes once it is built.
//!
//! An endpoint keeps its position, a small number, as long as it is known; arrays by position hold
//! what policies read. They are cut into chunks that successors share, so that one changed row
//! costs one chunk and a few copied arrays of numbers, however many endpoints there are. Statistics
//! are passed on to the next snapshot. A snapshot decides which endpoints are eligible according to
//! the registry (health and weight); ejections are checked at the pick. Built off the request path;
//! read by `balance`.

use std::cmp::Ordering;
use std::sync::Arc;

use super::chunk::{Chunks, Member};
use super::columns::Columns;
use super::members::Members;
use crate::endpoint::{
    Clock, Ejection, EjectionState, Endpoint, EndpointLoad, EndpointStats, LoadTable, ProbePool,
};

/// The number of vacant positions that is always tolerated; above it, a set that has shrunk to half
/// is renumbered.
const VACANT_MIN: usize = 64;

/// Holds the endpoints of one service at one index.
#[derive(Debug)]
pub struct Snapshot {
    service: Arc<str>,
    index: u64,
    generation: u64,
    chunks: Chunks,
    /// Positions in the order of identities.
    order: Arc<[u32]>,
    /// Vacant positions, the lowest last: it is reused first.
    vacant: Arc<[u32]>,
    columns: Columns,
    /// Positions of the eligible endpoints, in order. Empty when that is every position, so that
    /// the usual case costs no memory read.
    eligible: Box<[u32]>,
    eligible_len: u32,
    ejections: Arc<EjectionState>,
    loads: LoadTable,
    probe_pool: Arc<ProbePool>,
}

/// A row that is new or has changed.
struct Upsert {
    row: Endpoint,
    /// The position of the endpoint with the same identity in the previous snapshot.
    replaces: Option<u32>,
}

/// Which endpoint is at which position in a new snapshot. The fields are those of [`Snapshot`].
struct Layout {
    chunks: Chunks,
    columns: Columns,
    order: Arc<[u32]>,
    vacant: Vec<u32>,
}

impl Snapshot {
    /// Builds the snapshot before the first response: no endpoint, index 0, default ejection,
    /// process clock.
    #[must_use]
    pub fn empty(service: &str) -> Self {
        Self::empty_with(service, Ejection::default(), Clock::process())
    }

    /// Builds the snapshot before the first response, with settings that all successors keep.
    #[must_use]
    pub fn empty_with(service: &str, ejection: Ejection, clock: Clock) -> Self {
        Self::empty_of(service, EjectionState::new(ejection, clock))
    }

    /// Builds the first snapshot of the addresses of one of this service's host names.
    pub(crate) fn empty_for_addresses(&self) -> Self {
        Self::empty_of(&self.service, self.ejections.for_addresses())
    }

    fn empty_of(service: &str, ejections: EjectionState) -> Self {
        let ejections = Arc::new(ejections);
        Self {
            service: service.into(),
            index: 0,
            generation: 0,
            chunks: Chunks::default(),
            order: Arc::default(),
            vacant: Arc::default(),
            columns: Columns::default(),
            eligible: Box::default(),
            eligible_len: 0,
            loads: LoadTable::new(&ejections),
            ejections,
            probe_pool: Arc::default(),
        }
    }

    /// Builds the successor from all rows of a response. An endpoint with the same id, node and
    /// address keeps its statistics; one with another address starts with new ones. Of two rows
    /// with one identity the later one counts.
    #[must_use]
    pub fn next(&self, rows: impl IntoIterator<Item = Endpoint>, index: u64) -> Self {
        let mut upserts = Vec::new();
        let mut removed = Vec::new();

        // Both sides are sorted by identity, so one pass over both finds all differences.
        let mut old = self.order.iter().copied().peekable();
        for row in sorted_without_duplicates(rows) {
            while let Some(at) = old.next_if(|at| self.compare(*at, row.identity()).is_lt()) {
                removed.push(at);
            }

            // An unchanged row is left alone, so that its chunk stays shared.
            let replaces = old.next_if(|at| self.compare(*at, row.identity()).is_eq());
            let before = replaces.and_then(|at| self.member(at as usize));
            let is_unchanged = before.is_some_and(|member| *member.endpoint() == row);
            if !is_unchanged {
                upserts.push(Upsert { row, replaces });
            }
        }
        removed.extend(old);

        self.apply(upserts, &removed, index)
    }

    /// Builds the successor from a change: rows that are new or differ, and the identities (id and
    /// node) of endpoints that left. Costs little compared with [`Self::next`]: one chunk per
    /// changed row, and copies of arrays of numbers.
    #[must_use]
    pub fn changed(
        &self,
        put: impl IntoIterator<Item = Endpoint>,
        gone: &[(&str, &str)],
        index: u64,
    ) -> Self {
        let upserts: Vec<Upsert> = sorted_without_duplicates(put)
            .into_iter()
            .map(|row| Upsert {
                replaces: self.position(row.identity()),
                row,
            })
            .collect();

        let mut removed: Vec<u32> = gone
            .iter()
            .filter_map(|identity| self.position(*identity))
            .collect();
        removed.sort_unstable();
        removed.dedup();
        // An endpoint that is both put and removed stays.
        removed.retain(|at| upserts.iter().all(|upsert| upsert.replaces != Some(*at)));

        self.apply(upserts, &removed, index)
    }

    /// Builds the next snapshot from a delta: the new or changed endpoints `upserts`, and the
    /// positions `removed`. `upserts` must be sorted by identity (ID and node), without duplicates.
    /// `index` is the registry's index.
    ///
    /// A position is an endpoint's index in the snapshot's arrays. It stays the same from snapshot
    /// to snapshot, unless so many are vacant that the arrays are compacted.
    fn apply(&self, upserts: Vec<Upsert>, removed: &[u32], index: u64) -> Self {
        // `chunks` holds the endpoints, and `columns` the numbers that picks read, such as weights.
        // Both are copy-on-write, so what does not change stays shared with this snapshot.
        let mut chunks = self.chunks.clone();
        let mut loads = self.loads.clone();
        let mut columns = self.columns.draft();
        let mut vacant = self.vacant.to_vec();

        for at in removed {
            chunks.set(*at as usize, None);
            columns.clear(*at as usize);
        }

        let mut added = Vec::new();
        for Upsert { row, replaces } in upserts {
            // A new endpoint fills a vacant position before the arrays grow.
            let at = match replaces {
                Some(at) => at,
                None => vacant.pop().unwrap_or(columns.len() as u32),
            };
            assert!(at < u32::MAX, "endpoints are numbered by 32 bits");

            let member = self.new_member(row, replaces, &mut loads);
            columns.set(at as usize, &member);
            if replaces.is_none() {
                added.push((at, Arc::clone(&member)));
            }
            chunks.set(at as usize, Some(member));
        }

        // The positions of removed endpoints become free only now, because `reorder` needs each
        // position to name one endpoint: a removed one or an added one.
        vacant.extend(removed);
        // Descending, so that `pop` reuses the lowest position first.
        vacant.sort_unstable_by(|a, b| b.cmp(a));

        let order = self.reorder(&added, removed);
        let is_mostly_vacant = vacant.len() > VACANT_MIN && vacant.len() * 2 > columns.len();
        let layout = if is_mostly_vacant {
            Layout::renumbered(&chunks, &order)
        } else {
            Layout {
                chunks,
                columns: columns.finish(),
                order,
                vacant,
            }
        };
        self.successor(index, layout, loads)
    }

    /// Assembles the next snapshot from its `layout`, which says which endpoint is at which
    /// position. The ejection state and the probe results belong to the service, so both snapshots
    /// share them.
    fn successor(&self, index: u64, layout: Layout, loads: LoadTable) -> Self {
        let Layout {
            chunks,
            columns,
            order,
            vacant,
        } = layout;

        // List the positions that may be picked, those with a weight. If that is all of them, the
        // list stays empty, which `eligible_at` takes to mean every position.
        let weights = columns.weights();
        let eligible_len = weights.iter().filter(|weight| **weight > 0).count();
        let eligible = if eligible_len == weights.len() {
            Box::default()
        } else {
            (0u32..)
                .zip(weights)
                .filter(|(_, weight)| **weight > 0)
                .map(|(at, _)| at)
                .collect()
        };
        // Only a share of the eligible endpoints may be ejected for failed calls, so update their
        // number in the shared state.
        self.ejections.set_eligible(eligible_len as u32);

        Self {
            service: Arc::clone(&self.service),
            index,
            generation: self.generation + 1,
            chunks,
            order,
            vacant: vacant.into(),
            columns,
            eligible,
            eligible_len: eligible_len as u32,
            ejections: Arc::clone(&self.ejections),
            loads,
            probe_pool: Arc::clone(&self.probe_pool),
        }
    }

    /// Returns the member for a new or changed row. It inherits the statistics of the endpoint that
    /// it replaces, unless the address differs.
    fn new_member(
        &self,
        row: Endpoint,
        replaces: Option<u32>,
        loads: &mut LoadTable,
    ) -> Arc<Member> {
        let stats = match replaces.and_then(|at| self.member(at as usize)) {
            Some(before) if before.endpoint().authority() == row.authority() => {
                Arc::clone(before.stats())
            }
            _ => Arc::new(EndpointStats::new(loads)),
        };
        stats.set_suspect(row.is_suspect);
        stats.liveness.follow(&row, stats.clock());
        Member::new(row, stats)
    }

    /// Returns the successor's positions in the order of identities. `added` must be in that order.
    fn reorder(&self, added: &[(u32, Arc<Member>)], removed: &[u32]) -> Arc<[u32]> {
        if added.is_empty() && removed.is_empty() {
            return Arc::clone(&self.order);
        }

        // A binary search for each new endpoint visits far fewer old ones than a merge would.
        let mut order = Vec::with_capacity(self.order.len() + added.len());
        let mut rest = &*self.order;
        for (at, member) in added {
            let identity = member.endpoint().identity();
            let cut = rest.partition_point(|old| self.compare(*old, identity).is_lt());
            order.extend_from_slice(&rest[..cut]);
            order.push(*at);
            rest = &rest[cut..];
        }
        order.extend_from_slice(rest);

        if !removed.is_empty() {
            let mut is_removed = vec![false; self.columns.weights().len()];
            for at in removed {
                is_removed[*at as usize] = true;
            }
            // The position of a new endpoint may lie past the end.
            order.retain(|at| is_removed.get(*at as usize) != Some(&true));
        }
        order.into()
    }

    /// Compares the identity of the endpoint at a position with another identity.
    fn compare(&self, position: u32, identity: (&str, &str)) -> Ordering {
        self.member(position as usize)
            .map_or(("", ""), |member| member.endpoint().identity())
            .cmp(&identity)
    }

    fn position(&self, identity: (&str, &str)) -> Option<u32> {
        let rank = self
            .order
            .binary_search_by(|at| self.compare(*at, identity))
            .ok()?;
        self.order.get(rank).copied()
    }

    /// Returns the name of the service.
    #[must_use]
    pub fn service(&self) -> &Arc<str> {
        &self.service
    }

    /// Returns the registry's index of the response, which may go back when the registry lost its
    /// data.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the number of this snapshot in this process's succession of snapshots; it only
    /// grows.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns every endpoint, sorted by id and node, the critical and drained ones included.
    #[must_use]
    pub fn members(&self) -> Members<'_> {
        Members {
            order: &self.order,
            chunks: &self.chunks,
        }
    }

    /// Returns the endpoint at a position, if there is one.
    #[inline]
    #[must_use]
    pub fn member(&self, position: usize) -> Option<&Arc<Member>> {
        self.chunks.get(position)
    }

    /// Finds an endpoint by its identity.
    #[must_use]
    pub fn find(&self, id: &str, node: &str) -> Option<&Arc<Member>> {
        self.position((id, node))
            .and_then(|position| self.member(position as usize))
    }

    /// Returns the statistics of the endpoint at `position`, if there is one.
    #[must_use]
    pub fn stats(&self, position: usize) -> Option<&EndpointStats> {
        self.member(position).map(|member| &**member.stats())
    }

    /// Returns the load of the endpoint at `position`, if there is one.
    #[inline]
    #[must_use]
    pub fn load(&self, position: usize) -> Option<&EndpointLoad> {
        self.loads.get(self.columns.cell(position)?)
    }

    /// Returns the effective weight at each position: 0 for critical and drained endpoints, and at
    /// vacant positions.
    #[inline]
    #[must_use]
    pub fn weights(&self) -> &[u32] {
        self.columns.weights()
    }

    /// Returns the slot that the registry assigned to the endpoint at `position`, if any.
    #[inline]
    #[must_use]
    pub fn slot(&self, position: usize) -> Option<u32> {
        self.columns.slot(position)
    }

    /// Returns the positions in the order of identities, which is the same for all clients.
    #[must_use]
    pub fn order(&self) -> &[u32] {
        &self.order
    }

    /// Returns the number of endpoints that may be called according to the registry.
    #[inline]
    #[must_use]
    pub fn eligible_len(&self) -> u32 {
        self.eligible_len
    }

    /// Returns the position of the `nth` eligible endpoint; `nth` must be below
    /// [`Self::eligible_len`].
    #[inline]
    #[must_use]
    pub fn eligible_at(&self, nth: u32) -> usize {
        match self.eligible.get(nth as usize) {
            Some(position) => *position as usize,
            None => nth as usize,
        }
    }

    /// Returns the eligible endpoints with their positions, in the order of positions.
    pub fn eligible(&self) -> impl Iterator<Item = (u32, &Arc<Member>)> {
        (0..self.eligible_len).filter_map(|nth| {
            let position = self.eligible_at(nth);
            self.member(position)
                .map(|member| (position as u32, member))
        })
    }

    /// Counts the eligible endpoints that are ejected at this moment. Visits all of them.
    #[must_use]
    pub fn ejected_len(&self) -> usize {
        if !self.ejections.any() {
            return 0;
        }
        let now_ms = self.ejections.clock().coarse();
        self.eligible()
            .filter(|(_, member)| member.stats().is_ejected(now_ms))
            .count()
    }

    /// Returns the UDP port for probes by position, 0 for none; empty when no endpoint has one.
    #[inline]
    #[must_use]
    pub(crate) fn probe_ports(&self) -> &[u16] {
        self.columns.ports()
    }

    /// Returns the position of an endpoint, if it is here.
    #[must_use]
    pub fn position_of(&self, endpoint: &Endpoint) -> Option<usize> {
        self.position(endpoint.identity())
            .map(|position| position as usize)
    }

    /// Returns the probe results of the service; passed on from snapshot to snapshot.
    #[inline]
    #[must_use]
    pub(crate) fn probe_pool(&self) -> &Arc<ProbePool> {
        &self.probe_pool
    }

    /// Returns the ejection state of the service; passed on from snapshot to snapshot.
    #[inline]
    #[must_use]
    pub(crate) fn ejections(&self) -> &Arc<EjectionState> {
        &self.ejections
    }
}

impl Layout {
    /// Moves the endpoints to the positions 0, 1, … in the given order, so that none is vacant.
    fn renumbered(sparse: &Chunks, order: &[u32]) -> Self {
        let mut chunks = Chunks::default();
        let empty = Columns::default();
        let mut columns = empty.draft();

        let members = order.iter().filter_map(|at| sparse.get(*at as usize));
        for (at, member) in members.enumerate() {
            chunks.set(at, Some(Arc::clone(member)));
            columns.set(at, member);
        }

        Self {
            chunks,
            order: (0..columns.len() as u32).collect(),
            columns: columns.finish(),
            vacant: Vec::new(),
        }
    }
}

/// Sorts rows by identity. Of two rows with one identity, the later one is kept.
fn sorted_without_duplicates(rows: impl IntoIterator<Item = Endpoint>) -> Vec<Endpoint> {
    let mut rows: Vec<Endpoint> = rows.into_iter().collect();
    // Stable, so that the later row of an identity stays the later one.
    rows.sort_by(|a, b| a.identity().cmp(&b.identity()));

    // `dedup_by` keeps the first of two rows, so the later row is moved there.
    rows.dedup_by(|later, first| {
        let is_duplicate = later.identity() == first.identity();
        if is_duplicate {
            std::mem::swap(later, first);
        }
        is_duplicate
    });
    rows
}

#[cfg(test)]
#[path = "service_snapshot_tests.rs"]
mod tests;
