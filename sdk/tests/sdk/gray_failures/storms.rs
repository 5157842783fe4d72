//! A retry storm ends with its cause. Two tiers retry, and pass no header on. The last one has three
//! instances with one worker each, and gets half of the calls that it could serve.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::{HttpService, HttpSettings, RetryPolicy};
use callboard::http::{Dialer, memory};
use callboard::testing::Registry;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::queues::exponential;
use super::run;

const RATE: u32 = 30;
const WORK: Duration = Duration::from_millis(50);
const TRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The callers of one service with three instances.
#[derive(Clone)]
struct Callers(Arc<[HttpService<String>]>);

impl Callers {
    /// `respond` gets the number of the instance, and returns a status.
    fn of<F: Future<Output = u16> + Send + 'static>(
        registry: &Registry,
        service: &str,
        count: usize,
        respond: impl Fn(usize) -> F + Clone + Send + 'static,
    ) -> Self {
        for port in 1..=3 {
            registry.add(service, &format!("{service}-{port}"), port);
        }

        let (pipes, mut listener) = memory();
        tokio::spawn(async move {
            while let Some((authority, stream)) = listener.accept().await {
                let port: usize = authority.rsplit(':').next().unwrap().parse().unwrap();
                let respond = respond.clone();
                let service = hyper::service::service_fn(move |_| {
                    // As most applications do, it goes on when its caller has left.
                    let status = tokio::spawn(respond(port - 1));
                    async {
                        let response = http::Response::builder().status(status.await.unwrap());
                        Ok::<_, Infallible>(response.body(String::new()).unwrap())
                    }
                });
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });

        let mut settings = HttpSettings::default();
        settings.pool.dialer = Dialer::Memory(pipes);
        settings.retry = RetryPolicy {
            per_try_timeout: Some(TRY_TIMEOUT),
            ..RetryPolicy::gateway()
        };
        let callers = (0..count).map(|_| {
            let client = registry.client().unwrap();
            client
                .http_with(service, Policy::default(), settings.clone(), Arc::default())
                .unwrap()
        });
        Self(callers.collect())
    }

    async fn call(self) -> u16 {
        let response = self.0[fastrand::usize(..self.0.len())].get("/").await;
        response.map_or(503, |response| response.status().as_u16())
    }

    /// Begins calls at random times. Each tells whether it succeeded within three seconds.
    async fn load(&self, rate: u32, seconds: u32) -> JoinSet<bool> {
        let mut calls = JoinSet::new();
        for _ in 0..rate * seconds {
            sleep(Duration::from_secs_f64(exponential() / f64::from(rate))).await;
            let call = timeout(TRY_TIMEOUT * 3, self.clone().call());
            calls.spawn(async { call.await == Ok(200) });
        }
        calls
    }
}

async fn failures(calls: JoinSet<bool>) -> usize {
    let results = calls.join_all().await;
    results.into_iter().filter(|is_good| !is_good).count()
}

/// The last tier.
struct Workers {
    busy_until: [Instant; 3],
    fails_until: Instant,
}

impl Workers {
    fn serve(&mut self, instance: usize) -> impl Future<Output = u16> + use<> {
        let done = self.busy_until[instance].max(Instant::now()) + WORK;
        self.busy_until[instance] = done;
        let status = if done < self.fails_until { 503 } else { 200 };
        async move {
            sleep_until(done).await;
            status
        }
    }
}

/// Returns how many seconds' worth of calls a fault costs, and asserts that the chain recovers.
async fn seconds_lost(callers: usize, fault: fn(&mut Workers)) -> f64 {
    let registry = Registry::start();
    let workers = Arc::new(Mutex::new(Workers {
        busy_until: [Instant::now(); 3],
        fails_until: Instant::now(),
    }));
    let serving = Arc::clone(&workers);
    let middle = Callers::of(&registry, "last", callers, move |nth| {
        serving.lock().serve(nth)
    });
    let front = Callers::of(&registry, "middle", callers, move |_| middle.clone().call());

    assert_eq!(failures(front.load(RATE, 5).await).await, 0);
    fault(&mut workers.lock());
    let during = front.load(RATE, 30).await;
    let after = front.load(RATE, 5).await;

    assert_eq!(
        failures(after).await,
        0,
        "no recovery with {callers} callers"
    );
    failures(during).await as f64 / f64::from(RATE)
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_chain_recovers_from_a_short_stall() {
    for (callers, limit) in [(1, 3.5), (3, 5.0), (12, 15.0)] {
        run(|| async move {
            let lost = seconds_lost(callers, |workers| {
                workers.busy_until = [Instant::now() + Duration::from_millis(1500); 3];
            })
            .await;
            assert!(lost <= limit, "{callers} callers lose {lost:.1} s");
        });
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_chain_recovers_as_soon_as_its_last_tier_stops_failing() {
    for callers in [1, 3, 12] {
        run(|| async move {
            let lost = seconds_lost(callers, |workers| {
                workers.fails_until = Instant::now() + Duration::from_secs(10);
            })
            .await;
            assert!(lost <= 12.0, "{callers} callers lose {lost:.1} s");
        });
    }
}

#[test]
fn one_broken_instance_costs_no_call_at_any_rate() {
    for delay in [Duration::ZERO, TRY_TIMEOUT / 2, TRY_TIMEOUT * 60] {
        for (rate, seconds) in [(1, 60), (200, 3)] {
            run(|| async move {
                let registry = Registry::start();
                let web = Callers::of(&registry, "web", 1, move |instance| async move {
                    let (time, status) = if instance == 0 {
                        (delay, 503)
                    } else {
                        (WORK * 4, 200)
                    };
                    sleep(time).await;
                    status
                });
                let lost = failures(web.load(rate, seconds).await).await;
                assert_eq!(lost, 0, "{rate} calls a second, failing after {delay:?}");
            });
        }
    }
}
