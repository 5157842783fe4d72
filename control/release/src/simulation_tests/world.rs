//! The calls of `shop` → `web` → `stock`, in periods of five seconds.
//!
//! Both versions of `web` fail 0.2 % of their calls anyway, and answer 2 % with status 404.
//! Latencies are log-normal around 20 ms.

use std::time::Instant;

use callboard_diagnosis::traffic::{Flow, FlowName, Outcomes, Relation};
use callboard_proto::api::traffic::{
    EjectionCause, EndpointCalls, FailureCount, RouteCalls, RouteTimes, ServiceCalls,
};
use fastrand::Rng;

use super::behavior::{Behavior, INSTANCES, ROUTES, Version};
use super::random::{binomial, normal};
use crate::crashes::InstanceKey;

/// The seconds between two reports.
pub(super) const PERIOD: u64 = 5;
/// As in the SDK, an instance is ejected if it loses this share more than its peers, after this
/// many bad calls, for a time that doubles up to this many periods.
const EJECTED_LOSS: f64 = 0.29;
const EJECTED_CALLS: f64 = 5.0;
const EJECTED_PERIODS_MAX: u32 = 6;
/// The steps of the history.
const STEPS: usize = 60;

pub(super) struct World {
    behavior: Behavior,
    rate: f64,
    random: Rng,
    outage_begins: u64,
    /// The old ones first.
    ejections: [Ejection; 2 * INSTANCES],
    served: f64,
    /// The calls that the new version has harmed.
    pub(super) harmed: f64,
    /// Those to `shop`, `stock`, `web`, and each route of `web`.
    pub(super) flows: Vec<Flow>,
}

#[derive(Clone, Copy, Default)]
struct Ejection {
    bad_calls: f64,
    periods: u32,
    periods_left: u32,
}

/// The calls of a period, as the history counts them.
#[derive(Default)]
struct Period {
    routes: [Outcomes; ROUTES.len()],
    at_new: f64,
}

pub(super) fn key(instance: usize) -> InstanceKey {
    (instance.to_string(), "web".to_owned())
}

impl World {
    pub(super) fn new(behavior: Behavior, rate: f64, seed: u64) -> Self {
        let wholes = [
            (Relation::Caller, "shop", None),
            (Relation::OwnCalls, "stock", None),
            (Relation::Itself, "web", None),
        ];
        let routes = ROUTES.map(|(route, _)| (Relation::Itself, "web", Some(route.to_owned())));
        let flows = wholes
            .into_iter()
            .chain(routes)
            .map(|(relation, service, route)| Flow {
                name: FlowName {
                    relation,
                    service: service.to_owned(),
                    route,
                },
                steps: Vec::new(),
                earlier: Outcomes::default(),
            });

        let mut random = Rng::with_seed(seed);
        Self {
            behavior,
            rate,
            outage_begins: random.u64(PERIOD..300),
            random,
            ejections: Default::default(),
            served: 0.0,
            harmed: 0.0,
            flows: flows.collect(),
        }
    }

    /// Makes the calls of the period that begins at a `second` of the release, and reports them.
    pub(super) fn calls(&mut self, percent: u8, second: u64, reported: Instant) -> ServiceCalls {
        let outage = match self.behavior {
            Behavior::DependencyFails(share, seconds)
                if (self.outage_begins..self.outage_begins + seconds).contains(&second) =>
            {
                share
            }
            _ => 0.0,
        };
        let versions = [false, true].map(|is_new| Version {
            behavior: self.behavior,
            is_new,
            load: f64::from(percent) / 100.0,
            served: self.served,
            outage,
        });

        let mut report = ServiceCalls::default();
        let mut period = Period::default();
        for (instance, calls) in self
            .balance(versions, percent)
            .into_iter()
            .enumerate()
            .filter(|(_, calls)| *calls > 0.0)
        {
            let mut row = self.serve(versions[instance / INSTANCES], calls, &mut period);
            (row.node, row.id) = key(instance);
            row.ejected =
                (self.ejections[instance].periods_left > 0).then_some(EjectionCause::Outlier);
            report.endpoints.push(row);
        }
        for ((route, _), outcomes) in ROUTES.iter().zip(period.routes) {
            let mut row = RouteCalls::default();
            row.route = (*route).to_owned();
            row.calls = outcomes.calls as u64;
            report.routes.push(row);
        }

        self.served += period.at_new;
        self.record(&period, outage, reported);
        report
    }

    /// The calls to each instance. Those that an ejected one loses go to the other version.
    fn balance(&mut self, versions: [Version; 2], percent: u8) -> [f64; 2 * INSTANCES] {
        let all = self.rate * PERIOD as f64;
        let to_new = binomial(&mut self.random, all, versions[1].load);
        let mut calls = [0.0; 2 * INSTANCES];
        for (instances, mut left) in calls.chunks_mut(INSTANCES).zip([all - to_new, to_new]) {
            for (position, calls) in instances.iter_mut().enumerate() {
                *calls = binomial(&mut self.random, left, 1.0 / (INSTANCES - position) as f64);
                left -= *calls;
            }
        }

        let [old_loss, new_loss] = versions.map(Version::loss);
        for (instance, ejection) in self.ejections.iter_mut().enumerate() {
            let loss = if instance < INSTANCES {
                old_loss - new_loss
            } else {
                new_loss - old_loss
            };
            // A version that is held back is no peer.
            if loss < EJECTED_LOSS || !(1..100).contains(&percent) {
                *ejection = Ejection::default();
                continue;
            }

            let admitted = ejection.admit(calls[instance], loss);
            calls[(instance + INSTANCES) % (2 * INSTANCES)] += calls[instance] - admitted;
            calls[instance] = admitted;
        }
        calls
    }

    fn serve(&mut self, version: Version, all: f64, period: &mut Period) -> EndpointCalls {
        let mut row = EndpointCalls::default();
        let mut sum = Outcomes::default();
        let mut calls_left = all;
        let mut share_left = 1.0;
        for ((route, share), of_route) in ROUTES.into_iter().zip(&mut period.routes) {
            let calls = binomial(&mut self.random, calls_left, share / share_left + 1e-9);
            calls_left -= calls;
            share_left -= share;
            if calls > 0.0 {
                let outcomes = self.serve_route(version, version.name_of(route), calls, &mut row);
                of_route.add(&outcomes);
                sum.add(&outcomes);
            }
        }

        if version.is_new {
            period.at_new += all;
            let harms_all = matches!(
                self.behavior,
                Behavior::Slower(_) | Behavior::BreaksCaller | Behavior::OwnCallsFail
            );
            self.harmed += if harms_all { all } else { 0.0 };
        }
        row.calls = all as u64;
        row.errors = sum.failed as u64;
        row.typical_us = typical_us(&sum);
        row
    }

    fn serve_route(
        &mut self,
        version: Version,
        route: &str,
        calls: f64,
        row: &mut EndpointCalls,
    ) -> Outcomes {
        let random = &mut self.random;
        let (chance, own_status) = version.difference_on(route);
        let own = binomial(random, calls, chance);
        let common = binomial(random, calls - own, version.outage.max(0.002));
        let not_found = binomial(random, calls - own - common, 0.02);
        let good = calls - own - common - not_found;
        self.harmed += own;

        let mut outcomes = Outcomes {
            calls,
            timed: good,
            logarithms: good * version.typical_ms(route).ln() + good.sqrt() * normal(random),
            ..Outcomes::default()
        };
        let mut times = RouteTimes::default();
        times.route = route.to_owned();
        times.successes = good as u64;
        times.typical_us = typical_us(&outcomes);

        for (status, calls) in [
            (own_status, own),
            (Some(503), common),
            (Some(404), not_found),
        ] {
            match status {
                None => times.overdue = calls as u64,
                Some(500..) => outcomes.failed += calls,
                Some(400..) => outcomes.rejected += calls,
                Some(_) => {}
            }
            if let Some(status) = status.filter(|_| calls > 0.0) {
                row.bad_calls.push(FailureCount::new(
                    format!("status {status}"),
                    route.to_owned(),
                    calls as u64,
                ));
            }
        }
        row.routes.push(times);
        outcomes
    }

    fn record(&mut self, period: &Period, outage: f64, reported: Instant) {
        let mut web = Outcomes::default();
        for route in &period.routes {
            web.add(route);
        }

        let mut shop = web;
        let mut stock = Outcomes {
            failed: binomial(&mut self.random, web.calls, outage.max(0.002)),
            ..web
        };
        match self.behavior {
            Behavior::BreaksCaller => shop.failed += period.at_new,
            Behavior::OwnCallsFail => stock.failed += period.at_new,
            _ => {}
        }

        for (flow, step) in self
            .flows
            .iter_mut()
            .zip([shop, stock, web].into_iter().chain(period.routes))
        {
            if flow.steps.len() == STEPS {
                let (_, oldest) = flow.steps.remove(0);
                flow.earlier.add(&oldest);
            }
            flow.steps.push((reported, step));
        }
    }
}

impl Ejection {
    /// Returns the calls that an instance gets in a period, until it is ejected again.
    fn admit(&mut self, offered: f64, loss: f64) -> f64 {
        if self.periods_left > 0 {
            self.periods_left -= 1;
            return 0.0;
        }

        let bad_calls_left = (EJECTED_CALLS - self.bad_calls).max(1.0);
        let admitted = offered.min((bad_calls_left / loss).ceil());
        self.bad_calls += admitted * loss;
        if admitted * loss >= bad_calls_left {
            self.periods = (2 * self.periods).clamp(1, EJECTED_PERIODS_MAX);
            self.periods_left = self.periods;
        }
        admitted
    }
}

fn typical_us(calls: &Outcomes) -> Option<u32> {
    (calls.timed > 0.0).then(|| (1000.0 * (calls.logarithms / calls.timed).exp()) as u32)
}
