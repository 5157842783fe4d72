//! Faults whose place and cause the first problem must name, and harmless events that must raise none.

use callboard_diagnosis::traffic::CallProblem;

use super::effect::Instances::First;
use super::effect::{Change, Effect, Manner, Outsider, Source};
use super::graph::FRONT;
use super::site::{Needs, Site};
use super::world::name;
use super::{Group, Kind, Verdict};

/// What the problem of a fault must say besides its service.
pub(super) struct Truth {
    /// For each entry, one of its words is in the sentence.
    words: Vec<Vec<String>>,
    /// Whether callers lose nothing, so that it must not be critical.
    is_hidden: bool,
}

impl Truth {
    fn says(words: &[&str]) -> Self {
        let none = Self {
            words: Vec::new(),
            is_hidden: false,
        };
        none.and(words)
    }

    fn and(mut self, words: &[&str]) -> Self {
        self.words
            .push(words.iter().map(|it| (*it).to_owned()).collect());
        self
    }

    fn on_route(self, site: &Site, route: usize) -> Self {
        self.and(&[&site.world.graph.routes[route].path])
    }

    fn hidden(self) -> Self {
        Self {
            is_hidden: true,
            ..self
        }
    }

    fn is_told_by(&self, problem: &CallProblem, has_flood: bool) -> bool {
        let sentence = problem.sentence();
        let has_words = |words: &Vec<String>| words.iter().any(|it| sentence.contains(it));
        let flood = problem.preceded_by.as_ref().map(|it| it.subject.as_str());
        self.words.iter().all(has_words)
            && flood == has_flood.then_some("batch")
            && !(self.is_hidden && problem.critical)
    }
}

const SLOW: &[&str] = &[
    "instead of",
    "far longer",
    "no response",
    "timeout",
    "cancelled",
];
const FIRST_INSTANCE: &[&str] = &["old0 on"];

pub(super) const FAULTS: Group<Truth> = Group {
    title: "Fault",
    aim: "Place and cause",
    kinds: &[
        Kind::new("10 to 100 % of the calls fail", Needs::Nothing, |site| {
            let share = site.scale(0.1, 1.0);
            site.add(site.at_service(Change::Status(500, share)));
            Truth::says(&["status 500"])
        }),
        Kind::new("a route fails", Needs::Nothing, |site| {
            site.add(site.at_route(Change::Status(500, 1.0)));
            Truth::says(&["status 500"]).on_route(site, site.route)
        }),
        Kind::new("an instance fails", Needs::Instances, |site| {
            site.add(site.at_service(Change::Status(500, 1.0)).at(First));
            Truth::says(&["status 500"]).and(FIRST_INSTANCE)
        }),
        Kind::new("connections are refused", Needs::Nothing, |site| {
            site.add(site.at_service(Change::RefusesConnections));
            Truth::says(&["no connection"])
        }),
        Kind::new("all calls get 401", Needs::Nothing, |site| {
            site.add(site.at_service(Change::Status(401, 1.0)));
            Truth::says(&["status 401"])
        }),
        Kind::new("a route gets 404 or 302", Needs::Nothing, |site| {
            let status = if site.world.random.bool() { 404 } else { 302 };
            site.add(site.at_route(Change::Status(status, 1.0)));
            Truth::says(&[&format!("status {status}")]).on_route(site, site.route)
        }),
        Kind::new("10 to 100 times slower", Needs::Nothing, |site| {
            let factor = site.scale(10.0, 100.0);
            site.add(site.at_service(Change::Slower(factor, 200.0)));
            Truth::says(SLOW)
        }),
        Kind::new("a tenth stalls for 3 s", Needs::Nothing, |site| {
            site.add(site.at_service(Change::Stalls(0.1, 3000.0)));
            Truth::says(SLOW)
        }),
        Kind::new("all calls hang", Needs::Nothing, |site| {
            site.add(site.at_service(Change::Stalls(1.0, 600_000.0)));
            Truth::says(SLOW)
        }),
        Kind::new("slower than visitors wait", Needs::Visitors, |site| {
            let graph = &site.world.graph;
            let longest_ms = (0..graph.routes.len())
                .map(|it| graph.mean_ms(it))
                .fold(200.0, f64::max);
            site.world.patience_ms = 2.6 * longest_ms;
            site.add(site.at_service(Change::Slower(1.0, 2.5 * longest_ms)));
            Truth::says(SLOW)
        }),
        Kind::new("a batch job floods it", Needs::Nothing, |site| {
            let rate = site.rate * site.scale(3.0, 6.0);
            let flood = Source::new(Outsider::Batch, site.route, rate, Manner::Ordinary);
            site.world.sources.push(flood);
            site.add(site.at_service(Change::Slower(10.0, 500.0)));
            Truth::says(SLOW)
        }),
        Kind::new(
            "an instance gives 503, which is retried",
            Needs::Retries,
            |site| {
                site.add(site.at_service(Change::Status(503, 1.0)).at(First));
                Truth::says(&["status 503"]).and(FIRST_INSTANCE).hidden()
            },
        ),
        Kind::new(
            "10 to 20 % get 503, which is retried",
            Needs::Retries,
            |site| {
                let share = site.scale(0.1, 0.2);
                site.add(site.at_service(Change::Status(503, share)));
                Truth::says(&["status 503"]).hidden()
            },
        ),
        Kind::new("the host of an instance is lost", Needs::Retries, |site| {
            site.add(site.at_service(Change::IsLost).at(First));
            Truth::says(&["no connection"]).and(FIRST_INSTANCE)
        }),
        Kind::new(
            "the host of the database is lost",
            Needs::Database,
            |site| {
                site.add(site.at_service(Change::IsLost));
                Truth::says(&["no connection"])
            },
        ),
        Kind::new("the database is blocked", Needs::Database, |site| {
            site.add(site.at_service(Change::Stalls(1.0, 600_000.0)));
            Truth::says(SLOW)
        }),
        Kind::new(
            "a caller stops, then an instance fails",
            Needs::Instances,
            |site| {
                let calls = Source::new(
                    Outsider::Batch,
                    site.route,
                    3.0 * site.rate,
                    Manner::Ordinary,
                );
                site.world.sources.push(calls);
                for _ in 0..3 {
                    site.look();
                }
                site.world.sources.pop();
                site.add(site.at_service(Change::Status(500, 1.0)).at(First));
                Truth::says(&["status 500"]).and(FIRST_INSTANCE)
            },
        ),
        Kind::new("an instance fails on one route", Needs::Instances, |site| {
            site.add(site.at_route(Change::Status(500, 1.0)).at(First));
            Truth::says(FIRST_INSTANCE).on_route(site, site.route)
        }),
        Kind::new("a new route never works", Needs::Visitors, |site| {
            let route = site.new_route(FRONT);
            let rate = (site.rate * site.scale(0.01, 0.2)).max(0.1);
            let visitors = Source::new(Outsider::Edge, route, rate, Manner::Gets(500));
            site.world.sources.push(visitors);
            Truth::says(&["status 500"]).on_route(site, route)
        }),
        Kind::new("pages redirect to themselves", Needs::Visitors, |site| {
            let status = [301, 302, 308][site.world.random.usize(..3)];
            let all = site.at_service(Change::Loops(status));
            let effect = if site.world.random.bool() {
                all
            } else {
                all.on(site.route)
            };
            site.add(effect);
            Truth::says(&[&format!("status {status}")])
        }),
    ],
    run: run_fault,
};

pub(super) const HARMLESS: Group<()> = Group {
    title: "Harmless event",
    aim: "Quiet",
    kinds: &[
        Kind::new("nothing", Needs::Nothing, |_| {}),
        Kind::new("an election", Needs::Nothing, Site::elect),
        Kind::new("a scanner", Needs::Visitors, |site| {
            visit(site, Manner::Scans);
        }),
        Kind::new(
            "a crawler gets 404s on a real route",
            Needs::Visitors,
            |site| {
                visit(site, Manner::Gets(404));
            },
        ),
        Kind::new(
            "five 500s on a path that never worked",
            Needs::Nothing,
            |site| {
                let route = site.new_route(FRONT);
                for _ in 0..5 {
                    site.world
                        .begin(Source::new(Outsider::Edge, route, 0.0, Manner::Gets(500)));
                    site.tick();
                }
            },
        ),
        Kind::new("a search box cancels", Needs::Visitors, |site| {
            site.route = site.new_route(FRONT);
            visit(
                site,
                Manner::Cancels(site.world.graph.routes[site.route].median_ms),
            );
        }),
        Kind::new("a rush of visitors", Needs::Nothing, |site| {
            change_visitors(site, 2.0, 4.0);
        }),
        Kind::new("a night, with a scanner", Needs::Visitors, |site| {
            change_visitors(site, 0.001, 0.1);
            visit(site, Manner::Scans);
        }),
        Kind::new("a new route that takes 2 s", Needs::Visitors, |site| {
            site.route = site.new_route(FRONT);
            site.world.graph.routes[site.route].median_ms = 2000.0;
            site.world.graph.routes[site.route].spread = 0.3;
            visit(site, Manner::Ordinary);
        }),
        Kind::new("a job calls it", Needs::Nothing, |site| {
            let job = Source::new(Outsider::Batch, site.route, site.rate, Manner::Ordinary);
            site.world.sources.push(job);
        }),
        Kind::new("a pause of a second", Needs::Nothing, |site| {
            site.add(site.at_service(Change::Slower(1.0, 1000.0)));
            site.tick();
            site.world.effects.clear();
        }),
        Kind::new("up to twice as slow", Needs::Nothing, |site| {
            let factor = site.scale(1.1, 2.0);
            site.add(Effect::new(site.service, Change::Slower(factor, 0.0)));
        }),
        Kind::new("a cache makes it faster", Needs::Nothing, |site| {
            site.add(site.at_service(Change::Caches(0.9)));
        }),
        Kind::new("short jobs come and go", Needs::Nothing, |site| {
            let jobs = Source::new(Outsider::Job, site.route, site.rate, Manner::Ordinary);
            site.world.sources.push(jobs);
        }),
        Kind::new("a page moves", Needs::Visitors, |site| {
            site.add(site.at_route(Change::Status(301, 1.0)));
        }),
        Kind::new("2 % get 503, which is retried", Needs::Retries, |site| {
            site.add(site.at_service(Change::Status(503, 0.02)));
        }),
    ],
    run: run_harmless,
};

/// Adds visitors of the place's route.
fn visit(site: &mut Site, manner: Manner) {
    let rate = site.rate * site.scale(0.1, 2.0);
    let visitors = Source::new(Outsider::Edge, site.route, rate, manner);
    site.world.sources.push(visitors);
}

fn change_visitors(site: &mut Site, least: f64, most: f64) {
    let factor = site.scale(least, most);
    for source in &mut site.world.sources {
        source.rate *= factor;
    }
}

/// The first problem is read 10 s after the first alarm, when all callers have reported. In a third
/// of the runs, a new leader must then find it again.
fn run_fault(site: &mut Site, cause: fn(&mut Site) -> Truth) -> Verdict {
    site.settle();
    let truth = cause(site);
    let began = site.world.second;
    let has_flood = site
        .world
        .sources
        .iter()
        .any(|it| matches!(it.caller, Outsider::Batch));

    let first = first_problem(site)?;
    let seconds = site.world.second - began - 10;
    if first.service != name(site.service) {
        return Err(format!(
            "wrong place: {}: {}",
            first.service,
            first.sentence()
        ));
    }
    if !truth.is_told_by(&first, has_flood) {
        return Err(format!(
            "wrong cause: {}: {}",
            first.service,
            first.sentence()
        ));
    }

    if site.world.random.u8(..3) == 0 {
        site.elect();
        let again = first_problem(site).map_err(|wrong| format!("after an election: {wrong}"))?;
        if again.service != first.service {
            return Err(format!(
                "after an election: {}: {}",
                again.service,
                again.sentence()
            ));
        }
    }
    Ok(seconds)
}

fn first_problem(site: &mut Site) -> Result<CallProblem, String> {
    const LOOKS: usize = 60;
    for _ in 0..LOOKS {
        if !site.look().is_empty() {
            site.look();
            if let Some(first) = site.look().into_iter().next() {
                return Ok(first);
            }
        }
    }
    Err("no problem for five minutes".to_owned())
}

fn run_harmless(site: &mut Site, cause: fn(&mut Site)) -> Verdict {
    site.settle();
    cause(site);
    for _ in 0..site.seconds_for(3000.0, 40, 300) / 5 {
        if let Some(first) = site.look().first() {
            return Err(format!("{}: {}", first.service, first.sentence()));
        }
    }
    Ok(0)
}
