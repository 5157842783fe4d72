//! Draws a world from a seed: the instances of one service, its routes, its clients, and what
//! happens to them. No instance is worse than the others for long, so a balancer has little to gain.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

#[derive(Debug)]
pub(super) struct World {
    /// How long clients begin calls.
    pub(super) length: Duration,
    /// The round trip to each instance.
    pub(super) round_trips: Vec<Duration>,
    pub(super) room: Room,
    pub(super) is_http2: bool,
    /// The age at which a server retires a connection, with `GOAWAY` in HTTP/2.
    pub(super) connection_age_max: Option<Duration>,
    pub(super) routes: Vec<Route>,
    pub(super) clients: Vec<Client>,
    pub(super) events: Vec<Event>,
}

/// How many calls an instance works on at a time.
#[derive(Clone, Copy, Debug)]
pub(super) enum Room {
    Unlimited,
    /// Further calls wait in a queue.
    Workers {
        count: usize,
        /// Whether a call stays in the queue when its caller has left.
        finishes_abandoned: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) kind: Kind,
    /// The mean time for which a call needs a worker.
    pub(super) work: Duration,
    pub(super) spread: Spread,
    /// Its part of each client's calls. The parts of all routes add up to 1.
    pub(super) share: f64,
}

/// What a route does besides its work.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Ordinary,
    /// This share of its calls never gets a response.
    Hangs(f64),
    /// This share of its calls gets the status at once.
    Fails(f64, u16),
    /// Callers give it up after this multiple of its mean time.
    Optional(f64),
    /// It responds after a random part of this time.
    LongPoll(Duration),
    /// Its request body takes this long to send.
    Upload(Duration),
    /// Its response is a stream that lasts this long.
    Stream(Duration),
    /// It first calls route 0 of its own service.
    CallsItself,
}

/// How the times of calls vary.
#[derive(Clone, Copy, Debug)]
pub(super) enum Spread {
    /// By a tenth.
    Steady,
    Exponential,
    /// One call in twenty takes ten times as long as the others.
    Tail,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Client {
    /// Clients with the same number share a proxy.
    pub(super) proxy: usize,
    /// Whether the proxy knows the client by an address of its own, as an edge does.
    pub(super) has_address: bool,
    pub(super) calls_per_second: f64,
    /// How many calls it begins together.
    pub(super) burst: usize,
    /// How long it waits, beyond the time for which a route is meant to stay open.
    pub(super) patience: Duration,
    pub(super) sends_deadline: bool,
    /// The share of its calls that it cancels at a random time before the usual response.
    pub(super) cancels: f64,
    /// Whether it holds each response for a while without reading the body.
    pub(super) leaves_unread: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) kind: EventKind,
    pub(super) during: Range<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum EventKind {
    /// Clients make this many times their calls.
    Surge(f64),
    /// Instances stand still, and then go on: all of them, or the first.
    Stall { is_everywhere: bool },
    /// The work of a route, or of all routes, takes this many times as long. It gets there at once
    /// or gradually.
    Slowdown {
        route: Option<usize>,
        factor: f64,
        is_gradual: bool,
    },
    /// The callers cannot reach the registry.
    RegistryAway,
    /// The registry has no leader.
    Election,
    /// The registry gets no heartbeat: of all instances, or of the first.
    Silence { is_everywhere: bool },
    /// An instance of another service drains and returns.
    NeighborDeploys,
}

impl World {
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);

        let instances = one_of(random, &[1, 1, 1, 2, 3, 5, 8]);
        let round_trip = millis(one_of(random, &[0, 0, 0, 2, 30, 80, 150]));
        let mut round_trips = vec![round_trip; instances];
        if random.u8(..6) == 0 {
            round_trips[0] = millis(random.u64(..=150));
        }

        let room = if random.bool() {
            Room::Unlimited
        } else {
            Room::Workers {
                count: one_of(random, &[1, 2, 4, 16]),
                finishes_abandoned: random.u8(..3) > 0,
            }
        };

        let routes = draw_routes(random);
        let slowest = routes.iter().map(|route| route.work).max().unwrap();
        let usual = slowest + *round_trips.iter().max().unwrap();
        let calls_per_second = draw_rate(random, room, instances, &routes);
        let clients = draw_clients(random, calls_per_second, usual);

        let length = Duration::from_secs(if calls_per_second < 20.0 { 90 } else { 30 });
        let events = (0..one_of(random, &[0, 1, 1, 1, 2]))
            .map(|_| draw_event(random, length, routes.len()))
            .collect();
        Self {
            length,
            round_trips,
            room,
            is_http2: random.bool(),
            connection_age_max: (random.u8(..4) == 0).then(|| millis(random.u64(500..8000))),
            routes,
            clients,
            events,
        }
    }

    /// Returns the events that last at a time.
    pub(super) fn events_at(&self, time: Duration) -> impl Iterator<Item = &Event> {
        let events = self.events.iter();
        events.filter(move |event| event.during.contains(&time))
    }
}

impl Kind {
    /// Returns how long a call is meant to stay open, apart from its work.
    pub(super) fn open_time(self) -> Duration {
        match self {
            Self::LongPoll(time) | Self::Upload(time) | Self::Stream(time) => time,
            _ => Duration::ZERO,
        }
    }
}

impl Spread {
    /// Returns the time of one call, as a multiple of the mean.
    pub(super) fn draw(self, random: &mut Rng) -> f64 {
        match self {
            Self::Steady => between(random, 0.9..1.1),
            Self::Exponential => exponential(random),
            Self::Tail => {
                let factor = if random.u8(..20) == 0 { 10.0 } else { 1.0 };
                between(random, 0.9..1.1) * factor / 1.45
            }
        }
    }
}

/// Route 0 is always an ordinary one.
fn draw_routes(random: &mut Rng) -> Vec<Route> {
    let mut routes: Vec<Route> = (0..random.usize(1..=4))
        .map(|nth| Route {
            kind: if nth == 0 {
                Kind::Ordinary
            } else {
                draw_kind(random)
            },
            work: millis(one_of(random, &[5, 20, 50, 100, 400])),
            spread: one_of(
                random,
                &[
                    Spread::Steady,
                    Spread::Steady,
                    Spread::Exponential,
                    Spread::Tail,
                ],
            ),
            share: one_of(random, &[1.0, 3.0, 10.0]),
        })
        .collect();

    let total: f64 = routes.iter().map(|route| route.share).sum();
    for route in &mut routes {
        route.share /= total;
    }
    routes
}

fn draw_kind(random: &mut Rng) -> Kind {
    let share = one_of(random, &[0.2, 0.6, 1.0, 1.0]);
    match random.u8(..10) {
        0 => Kind::Ordinary,
        1 | 2 => Kind::Hangs(share),
        3 => Kind::Fails(share, one_of(random, &[404, 429, 500, 503])),
        4 | 5 => Kind::Optional(between(random, 0.7..2.5)),
        6 => Kind::LongPoll(millis(random.u64(2000..20_000))),
        7 => Kind::Upload(millis(random.u64(500..5000))),
        8 => Kind::Stream(millis(random.u64(2000..20_000))),
        _ => Kind::CallsItself,
    }
}

/// Returns the calls of all clients in a second. Workers are loaded to between a fifth and nine tenths.
fn draw_rate(random: &mut Rng, room: Room, instances: usize, routes: &[Route]) -> f64 {
    let Room::Workers { count, .. } = room else {
        return one_of(random, &[3.0, 13.0, 30.0, 80.0]);
    };

    let work_of = |route: &Route| {
        let inner = routes[0].work * u32::from(route.kind == Kind::CallsItself);
        route.share * (route.work + inner).as_secs_f64()
    };
    let capacity = (instances * count) as f64 / routes.iter().map(work_of).sum::<f64>();
    (capacity * between(random, 0.2..0.9)).min(80.0)
}

/// `usual` is the time of the slowest route's calls.
fn draw_clients(random: &mut Rng, calls_per_second: f64, usual: Duration) -> Vec<Client> {
    let count = one_of(random, &[1, 1, 2, 3]);
    let proxies = random.usize(1..=count);
    let has_address = random.u8(..3) == 0;

    (0..count)
        .map(|nth| Client {
            proxy: nth % proxies,
            has_address,
            calls_per_second: calls_per_second / count as f64,
            burst: one_of(random, &[1, 1, 1, 5, 30]),
            patience: usual.mul_f64(one_of(random, &[1.2, 2.5, 5.0, 5.0, 10.0, 30.0])),
            sends_deadline: random.u8(..4) == 0,
            cancels: one_of(random, &[0.0, 0.0, 0.0, 0.1, 0.7]),
            leaves_unread: random.u8(..8) == 0,
        })
        .collect()
}

fn draw_event(random: &mut Rng, length: Duration, routes: usize) -> Event {
    let is_everywhere = random.bool();
    let (kind, part_of_length) = match random.u8(..11) {
        0..=2 => (EventKind::Surge(between(random, 1.5..4.0)), 0.03..0.4),
        3 | 4 => (EventKind::Stall { is_everywhere }, 0.01..0.15),
        5 | 6 => {
            let slowdown = EventKind::Slowdown {
                route: (!is_everywhere).then(|| random.usize(..routes)),
                factor: between(random, 2.0..12.0),
                is_gradual: random.bool(),
            };
            (slowdown, 0.05..0.5)
        }
        7 => (EventKind::RegistryAway, 0.1..0.7),
        8 => (EventKind::Election, 0.02..0.2),
        9 => (EventKind::Silence { is_everywhere }, 0.3..0.7),
        _ => (EventKind::NeighborDeploys, 0.05..0.2),
    };

    let start = length.mul_f64(between(random, 0.1..0.4));
    let end = start + length.mul_f64(between(random, part_of_length));
    Event {
        kind,
        during: start..end,
    }
}

fn one_of<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}

fn between(random: &mut Rng, range: Range<f64>) -> f64 {
    range.start + random.f64() * (range.end - range.start)
}

/// Returns a draw of the exponential distribution with the mean 1.
pub(super) fn exponential(random: &mut Rng) -> f64 {
    -(1.0 - random.f64()).ln()
}

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
