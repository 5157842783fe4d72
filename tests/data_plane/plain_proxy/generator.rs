//! Chooses a world by a seed. Each property is drawn by itself, as far as the combination can exist.
//!
//! A change here gives every seed another world.

use std::ops::RangeInclusive;

use fastrand::Rng;

use super::world::{
    CLIENTS_HOST, Caller, Check, Client, Deployment, Entry, Fault, HOSTS, Habit, Outage, Protocol,
    Registry, Route, Service, Victim, World,
};

const NAMES: [&str; 2] = ["shop", "stock"];
const LENGTH_MS: u64 = 25_000;
/// An outage that outlasts the minute after which the registry removes a silent instance.
const LONG_OUTAGE_MS: u64 = 80_000;
const LONG_LENGTH_MS: u64 = LONG_OUTAGE_MS + 10_000;
/// The small messages that fill a window of 256 KiB.
const FLOOD_MESSAGES: usize = 20_000;
/// Added to the usual time of a call for its patience, so that a loaded machine rarely decides.
const SPARE_MS: u64 = 2500;

/// Returns the world of a seed.
pub(super) fn world(seed: u64) -> World {
    let mut draw = Draw(Rng::with_seed(seed));
    let registry = draw.weighted(&[(3, Registry::Callboard), (1, Registry::Consul)]);
    let outage = draw.percent(60).then(|| outage(&mut draw));
    let mut world = World {
        seed,
        length_ms: outage.map_or(LENGTH_MS, |it| LENGTH_MS.max(it.for_ms + 10_000)),
        registry,
        servers: draw.weighted(&[(1, 1), (2, HOSTS)]),
        services: Vec::new(),
        outage,
    };

    for number in 0..NAMES.len() {
        let service = service(&mut draw, &world, number);
        world.services.push(service);
    }

    let flooded = (world.services.iter().position(can_be_flooded)).filter(|_| draw.percent(50));
    if flooded.is_some() {
        world.length_ms = LONG_LENGTH_MS;
    }
    for (number, service) in world.services.iter_mut().enumerate() {
        let is_flooded = flooded == Some(number);
        service.clients = clients(&mut draw, service, world.length_ms, is_flooded);
    }

    for service in &mut world.services {
        let chance = match service.habit {
            // An operator who registers a TCP check there has asked for the missing logins.
            Habit::BlocksHosts { .. } => 0,
            Habit::SmallQueue { .. } => 80,
            Habit::None | Habit::Retires { .. } => 40,
        };
        if can_do_without_sidecar(service) && draw.percent(chance) {
            service.check = Check::TcpByNode;
        }
    }

    // The loss of a node matters most where it has instances, and the clients still have theirs.
    let instances = world.services.iter().flat_map(|service| &service.hosts);
    let hosts: Vec<usize> = instances
        .copied()
        .filter(|&host| host != CLIENTS_HOST)
        .collect();
    if let Some(Outage {
        node: Victim::OnHost(host),
        ..
    }) = &mut world.outage
        && !hosts.is_empty()
        && draw.percent(80)
    {
        *host = draw.any(&hosts);
    }

    // A route that begins to hang meets a caller that has learned from the healthy ones alone.
    for client in world.services.iter_mut().flat_map(|it| &mut it.clients) {
        if client.route == Route::Hung && draw.percent(70) {
            let first_third = client.starts_ms.len() / 3;
            client.starts_ms.drain(..first_third);
        }
    }
    world
}

/// Without a sidecar there is no inbound port, no upstream and no drain.
fn can_do_without_sidecar(service: &Service) -> bool {
    !service.entry.has_inbound_port()
        && service.dependency.is_none()
        && service.deployment.is_none()
}

/// A flood fills many windows of one HTTP/2 connection with small messages. A debug build needs a
/// long world for that many frames, and only one sidecar should have to read them.
fn can_be_flooded(service: &Service) -> bool {
    service.protocol == Protocol::Grpc
        && service.caller == Caller::Sidecar
        && service.hosts.len() == 1
        && service.habit == Habit::None
        && !service.entry.has_inbound_port()
}

fn outage(draw: &mut Draw) -> Outage {
    let host = draw.0.usize(..HOSTS);
    Outage {
        node: draw.weighted(&[(3, Victim::OnHost(host)), (1, Victim::Leader)]),
        fault: draw.any(&[Fault::Stopped, Fault::Killed, Fault::Paused, Fault::CutOff]),
        at_ms: draw.time_ms(2000..=4000),
        for_ms: draw.weighted(&[(1, 1000), (1, 7000), (5, 18_000), (1, LONG_OUTAGE_MS)]),
    }
}

fn service(draw: &mut Draw, world: &World, number: usize) -> Service {
    let protocol = draw.any(&[Protocol::Http1, Protocol::Grpc, Protocol::Tcp]);
    let habit = habit(draw, protocol);
    // These habits show only to connections that come straight from the caller or a check.
    let watches_its_port = matches!(habit, Habit::SmallQueue { .. } | Habit::BlocksHosts { .. });

    // Only clients on the same host share their address with the checks.
    let beside_clients = if matches!(habit, Habit::BlocksHosts { .. }) {
        4
    } else {
        1
    };
    let first_host = draw.weighted(&[(beside_clients, CLIENTS_HOST), (1, 1), (1, 2)]);
    let instances = draw.weighted(&[(5, 1), (2, 2), (1, 3)]);
    let deployment = draw.percent(40).then(|| Deployment {
        at_ms: draw.time_ms(4000..=7000),
        away_ms: draw.time_ms(0..=2000),
    });

    // A sidecar cannot enter the mesh without a certificate, and only Callboard's nodes give one.
    let has_certificates =
        world.registry == Registry::Callboard && (world.outage.is_none() || deployment.is_none());
    let direct = if watches_its_port { 4 } else { 1 };
    let entry = draw.weighted(&[
        (1, Entry::AnyAddress),
        (direct, Entry::HostAddress),
        (2, Entry::Inbound),
        (u32::from(has_certificates), Entry::Mesh),
    ]);

    let is_far = !watches_its_port && draw.percent(35);
    let has_dependency = protocol != Protocol::Tcp && draw.percent(45);
    let any_service = draw.0.usize(..NAMES.len());
    Service {
        name: NAMES[number],
        protocol,
        habit,
        hosts: (0..instances).map(|it| (first_host + it) % HOSTS).collect(),
        entry,
        check: if protocol == Protocol::Http1 && draw.percent(50) {
            Check::Http
        } else {
            Check::Tcp
        },
        round_trip_ms: if is_far { draw.time_ms(30..=150) } else { 0 },
        dependency: has_dependency.then(|| draw.any(&[number, any_service])),
        caller: draw.weighted(&[
            (3, Caller::Sidecar),
            (2 * u32::from(entry != Entry::Mesh), Caller::Sdk),
        ]),
        clients: Vec::new(),
        deployment,
    }
}

fn habit(draw: &mut Draw, protocol: Protocol) -> Habit {
    match protocol {
        Protocol::Http1 => Habit::None,
        Protocol::Grpc => {
            let after_ms = draw.time_ms(1000..=6000);
            draw.weighted(&[(2, Habit::None), (1, Habit::Retires { after_ms })])
        }
        Protocol::Tcp => {
            // Scaled to the length of a world. MariaDB's default is 100.
            let after = draw.0.u32(4..=6);
            let backlog = draw.0.u32(1..=5);
            draw.weighted(&[
                (2, Habit::None),
                (1, Habit::SmallQueue { backlog }),
                (1, Habit::BlocksHosts { after }),
            ])
        }
    }
}

/// Each client has a route of its own.
fn clients(draw: &mut Draw, service: &Service, length_ms: u64, is_flooded: bool) -> Vec<Client> {
    let mut routes = match service.protocol {
        Protocol::Tcp => tcp_routes(draw, service, length_ms),
        Protocol::Http1 | Protocol::Grpc => http_routes(draw, service),
    };

    if is_flooded {
        routes.retain(|route| !matches!(route, Route::Sampled { .. } | Route::Unread { .. }));
        routes.push(Route::Unread {
            messages: FLOOD_MESSAGES,
        });
    }

    // A service may see nothing but its checks for a long time.
    let idle_percent = match service.habit {
        Habit::BlocksHosts { .. } => 70,
        Habit::SmallQueue { .. } => 0,
        Habit::None | Habit::Retires { .. } => 5,
    };
    let from_ms = if draw.percent(idle_percent) {
        13_000
    } else {
        0
    };

    routes
        .into_iter()
        .map(|route| client(draw, service, route, from_ms..=length_ms))
        .collect()
}

fn tcp_routes(draw: &mut Draw, service: &Service, length_ms: u64) -> Vec<Route> {
    let has_small_queue = matches!(service.habit, Habit::SmallQueue { .. });
    // A drain may cut what outlasts its 30 s.
    let length_ms = service.deployment.map_or(length_ms, |_| LENGTH_MS);
    let long_query_ms = if has_small_queue {
        length_ms - 3000
    } else {
        draw.time_ms(8000..=length_ms - 14_000)
    };
    let every_ms = draw.any(&[300, 1000, 7000]);

    draw.some(&[
        (if has_small_queue { 30 } else { 100 }, Route::Quick),
        (80, Route::Pooled { every_ms }),
        (
            if has_small_queue { 100 } else { 40 },
            Route::Slow { ms: long_query_ms },
        ),
    ])
}

fn http_routes(draw: &mut Draw, service: &Service) -> Vec<Route> {
    let slow = Route::Slow {
        ms: draw.time_ms(200..=900),
    };
    let mut routes = draw
        .any(&[&[Route::Quick][..], &[slow], &[slow], &[Route::Quick, slow]])
        .to_vec();

    let is_far = service.round_trip_ms > 0;
    let megabytes = draw.0.usize(if is_far { 8..=12 } else { 1..=4 });
    // With HAProxy's window of 64 KiB, a larger download from afar would outlast the world.
    let is_proxied_grpc = service.protocol == Protocol::Grpc && service.caller == Caller::Sidecar;
    let download = Route::Download {
        megabytes: if is_proxied_grpc {
            megabytes.min(2)
        } else {
            megabytes
        },
    };
    let transfer = if is_far { 50 } else { 10 };
    let nested = if service.dependency.is_some() { 100 } else { 0 };
    // In the SDK, a client shares its connection with no other. Frames of HTTP/2 are the most
    // expensive part of a world, so a service has at most one such client.
    let (greedy, messages) = match (service.caller, service.protocol) {
        (Caller::Sdk, _) => (0, 0),
        (Caller::Sidecar, Protocol::Grpc) => (40, 300),
        (Caller::Sidecar, _) => (15, 120),
    };
    let greedy_route = draw.any(&[Route::Sampled { messages }, Route::Unread { messages }]);

    let ms = draw.time_ms(1500..=3000);
    let poll_ms = draw.time_ms(3000..=8000);
    let after_ms = draw.time_ms(100..=1500);
    let every_ms = draw.any(&[200, 1000, 8000]);
    routes.extend(draw.some(&[
        (45, Route::Hung),
        (20, Route::Failing),
        (20, Route::Optional { ms }),
        (20, Route::LongPoll { ms: poll_ms }),
        (transfer / 2, Route::Upload { megabytes }),
        (transfer, download),
        (nested, Route::Nested { after_ms }),
        (greedy, greedy_route),
        (60, Route::Subscription { every_ms }),
    ]));
    routes
}

/// A client whose calls begin within `span_ms`, and can finish within it.
fn client(
    draw: &mut Draw,
    service: &Service,
    route: Route,
    span_ms: RangeInclusive<u64>,
) -> Client {
    let (from_ms, until_ms) = span_ms.into_inner();
    let patience_ms = match route {
        Route::Hung => draw.time_ms(1000..=2500),
        Route::Optional { .. } => draw.time_ms(50..=400),
        Route::Upload { .. } | Route::Download { .. } => 30_000,
        Route::Subscription { .. } | Route::Pooled { .. } => 10_000,
        // Two hops need more time, and their clients often have no limit.
        Route::Nested { after_ms } => after_ms + draw.weighted(&[(1, 2 * SPARE_MS), (3, 30_000)]),
        _ => route.work_ms() + draw.any(&[SPARE_MS, 30_000]),
    };

    let mut burst = 1;
    let starts_ms = match route {
        Route::Subscription { .. } | Route::Pooled { .. } => draw.few(1..=4, from_ms, 1000),
        Route::Unread {
            messages: FLOOD_MESSAGES,
        } => (from_ms..).step_by(2000).take(32).collect(),
        Route::Unread { .. } => draw.few(16..=32, from_ms + 1000, 10_000),
        Route::Slow { ms: 5000.. } => draw.few(1..=1, from_ms + 1000, 1000),
        Route::Upload { .. } | Route::Download { .. } => {
            (from_ms..until_ms - 8000).step_by(8000).collect()
        }
        _ => {
            let mut per_second = match route {
                Route::Hung => draw.0.u64(4..=10),
                Route::Failing | Route::Optional { .. } => draw.0.u64(1..=5),
                Route::LongPoll { .. } => 1,
                Route::Sampled { .. } => 2,
                _ => draw.0.u64(1..=3),
            };
            // Without HTTP/2, many calls need a TLS handshake, which is slow in a debug build.
            if service.entry == Entry::Mesh && service.protocol != Protocol::Grpc {
                per_second = 1;
            }
            if !matches!(route, Route::Sampled { .. }) {
                burst = draw.weighted(&[(4, 1), (1, 4), (1, 10)]);
            }
            let last_ms = until_ms - route.work_ms();
            draw.arrivals(from_ms..=last_ms, per_second, burst)
        }
    };
    Client {
        route,
        patience_ms,
        starts_ms,
        burst,
    }
}

struct Draw(Rng);

impl Draw {
    fn percent(&mut self, chance: u32) -> bool {
        self.0.u32(..100) < chance
    }

    fn any<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.usize(..choices.len())]
    }

    fn weighted<T: Copy>(&mut self, choices: &[(u32, T)]) -> T {
        let lots: Vec<T> = choices
            .iter()
            .flat_map(|&(weight, choice)| std::iter::repeat_n(choice, weight as usize))
            .collect();
        self.any(&lots)
    }

    /// Keeps each choice with its chance in percent.
    fn some<T: Copy>(&mut self, choices: &[(u32, T)]) -> Vec<T> {
        choices
            .iter()
            .filter(|(chance, _)| self.percent(*chance))
            .map(|&(_, choice)| choice)
            .collect()
    }

    /// A round time.
    fn time_ms(&mut self, range: RangeInclusive<u64>) -> u64 {
        self.0.u64(range) / 10 * 10
    }

    /// Some points in time, in order.
    fn few(&mut self, count: RangeInclusive<usize>, from_ms: u64, within_ms: u64) -> Vec<u64> {
        let mut times: Vec<u64> = (0..self.0.usize(count))
            .map(|_| from_ms + self.0.u64(..within_ms))
            .collect();
        times.sort_unstable();
        times
    }

    /// Bursts at random times, with this many calls a second on average.
    fn arrivals(
        &mut self,
        span_ms: RangeInclusive<u64>,
        per_second: u64,
        burst: usize,
    ) -> Vec<u64> {
        let (from_ms, last_ms) = span_ms.into_inner();
        let calls = ((last_ms - from_ms) * per_second / 1000) as usize;
        let bursts = calls.div_ceil(burst);
        self.few(bursts..=bursts, from_ms, last_ms - from_ms)
            .into_iter()
            .flat_map(|at_ms| std::iter::repeat_n(at_ms, burst))
            .collect()
    }
}

/// A weight that is too low would silently take a property out of the long step. With
/// `--nocapture`, this prints its worlds without running them.
#[test]
fn the_worlds_of_the_long_step_have_every_property() {
    let worlds: String = (1..=super::LONG_COUNT)
        .map(|seed| world(seed).to_string())
        .collect();
    println!("{worlds}");

    let properties = "Callboard,Consul,1 server,3 server,the leader,the node of,stopped,killed,\
        paused,cut off,for 80000 ms,Http1,Grpc,Tcp,all addresses,host's address,inbound port,mesh,\
        HTTP check,node's TCP check,the Sdk,the Sidecar,round trip,GOAWAY,accept queue,blocks a host,restarts,\
        Quick,Slow,Hung,Failing,Optional,LongPoll,Upload,Download,Nested,Sampled,Unread,\
        Subscription,Pooled,10 at once";
    for property in properties.split(',') {
        assert!(worlds.contains(property), "no world has `{property}`");
    }
}
