//! Adds up the calls of a period by route, and the bad ones by endpoint and cause, in a bounded
//! number of rows. Pure.

use std::cmp::Reverse;
use std::collections::HashMap;

use callboard_proto::api::traffic::{
    CallRoute, CallSample, Connections, FailureCount, RouteCalls, RouteTimes,
};

use super::ended_call::EndedCall;
use super::endpoint_times::EndpointTimes;
use super::route_row::RouteRow;
use super::route_tree::RouteTree;
use super::samples::Samples;
use super::usual_routes::UsualRoutes;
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
    routes: Vec<(CallRoute, RouteRow)>,
    causes: Vec<CauseRow>,
    samples: Samples,
    all: RouteRow,
    usual: UsualRoutes,
    /// Present during a release of the service.
    pub(super) times: Option<EndpointTimes>,
    abandoned: HashMap<u32, u64>,
    refused: u64,
    retries: u64,
    without_endpoint: u64,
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
    retried: u64,
    bad: u64,
}

/// The calls of a period, in the terms of a summary. Endpoints are the numbers of their keys.
#[derive(Debug, Default)]
pub(crate) struct Period {
    pub(crate) routes: Vec<RouteCalls>,
    pub(crate) failures: Vec<FailureCount>,
    pub(crate) retried: Vec<FailureCount>,
    pub(crate) bad_calls: HashMap<u32, Vec<FailureCount>>,
    pub(crate) times: HashMap<u32, Vec<RouteTimes>>,
    pub(crate) samples: Vec<(Option<u32>, CallSample)>,
    pub(crate) connections: Option<Connections>,
    /// By endpoint, the calls that were cancelled within their usual time. No other field has them.
    pub(crate) abandoned: HashMap<u32, u64>,
    /// The requests that told their servers that the caller reports them, and the others.
    pub(crate) marked: u64,
    pub(crate) unmarked: u64,
    /// All calls that have ended over HTTP, and the others that have failed.
    pub(crate) ended: RouteCalls,
    /// The attempts that another has followed, and the calls that found no endpoint. By these the
    /// calls differ from the attempts that endpoints count.
    pub(crate) retries: u64,
    pub(crate) without_endpoint: u64,

    // The rest is for servers, which have no statistics of endpoints.
    pub(crate) begun: u64,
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
                self.rename(RouteTree::revise);
            }

            self.marked += u64::from(call.record.is_marked);
            self.unmarked += u64::from(!call.record.is_marked);
            if self.is_abandoned(&call) {
                *self
                    .abandoned
                    .entry(call.endpoint.unwrap_or_default())
                    .or_default() += 1;
                return;
            }
        }

        let is_retried = call.record.is_retried;
        if is_retried {
            self.retries += 1;
        } else {
            self.count(&call);
        }

        if let Some(cause) = call.failure.filter(|_| call.is_failed || call.is_bad()) {
            self.add_cause(CauseRow {
                endpoint: call.endpoint,
                cause,
                route: call.record.route,
                failed: (call.is_failed && !is_retried).into(),
                retried: (call.is_failed && is_retried).into(),
                bad: call.is_bad().into(),
            });
        }
        self.samples.add(&call);
    }

    /// Counts the result that a caller has seen.
    fn count(&mut self, call: &EndedCall) {
        self.all.count(call);
        self.without_endpoint += u64::from(call.endpoint.is_none());
        if let Some(cause) = call.cause() {
            self.refused += u64::from(cause.class().is_none());
        }

        let record = &call.record;
        if record.route.is_empty() {
            return;
        }
        self.route_row(record.route).count(call);
        if call.is_failed || record.status.is_none() {
            return;
        }

        self.usual
            .responded(record.route, record.took_us, call.ended_ms);
        if let (Some(times), Some(endpoint), None) = (&mut self.times, call.endpoint, call.failure)
        {
            times.succeeded(endpoint, record.route, record.took_us);
        }
    }

    fn is_abandoned(&self, call: &EndedCall) -> bool {
        let record = &call.record;
        call.cause() == Some(Failure::Cancelled)
            && !record.is_logged
            && self
                .usual
                .is_usual_wait(record.route, record.took_us, call.ended_ms)
    }

    /// Ends the period. What was learned about routes stays.
    pub(super) fn take(&mut self, now_ms: u64) -> Period {
        // What is usual is learned under the real names, also of those that may not leave yet.
        for (route, row) in &self.routes {
            self.usual.add(*route, &row.finish());
        }
        self.rename(RouteTree::publish);
        let all = std::mem::take(&mut self.all);
        let mut period = Period {
            marked: std::mem::take(&mut self.marked),
            unmarked: std::mem::take(&mut self.unmarked),
            abandoned: std::mem::take(&mut self.abandoned),
            refused: std::mem::take(&mut self.refused),
            retries: std::mem::take(&mut self.retries),
            without_endpoint: std::mem::take(&mut self.without_endpoint),
            mean_us: all.good.mean_us(),
            geometric_mean_us: all.good.geometric_mean_us(),
            ended: all.finish(),
            ..Period::default()
        };

        if let Some(times) = &mut self.times {
            period.times = times.take(&self.tree, now_ms);
        }

        for (route, row) in self.routes.drain(..) {
            let mut row = row.finish();
            row.route = route.to_string();
            row.usual = self.usual.told(route);
            period.routes.push(row);
        }
        self.usual.end_period(now_ms);

        // Only the first rows of a table keep their route.
        self.causes
            .sort_by_key(|row| Reverse((row.failed, row.bad)));
        for row in self.causes.drain(..) {
            let with =
                |calls| FailureCount::new(row.cause.to_string(), row.route.to_string(), calls);
            if row.failed > 0 {
                with(row.failed).add_to(&mut period.failures);
            }
            if row.retried > 0 {
                with(row.retried).add_to(&mut period.retried);
            }
            if let Some(endpoint) = row.endpoint.filter(|_| row.bad > 0) {
                with(row.bad).add_to(period.bad_calls.entry(endpoint).or_default());
            }
        }

        // A sample may be older than the discovery that a part of its route is a value.
        for call in self.samples.take() {
            let route = self.tree.publish(&call.record.route);
            period
                .samples
                .push((call.endpoint, sample(&call, route, now_ms)));
        }
        period
    }

    /// Replaces further segments by `*`, and joins the rows whose routes become equal.
    fn rename(&mut self, renamed: fn(&RouteTree, &CallRoute) -> CallRoute) {
        let rows = Vec::with_capacity(self.routes.capacity());
        for (route, row) in std::mem::replace(&mut self.routes, rows) {
            let route = renamed(&self.tree, &route);
            self.route_row(route).add(&row);
        }

        let rows = Vec::with_capacity(self.causes.capacity());
        for mut row in std::mem::replace(&mut self.causes, rows) {
            row.route = renamed(&self.tree, &row.route);
            self.add_cause(row);
        }
    }

    /// Finds or adds the row of a route. In a full table, a new route gets the row without one.
    fn route_row(&mut self, mut route: CallRoute) -> &mut RouteRow {
        let mut position = self.routes.iter().position(|(known, _)| *known == route);
        if position.is_none() && self.routes.len() >= ROUTE_ROWS_MAX {
            route = CallRoute::default();
            position = self.routes.iter().position(|(known, _)| known.is_empty());
        }

        let position = position.unwrap_or_else(|| {
            self.routes.push((route, RouteRow::default()));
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
                self.causes[position].retried += new.retried;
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
