//! Makes the calls of a graph one by one, through the SDK's balancers, logs and summaries.
//!
//! A call and those that it causes are worked out at once, and each ends at its own time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{
    Balancer, BalancerSettings, Clock, Ejection, Endpoint, EndpointKey, Outcome, PickGuard,
    PickRequest, Policy,
};
use callboard::http::{HeaderMap, StatusCode, header};
use callboard::internal::balance::OpenConnection;
use callboard::internal::{PickGuardExt as _, Rejection, SimulatedReporter};
use callboard::watch::Snapshot;
use callboard_proto::api::traffic::{ComparedService, EdgeState, TrafficSummary};
use fastrand::Rng;

use super::effect::{Change, Effect, Instances, Manner, Outsider, Source};
use super::graph::Graph;
use super::random::{gap, normal};

/// The seconds between two summaries of a process.
const PERIOD: u64 = 5;
/// How long a service waits for another, in milliseconds.
const TIMEOUT_MS: f64 = 20_000.0;
const CONNECT_TIMEOUT_MS: f64 = 1000.0;
/// The attempts of a call at a site with retries.
const ATTEMPTS: usize = 3;
/// The requests that a browser makes before it gives up on a loop.
const REDIRECTS: usize = 20;
/// The chance that a process of the job ends in a second.
const JOB_ENDS: f64 = 0.3;
pub(super) const NODE: &str = "n1";

pub(super) struct World {
    pub(super) graph: Graph,
    pub(super) random: Rng,
    pub(super) sources: Vec<Source>,
    pub(super) effects: Vec<Effect>,
    /// How long visitors wait, in milliseconds.
    pub(super) patience_ms: f64,
    /// The service with two versions, and the new one's share of its calls.
    release: Option<(usize, u8)>,
    /// The calls that the new version has had.
    pub(super) at_new: f64,
    pub(super) second: u64,
    /// The calls of outsiders, as these count them: when each has ended, and whether it has failed.
    pub(super) outcomes: Vec<(f64, bool)>,
    clock: Clock,
    now_us: u64,
    /// By their time, and then their order.
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    /// One for each service, and then one for each outsider.
    processes: Vec<Process>,
}

#[derive(Default)]
struct Process {
    reporter: SimulatedReporter,
    /// Counts the processes that have had its place.
    generation: u64,
    /// The second of its last summary, and one in which a summary is due.
    reported: u64,
    phase: u64,
    /// Its idle connections to the database, and its calls that have not ended.
    pool: Vec<Connection>,
    in_flight: usize,
    /// By service: the balancers of its old and its new instances.
    balancers: BTreeMap<usize, [Balancer; 2]>,
}

enum Event {
    Begins(Source),
    /// An attempt of a process ends. The text is its path.
    Ends(usize, Box<PickGuard>, End, String),
    QueryEnds(usize, Connection, End),
}

struct Connection {
    picked: Box<PickGuard>,
    counted: OpenConnection,
    has_worked: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum End {
    Status(u16),
    WrongBody,
    /// A redirect to the same page.
    Loop(u16),
    Refused,
    Denied,
    TimedOut,
    Cancelled,
}

pub(super) fn name(service: usize) -> String {
    format!("s{service}")
}

/// The IDs of the instances of one version.
pub(super) fn instances(graph: &Graph, service: usize, is_new: bool) -> Vec<String> {
    let version = if is_new { "new" } else { "old" };
    let numbers = 0..graph.instances[service];
    numbers.map(|number| format!("{version}{number}")).collect()
}

fn is_new(endpoint: &Endpoint) -> bool {
    endpoint.id().starts_with("new")
}

impl World {
    /// `visitors` is their number a second.
    pub(super) fn new(graph: Graph, visitors: f64, mut random: Rng) -> Self {
        // The SDK draws the lengths of ejections.
        fastrand::seed(random.u64(..));
        let processes = (0..graph.instances.len() + 3).map(|_| Process {
            phase: random.u64(..PERIOD),
            ..Process::default()
        });
        let routes = graph.routes.iter().enumerate();
        let sources = routes
            .filter(|(_, it)| it.visitors > 0.0)
            .map(|(route, it)| {
                Source::new(
                    Outsider::Edge,
                    route,
                    visitors * it.visitors,
                    Manner::Ordinary,
                )
            });

        Self {
            sources: sources.collect(),
            processes: processes.collect(),
            graph,
            random,
            effects: Vec::new(),
            patience_ms: 30_000.0,
            release: None,
            at_new: 0.0,
            second: 0,
            outcomes: Vec::new(),
            clock: Clock::manual(),
            now_us: 0,
            events: BTreeMap::new(),
            scheduled: 0,
        }
    }

    /// Lets a second pass, and returns the summaries that are due then.
    pub(super) fn tick(&mut self) -> Vec<TrafficSummary> {
        for source in self.sources.clone() {
            let mut at = gap(&mut self.random, source.rate);
            while at < 1.0 {
                self.schedule(1000.0 * at, Event::Begins(source));
                at += gap(&mut self.random, source.rate);
            }
        }

        self.second += 1;
        let end_us = self.second * 1_000_000;
        while let Some(next) = self.events.first_entry().filter(|it| it.key().0 < end_us) {
            let ((at_us, _), event) = next.remove_entry();
            self.advance(at_us);
            match event {
                Event::Begins(source) => self.begin(source),
                Event::Ends(caller, picked, end, path) => {
                    self.processes[caller].in_flight -= 1;
                    finish(*picked, end, &path);
                }
                Event::QueryEnds(caller, connection, end) => {
                    self.end_query(caller, connection, end);
                }
            }
        }
        self.advance(end_us);

        let job = self.graph.instances.len() + Outsider::Job as usize;
        let job_ends = self.processes[job].in_flight == 0 && self.random.f64() < JOB_ENDS;
        let mut summaries = Vec::new();
        for number in 0..self.processes.len() {
            let is_last = number == job && job_ends;
            if is_last || self.processes[number].phase == self.second % PERIOD {
                summaries.push(self.summarize(number, is_last));
            }
        }
        summaries
    }

    /// Makes one call now.
    pub(super) fn begin(&mut self, source: Source) {
        let caller = self.graph.instances.len() + source.caller as usize;
        let patience_ms = match source.manner {
            Manner::Cancels(ms) if self.random.f64() < 0.8 => ms * self.random.f64(),
            _ => self.patience_ms,
        };
        let mut route = source.route;
        for _ in 0..REDIRECTS {
            let (end, ms) = self.call(caller, route, source.manner, patience_ms);
            let has_failed = !matches!(end, End::Status(..500) | End::WrongBody | End::Loop(_));
            let ended_s = (self.now_us as f64 / 1000.0 + ms) / 1000.0;
            self.outcomes.push((ended_s, has_failed));

            match end {
                End::Loop(_) => {}
                // The page has moved to the first route.
                End::Status(301) if route != 0 => route = 0,
                _ => break,
            }
        }
    }

    /// Gives the new version of a service a share of the calls. A version without one is held back.
    pub(super) fn split(&mut self, service: usize, percent: u8) {
        self.release = Some((service, percent));
        let endpoints = self.endpoints(service);
        for balancers in self
            .processes
            .iter()
            .filter_map(|it| it.balancers.get(&service))
        {
            let last = balancers[0].snapshot();
            let next = Arc::new(last.next(endpoints.clone(), last.index() + 1));
            for balancer in balancers {
                balancer.publish(Arc::clone(&next));
            }
        }
    }

    /// Tells all callers what a receipt says about a service.
    pub(super) fn compare(&self, service: usize, compared: &ComparedService) {
        for [old, _] in self
            .processes
            .iter()
            .filter_map(|it| it.balancers.get(&service))
        {
            SimulatedReporter::set_compared(&old.snapshot(), Some(compared));
        }
    }

    fn percent(&self, service: usize) -> u8 {
        let release = self.release.filter(|(released, _)| *released == service);
        release.map_or(0, |(_, percent)| percent)
    }

    fn endpoints(&self, service: usize) -> Vec<Endpoint> {
        let percent = self.percent(service);
        let versions = [(false, percent < 100), (true, percent > 0)].into_iter();
        let called = versions.filter(|(_, has_calls)| *has_calls);
        let ids = called.flat_map(|(is_new, _)| instances(&self.graph, service, is_new));
        ids.map(|id| Endpoint::new(&id, "127.0.0.1", 1).on_node(NODE))
            .collect()
    }

    /// Avoids the `tried` endpoints while there are others.
    fn pick(&mut self, caller: usize, service: usize, tried: &[EndpointKey]) -> PickGuard {
        if !self.processes[caller].balancers.contains_key(&service) {
            let empty =
                Snapshot::empty_with(&name(service), Ejection::default(), self.clock.clone());
            let snapshot = Arc::new(empty.next(self.endpoints(service), 1));
            let balancers = [false, true].map(|of_new| {
                let settings = BalancerSettings::new(Policy::default());
                let settings = settings.only(&of_new.to_string(), move |it| is_new(it) == of_new);
                Balancer::with_seed(settings, Arc::clone(&snapshot), self.random.u64(..))
            });
            self.processes[caller].balancers.insert(service, balancers);
        }

        let percent = self.percent(service);
        let balancers = &self.processes[caller].balancers[&service];
        let mut to_new = self.random.u8(..100) < percent;

        // Each version stands in for the other.
        let snapshot = balancers[0].snapshot();
        if (1..100).contains(&percent) && snapshot.ejected_len() > 0 {
            let mut members = snapshot
                .members()
                .iter()
                .filter(|it| is_new(it.endpoint()) == to_new);
            to_new ^= members.all(|it| it.stats().is_ejected(self.clock.exact()));
        }
        let balancer = &balancers[usize::from(to_new)];
        let untried = balancer.pick(&PickRequest::any().without(tried));
        untried
            .or_else(|_none_left| balancer.pick(&PickRequest::any()))
            .unwrap()
    }

    /// Returns how the call ends for its caller, and its milliseconds.
    fn call(
        &mut self,
        caller: usize,
        route: usize,
        manner: Manner,
        patience_ms: f64,
    ) -> (End, f64) {
        let service = self.graph.routes[route].service;
        if self.graph.database == Some(service) {
            return self.query(caller, route, patience_ms);
        }

        let mut tried = Vec::new();
        let mut earlier_ms = 0.0;
        loop {
            let mut picked = self.pick(caller, service, &tried);
            tried.push(picked.key());
            let changes = self.changes(route, picked.endpoint());
            self.at_new += f64::from(u8::from(is_new(picked.endpoint())));

            let path = self.path(route, manner, &changes);
            let earlier = Duration::from_secs_f64(earlier_ms / 1000.0);
            SimulatedReporter::begin(&mut picked, "GET", &path, earlier);
            let (end, ms) = match manner {
                Manner::Gets(status) => (End::Status(status), 1.0),
                Manner::Scans => (End::Status(404), 1.0),
                Manner::Denied => (End::Denied, 1.0),
                Manner::Ordinary | Manner::Cancels(_) => self.serve(route, &changes),
            };
            let (end, ms) = self.within(patience_ms - earlier_ms, caller, end, ms);

            let may_retry = self.graph.has_retries && tried.len() < ATTEMPTS;
            let is_retried = may_retry && matches!(end, End::Refused | End::Status(503));
            if is_retried {
                SimulatedReporter::retry(&mut picked);
            }
            self.processes[caller].in_flight += 1;
            self.schedule(ms, Event::Ends(caller, Box::new(picked), end, path));
            earlier_ms += ms;
            if !is_retried {
                return (end, earlier_ms);
            }
        }
    }

    fn path(&mut self, route: usize, manner: Manner, changes: &[Change]) -> String {
        let mut path = self.graph.routes[route].path.clone();
        if matches!(manner, Manner::Scans) {
            path.extend((0..4).map(|_| self.random.lowercase()));
        } else if changes.iter().any(|it| matches!(it, Change::Renamed)) {
            path.push_str("-next.js");
        }
        path
    }

    /// Ends a call early if its caller does not wait that long.
    fn within(&self, patience_ms: f64, caller: usize, end: End, ms: f64) -> (End, f64) {
        if ms <= patience_ms {
            (end, ms)
        } else if caller < self.graph.instances.len() {
            (End::TimedOut, patience_ms)
        } else {
            (End::Cancelled, patience_ms)
        }
    }

    /// Sends a query on an idle connection, or else on a new one.
    fn query(&mut self, caller: usize, route: usize, patience_ms: f64) -> (End, f64) {
        let connection = self.processes[caller].pool.pop().unwrap_or_else(|| {
            let mut picked = Box::new(self.pick(caller, self.graph.routes[route].service, &[]));
            Connection {
                counted: SimulatedReporter::connect(&mut picked),
                picked,
                has_worked: false,
            }
        });

        let changes = self.changes(route, connection.picked.endpoint());
        let (end, ms) = self.serve(route, &changes);
        let (end, ms) = self.within(patience_ms, caller, end, ms);
        if end != End::Refused {
            connection.counted.sent(100);
        }
        self.schedule(ms, Event::QueryEnds(caller, connection, end));
        (end, ms)
    }

    /// An error of the database is a response like any other. A pool closes a connection without one.
    fn end_query(&mut self, caller: usize, mut connection: Connection, end: End) {
        match end {
            End::Refused => connection.picked.finish(Outcome::ConnectFailed),
            End::TimedOut | End::Cancelled => drop(connection),
            _ => {
                connection.counted.received(1000);
                if !std::mem::replace(&mut connection.has_worked, true) {
                    connection.picked.record(Outcome::Success);
                }
                self.processes[caller].pool.push(connection);
            }
        }
    }

    fn changes(&self, route: usize, endpoint: &Endpoint) -> Vec<Change> {
        let here = self.effects.iter().filter(|effect| {
            let is_instance = match effect.instances {
                Instances::All => true,
                Instances::First => endpoint.id() == "old0",
                Instances::Old => !is_new(endpoint),
                Instances::New => is_new(endpoint),
            };
            let is_route = effect.route.is_none_or(|it| it == route);
            effect.service == self.graph.routes[route].service && is_route && is_instance
        });
        here.map(|effect| effect.change).collect()
    }

    fn serve(&mut self, number: usize, changes: &[Change]) -> (End, f64) {
        let route = self.graph.routes[number].clone();
        let mut ms = route.median_ms * (route.spread * normal(&mut self.random)).exp();
        let mut end = End::Status(200);
        if self.random.f64() < route.not_found {
            end = End::Status(404);
        } else if self.random.f64() < route.failing {
            end = End::Status(500);
        }

        for change in changes {
            match *change {
                Change::RefusesConnections => return (End::Refused, 1.0),
                Change::IsLost => return (End::Refused, CONNECT_TIMEOUT_MS),
                Change::Loops(status) => return (End::Loop(status), 1.0),
                Change::Status(status, share) if self.random.f64() < share => {
                    return (End::Status(status), 1.0);
                }
                Change::Caches(share) if self.random.f64() < share => return (end, 0.5),
                Change::WrongBody if end == End::Status(200) => end = End::WrongBody,
                Change::AlsoCalls(called, times) => {
                    for _ in 0..times {
                        self.call(route.service, called, Manner::Ordinary, TIMEOUT_MS);
                    }
                }
                _ => {}
            }
        }

        for called in route.calls {
            if !matches!(end, End::Status(200) | End::WrongBody) {
                break;
            }
            let (result, called_ms) =
                self.call(route.service, called, Manner::Ordinary, TIMEOUT_MS);
            ms += called_ms;
            let may_be_missing = self.graph.routes[called].not_found > 0.0;
            if result != End::Status(200) && !(may_be_missing && result == End::Status(404)) {
                end = End::Status(500);
            }
        }
        (end, self.delayed(ms, changes))
    }

    fn delayed(&mut self, mut ms: f64, changes: &[Change]) -> f64 {
        for change in changes {
            match *change {
                Change::Slower(factor, added_ms) => ms = factor * ms + added_ms,
                Change::Stalls(share, added_ms) if self.random.f64() < share => ms += added_ms,
                Change::ColdCache(keys) if self.random.f64() < (-self.at_new / keys).exp() => {
                    ms *= 10.0;
                }
                _ => {}
            }
        }
        ms
    }

    fn schedule(&mut self, after_ms: f64, event: Event) {
        self.scheduled += 1;
        let at_us = self.now_us + (1000.0 * after_ms) as u64;
        self.events.insert((at_us, self.scheduled), event);
    }

    fn advance(&mut self, to_us: u64) {
        self.clock
            .advance(Duration::from_micros(to_us - self.now_us));
        self.now_us = to_us;
    }

    /// After its last summary, another process takes the place of this one.
    fn summarize(&mut self, number: usize, is_last: bool) -> TrafficSummary {
        let process = &mut self.processes[number];
        let snapshots: Vec<_> = process
            .balancers
            .values()
            .map(|[old, _]| old.snapshot())
            .collect();
        let mut summary = process.reporter.summarize(&snapshots);
        summary.caller = match number.checked_sub(self.graph.instances.len()) {
            None => name(number),
            Some(0) => "edge".to_owned(),
            Some(1) => "batch".to_owned(),
            Some(_) => "job".to_owned(),
        };
        summary.edge = (summary.caller == "edge").then(EdgeState::default);
        summary.process = format!("{number}-{}", process.generation);
        summary.period_ms = 1000 * (self.second - process.reported) as u32;
        summary.last = is_last;

        process.reported = self.second;
        if is_last {
            *process = Process {
                generation: process.generation + 1,
                reported: self.second,
                phase: self.second % PERIOD,
                ..Process::default()
            };
        }
        summary
    }
}

fn finish(mut picked: PickGuard, end: End, path: &str) {
    let respond = |picked, status, headers| {
        SimulatedReporter::respond(picked, StatusCode::from_u16(status).unwrap(), &headers);
    };
    match end {
        End::Status(status) => respond(picked, status, HeaderMap::new()),
        End::WrongBody => respond(picked, 200, HeaderMap::new()),
        End::Loop(status) => {
            let location = format!("https://shop.example{path}").try_into().unwrap();
            respond(
                picked,
                status,
                HeaderMap::from_iter([(header::LOCATION, location)]),
            );
        }
        End::Refused => picked.finish(Outcome::ConnectFailed),
        End::Denied => picked.record_rejection(Rejection::Denied),
        End::TimedOut => picked.timed_out(),
        End::Cancelled => drop(picked),
    }
}
