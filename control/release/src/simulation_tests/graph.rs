//! A random site: services, their routes, and the routes that each of those calls.

use fastrand::Rng;

use super::random::scale;

/// The service to which the edge sends the visitors.
pub(super) const FRONT: usize = 0;

#[derive(Debug, Clone)]
pub(super) struct Graph {
    /// The number of instances of each service.
    pub(super) instances: Vec<usize>,
    /// A route calls only later ones, but two services may call each other.
    pub(super) routes: Vec<Route>,
    /// The service that is called over raw connections. It has one route, which stands for a query.
    pub(super) database: Option<usize>,
    /// Whether callers repeat a call that gets status 503 or no connection.
    pub(super) has_retries: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Route {
    pub(super) service: usize,
    pub(super) path: String,
    /// Its share of the visitors.
    pub(super) visitors: f64,
    /// Its own times are log-normal.
    pub(super) median_ms: f64,
    pub(super) spread: f64,
    /// The shares of its calls that get status 404 and 500 on a good day.
    pub(super) not_found: f64,
    pub(super) failing: f64,
    /// It calls these one after the other, and fails if one of them does.
    pub(super) calls: Vec<usize>,
}

impl Graph {
    pub(super) fn new(random: &mut Rng) -> Self {
        let services = random.usize(1..=5);
        let mut graph = Self {
            instances: (0..services).map(|_| random.usize(1..=4)).collect(),
            routes: Vec::new(),
            database: None,
            has_retries: random.bool(),
        };

        let weights: Vec<_> = (0..random.usize(2..=4))
            .map(|_| scale(random, 0.05, 1.0))
            .collect();
        for weight in &weights {
            let route = graph.add_route(FRONT, random);
            graph.routes[route].visitors = weight / weights.iter().sum::<f64>();
        }

        // Each further service has a route, and then some services get more.
        let more: Vec<_> = (0..services - 1)
            .map(|_| random.usize(..services))
            .collect();
        for service in (1..services).chain(more) {
            let others = (0..graph.routes.len()).filter(|it| graph.routes[*it].service != service);
            let others: Vec<_> = others.collect();
            let route = graph.add_route(service, random);
            let callers = random.usize(1..=2);
            for caller in random.choose_multiple(others, callers) {
                graph.routes[caller].calls.push(route);
            }
        }
        if random.bool() {
            graph.add_database(random);
        }
        graph
    }

    fn add_database(&mut self, random: &mut Rng) {
        let database = self.instances.len();
        self.instances.push(1);
        self.database = Some(database);

        let query = self.add_route(database, random);
        self.routes[query].median_ms = scale(random, 0.5, 20.0);
        self.routes[query].not_found = 0.0;
        self.routes[query].failing = 0.0;
        let callers = random.usize(1..=3);
        for caller in random.choose_multiple(0..query, callers) {
            self.routes[caller].calls.push(query);
        }
    }

    /// Adds a route that nothing calls yet, and returns its number.
    pub(super) fn add_route(&mut self, service: usize, random: &mut Rng) -> usize {
        let letter = char::from(b'a' + self.routes.len() as u8);
        self.routes.push(Route {
            service,
            path: format!("/page-{letter}"),
            visitors: 0.0,
            median_ms: scale(random, 1.0, 200.0),
            spread: scale(random, 0.1, 1.0),
            not_found: [0.0, 0.0, 0.02, 0.3][random.usize(..4)],
            failing: [0.0, 0.0005][random.usize(..2)],
            calls: Vec::new(),
        });
        self.routes.len() - 1
    }

    /// The calls to each route for one visitor.
    pub(super) fn loads(&self) -> Vec<f64> {
        let mut loads: Vec<_> = self.routes.iter().map(|route| route.visitors).collect();
        for (number, route) in self.routes.iter().enumerate() {
            for &called in &route.calls {
                loads[called] += loads[number] * (1.0 - route.not_found);
            }
        }
        loads
    }

    pub(super) fn load_of(&self, service: usize) -> f64 {
        let routes = self.routes.iter().zip(self.loads());
        routes
            .filter(|(route, _)| route.service == service)
            .map(|(_, load)| load)
            .sum()
    }

    /// The mean time of a route with all that it calls, in milliseconds.
    pub(super) fn mean_ms(&self, route: usize) -> f64 {
        let Route {
            median_ms,
            spread,
            calls,
            ..
        } = &self.routes[route];
        let called: f64 = calls.iter().map(|called| self.mean_ms(*called)).sum();
        median_ms * (spread * spread / 2.0).exp() + called
    }
}
