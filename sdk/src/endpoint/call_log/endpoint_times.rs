//! The times of calls by endpoint and route, by which a release compares its versions.
//!
//! They cost each call an allocation and a lock, so a log keeps them only during a release.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use callboard_proto::api::traffic::{CallRoute, OVERDUE_MS, ROUTES_MAX, RouteTimes};

use super::route_row::GoodTimes;
use super::route_tree::RouteTree;

#[derive(Debug, Default)]
pub(super) struct EndpointTimes {
    rows: HashMap<u32, Vec<Row>>,
    pending: Vec<Weak<PendingCall>>,
}

#[derive(Debug, Default)]
struct Row {
    route: CallRoute,
    successes: GoodTimes,
    overdue: u64,
}

/// A call without a response. Its owner drops it when it stops waiting.
#[derive(Debug)]
pub(crate) struct PendingCall {
    pub(super) endpoint: u32,
    pub(super) route: CallRoute,
    pub(super) begun_ms: u64,
}

impl EndpointTimes {
    pub(super) fn begin(&mut self, call: &Arc<PendingCall>) {
        if self.pending.len() == self.pending.capacity() {
            self.pending.retain(|call| call.strong_count() > 0);
            // Otherwise a list that stays nearly full would be searched for each call.
            self.pending.reserve(self.pending.len());
        }
        self.pending.push(Arc::downgrade(call));
    }

    pub(super) fn succeeded(&mut self, endpoint: u32, route: CallRoute, took_us: u32) {
        self.row(endpoint, route).successes.add(took_us);
    }

    /// Ends the period, and returns the rows of each endpoint, the most telling first.
    pub(super) fn take(&mut self, tree: &RouteTree, now_ms: u64) -> HashMap<u32, Vec<RouteTimes>> {
        let ended = std::mem::take(self);
        for call in ended.pending.iter().filter_map(Weak::upgrade) {
            if now_ms < call.begun_ms + u64::from(OVERDUE_MS) {
                self.begin(&call);
            } else {
                self.row(call.endpoint, tree.publish(&call.route)).overdue += 1;
            }
        }

        for (endpoint, rows) in ended.rows {
            for row in rows {
                let published = self.row(endpoint, tree.publish(&row.route));
                published.successes.merge(&row.successes);
            }
        }

        let mut by_endpoint = HashMap::new();
        for (endpoint, rows) in std::mem::take(&mut self.rows) {
            let mut rows: Vec<_> = rows.iter().map(Row::finish).collect();
            rows.sort_by_key(|row| Reverse((row.overdue, row.successes)));
            by_endpoint.insert(endpoint, rows);
        }
        by_endpoint
    }

    /// Finds or adds a row. At a full endpoint, a new route gets the row without one.
    fn row(&mut self, endpoint: u32, mut route: CallRoute) -> &mut Row {
        let rows = self.rows.entry(endpoint).or_default();
        if rows.len() >= ROUTES_MAX && rows.iter().all(|row| row.route != route) {
            route = CallRoute::default();
        }

        let known = rows.iter().position(|row| row.route == route);
        let position = known.unwrap_or_else(|| {
            rows.push(Row {
                route,
                ..Row::default()
            });
            rows.len() - 1
        });
        &mut rows[position]
    }
}

impl Row {
    fn finish(&self) -> RouteTimes {
        let mut row = RouteTimes::default();
        row.route = self.route.to_string();
        row.successes = self.successes.calls;
        row.typical_us = self.successes.geometric_mean_us();
        row.latencies = self.successes.buckets.filled();
        row.overdue = self.overdue;
        row
    }
}
