//! Adds summaries up to rates and percentiles, as far as a reader may see them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use callboard_proto::acl::Resource;
use callboard_proto::api::traffic::{ContainerHost, EndpointCalls, ServiceCalls};
use callboard_proto::conceal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::clocks::{ReportedClock, wrong_clocks};
use super::containers::container_hosts;
use super::diagnosis::Diagnosis;
use super::edges::{ReportedEdge, reported_edges};
use super::episode::Moment;
use super::explain;
use super::history::PAIRS_MAX;
use super::problem::{CallProblem, InstanceCalls, describe_problem};
use super::processes::{ServiceCrashes, WatchedProcess};
use super::refusals::RefusedReporter;
use super::routes::{self, RouteFigures};
use super::rows::{may_read_caller, rows, shown_name};
use super::series::STEP_S;
use super::sums::{EndpointFigures, EndpointSum, Figures, Sum};
use super::symptom::Symptom;
use super::table::TrafficTable;

/// The maximum number of services in a report.
const SERVICE_ROWS_MAX: usize = 10_000;
/// The maximum number of endpoints of a service in a report.
const ENDPOINT_ROWS_MAX: usize = 10_000;
/// The least time without a bad call after which any problem is over, in seconds.
const PATIENCE_S: u32 = 60;
/// The maximum number of problems in a report.
const PROBLEMS_MAX: usize = 1_000;

/// The present calls.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TrafficReport {
    /// The calls to each service, of all callers together.
    pub services: Vec<Figures>,
    /// The calls of each caller to each service. A pair stays for five minutes after its last
    /// call.
    pub edges: Vec<Figures>,
    /// The calls to each endpoint; only if a service was named.
    pub endpoints: Vec<EndpointFigures>,
    /// The calls to each route; only if a service was named, and the leader's release knows routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<Vec<RouteFigures>>,
    /// The services whose summaries are refused for lack of a permission.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedReporter>,
    /// The registered services to which no calls were reported in the last five minutes; at most
    /// 10,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreported: Vec<String>,
    /// The services that need attention, the critical ones first.
    #[serde(default)]
    pub problems: Vec<CallProblem>,
    /// The hosts of SDKs and sidecars whose clocks are wrong; at most 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clocks: Vec<ReportedClock>,
    /// The sidecars that accept requests from outside; at most 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edge_proxies: Vec<ReportedEdge>,
    /// The hosts with containers that are not registered; at most 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub container_hosts: Vec<ContainerHost>,
    /// The edges and workers that run, or are missed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub processes: Vec<WatchedProcess>,
    /// The services whose applications have crashed in the last ten minutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crashes: Vec<ServiceCrashes>,
    /// The age of the history, in the first two minutes after an election.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub young_seconds: Option<u64>,
    /// Whether calls are missing, because a summary, the leader's table or this report was full.
    pub incomplete: bool,
}

/// Which calls a report is about.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection<'a> {
    /// Only the calls that this service makes.
    pub caller: Option<&'a str>,
    /// Only the calls to this service.
    pub service: Option<&'a str>,
}

impl Selection<'_> {
    fn has_caller(self, caller: &str) -> bool {
        self.caller
            .is_none_or(|wanted| wanted.eq_ignore_ascii_case(shown_name(caller)))
    }

    /// Whether the report is about this service.
    #[must_use]
    pub fn has_service(self, service: &str) -> bool {
        self.service
            .is_none_or(|wanted| wanted.eq_ignore_ascii_case(service))
    }
}

impl TrafficReport {
    /// Adds the refused reporters that concern the selection, as far as they are readable.
    pub fn add_refused(
        &mut self,
        refused: Vec<RefusedReporter>,
        selection: Selection<'_>,
        may_read: impl Fn(Resource, &str) -> bool,
    ) {
        for mut row in refused {
            let is_about_service = selection.has_service(&row.reporter)
                || row.services.iter().any(|name| selection.has_service(name));
            if selection.has_caller(&row.reporter)
                && is_about_service
                && may_read(Resource::Service, &row.reporter)
            {
                row.services
                    .retain(|name| may_read(Resource::Service, name));
                self.refused.push(row);
            }
        }
    }

    /// Conceals the routes of the services that the reader may not write. A route is learned from
    /// calls, so it may have a secret, such as that of a webhook.
    pub fn conceal_routes(&mut self, selection: Selection<'_>, may_write: impl Fn(&str) -> bool) {
        for problem in self
            .problems
            .iter_mut()
            .filter(|it| !may_write(&it.service))
        {
            let texts = problem.instances.iter_mut().map(|it| &mut it.text);
            let routes = problem.causes.iter_mut().map(|it| &mut it.route);
            for text in texts.chain(routes).chain([&mut problem.text]) {
                *text = conceal::routes(text);
            }
        }

        if !selection.service.is_some_and(may_write) {
            let rows = self.routes.iter_mut().flatten();
            for (number, row) in (1..).zip(rows.filter(|row| row.route.contains('/'))) {
                row.route = format!("{} {number}", conceal::routes(&row.route));
            }
        }
    }

    /// Adds those of the `registered` services about which the table has nothing.
    pub fn add_unreported<'a>(
        &mut self,
        table: &TrafficTable,
        selection: Selection<'_>,
        registered: impl Iterator<Item = &'a str>,
    ) {
        // A service that this caller does not call may still have other callers.
        if selection.caller.is_some() {
            return;
        }

        let in_pairs = table.history.pairs.keys().map(|(_, service)| service);
        let called: HashSet<String> = in_pairs
            .chain(self.services.iter().map(|row| &row.service))
            .filter(|service| selection.has_service(service))
            .map(|service| service.to_ascii_lowercase())
            .collect();
        self.unreported = registered
            .filter(|name| selection.has_service(name))
            .filter(|name| !called.contains(&name.to_ascii_lowercase()))
            .take(SERVICE_ROWS_MAX)
            .map(str::to_owned)
            .collect();
    }

    /// The open raw connections to all services.
    pub fn open_connections(&self) -> u64 {
        let connections = self.services.iter().filter_map(|row| row.connections);
        connections.fold(0, |sum, figures| sum.saturating_add(figures.open))
    }

    /// The calls a second to all services, and the share of them that did not succeed.
    pub fn total(&self) -> (f64, f64) {
        let rate = self.services.iter().fold(0.0, |sum, row| sum + row.rate);
        let failed = self
            .services
            .iter()
            .fold(0.0, |sum, row| sum + row.rate * row.error_share);
        (rate, if rate > 0.0 { failed / rate } else { 0.0 })
    }

    /// The share of all calls that get a status of 4xx.
    pub fn rejected_share(&self) -> f64 {
        let rejected: f64 = self
            .services
            .iter()
            .map(|row| row.rate * row.rejected_share)
            .sum();
        if rejected > 0.0 {
            rejected / self.total().0
        } else {
            0.0
        }
    }

    /// Whether calls begin, but none to any service has ended.
    pub fn is_waiting(&self) -> bool {
        let mut called = self.services.iter().filter(|row| row.rate > 0.0).peekable();
        let has_failures = self.services.iter().any(|row| row.error_share > 0.0);
        called.peek().is_some() && called.all(|row| row.waiting) && !has_failures
    }
}

/// Adds up the processes' summaries of calls into a report by service and by caller, with the
/// problems that they show. Only selected calls whose caller and service are both readable count.
///
/// `is_out_of_use` tells by node and ID whether the registry keeps callers from an instance. Its
/// ejection is no problem: it lasts only because the instance gets no call that could end it.
pub fn report(
    table: &TrafficTable,
    selection: Selection<'_>,
    now: Instant,
    may_read: impl Fn(Resource, &str) -> bool,
    is_out_of_use: impl Fn(&str, &str) -> bool,
) -> TrafficReport {
    let is_readable = |caller: &str, service: &str| {
        selection.has_caller(caller)
            && may_read_caller(caller, &may_read)
            && may_read(Resource::Service, service)
    };
    let is_shown = |caller: &str, service: &str| {
        selection.has_service(service) && is_readable(caller, service)
    };
    let may_read_node = |node: &str| may_read(Resource::Node, node);

    let mut report = TrafficReport {
        incomplete: table.full.is_some(),
        routes: selection.service.map(|_| Vec::new()),
        clocks: wrong_clocks(table, |caller| may_read(Resource::Service, caller)),
        edge_proxies: reported_edges(table, |caller| may_read(Resource::Service, caller)),
        container_hosts: container_hosts(table, |caller| may_read(Resource::Service, caller)),
        ..TrafficReport::default()
    };

    // A process omits rows that do not fit into its summary.
    report.incomplete |= table
        .summaries
        .values()
        .any(|stored| stored.summary.omitted > 0 && selection.has_caller(&stored.summary.caller));

    let (mut services, mut edges) = add_up(table, is_shown, &mut report.incomplete);
    let mut diagnosis = new_diagnosis(table, &is_readable, now);
    for name in services.keys() {
        diagnosis.examine(name);
    }

    for (&name, service) in &mut services {
        let span = diagnosis.span(name);
        for calls in diagnosis.callers_of(name) {
            service.all.recent.add_series(&calls.pair.total, &span);
            if let Some(edge) = edges.get_mut(&(calls.caller, name)) {
                edge.recent.add_series(&calls.pair.total, &span);
            }
        }
    }
    report.edges = edges
        .iter()
        .map(|((caller, service), sum)| sum.figures(Some(caller), service))
        .collect();

    add_services(
        &mut report,
        &services,
        selection,
        &diagnosis,
        &may_read_node,
        is_out_of_use,
    );
    report
}

fn new_diagnosis<'a>(
    table: &'a TrafficTable,
    is_readable: &'a dyn Fn(&str, &str) -> bool,
    now: Instant,
) -> Diagnosis<'a> {
    let moment = Moment {
        step: table.history.step_at(now),
        patience: PATIENCE_S.max(2 * table.interval_ms() / 1000) / STEP_S,
    };
    Diagnosis::new(&table.history, is_readable, moment)
}

/// The sums of a report by service.
type ServiceSums<'a> = BTreeMap<&'a str, ServiceSum<'a>>;
/// The sums of a report by caller and service.
type PairSums<'a> = BTreeMap<(&'a str, &'a str), Sum<'a>>;

/// Adds up the rows whose caller and service are shown. Sets `incomplete` if one gets no sum
/// because there are too many.
fn add_up<'a>(
    table: &'a TrafficTable,
    is_shown: impl Fn(&str, &str) -> bool,
    incomplete: &mut bool,
) -> (ServiceSums<'a>, PairSums<'a>) {
    let mut services = ServiceSums::new();
    let mut pairs = PairSums::new();

    for shown in shown_rows(table, &is_shown) {
        let name = shown.calls.service.as_str();
        let Some(service) = bounded_entry(&mut services, name, SERVICE_ROWS_MAX, incomplete) else {
            continue;
        };
        service.add(&shown);
        if let Some(pair) = bounded_entry(&mut pairs, (shown.caller, name), PAIRS_MAX, incomplete) {
            pair.add(shown.calls, shown.seconds);
            pair.processes += shown.processes;
        }
    }

    // A pair stays listed for a while after its last call, with a rate of zero.
    for (caller, name) in table.history.pairs.keys() {
        if is_shown(caller, name)
            && bounded_entry(&mut services, name, SERVICE_ROWS_MAX, incomplete).is_some()
        {
            bounded_entry(&mut pairs, (caller, name), PAIRS_MAX, incomplete);
        }
    }
    (services, pairs)
}

/// A row of a summary that a report includes.
struct ShownRow<'a> {
    caller: &'a str,
    calls: &'a ServiceCalls,
    seconds: f64,
    /// One for the row of a caller, and zero for that of a server.
    processes: usize,
}

/// The rows whose caller and service are shown. Those with failures come first, and then the
/// busiest, so that they are the ones that a full report keeps.
fn shown_rows(table: &TrafficTable, is_shown: impl Fn(&str, &str) -> bool) -> Vec<ShownRow<'_>> {
    let mut shown = Vec::new();
    for (summaries, processes) in [(&table.summaries, 1), (&table.served, 0)] {
        for summary in summaries.values().map(|stored| &stored.summary) {
            let selected = rows(summary).filter(|(caller, calls)| is_shown(caller, &calls.service));
            shown.extend(selected.map(|(caller, calls)| ShownRow {
                caller,
                calls,
                seconds: f64::from(summary.period_ms) / 1000.0,
                processes,
            }));
        }
    }

    shown.sort_by_cached_key(|ShownRow { calls, .. }| {
        Reverse((
            calls.errors.saturating_add(calls.unanswered),
            calls.endpoints.iter().any(is_troubled),
            calls.calls,
        ))
    });
    shown
}

/// Adds the statistics of the calls to each service, and the problems that they show, to a report.
/// A selected service also gets the statistics of its instances and routes.
fn add_services<'a>(
    report: &mut TrafficReport,
    services: &ServiceSums<'a>,
    selection: Selection<'_>,
    diagnosis: &Diagnosis<'a>,
    may_read_node: &impl Fn(&str) -> bool,
    is_out_of_use: impl Fn(&str, &str) -> bool,
) {
    let mut problems = Vec::new();
    for (name, service) in services {
        let finding = diagnosis.cases.get(name).map(|case| &case.finding);
        let mut figures = service.all.figures(None, name);
        // A raw connection counts as a success once it is open.
        figures.waiting |= figures.connections.is_some()
            && finding.is_some_and(|it| it.symptom == Symptom::Hanging);
        report.services.push(figures);

        // The sums by instance are needed only to show them, or to find a problem.
        let may_have_problem =
            finding.is_some() || service.all.has_failure || !service.all.ejected.is_empty();
        if selection.service.is_none() && !may_have_problem {
            continue;
        }

        if let Some(routes) = &mut report.routes
            && service.all.rate > 0.0
        {
            let rate_per_call =
                service.all.rate / f64::from(service.all.recent.tally.calls.max(1.0));
            routes.extend(routes::figures(
                &diagnosis.callers_of(name),
                &diagnosis.span(name),
                rate_per_call,
            ));
        }
        let mut endpoints = service.endpoints(&mut report.incomplete);
        let span = diagnosis.span(name);
        for calls in diagnosis.callers_of(name) {
            for ((id, node), series) in &calls.pair.instances {
                if let Some(sum) = endpoints.get_mut(&(id.as_str(), node.as_str())) {
                    sum.add_series(series, &span);
                }
            }
        }
        if selection.service.is_some() {
            let readable = endpoints
                .iter()
                .filter(|((_, node), _)| may_read_node(node));
            let is_waiting = service.all.is_waiting();
            report
                .endpoints
                .extend(readable.map(|((id, node), sum)| sum.figures(id, node, is_waiting)));
        }

        // An instance that the registry keeps from its callers is no problem by itself. Its
        // ejection lasts only because it gets no call that could end it.
        let judged = endpoints
            .iter()
            .filter(|((id, node), _)| finding.is_some() || !is_out_of_use(node, id));
        let instances = judged.map(|(&(id, node), sum)| {
            let mut ejections = sum.telling_ejections();
            ejections.retain(|_| !is_out_of_use(node, id));
            InstanceCalls {
                id,
                node,
                counts: sum.recent.tally.counts(),
                late: sum.recent.tally.late as u64,
                ejections,
            }
        });
        if !may_have_problem {
            continue;
        }
        let trouble = finding.map(|it| explain::trouble(it, diagnosis.now.step));
        problems.extend(describe_problem(
            name,
            trouble,
            &instances.collect::<Vec<_>>(),
            may_read_node,
        ));
    }

    for problem in &mut problems {
        explain::add_history(problem, diagnosis, diagnosis.now.step);
    }
    explain::link(&mut problems, diagnosis);
    report.incomplete |= problems.len() > PROBLEMS_MAX;
    problems.truncate(PROBLEMS_MAX);
    report.problems = problems;
}

/// The row of a key. A new one is added unless there are `max` rows; then the report is incomplete.
fn bounded_entry<'r, K: Ord, V: Default>(
    rows: &'r mut BTreeMap<K, V>,
    key: K,
    max: usize,
    incomplete: &mut bool,
) -> Option<&'r mut V> {
    let row = if rows.len() < max {
        Some(rows.entry(key).or_default())
    } else {
        rows.get_mut(&key)
    };
    *incomplete |= row.is_none();
    row
}

fn is_troubled(endpoint: &EndpointCalls) -> bool {
    endpoint.ejected.is_some() || endpoint.errors > 0 || endpoint.unanswered > 0
}

/// The calls of all callers to a service.
#[derive(Default)]
struct ServiceSum<'a> {
    all: Sum<'a>,
    /// The caller, the seconds and the endpoints of each summary. Added up only when they are
    /// needed.
    listed: Vec<(&'a str, f64, &'a [EndpointCalls])>,
}

impl<'a> ServiceSum<'a> {
    fn add(&mut self, row: &ShownRow<'a>) {
        self.all.add(row.calls, row.seconds);
        self.all.processes += row.processes;
        self.listed
            .push((row.caller, row.seconds, &row.calls.endpoints));
    }

    /// By ID and node. If there are too many, those that fail or are ejected are kept.
    fn endpoints(&self, incomplete: &mut bool) -> BTreeMap<(&'a str, &'a str), EndpointSum<'a>> {
        let mut sums: BTreeMap<_, EndpointSum<'a>> = BTreeMap::new();
        let key = |endpoint: &'a EndpointCalls| (endpoint.id.as_str(), endpoint.node.as_str());

        let all = self.listed.iter().flat_map(|(_, _, endpoints)| *endpoints);
        for endpoint in all.filter(|at| is_troubled(at)) {
            bounded_entry(&mut sums, key(endpoint), ENDPOINT_ROWS_MAX, incomplete);
        }

        for &(caller, seconds, endpoints) in &self.listed {
            for endpoint in endpoints {
                if let Some(sum) =
                    bounded_entry(&mut sums, key(endpoint), ENDPOINT_ROWS_MAX, incomplete)
                {
                    sum.add(caller, endpoint, seconds);
                }
            }
        }
        sums
    }
}
