//! Drains of a simulated server, under generated mixes of requests.

use http::header::CONTENT_TYPE;

use super::super::InFlight;
use super::super::quiet_stream::QUIET_AFTER;
use super::*;

const DRAIN: Duration = Duration::from_secs(30);
/// How long the requests arrive before the drain begins.
const WARM_UP: Duration = Duration::from_secs(8);
/// The route that nested requests call.
const INNER_ROUTE: u64 = u64::MAX;

#[derive(Debug, Clone, Copy)]
enum Load {
    Plain {
        ms: u64,
        every_ms: u64,
    },
    /// After its work, each request calls its own service.
    Nested {
        ms: u64,
        every_ms: u64,
    },
    /// A client that subscribes again whenever the drain ends its stream.
    QuietStream,
    /// A client that subscribes at this time, and gets data until the end.
    BusyStream {
        from_ms: u64,
    },
}

#[derive(Clone, Default)]
struct Server {
    gate: DrainGate,
    flight: InFlight,
    /// The requests in flight that are no streams.
    finite: InFlight,
    longest_holds: Arc<Mutex<HashMap<u64, Duration>>>,
}

/// What a drain has done to the requests.
#[derive(Debug)]
struct Course {
    took: Duration,
    /// The requests that were unfinished when the port closed.
    unfinished: usize,
    /// By the position of the load.
    longest_holds: HashMap<u64, Duration>,
}

impl Server {
    /// Returns none if the request is refused.
    async fn enter(&self, route: u64) -> Option<Option<Newcomer>> {
        if !self.gate.is_in_use() {
            return Some(None);
        }

        let arrived = Instant::now();
        let newcomer = self.gate.admit(route).await;
        let mut holds = self.longest_holds.lock();
        let longest = holds.entry(route).or_default();
        *longest = arrived.elapsed().max(*longest);
        newcomer.map(Some)
    }

    async fn request(self, route: u64, ms: u64, is_nested: bool) -> Option<()> {
        let _newcomer = self.enter(route).await?;
        let _counted = (self.flight.enter(), self.finite.enter());
        sleep(Duration::from_millis(ms)).await;

        if is_nested
            && Box::pin(self.clone().request(INNER_ROUTE, 5, false))
                .await
                .is_none()
        {
            // A refused call waits for the restart, which waits for this request.
            std::future::pending::<()>().await;
        }
        Some(())
    }

    async fn stream(&self, route: u64, lasts: Duration) -> Option<()> {
        let mut newcomer = self.enter(route).await?;
        let _counted = self.flight.enter();
        if let Some(newcomer) = &mut newcomer {
            let events = Response::builder().header(CONTENT_TYPE, "text/event-stream");
            newcomer.responded(&Method::GET, &events.body(()).unwrap());
        }

        sleep(lasts).await;
        Some(())
    }

    async fn bear(self, route: u64, load: Load) {
        match load {
            Load::Plain { ms, every_ms } | Load::Nested { ms, every_ms } => loop {
                let is_nested = matches!(load, Load::Nested { .. });
                tokio::spawn(self.clone().request(route, ms, is_nested));
                sleep(Duration::from_millis(every_ms)).await;
            },
            Load::QuietStream => {
                sleep(WARM_UP - POLL).await;
                while self.stream(route, QUIET_AFTER).await.is_some() {}
            }
            Load::BusyStream { from_ms } => {
                sleep(Duration::from_millis(from_ms)).await;
                self.stream(route, 2 * DRAIN).await;
            }
        }
    }
}

fn drain(loads: &[Load]) -> Course {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();

    runtime.unwrap().block_on(async {
        let server = Server::default();
        for (route, load) in (0..).zip(loads) {
            tokio::spawn(server.clone().bear(route, *load));
        }
        sleep(WARM_UP).await;

        let began = Instant::now();
        let in_flight = || server.flight.count();
        server.gate.serve_on(DRAIN, &in_flight).await;
        Course {
            took: began.elapsed(),
            unfinished: server.finite.count(),
            longest_holds: server.longest_holds.lock().clone(),
        }
    })
}

fn plain(ms: u64, every_ms: u64) -> Load {
    Load::Plain { ms, every_ms }
}

#[test]
fn quick_requests_are_served_for_as_long_as_a_slow_one_lasts() {
    let course = drain(&[plain(50, 10), plain(28_000, 100_000)]);
    assert!(course.longest_holds[&0] < STALL + IN_TRANSIT, "{course:?}");
    assert!((20..24).contains(&course.took.as_secs()), "{course:?}");
}

#[test]
fn slow_requests_that_overlap_all_end_in_time() {
    for (ms, every_ms) in [(3_000, 100), (10_000, 100), (10_000, 2_000)] {
        let course = drain(&[plain(ms, every_ms)]);
        assert_eq!(course.unfinished, 0, "{ms} {every_ms}: {course:?}");
    }
}

#[test]
fn an_idle_server_lets_no_further_request_in() {
    let course = drain(&[plain(5, 1_010)]);
    assert!(course.took < STALL, "{course:?}");
}

#[test]
fn clients_that_subscribe_again_do_not_keep_the_drain_from_ending() {
    let nested = Load::Nested {
        ms: 1_050,
        every_ms: 330,
    };
    let course = drain(&[plain(640, 330), nested, Load::QuietStream]);
    assert!(course.took < DRAIN / 2, "{course:?}");
    assert_eq!(course.unfinished, 0, "{course:?}");
}

#[test]
fn in_any_mix_every_request_finishes_and_quick_ones_are_served() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut loads = vec![plain(20, 200)];
        for _ in 0..random.usize(1..5) {
            let ms = random.u64(100..6_000);
            let every_ms = random.u64(200..3_000);
            loads.push(match random.u8(..6) {
                0 | 1 => plain(ms, every_ms),
                2 | 3 => Load::Nested { ms, every_ms },
                4 => Load::QuietStream,
                _ => Load::BusyStream {
                    from_ms: random.u64(..20_000),
                },
            });
        }

        let course = drain(&loads);
        let context = format!("seed {seed}: {loads:?}: {course:?}");
        assert_eq!(course.unfinished, 0, "{context}");
        let quick_hold = course.longest_holds.get(&0).copied().unwrap_or_default();
        assert!(quick_hold < 2 * STALL, "{context}");
    }
}
