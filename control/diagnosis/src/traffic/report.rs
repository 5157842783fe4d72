//! Adds summaries up to rates and percentiles, as far as a reader may see them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use callboard_proto::acl::Resource;
use callboard_proto::api::traffic::ContainerHost;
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
use super::instance::Instance;
use super::problem::{CallProblem, TroubledInstance, describe_problem};
use super::processes::{ServiceCrashes, WatchedProcess};
use super::refusals::RefusedReporter;
use super::routes::{self, RouteFigures};
use super::rows::{may_read_caller, rows, shown_name};
use super::series::{STEP_S, Span};
use super::sums::{EndpointFigures, EndpointSum, Figures, LastRow, Sum};
use super::symptom::{CallsOf, Symptom};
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
    /// The instances that fail or are ejected while their checks pass; at most 10,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub troubled: Vec<TroubledInstance>,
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

    let services = shown_services(table, is_shown, now, &mut report.incomplete);
    let mut diagnosis = new_diagnosis(table, &is_readable, now);
    for name in services.keys() {
        diagnosis.examine(name);
    }

    let now_s = table.history.age(now).unwrap_or_default().as_secs_f64();
    for (name, rows) in services {
        let service = ServiceSum::new(name, rows, &diagnosis, now_s);
        service.add_figures(&mut report, &diagnosis);
        if selection.service.is_some() {
            service.add_details(&mut report, &may_read_node);
        }
        service.add_problem(&mut report, &diagnosis, &may_read_node, &is_out_of_use);
    }

    // Those with failures and then the busiest are the ones that a full report keeps.
    if report.edges.len() > PAIRS_MAX {
        let weight = |it: &Figures| ((it.rate * it.error_share).to_bits(), it.rate.to_bits());
        report.edges.sort_by_key(|it| Reverse(weight(it)));
    }
    explain::link(&mut report.problems, &diagnosis);
    report.incomplete |= report.edges.len() > PAIRS_MAX
        || report.problems.len() > PROBLEMS_MAX
        || report.troubled.len() > ENDPOINT_ROWS_MAX;
    report.edges.truncate(PAIRS_MAX);
    report.problems.truncate(PROBLEMS_MAX);
    report.troubled.truncate(ENDPOINT_ROWS_MAX);
    report
        .edges
        .sort_by(|a, b| (&a.caller, &a.service).cmp(&(&b.caller, &b.service)));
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

/// The shown services, each with its rows in the last summaries. Sets `incomplete` if there are too
/// many.
fn shown_services<'a>(
    table: &'a TrafficTable,
    is_shown: impl Fn(&str, &str) -> bool,
    now: Instant,
    incomplete: &mut bool,
) -> BTreeMap<&'a str, Vec<LastRow<'a>>> {
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for row in last_rows(table, &is_shown, now) {
        let name = row.calls.service.as_str();
        if let Some(rows) = bounded_entry(&mut services, name, SERVICE_ROWS_MAX, incomplete) {
            rows.push(row);
        }
    }

    // A pair stays listed for a while after its last call, with a rate of zero.
    for (caller, name) in table.history.pairs.keys() {
        if is_shown(caller, name) {
            bounded_entry(&mut services, name, SERVICE_ROWS_MAX, incomplete);
        }
    }
    services
}

/// The rows whose caller and service are shown. Those with failures come first, and then the
/// busiest, so that they are the ones that a full report keeps.
fn last_rows(
    table: &TrafficTable,
    is_shown: impl Fn(&str, &str) -> bool,
    now: Instant,
) -> Vec<LastRow<'_>> {
    let interval_s = f64::from(table.interval_ms()) / 1000.0;
    let mut shown = Vec::new();
    for (summaries, processes) in [(&table.summaries, 1), (&table.served, 0)] {
        for stored in summaries.values() {
            let summary = &stored.summary;
            let age_s = now.saturating_duration_since(stored.counted).as_secs_f64();
            let unreported_s = stored.held.as_secs_f64() + age_s.min(interval_s);
            let selected = rows(summary).filter(|(caller, calls)| is_shown(caller, &calls.service));
            shown.extend(selected.map(|(caller, calls)| LastRow {
                caller,
                calls,
                period_s: f64::from(summary.period_ms) / 1000.0,
                unreported_s: (!summary.last).then_some(unreported_s),
                processes,
            }));
        }
    }

    shown.sort_by_cached_key(|LastRow { calls, .. }| {
        Reverse((
            calls.errors.saturating_add(calls.unanswered),
            calls.endpoints.iter().any(|at| at.ejected.is_some()),
            calls.calls,
        ))
    });
    shown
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

/// The calls of all callers to a service.
struct ServiceSum<'a> {
    name: &'a str,
    rows: Vec<LastRow<'a>>,
    callers: Vec<CallsOf<'a>>,
    span: Span,
    all: Sum<'a>,
    by_caller: BTreeMap<&'a str, Sum<'a>>,
}

impl<'a> ServiceSum<'a> {
    /// `now_s` is the age of the history.
    fn new(name: &'a str, rows: Vec<LastRow<'a>>, diagnosis: &Diagnosis<'a>, now_s: f64) -> Self {
        let callers = diagnosis.callers_of(name);
        let span = diagnosis.span(name);

        // The calls that were reported in a step were made from the step before on.
        let first_calls = callers.iter().filter_map(|it| it.pair.volume.since_s);
        let from_s = (f64::from(*span.start()) - 1.0) * f64::from(STEP_S);
        let from_s = from_s.max(first_calls.reduce(f64::min).unwrap_or(from_s));
        let length_s = (now_s - from_s).max(0.001);

        let mut all = Sum::default();
        let mut by_caller = BTreeMap::<_, Sum<'_>>::new();
        for CallsOf { caller, pair } in &callers {
            for sum in [&mut all, by_caller.entry(*caller).or_default()] {
                sum.recent.add_series(&pair.total, &span);
                sum.rates.add(pair.volume.since(from_s), 1.0 / length_s);
            }
        }
        for row in &rows {
            all.add(row, length_s);
            by_caller.entry(row.caller).or_default().add(row, length_s);
        }
        Self {
            name,
            rows,
            callers,
            span,
            all,
            by_caller,
        }
    }

    fn add_figures(&self, report: &mut TrafficReport, diagnosis: &Diagnosis<'_>) {
        let case = diagnosis.cases.get(self.name);
        let mut figures = self.all.figures(None, self.name);
        // A raw connection counts as a success once it is open.
        figures.waiting |= figures.connections.is_some()
            && case.is_some_and(|it| it.finding.symptom == Symptom::Hanging);
        report.services.push(figures);

        let pairs = self.by_caller.iter();
        let pairs = pairs.map(|(caller, sum)| sum.figures(Some(caller), self.name));
        report.edges.extend(pairs);
    }

    /// Adds the figures of its routes and instances.
    fn add_details(&self, report: &mut TrafficReport, may_read_node: &impl Fn(&str) -> bool) {
        let rate_per_call = self.all.rate() / f64::from(self.all.recent.tally.calls.max(1.0));
        if let Some(routes) = &mut report.routes {
            routes.extend(routes::figures(&self.callers, &self.span, rate_per_call));
        }

        let is_waiting = self.all.is_waiting();
        for (key, sum) in self.endpoints(&self.span, &mut report.incomplete) {
            if may_read_node(key.1) {
                let figures = sum.figures(key, &self.span, rate_per_call, is_waiting);
                report.endpoints.push(figures);
            }
        }
    }

    /// Adds its problem if it has one, and its instances that fail or are ejected.
    fn add_problem(
        &self,
        report: &mut TrafficReport,
        diagnosis: &Diagnosis<'a>,
        may_read_node: &impl Fn(&str) -> bool,
        is_out_of_use: &impl Fn(&str, &str) -> bool,
    ) {
        let finding = diagnosis.cases.get(self.name).map(|case| &case.finding);
        if finding.is_none() && !self.may_have_bad_instance() {
            return;
        }

        // An instance that the registry keeps from its callers is no problem by itself. Its
        // ejection lasts only because it gets no call that could end it.
        let span = finding.map_or(&self.span, |it| &it.span);
        let endpoints = self.endpoints(span, &mut report.incomplete);
        let mut instances = Vec::new();
        for (&(id, node), sum) in &endpoints {
            let mut calls = sum.calls((id, node), span, diagnosis.now);
            if is_out_of_use(node, id) {
                calls.ejections.clear();
                instances.extend(finding.map(|_| calls));
            } else {
                instances.push(calls);
            }
        }

        let mut troubled = self.all.ejected.clone();
        let trouble = finding.map(|it| explain::trouble(it, diagnosis.now.step));
        if let Some((mut problem, failing)) =
            describe_problem(self.name, trouble, &instances, may_read_node)
        {
            troubled.extend(failing.iter().map(|at| (at.id, at.node)));
            explain::add_history(&mut problem, diagnosis, diagnosis.now.step);
            report.problems.push(problem);
        }

        troubled.retain(|(id, node)| may_read_node(node) && !is_out_of_use(node, id));
        let troubled = troubled.into_iter().map(|(id, node)| TroubledInstance {
            service: self.name.to_owned(),
            id: id.to_owned(),
            node: node.to_owned(),
            ejected: self.all.ejected.contains(&(id, node)),
        });
        report.troubled.extend(troubled);
    }

    /// Most services have none, which spares the sums by instance.
    fn may_have_bad_instance(&self) -> bool {
        let tally = &self.all.recent.tally;
        let mut instances = self
            .callers
            .iter()
            .flat_map(|it| it.pair.instances.values());
        tally.failed + tally.retried > 0.0
            || !self.all.ejected.is_empty()
            || instances.any(Instance::is_suspected)
    }

    /// The instances with attempts in a span, in a last summary or under suspicion, by ID and node.
    /// If there are too many, those that are ejected or fail are kept.
    fn endpoints(
        &self,
        span: &Span,
        incomplete: &mut bool,
    ) -> BTreeMap<(&'a str, &'a str), EndpointSum<'a>> {
        let mut sums = BTreeMap::<_, EndpointSum<'a>>::new();
        for row in self.rows.iter().filter(|row| row.unreported_s.is_some()) {
            for at in &row.calls.endpoints {
                let sum = sums.entry((at.id.as_str(), at.node.as_str())).or_default();
                if let Some(cause) = at.ejected {
                    let ejection = (shown_name(row.caller), cause);
                    *sum.ejections.entry(ejection).or_default() += 1;
                }
            }
        }

        for ((id, node), instance) in self.callers.iter().flat_map(|it| &it.pair.instances) {
            let key = (id.as_str(), node.as_str());
            let is_called = instance.series.last() >= *span.start();
            if is_called || instance.is_suspected() || sums.contains_key(&key) {
                sums.entry(key).or_default().callers.push(instance);
            }
        }

        if sums.len() > ENDPOINT_ROWS_MAX {
            *incomplete = true;
            let mut rows: Vec<_> = sums.into_iter().collect();
            rows.sort_by_cached_key(|(_, sum)| !sum.is_troubled(span));
            rows.truncate(ENDPOINT_ROWS_MAX);
            sums = rows.into_iter().collect();
        }
        sums
    }
}
