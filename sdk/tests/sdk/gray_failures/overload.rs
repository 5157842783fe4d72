//! More calls than capacity. Instances have a few workers and a queue, and finish a call even if its
//! caller has left.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::{HttpService, HttpSettings, Reason};
use callboard::http::{Dialer, memory};
use callboard::testing::Registry;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::queues::{exponential, steady};
use super::run;

#[derive(Clone, Copy, Debug)]
struct Shape {
    instances: usize,
    workers: usize,
    /// The mean time of a call without a queue.
    work: Duration,
    /// Returns the time of one call, as a multiple of the mean.
    variation: fn() -> f64,
    patience: Duration,
    callers: usize,
    routes: usize,
}

impl Shape {
    /// Returns the calls that all instances can serve in a second.
    fn capacity(&self) -> f64 {
        (self.instances * self.workers) as f64 / self.work.as_secs_f64()
    }
}

/// When each worker of each instance is free again.
type Workers = Arc<Mutex<Vec<Vec<Instant>>>>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Served,
    Refused,
    Lost,
}

struct Site {
    shape: Shape,
    workers: Workers,
    callers: Vec<HttpService<String>>,
    calls: JoinSet<End>,
    _registry: Registry,
}

impl Site {
    fn start(shape: Shape, policy: &Policy) -> Self {
        Self::with_settings(shape, policy, HttpSettings::default())
    }

    fn with_settings(shape: Shape, policy: &Policy, mut settings: HttpSettings) -> Self {
        let registry = Registry::start();
        for port in 1..=shape.instances {
            registry.add("web", &format!("web-{port}"), port as u16);
        }

        let workers = vec![vec![Instant::now(); shape.workers]; shape.instances];
        let workers = Arc::new(Mutex::new(workers));
        settings.pool.dialer = serve(shape, Arc::clone(&workers));

        let callers = (0..shape.callers).map(|_| {
            let client = registry.client().unwrap();
            client
                .http_with("web", policy.clone(), settings.clone(), Arc::default())
                .unwrap()
        });
        Self {
            shape,
            workers,
            callers: callers.collect(),
            calls: JoinSet::new(),
            _registry: registry,
        }
    }

    /// Begins calls at random times. `key` draws the key of each.
    async fn call(&mut self, rate: f64, seconds: f64, key: fn() -> Option<u64>) {
        let mut due = Instant::now();
        for _ in 0..(rate * seconds) as u32 {
            due += Duration::from_secs_f64(exponential() / rate);
            sleep_until(due).await;

            let caller = self.callers[fastrand::usize(..self.callers.len())].clone();
            let hash = key().map(|key| callboard::balance::hash::key(&key.to_le_bytes()));
            let patience = self.shape.patience;
            let path = ["/users", "/orders", "/search"][fastrand::usize(..self.shape.routes)];
            self.calls.spawn(async move {
                let request = http::Request::get(path).body(String::new()).unwrap();
                match timeout(patience, caller.send_hashed(request, hash)).await {
                    Ok(Ok(_)) => End::Served,
                    Ok(Err(error)) if error.reason == Reason::Overloaded => End::Refused,
                    Ok(Err(error)) => panic!("{error}"),
                    Err(_) => End::Lost,
                }
            });
        }
    }

    /// Calls at a multiple of the capacity, for a multiple of the callers' patience.
    async fn load(&mut self, load: f64, patiences: f64) {
        let seconds = patiences * self.shape.patience.as_secs_f64();
        self.call(load * self.shape.capacity(), seconds, || None)
            .await;
    }

    fn stall(&self, instance: usize, time: Duration) {
        for free_at in &mut self.workers.lock()[instance] {
            *free_at = (*free_at).max(Instant::now() + time);
        }
    }

    /// Waits for the calls since the last time.
    async fn tally(&mut self) -> Tally {
        let ends = std::mem::take(&mut self.calls).join_all().await;
        let percent =
            |end| 100.0 * ends.iter().filter(|it| **it == end).count() as f64 / ends.len() as f64;
        Tally {
            refused: percent(End::Refused),
            lost: percent(End::Lost),
        }
    }
}

/// Percentages of calls.
#[derive(Debug)]
struct Tally {
    refused: f64,
    lost: f64,
}

impl Tally {
    fn bad(&self) -> f64 {
        self.refused + self.lost
    }
}

fn serve(shape: Shape, workers: Workers) -> Dialer {
    let (pipes, mut listener) = memory();
    tokio::spawn(async move {
        while let Some((authority, stream)) = listener.accept().await {
            let port: usize = authority.rsplit(':').next().unwrap().parse().unwrap();
            let workers = Arc::clone(&workers);
            let service = hyper::service::service_fn(move |_| {
                let mut workers = workers.lock();
                let free_at = workers[port - 1].iter_mut().min().unwrap();
                *free_at = (*free_at).max(Instant::now()) + shape.work.mul_f64((shape.variation)());
                let done = sleep_until(*free_at);
                async {
                    done.await;
                    Ok::<_, Infallible>(http::Response::new(String::new()))
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    Dialer::Memory(pipes)
}

/// The instances of the surge in `sidecar/benches/gray_failures.py`.
const SLOW: Shape = Shape {
    instances: 4,
    workers: 2,
    work: Duration::from_millis(100),
    variation: steady,
    patience: Duration::from_secs(1),
    callers: 1,
    routes: 1,
};

/// Draws a shape whose callers wait for 5 to 12 times the time of a call.
fn any_shape() -> Shape {
    // Calls of more than a second count as long ones, which takes other paths.
    let work = Duration::from_millis(fastrand::u64(40..=80) * [1, 4, 12][fastrand::usize(..3)]);
    Shape {
        instances: fastrand::usize(1..=4),
        workers: fastrand::usize(2..=3),
        work,
        variation: [steady, exponential][fastrand::usize(..2)],
        patience: work * fastrand::u32(5..=12),
        callers: fastrand::usize(1..=2),
        routes: fastrand::usize(1..=3),
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_surge_costs_little_more_than_the_calls_beyond_the_capacity() {
    run(|| async {
        let mut all_served = Vec::new();
        for shape in std::iter::once(SLOW).chain(std::iter::repeat_with(any_shape).take(16)) {
            let peak = 1.5 + fastrand::f64();
            let mut site = Site::start(shape, &Policy::default());
            site.load(0.5, 4.0).await;
            site.tally().await;

            // Without a limit, nearly every call is lost once the queues have filled. `served` is
            // in patiences at the whole capacity, of which 16 could be used.
            site.load(peak, 15.0).await;
            site.load(0.5, 2.0).await;
            let surge = site.tally().await;
            let served = (1.0 - surge.bad() / 100.0) * (15.0 * peak + 1.0);
            assert!(served >= 4.0, "{shape:?} at {peak:.1}: {surge:.1?}");
            all_served.push(served);

            site.load(0.3, 5.0).await;
            let after = site.tally().await;
            assert!(after.refused <= 1.0, "{shape:?}: {after:.1?} afterwards");
        }

        let mean = all_served.iter().sum::<f64>() / all_served.len() as f64;
        assert!(mean >= 11.0, "{all_served:.1?}");
    });
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_hot_key_spills_over_to_instances_with_capacity() {
    for variation in [steady, exponential] {
        run(|| async move {
            let shape = Shape {
                instances: 5,
                work: Duration::from_millis(50),
                variation,
                patience: Duration::from_millis(500),
                ..SLOW
            };
            let mut site = Site::start(shape, &Policy::DX_HASH);
            let key = || Some(u64::from(fastrand::bool()) * fastrand::u64(..1000));
            site.call(100.0, 30.0, key).await;

            // Without a limit, half of the calls are lost.
            let tally = site.tally().await;
            assert!(tally.lost <= 15.0 && tally.refused == 0.0, "{tally:.1?}");
        });
    }
}

#[test]
fn a_stall_costs_hardly_more_than_the_call_that_finds_it() {
    run(|| async {
        let shape = Shape {
            instances: 5,
            workers: 100,
            work: Duration::from_millis(10),
            patience: Duration::from_millis(500),
            ..SLOW
        };
        let mut site = Site::start(shape, &Policy::default());
        site.call(100.0, 1.0, || None).await;
        site.tally().await;

        for second in 0..20 {
            site.stall(second % shape.instances, Duration::from_millis(800));
            site.call(100.0, 1.0, || None).await;
        }
        let tally = site.tally().await;
        assert!(tally.lost <= 2.0 && tally.refused == 0.0, "{tally:.1?}");
    });
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_that_are_lost_without_a_queue_cause_no_refusal() {
    let near_the_patience = || 8.0 + 2.1 * fastrand::f64();
    let long_tail = || exponential() * 4.0;
    let some_hang = || {
        if fastrand::u8(..5) == 0 {
            50.0
        } else {
            steady()
        }
    };

    for variation in [near_the_patience, long_tail, some_hang] {
        for (instances, rate) in [(1, 5.0), (1, 100.0), (3, 30.0)] {
            run(|| async move {
                let shape = Shape {
                    instances,
                    workers: 500,
                    variation,
                    ..SLOW
                };
                let mut site = Site::start(shape, &Policy::default());
                site.call(rate, 1500.0 / rate, || None).await;

                let tally = site.tally().await;
                assert!(
                    tally.lost > 0.0 && tally.refused == 0.0,
                    "{instances} instances, {rate} calls a second: {tally:.1?}"
                );
            });
        }
    }
}

#[test]
fn calls_that_are_cancelled_together_cause_no_refusal() {
    run(|| async {
        let shape = Shape {
            instances: 1,
            workers: 100,
            ..SLOW
        };
        let mut site = Site::start(shape, &Policy::default());
        site.call(10.0, 3.0, || None).await;
        site.tally().await;

        site.stall(0, shape.work * 2);
        site.call(10_000.0, 0.003, || None).await;
        tokio::time::sleep(shape.work * 2).await;
        site.calls.shutdown().await;

        site.call(10_000.0, 0.005, || None).await;
        assert_eq!(site.tally().await.bad(), 0.0);
    });
}

#[test]
fn a_stall_of_the_only_instance_causes_no_refusal() {
    for work in [10, 400].map(Duration::from_millis) {
        run(|| async move {
            let shape = Shape {
                instances: 1,
                workers: 500,
                work,
                ..SLOW
            };
            let mut site = Site::start(shape, &Policy::default());
            site.call(50.0, 2.0, || None).await;

            site.stall(0, Duration::from_secs(6));
            site.call(50.0, 8.0, || None).await;
            let tally = site.tally().await;
            assert!(
                tally.lost > 0.0 && tally.refused == 0.0,
                "{work:?}: {tally:.1?}"
            );
        });
    }
}

#[test]
fn the_limit_can_be_turned_off() {
    for overload_limit in [true, false] {
        run(|| async move {
            let shape = Shape {
                instances: 1,
                ..SLOW
            };
            let settings = HttpSettings {
                overload_limit,
                ..HttpSettings::default()
            };
            let mut site = Site::with_settings(shape, &Policy::default(), settings);
            site.load(0.5, 2.0).await;
            site.load(2.0, 6.0).await;

            let tally = site.tally().await;
            assert_eq!(tally.refused > 0.0, overload_limit, "{tally:.1?}");
        });
    }
}
