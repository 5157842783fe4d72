//! Cuts a summary to what the registry accepts, and keeps its most telling rows. Pure.

use std::cmp::Reverse;

use callboard_proto::api::traffic::{
    BAD_CALL_ROWS_MAX, EDGE_ROUTES_MAX, EDGE_ROWS_MAX, EDGE_TEXT_MAX, ENDPOINT_ROUTES_MAX,
    ENDPOINTS_MAX, EdgeState, ROUTES_MAX, RouteCalls, SAMPLES_MAX, SERVICES_MAX,
    SUMMARY_ROUTES_MAX, ServiceCalls, TrafficSummary,
};

/// The number of services in a summary that is expected to be refused. The registry reads only a
/// short body from a token without rights.
const REFUSED_SERVICES_MAX: usize = 16;

/// Keeps the most called services and the most frequent callers, and shares the other rows among
/// them.
pub(super) fn limit_size(summary: &mut TrafficSummary) {
    if let Some(edge) = &mut summary.edge {
        limit_edge(edge);
    }

    // Called and served rows have one limit together. Neither kind may crowd out the other.
    summary.services.sort_by_key(|calls| Reverse(calls.calls));
    summary.served.sort_by_key(|row| Reverse(row.calls.calls));
    let rows = summary.services.len() + summary.served.len();
    summary.omitted += rows.saturating_sub(SERVICES_MAX) as u32;
    let kept = shares(
        &[summary.services.len(), summary.served.len()],
        SERVICES_MAX,
    );
    summary.services.truncate(kept[0]);
    summary.served.truncate(kept[1]);

    let mut all: Vec<_> = all_calls(summary).collect();
    truncate_all(
        all.iter_mut().map(|calls| &mut calls.endpoints),
        ENDPOINTS_MAX,
    );
    truncate_all(all.iter_mut().map(|calls| &mut calls.samples), SAMPLES_MAX);
    let endpoints = all.iter_mut().flat_map(|calls| &mut calls.endpoints);
    truncate_all(endpoints.map(|row| &mut row.bad_calls), BAD_CALL_ROWS_MAX);
    let endpoints = all.iter_mut().flat_map(|calls| &mut calls.endpoints);
    truncate_all(endpoints.map(|row| &mut row.routes), ENDPOINT_ROUTES_MAX);

    // Routes are folded instead of cut, so that they still add up to all calls.
    let wanted: Vec<_> = all
        .iter()
        .map(|calls| calls.routes.len().min(ROUTES_MAX))
        .collect();
    for (calls, rows) in all.iter_mut().zip(shares(&wanted, SUMMARY_ROUTES_MAX)) {
        fold_routes(&mut calls.routes, rows);
    }
}

/// Keeps the certificates that expire first and the first other rows, in printable ASCII.
fn limit_edge(edge: &mut EdgeState) {
    edge.certificates.sort_by_key(|row| row.not_after);
    edge.certificates.truncate(EDGE_ROWS_MAX);
    edge.faults.truncate(EDGE_ROWS_MAX);
    edge.failed_orders.truncate(EDGE_ROWS_MAX);
    if edge.routes.len() > EDGE_ROUTES_MAX {
        edge.routes_omitted = Some((edge.routes.len() - EDGE_ROUTES_MAX) as u32);
        edge.routes.truncate(EDGE_ROUTES_MAX);
    }

    let names = edge.certificates.iter_mut().map(|row| &mut row.name);
    let routes = edge
        .routes
        .iter_mut()
        .flat_map(|it| [&mut it.from, &mut it.to]);
    let orders = edge
        .failed_orders
        .iter_mut()
        .flat_map(|it| [&mut it.name, &mut it.detail]);
    for text in names.chain(routes).chain(orders).chain(&mut edge.faults) {
        *text = text.replace(|letter| !matches!(letter, ' '..='~'), "?");
        text.truncate(EDGE_TEXT_MAX);
    }
}

/// Keeps only the totals of a few services, by which the registry can name a refused caller.
pub(super) fn keep_totals(summary: &mut TrafficSummary) {
    summary.life = None;
    summary.edge = None;
    summary.served.clear();
    summary.services.truncate(REFUSED_SERVICES_MAX);

    for calls in &mut summary.services {
        calls.endpoints.clear();
        calls.failures.clear();
        calls.retried.clear();
        calls.routes.clear();
        calls.samples.clear();
        calls.connections = None;
        calls.ended = None;
        calls.marked = false;
        calls.waiting = false;
    }
}

fn all_calls(summary: &mut TrafficSummary) -> impl Iterator<Item = &mut ServiceCalls> {
    let served = summary.served.iter_mut().map(|row| &mut row.calls);
    summary.services.iter_mut().chain(served)
}

/// Cuts lists to `rows_max` rows together.
fn truncate_all<'a, T: 'a>(lists: impl Iterator<Item = &'a mut Vec<T>>, rows_max: usize) {
    let lists: Vec<_> = lists.collect();
    let wanted: Vec<_> = lists.iter().map(|list| list.len()).collect();
    for (list, rows) in lists.into_iter().zip(shares(&wanted, rows_max)) {
        list.truncate(rows);
    }
}

/// Deals out rows one at a time, in turns, to each list that wants more.
fn shares(wanted: &[usize], mut rows_left: usize) -> Vec<usize> {
    let mut shares = vec![0; wanted.len()];
    rows_left = rows_left.min(wanted.iter().sum());

    while rows_left > 0 {
        for (share, wanted) in shares.iter_mut().zip(wanted) {
            if *share < *wanted && rows_left > 0 {
                *share += 1;
                rows_left -= 1;
            }
        }
    }
    shares
}

/// Keeps the routes that fail and those with the most calls. The last row takes all others.
fn fold_routes(routes: &mut Vec<RouteCalls>, rows_max: usize) {
    routes.sort_by_key(|row| {
        let is_good = row.errors + row.unanswered == 0;
        (row.route.is_empty(), is_good, Reverse(row.calls))
    });
    if routes.len() <= rows_max {
        return;
    }

    let mut others = RouteCalls::default();
    for row in routes.drain(rows_max.saturating_sub(1)..) {
        others.add(&row);
    }
    routes.push(others);
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::traffic::{CallSample, EndpointCalls, FailureCount, ServedCalls};

    use super::*;

    fn busy_service() -> ServiceCalls {
        let mut endpoint = EndpointCalls::default();
        endpoint.bad_calls = vec![FailureCount::default(); 12];

        let mut calls = ServiceCalls::default();
        calls.endpoints = vec![endpoint; 5];
        calls.samples = vec![CallSample::default(); 10];
        for number in 0..60 {
            let mut row = RouteCalls::default();
            row.route = format!("GET /r{number}");
            row.calls = 1;
            calls.routes.push(row);
        }
        calls
    }

    #[test]
    fn called_and_served_rows_share_the_limits_and_routes_lose_no_call() {
        for services in [1, 7, 100] {
            let mut served = ServedCalls::default();
            served.calls = busy_service();
            let mut summary = TrafficSummary::default();
            summary.services = vec![busy_service(); services];
            summary.served = vec![served; services];

            limit_size(&mut summary);

            let omitted = summary.omitted as usize;
            let all: Vec<_> = all_calls(&mut summary).collect();
            let sum = |rows: fn(&ServiceCalls) -> usize| -> usize {
                all.iter().map(|calls| rows(calls)).sum()
            };
            assert!(all.len() <= SERVICES_MAX && all.len() + omitted == 2 * services);
            assert!(sum(|calls| calls.endpoints.len()) <= ENDPOINTS_MAX);
            assert!(sum(|calls| calls.routes.len()) <= SUMMARY_ROUTES_MAX);
            assert!(sum(|calls| calls.samples.len()) <= SAMPLES_MAX);
            let bad_rows = sum(|calls| calls.endpoints.iter().map(|row| row.bad_calls.len()).sum());
            assert!(bad_rows <= BAD_CALL_ROWS_MAX);
            for calls in &all {
                assert!(calls.routes.len() <= ROUTES_MAX && !calls.endpoints.is_empty());
                assert_eq!(calls.routes.iter().map(|row| row.calls).sum::<u64>(), 60);
            }
        }
    }
}
