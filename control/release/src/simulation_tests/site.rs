//! A world with its leader, and the random place at which something will happen.

use std::ops::Range;
use std::time::{Duration, Instant};

use callboard_diagnosis::traffic::{
    CallProblem, Selection, Traffic, TrafficReport, report, validate,
};
use callboard_proto::api::traffic::TrafficSummary;
use fastrand::Rng;

use super::effect::{Change, Effect};
use super::graph::{FRONT, Graph};
use super::random::scale;
use super::world::{World, name};

/// What a place must have for something to happen there.
#[derive(Debug, Clone, Copy)]
pub(super) enum Needs {
    Nothing,
    Instances,
    /// A route that visitors call, other than the first.
    Visitors,
    /// A route that another service calls.
    Caller,
    /// A route that calls another service by HTTP.
    Dependency,
    /// Several instances, whose callers retry.
    Retries,
    /// Only this makes the database the place.
    Database,
}

pub(super) struct Site {
    pub(super) world: World,
    pub(super) traffic: Traffic,
    pub(super) now: Instant,
    pub(super) service: usize,
    pub(super) route: usize,
    /// The calls a second to that service.
    pub(super) rate: f64,
}

impl Site {
    /// The service of the place gets some of these calls a second, and at least one call for five
    /// visitors.
    pub(super) fn new(seed: u64, needs: Needs, rates: &Range<f64>) -> Self {
        let mut random = Rng::with_seed(seed);
        let rate = scale(&mut random, rates.start, rates.end);
        loop {
            let graph = Graph::new(&mut random);
            let route = random.usize(..graph.routes.len());
            let service = graph.routes[route].service;
            let is_database = |service| graph.database == Some(service);
            let fits = match needs {
                Needs::Database => is_database(service),
                _ if is_database(service) => false,
                Needs::Nothing => true,
                Needs::Retries => graph.has_retries && graph.instances[service] > 1,
                Needs::Instances => graph.instances[service] > 1,
                Needs::Visitors => route > 0 && graph.routes[route].visitors > 0.0,
                Needs::Caller => service != FRONT,
                Needs::Dependency => {
                    let called = graph.routes[route].calls.first();
                    called.is_some_and(|it| !is_database(graph.routes[*it].service))
                }
            };

            let load = graph.load_of(service);
            if fits && load >= 0.2 && graph.loads()[route] > 0.0 {
                return Self {
                    world: World::new(graph, rate / load, random),
                    traffic: Traffic::default(),
                    now: Instant::now(),
                    service,
                    route,
                    rate,
                };
            }
        }
    }

    /// Lets a second pass, and returns the summaries that the leader has got.
    pub(super) fn tick(&mut self) -> Vec<TrafficSummary> {
        self.now += Duration::from_secs(1);
        let summaries = self.world.tick();
        for summary in &summaries {
            validate(summary).unwrap();
            self.traffic.put(summary.clone(), |_| true, self.now);
        }
        summaries
    }

    /// The seconds in which the place gets some calls, within bounds.
    pub(super) fn seconds_for(&self, calls: f64, least: u64, most: u64) -> u64 {
        ((calls / self.rate) as u64).clamp(least, most)
    }

    /// Lets the site run until it has shown what is usual.
    pub(super) fn settle(&mut self) {
        for _ in 0..self.seconds_for(1000.0, 40, 600) + self.world.random.u64(..5) {
            self.tick();
        }
    }

    /// Lets five seconds pass, and returns the problems.
    pub(super) fn look(&mut self) -> Vec<CallProblem> {
        for _ in 0..5 {
            self.tick();
        }
        self.report().problems
    }

    pub(super) fn report(&mut self) -> TrafficReport {
        let table = self.traffic.at(self.now);
        report(
            &table,
            Selection::default(),
            self.now,
            |_, _| true,
            |_, _| false,
        )
    }

    /// The place in words, with the calls a second of its service and its route.
    pub(super) fn place(&self) -> String {
        let graph = &self.world.graph;
        let of_route = self.rate * graph.loads()[self.route] / graph.load_of(self.service);
        let path = &graph.routes[self.route].path;
        format!(
            "{} ({:.1}/s) {path} ({of_route:.2}/s)",
            name(self.service),
            self.rate
        )
    }

    pub(super) fn elect(&mut self) {
        self.traffic = Traffic::default();
    }

    pub(super) fn scale(&mut self, least: f64, most: f64) -> f64 {
        scale(&mut self.world.random, least, most)
    }

    pub(super) fn at_service(&self, change: Change) -> Effect {
        Effect::new(self.service, change)
    }

    pub(super) fn at_route(&self, change: Change) -> Effect {
        self.at_service(change).on(self.route)
    }

    pub(super) fn add(&mut self, effect: Effect) {
        self.world.effects.push(effect);
    }

    /// Adds a route to a service, which nothing calls yet.
    pub(super) fn new_route(&mut self, service: usize) -> usize {
        self.world.graph.add_route(service, &mut self.world.random)
    }

    /// The first route that the place calls, and its service.
    pub(super) fn dependency(&self) -> (usize, usize) {
        let routes = &self.world.graph.routes;
        let called = routes[self.route].calls[0];
        (called, routes[called].service)
    }
}
