//! Adds up the calls of a period by route, and the bad ones by endpoint and cause, in a bounded
//! number of rows. Pure.

use std::cmp::Reverse;
use std::collections::HashMap;

use callboard_proto::api::traffic::{
    BOUNDS_US, CallRoute, CallSample, Connections, FailureCount, RouteCalls,
};

use super::ended_call::EndedCall;
use super::route_tree::RouteTree;
use super::samples::Samples;
use crate::endpoint::failure::{Class, Failure};

/// The maximum number of routes in a period. Further ones share the empty route.
const ROUTE_ROWS_MAX: usize = 64;
/// With this many rows of causes, further ones lose their route. With twice as many, they lose
/// their endpoint.
const CAUSE_ROWS_MAX: usize = 192;

#[derive(Debug, Default)]
pub(super) struct Tally {
    tree: RouteTree,
    /// The texts of the routes are set when the rows are taken.
    routes: Vec<(CallRoute, RouteCalls)>,
    causes: Vec<CauseRow>,
    samples: Samples,
    all: RouteCalls,
    refused: u64,
    good: GoodTimes,
    marked: u64,
    unmarked: u64,
}

/// The calls to one endpoint and route that were no plain success, for one cause.
#[derive(Debug)]
struct CauseRow {
    endpoint: Option<u32>,
    cause: Failure,
    route: CallRoute,
    failed: u64,
    bad: u64,
}

/// The times of the calls that succeeded.
#[derive(Debug, Default)]
struct GoodTimes {
    calls: u64,
    sum_us: u64,
    sum_of_logarithms: f64,
}

/// The calls of a period, in the terms of a summary. Endpoints are the numbers of their keys.
#[derive(Debug, Default)]
pub(crate) struct Period {
    pub(crate) routes: Vec<RouteCalls>,
    pub(crate) failures: Vec<FailureCount>,
    pub(crate) bad_calls: HashMap<u32, Vec<FailureCount>>,
    pub(crate) samples: Vec<(Option<u32>, CallSample)>,
    pub(crate) connections: Option<Connections>,
    /// The requests that told their servers that the caller reports them, and the others.
    pub(crate) marked: u64,
    pub(crate) unmarked: u64,

    // The rest is for servers, which have no statistics of endpoints.
    pub(crate) begun: u64,
    pub(crate) ended: RouteCalls,
    /// The errors that an intention or a limit caused.
    pub(crate) refused: u64,
    pub(crate) mean_us: Option<u32>,
    pub(crate) geometric_mean_us: Option<u32>,
}

impl Tally {
    /// Counts a call by its route and its cause, and offers it as a sample.
    pub(super) fn add(&mut self, mut call: EndedCall) {
        if !call.record.route.is_empty() {
            let is_found = call.failure.and_then(Failure::class) != Some(Class::NotFound);
            call.record.route = self.tree.learn(&call.record.route, is_found);
            // Joining rows makes room, and is worth its cost only when the table is full.
            if self.routes.len() >= ROUTE_ROWS_MAX && self.tree.take_change() {
                self.revise();
            }

            count(self.route_row(call.record.route), &call);
            self.marked += u64::from(call.record.is_marked);
            self.unmarked += u64::from(!call.record.is_marked);
        }

        count(&mut self.all, &call);
        match call.cause() {
            Some(cause) => self.refused += u64::from(cause.class().is_none()),
            None if call.record.status.is_some() => self.good.add(call.record.took_us),
            None => {}
        }

        if let Some(cause) = call.failure.filter(|_| call.is_failed || call.is_bad()) {
            self.add_cause(CauseRow {
                endpoint: call.endpoint,
                cause,
                route: call.record.route,
                failed: call.is_failed.into(),
                bad: call.is_bad().into(),
            });
        }
        self.samples.add(&call);
    }

    /// Ends the period. What was learned about routes stays.
    pub(super) fn take(&mut self, now_ms: u64) -> Period {
        self.revise();
        let good = std::mem::take(&mut self.good);
        let mut period = Period {
            marked: std::mem::take(&mut self.marked),
            unmarked: std::mem::take(&mut self.unmarked),
            ended: std::mem::take(&mut self.all),
            refused: std::mem::take(&mut self.refused),
            mean_us: good.mean_us(),
            geometric_mean_us: good.geometric_mean_us(),
            ..Period::default()
        };

        for (route, mut row) in self.routes.drain(..) {
            row.route = route.to_string();
            period.routes.push(row);
        }

        // Only the first rows of a table keep their route.
        self.causes
            .sort_by_key(|row| Reverse((row.failed, row.bad)));
        for row in self.causes.drain(..) {
            let with =
                |calls| FailureCount::new(row.cause.to_string(), row.route.to_string(), calls);
            if row.failed > 0 {
                with(row.failed).add_to(&mut period.failures);
            }
            if let Some(endpoint) = row.endpoint.filter(|_| row.bad > 0) {
                with(row.bad).add_to(period.bad_calls.entry(endpoint).or_default());
            }
        }

        // A sample may be older than the discovery that a part of its route is a value.
        for call in self.samples.take() {
            let route = self.tree.revise(&call.record.route);
            period
                .samples
                .push((call.endpoint, sample(&call, route, now_ms)));
        }
        period
    }

    /// Joins the rows whose routes have turned out to differ only in values.
    fn revise(&mut self) {
        let rows = Vec::with_capacity(self.routes.capacity());
        for (route, row) in std::mem::replace(&mut self.routes, rows) {
            let route = self.tree.revise(&route);
            self.route_row(route).add(&row);
        }

        let rows = Vec::with_capacity(self.causes.capacity());
        for mut row in std::mem::replace(&mut self.causes, rows) {
            row.route = self.tree.revise(&row.route);
            self.add_cause(row);
        }
    }

    /// Finds or adds the row of a route. In a full table, a new route gets the row without one.
    fn route_row(&mut self, mut route: CallRoute) -> &mut RouteCalls {
        let mut position = self.routes.iter().position(|(known, _)| *known == route);
        if position.is_none() && self.routes.len() >= ROUTE_ROWS_MAX {
            route = CallRoute::default();
            position = self.routes.iter().position(|(known, _)| known.is_empty());
        }

        let position = position.unwrap_or_else(|| {
            self.routes.push((route, RouteCalls::default()));
            self.routes.len() - 1
        });
        &mut self.routes[position].1
    }

    /// Adds to the row of a cause. As the table fills, new rows lose details but no calls.
    fn add_cause(&mut self, mut new: CauseRow) {
        let mut position = self.cause_position(&new);
        if position.is_none() && self.causes.len() >= CAUSE_ROWS_MAX {
            new.route = CallRoute::default();
            position = self.cause_position(&new);
        }
        if position.is_none() && self.causes.len() >= 2 * CAUSE_ROWS_MAX {
            new.endpoint = None;
            position = self.cause_position(&new);
        }

        match position {
            Some(position) => {
                self.causes[position].failed += new.failed;
                self.causes[position].bad += new.bad;
            }
            None => self.causes.push(new),
        }
    }

    fn cause_position(&self, wanted: &CauseRow) -> Option<usize> {
        self.causes.iter().position(|row| {
            row.endpoint == wanted.endpoint
                && row.cause == wanted.cause
                && row.route == wanted.route
        })
    }
}

impl GoodTimes {
    fn add(&mut self, took_us: u32) {
        self.calls += 1;
        self.sum_us += u64::from(took_us);
        self.sum_of_logarithms += f64::from((took_us.max(1) as f32).log2());
    }

    fn mean_us(&self) -> Option<u32> {
        self.sum_us.checked_div(self.calls).map(|mean| mean as u32)
    }

    fn geometric_mean_us(&self) -> Option<u32> {
        (self.calls > 0).then(|| (self.sum_of_logarithms / self.calls as f64).exp2().round() as u32)
    }
}

/// Adds a call to a row. Of one that was logged before, only the failure is new.
fn count(row: &mut RouteCalls, call: &EndedCall) {
    match call.cause() {
        Some(cause) if cause.is_unanswered() => row.unanswered += 1,
        Some(_) => row.errors += 1,
        None => {}
    }
    if call.record.is_logged {
        return;
    }

    row.calls += 1;
    if call.record.status.is_some() {
        let took_us = u64::from(call.record.took_us);
        row.durations[BOUNDS_US.partition_point(|bound| *bound < took_us)] += 1;
    }
}

fn sample(call: &EndedCall, route: CallRoute, now_ms: u64) -> CallSample {
    let trace_id = u128::from_be_bytes(call.record.trace_id);

    let mut sample = CallSample::default();
    sample.age_ms = u32::try_from(now_ms.saturating_sub(call.ended_ms)).unwrap_or(u32::MAX);
    sample.route = route.to_string();
    sample.status = call.record.status;
    sample.cause = call.cause().map(|cause| cause.to_string());
    sample.duration_us = call.record.took_us.into();
    sample.trace_id = (trace_id != 0).then(|| format!("{trace_id:032x}"));
    sample
}
