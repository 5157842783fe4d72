//! Runs a world: starts its processes, lets the clients of both sides begin together, and makes the
//! events happen.

use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::lan::Lan;

use super::layout::Side;
use super::registry::Nodes;
use super::side::{Site, Unit};
use super::tally::Tally;
use super::world::{HOSTS, World};

/// How many warnings of each sidecar are shown. The first ones name the cause most often.
const WARNINGS_SHOWN: usize = 8;

pub(super) struct Results {
    pub(super) ours: Vec<Tally>,
    pub(super) plain: Vec<Tally>,
    /// From the logs of the sidecars.
    pub(super) warnings: String,
}

pub(super) fn run(world: &World) -> Results {
    let directory = tempfile::tempdir().unwrap();
    let lan = Lan::make("plain-proxy", HOSTS);
    let site = Site {
        world,
        lan: &lan,
        directory: directory.path(),
    };

    let mut nodes = Nodes::start(world, &lan, site.directory);
    let mut our_units = site.start_units(Side::Ours);
    let mut plain_units = site.start_units(Side::Plain);
    for unit in our_units.iter().chain(&plain_units) {
        unit.wait_until_listening();
    }
    for service in &world.services {
        let passing = format!("/v1/health/service/{}?passing", service.name);
        nodes.wait_for_rows(&passing, service.hosts.len());
    }

    let mut ours = site.start_callers(Side::Ours);
    let mut plain = site.start_callers(Side::Plain);
    ours.wait_until_ready();
    plain.wait_until_ready();
    ours.begin();
    plain.begin();

    let units = our_units.iter_mut().chain(&mut plain_units);
    play_events(world, &lan, &mut nodes, units);
    let our_tallies = ours.tallies();
    let plain_tallies = plain.tallies();

    assert!(ours.proxy.is_alive(), "the clients' sidecar has ended");
    assert!(plain.proxy.is_alive(), "HAProxy has ended");
    for unit in our_units.iter_mut().chain(&mut plain_units) {
        unit.assert_alive();
    }

    let mut warnings = first_warnings("clients", &ours.proxy.stderr());
    for unit in &our_units {
        warnings += &first_warnings(&unit.name, &unit.log());
    }
    Results {
        ours: our_tallies,
        plain: plain_tallies,
        warnings,
    }
}

/// Each event has a thread, because a stop takes its own time on each side.
fn play_events<'a>(
    world: &World,
    lan: &Lan,
    nodes: &mut Nodes,
    units: impl Iterator<Item = &'a mut Unit>,
) {
    let end = Instant::now() + Duration::from_millis(world.length_ms);
    thread::scope(|scope| {
        if let Some(outage) = world.outage {
            scope.spawn(move || {
                thread::sleep(Duration::from_millis(outage.at_ms));
                nodes.suffer(outage, lan);
            });
        }

        for unit in units {
            let Some(deployment) = unit.deployment else {
                continue;
            };
            scope.spawn(move || {
                thread::sleep(Duration::from_millis(deployment.at_ms));
                unit.restart(Duration::from_millis(deployment.away_ms), end);
            });
        }
    });
}

fn first_warnings(name: &str, log: &str) -> String {
    let mut text = String::new();
    let is_warning = |line: &&str| line.contains("WARN") || line.contains("ERROR");
    for line in log.lines().filter(is_warning).take(WARNINGS_SHOWN) {
        text += &format!("  log of {name}: {line}\n");
    }
    text
}
