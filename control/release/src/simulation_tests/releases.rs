//! Bad versions that the default plan must abort, and good ones that it must promote.

use std::time::Instant;

use callboard_proto::api::traffic::{ComparedService, ProcessExit};
use callboard_registry::Registry;

use super::effect::Instances::{New, Old};
use super::effect::{Change, Effect, Manner, Outsider, Source};
use super::site::{Needs, Site};
use super::world::{NODE, instances, name};
use super::{Group, Kind, Verdict};
use crate::course::{Next, next};
use crate::crashes::{Crashes, Health, InstanceKey, InstanceStatus};
use crate::evidence::Source::Callers;
use crate::fleet;
use crate::neighbors::look;
use crate::release::ReleaseState::{Promoted, Running};
use crate::release::{Release, following};
use crate::watch::ReleaseWatch;

/// What a version does beyond the effects that it has from the start.
#[derive(Clone, Copy)]
pub(super) enum Later {
    Nothing,
    /// An effect that is there from this share of the calls on.
    From(u8, Effect),
    /// One that stays after its first call.
    Forever(Effect),
    /// One that is there from a second of the release, for some seconds.
    During(u64, u64, Effect),
    /// Each instance ends with this code after 25 s, and is back after 5 s.
    Exits(i32),
    /// The release names the route of the place as changed.
    ChangesRoute,
}

pub(super) const BAD: Group<Later> = Group {
    title: "Bad version",
    aim: "Aborted",
    kinds: &[
        Kind::new("fails 5 to 100 %", Needs::Nothing, |site| {
            let share = site.scale(0.05, 1.0);
            version(site, Change::Status(500, share))
        }),
        Kind::new("3 to 30 times slower", Needs::Nothing, |site| {
            let factor = site.scale(3.0, 30.0);
            version(site, Change::Slower(factor, 2.0))
        }),
        Kind::new("stalls a tenth for 3 s", Needs::Nothing, |site| {
            version(site, Change::Stalls(0.1, 3000.0))
        }),
        Kind::new("crashes every 30 s", Needs::Nothing, |_| Later::Exits(2)),
        Kind::new("500 on a route", Needs::Nothing, |site| {
            route(site, Change::Status(500, 1.0))
        }),
        Kind::new("404 on a route", Needs::Nothing, |site| {
            route(site, Change::Status(404, 1.0))
        }),
        Kind::new("302 on a route", Needs::Nothing, |site| {
            route(site, Change::Status(302, 1.0))
        }),
        Kind::new("hangs on a route", Needs::Nothing, |site| {
            route(site, Change::Stalls(1.0, 600_000.0))
        }),
        Kind::new("fails 30 % at full load", Needs::Nothing, |site| {
            Later::From(100, site.at_service(Change::Status(500, 0.3)))
        }),
        Kind::new("breaks its caller", Needs::Caller, |site| {
            version(site, Change::WrongBody)
        }),
        Kind::new("its own calls fail", Needs::Dependency, |site| {
            also_calls(site, Change::Status(500, 1.0))
        }),
        Kind::new("its data breaks a route of both", Needs::Nothing, |site| {
            Later::Forever(site.at_route(Change::Status(500, 1.0)))
        }),
        Kind::new(
            "six times the calls overload a dependency",
            Needs::Dependency,
            |site| {
                let (called, dependency) = site.dependency();
                route(site, Change::AlsoCalls(called, 5));
                Later::From(50, Effect::new(dependency, Change::Slower(10.0, 1000.0)))
            },
        ),
        Kind::new(
            "one page is late, and 10 times slower",
            Needs::Visitors,
            |site| {
                // Its usual bound is about 160 ms, so twice that would let it pass.
                let page = &mut site.world.graph.routes[site.route];
                page.calls.clear();
                page.median_ms = 25.0;
                page.spread = 0.1;
                route(site, Change::Slower(10.0, 0.0))
            },
        ),
    ],
    run: |site, version| run(site, version, false),
};

pub(super) const GOOD: Group<Later> = Group {
    title: "Good version",
    aim: "Promoted",
    kinds: &[
        Kind::new("equal", Needs::Nothing, |_| Later::Nothing),
        Kind::new("up to 1.5 times slower", Needs::Nothing, |site| {
            let factor = site.scale(1.0, 1.5);
            version(site, Change::Slower(factor, 0.0))
        }),
        Kind::new("cold cache", Needs::Nothing, |site| {
            let keys = (site.rate * site.scale(5.0, 50.0)).min(800.0);
            version(site, Change::ColdCache(keys))
        }),
        Kind::new("has a cache, and is faster", Needs::Dependency, |site| {
            version(site, Change::Caches(0.9))
        }),
        Kind::new("a new lookup mostly gets 404", Needs::Dependency, |site| {
            also_calls(site, Change::Status(404, 0.9))
        }),
        Kind::new("mends or adds a slow route", Needs::Visitors, |site| {
            let status = if site.world.random.bool() { 404 } else { 500 };
            site.add(site.at_route(Change::Status(status, 1.0)).at(Old));
            route(site, Change::Slower(1.0, 300.0))
        }),
        Kind::new("renames an asset", Needs::Visitors, |site| {
            route(site, Change::Renamed)
        }),
        Kind::new("moves a page", Needs::Visitors, |site| {
            route(site, Change::Status(301, 1.0))
        }),
        Kind::new("removes a route, with the flag", Needs::Visitors, |site| {
            route(site, Change::Status(404, 1.0));
            Later::ChangesRoute
        }),
        Kind::new("is restarted every 30 s", Needs::Nothing, |_| {
            Later::Exits(0)
        }),
        Kind::new(
            "a dependency fails for up to 3 min",
            Needs::Dependency,
            |site| {
                let failing = Change::Status(500, site.scale(0.3, 1.0));
                let outage = Effect::new(site.dependency().1, failing);
                Later::During(
                    site.world.random.u64(5..300),
                    site.scale(15.0, 180.0) as u64,
                    outage,
                )
            },
        ),
        Kind::new(
            "a stranger is denied at a dependency",
            Needs::Dependency,
            |site| {
                let stranger =
                    Source::new(Outsider::Batch, site.dependency().0, 0.0, Manner::Denied);
                site.world.sources.push(stranger);
                Later::Nothing
            },
        ),
    ],
    run: |site, version| run(site, version, true),
};

fn version(site: &mut Site, change: Change) -> Later {
    site.add(site.at_service(change).at(New));
    Later::Nothing
}

fn route(site: &mut Site, change: Change) -> Later {
    site.add(site.at_route(change).at(New));
    Later::Nothing
}

/// The new version calls a route of a dependency that nothing else calls, and does without it.
fn also_calls(site: &mut Site, there: Change) -> Later {
    let (_, dependency) = site.dependency();
    let called = site.new_route(dependency);
    site.add(Effect::new(dependency, there).on(called));
    route(site, Change::AlsoCalls(called, 1))
}

fn run(site: &mut Site, version: fn(&mut Site) -> Later, is_good: bool) -> Verdict {
    let later = version(site);
    site.settle();
    // A source without a rate begins with the release.
    for source in site.world.sources.iter_mut().filter(|it| it.rate == 0.0) {
        source.rate = site.rate / 2.0;
    }

    let (release, seconds) = guarded(site, later);
    if (release.state == Promoted) == is_good {
        Ok(seconds)
    } else {
        Err(format!("after {seconds} s: {}", release.reason))
    }
}

/// Returns the end of a release, and its seconds.
fn guarded(site: &mut Site, later: Later) -> (Release, u64) {
    let service = name(site.service);
    let mut compared = ComparedService::default();
    if matches!(later, Later::ChangesRoute) {
        compared.changed_routes = vec![site.world.graph.routes[site.route].path.clone()];
    }
    let mut release = Release {
        state: Running,
        ..Release::default()
    };
    release
        .details
        .changed_routes
        .clone_from(&compared.changed_routes);

    let mut watch = ReleaseWatch::new(&Registry::default(), &release, site.now);
    watch.fleet.old = group(site, false);
    watch.fleet.new = group(site, true);
    let from_the_start = site.world.effects.len();

    for second in (0..).step_by(5) {
        decide(site, &mut watch, later, second);
        if watch.release.state != Running {
            return (watch.release, second);
        }

        let percent = watch.release.percent;
        site.world.split(site.service, percent);
        site.world.compare(site.service, &compared);
        site.world.effects.truncate(from_the_start);
        match later {
            Later::From(least, effect) if percent >= least => site.add(effect),
            Later::Forever(effect) if site.world.at_new > 0.0 => site.add(effect),
            Later::During(first, seconds, effect) if (first..first + seconds).contains(&second) => {
                site.add(effect);
            }
            _ => {}
        }

        for _ in 0..5 {
            let summaries = site.tick();
            let rows = summaries.iter().flat_map(|summary| &summary.services);
            for calls in rows.filter(|calls| calls.service == service) {
                watch.count(Callers, calls, site.now);
            }
        }
    }
    unreachable!("a release has a deadline")
}

/// Takes the leader's turn.
fn decide(site: &mut Site, watch: &mut ReleaseWatch, later: Later, second: u64) {
    let ReleaseWatch {
        release,
        fleet,
        evidence,
        neighbors,
        ..
    } = watch;
    let now = site.now;
    observe_instances(
        &fleet.new.instances,
        later,
        second,
        &mut evidence.new_crashes,
        now,
    );
    let flows = site.traffic.at(now).neighborhood(&name(site.service));
    look(release, evidence, neighbors, &flows, now);

    if let Next::Become(changed) = next(release, fleet, evidence, neighbors, now) {
        *release = following(Some(release), *changed, 0);
        neighbors.begin_step(evidence.step.percent, release.percent, now);
        evidence.begin_step(release.percent, now);
    }
}

fn group(site: &Site, is_new: bool) -> fleet::Group {
    let ids = instances(&site.world.graph, site.service, is_new).into_iter();
    let keys: Vec<_> = ids.map(|id| (NODE.to_owned(), id)).collect();
    fleet::Group {
        registered: keys.len(),
        usable: keys.len(),
        keys: keys.iter().cloned().collect(),
        instances: keys,
    }
}

/// Shows the new instances at a time. Their lives begin at different seconds.
fn observe_instances(
    keys: &[InstanceKey],
    later: Later,
    second: u64,
    crashes: &mut Crashes,
    now: Instant,
) {
    let mut present = Vec::new();
    for (key, number) in keys.iter().zip(0..) {
        if let Later::Exits(code) = later
            && (second + 7 * number) % 30 >= 25
        {
            let mut exit = ProcessExit::default();
            exit.code = code;
            crashes.exited(&key.1, exit, now);
        } else {
            present.push(InstanceStatus {
                key: key.clone(),
                created: 1,
                owner: Some(key.1.clone()),
                health: Health::Usable,
            });
        }
    }
    crashes.observe(&present, |_| false, now);
}
