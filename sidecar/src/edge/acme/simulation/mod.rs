//! Edges with their machines against a CA that misbehaves, with restarts, restores and a registry
//! that loses its data. A failure names its seed.
//!
//! Two things must hold. Let's Encrypt's limits are never passed. And once the CA is sound, every
//! edge has a valid certificate for every host within a bound, and from then on without a gap.

mod ca;

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::acme::{CaState, Row};
use fastrand::Rng;

use super::known::Known;
use super::machine::{self, Machine, Settings, Step};
use super::schedule::{DAY, HOUR};
use ca::{Ca, Weather};

const EMAIL: &str = "ops@example.test";
const BEGIN: i64 = 1_000 * DAY;
/// The limit on certificates may ask for 34 hours, and an order may be stuck for some more.
const RECOVERY: i64 = 40 * HOUR;

struct Edge {
    settings: Arc<Settings>,
    known: Known,
    /// The content of its cache.
    saved: CaState,
    /// The attempts under way, each with the time of its next step.
    attempts: BTreeMap<String, (Machine, i64)>,
    is_behind: bool,
}

struct World {
    random: Rng,
    now: i64,
    ca: Ca,
    registry: CaState,
    index: Index,
    edges: Vec<Edge>,
    hosts: Vec<String>,
    /// In percent: the steps after which an edge dies, and the writes whose response is lost.
    mishaps: u8,
}

impl Edge {
    fn start(holder: u64, saved: CaState) -> Edge {
        Edge {
            settings: Arc::new(Settings {
                holder: holder.to_string(),
                email: EMAIL.to_owned(),
                paces_new_hosts: true,
            }),
            known: Known::new(saved.clone()),
            saved,
            attempts: BTreeMap::new(),
            is_behind: true,
        }
    }
}

impl World {
    fn new(seed: u64, edges: u64, hosts: usize) -> World {
        let mut random = Rng::with_seed(seed);
        let lifetime = [160 * HOUR, 45 * DAY, 90 * DAY][random.usize(..3)];
        World {
            ca: Ca::new(random.fork(), lifetime),
            random,
            now: BEGIN,
            registry: CaState::default(),
            index: Index::ZERO,
            edges: (0..edges)
                .map(|it| Edge::start(it, CaState::default()))
                .collect(),
            hosts: (0..hosts).map(|it| format!("h{it}.test")).collect(),
            mishaps: 0,
        }
    }

    /// Runs for some seconds, and checks the limits.
    fn run(&mut self, seconds: i64) -> Result<(), String> {
        let end = self.now + seconds;
        while self.now < end {
            for edge in 0..self.edges.len() {
                self.look(edge);
                for host in Vec::from_iter(self.edges[edge].attempts.keys().cloned()) {
                    self.step(edge, &host);
                }
            }
            self.now = self.next_event().clamp(self.now + 1, end);
        }
        self.ca.passed.take().map_or(Ok(()), Err)
    }

    fn next_event(&self) -> i64 {
        if self.edges.iter().any(|it| it.is_behind) {
            return self.now;
        }
        let attempts = self.edges.iter().flat_map(|it| it.attempts.values());
        let of_rows = self.registry.hosts.values().flat_map(|row| {
            let renew_at = row.certificate.as_ref().map(|it| it.renew_at);
            [
                Some(row.retry_at),
                renew_at,
                row.claim.as_ref().map(|it| it.until),
            ]
        });
        let has_new_hosts = self.registry.hosts.len() < self.hosts.len();
        let times = attempts
            .map(|(_, at)| *at)
            .chain(of_rows.flatten().filter(|at| *at > self.now));
        times.fold(self.now + if has_new_hosts { 10 } else { HOUR }, i64::min)
    }

    /// What `follower` and `renewer` do each second.
    fn look(&mut self, edge: usize) {
        let edge = &mut self.edges[edge];
        if std::mem::take(&mut edge.is_behind) {
            edge.known
                .take_state(self.registry.clone(), self.index, self.now);
        }
        if std::mem::take(&mut edge.known.is_unsaved) {
            edge.saved = edge.known.kept.clone();
        }

        let idle = self
            .hosts
            .iter()
            .filter(|host| !edge.attempts.contains_key(*host));
        let due = idle
            .filter(|host| machine::need(&edge.known, host, &edge.settings, self.now).is_some());
        for host in Vec::from_iter(due.take(10)) {
            let machine = Machine::new(host.clone(), Arc::clone(&edge.settings));
            edge.attempts.insert(host.clone(), (machine, self.now));
        }
    }

    /// Takes one step of an attempt, so that those of all edges interleave.
    fn step(&mut self, number: usize, host: &str) {
        let now = self.now;
        let edge = &mut self.edges[number];
        let Some((machine, at)) = edge.attempts.get_mut(host).filter(|(_, at)| *at <= now) else {
            return;
        };

        match machine.step(&edge.known, now) {
            Step::Done => drop(edge.attempts.remove(host)),
            Step::Pause(seconds) => *at = now + seconds,
            Step::Ask(request) => {
                let responses = Vec::from_iter(self.registry.key_authorizations());
                let result = self.ca.ask(host, request, &responses, now);
                machine.hear(&mut edge.known, result, self.random.u32(..), now);
            }
            Step::Store(row) => self.store(number, host, row),
        }

        if self.random.u8(..100) < self.mishaps {
            let saved = std::mem::take(&mut self.edges[number].saved);
            self.edges[number] = Edge::start(self.random.u64(..), saved);
        }
    }

    fn store(&mut self, number: usize, host: &str, row: Row) {
        let is_written = self.registry.present(&row).modify_index() == row.modify_index();
        if is_written {
            self.index = self.index.next();
            self.registry.put(row.clone(), self.index);
            self.announce();
        }

        let edge = &mut self.edges[number];
        if self.random.u8(..100) < self.mishaps {
            edge.attempts.remove(host);
        } else if let Some((machine, _)) = edge.attempts.get_mut(host) {
            edge.known.take_row(self.registry.present(&row), self.now);
            machine.stored(is_written);
        }
    }

    fn announce(&mut self) {
        for edge in &mut self.edges {
            edge.is_behind = true;
        }
    }

    /// Some days in which anything may happen.
    fn storm(&mut self) -> Result<(), String> {
        let mut snapshot = CaState::default();
        for _ in 0..self.random.u32(1..20) {
            let mut percent = || [0, 0, 10, 50, 100][self.random.usize(..5)];
            self.ca.weather = Weather {
                errors: percent(),
                invalid: percent(),
                stuck: percent() / 2,
                haste: percent(),
            };
            self.mishaps = percent() / 20;

            match self.random.u8(..12) {
                0 => self.ca.deactivate_accounts(),
                1 => self.ca.forget_accounts(),
                2 => snapshot = self.registry.clone(),
                // A new cluster starts from the snapshot, or without one.
                3 => self.registry = snapshot.clone(),
                4 => {
                    self.registry = CaState::default();
                    self.index = Index::ZERO;
                    snapshot = CaState::default();
                }
                5 => self.ca.revokes_before = self.now,
                _ => {}
            }
            self.announce();
            let seconds = [20, 600, 3 * HOUR, 20 * HOUR][self.random.usize(..4)];
            self.run(seconds)?;
        }
        self.ca.weather = Weather::default();
        self.mishaps = 0;
        Ok(())
    }

    fn all_are_served(&self, when: &str) -> Result<(), String> {
        for (edge, host) in self
            .edges
            .iter()
            .flat_map(|edge| self.hosts.iter().map(move |it| (edge, it)))
        {
            let certificate = edge
                .known
                .kept
                .hosts
                .get(host)
                .and_then(|it| it.certificate.as_ref());
            match certificate.filter(|it| self.now < it.not_after) {
                None => return Err(format!("a host has no valid certificate {when}")),
                Some(it) if it.not_before < self.ca.revokes_before => {
                    return Err(format!("a host has a revoked certificate {when}"));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

fn storm_and_calm(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed, 1 + seed % 2, 3);
    world.storm()?;
    world.run(RECOVERY)?;
    world.all_are_served("after the storm")?;

    for _ in 0..16 {
        world.run(12 * HOUR)?;
        world.all_are_served("in the calm")?;
    }
    Ok(())
}

fn all_recover(storms: u64) {
    let first = callboard_tests::seed::seed() * 1_000_000;
    let mut failures: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for seed in first..first + storms {
        if let Err(failure) = storm_and_calm(seed) {
            failures.entry(failure).or_default().push(seed);
        }
    }
    assert!(failures.is_empty(), "{failures:?}");
}

#[test]
fn every_host_recovers_from_a_few_storms_within_the_limits() {
    all_recover(20);
}

#[test]
#[ignore = "slow: cargo verify"]
fn every_host_recovers_from_many_storms_within_the_limits() {
    all_recover(200);
}

#[test]
fn advice_to_renew_at_once_is_followed_on_the_first_day() {
    let mut world = World::new(1, 2, 3);
    world.run(HOUR).unwrap();
    world.ca.revokes_before = world.now;
    world.run(7 * HOUR).unwrap();
    world.all_are_served("after the next advice").unwrap();
}

#[test]
fn a_registry_that_loses_its_data_causes_no_order() {
    let mut world = World::new(1, 1, 3);
    world.run(HOUR).unwrap();
    world.registry = CaState::default();
    world.index = Index::ZERO;
    world.edges[0] = Edge::start(7, world.edges[0].saved.clone());

    world.run(HOUR).unwrap();
    assert_eq!(world.registry.hosts.len(), 3);
    assert_eq!(world.ca.issued.values().sum::<u32>(), 3);
}

#[test]
#[ignore = "slow: cargo verify"]
fn more_new_hosts_than_the_ca_allows_at_once_are_ordered_at_its_pace() {
    let mut world = World::new(1, 1, 350);
    world.run(2 * HOUR).unwrap();
    world.all_are_served("after two hours").unwrap();
    assert_eq!(world.ca.issued.values().sum::<u32>(), 350);
}
