//! Contenders for one lock under faults that a seed selects. Checks the guarantees of the guide
//! whenever a contender holds the lock.
//!
//! Each contender uses its own server name, so that a fault can cut off one contender and not the
//! others. Time is paused, so a seed reproduces a run. `CALLBOARD_SEED` sets the seed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard::lock::{Locked, SessionSettings};
use callboard::testing::{Fault, Registry};
use callboard::{Client, Error};
use parking_lot::Mutex;
use tokio::time::Instant;

const KEY: &str = "jobs/nightly";
const CONTENDERS: usize = 3;
const TTL: Duration = Duration::from_secs(15);

/// Sees all contenders.
#[derive(Default)]
struct Observer {
    holders: BTreeMap<usize, Arc<Locked>>,
    tokens: Vec<u64>,
    /// The state of the resource that the lock protects. It refuses tokens lower than the highest
    /// it has received.
    highest: u64,
    refused: usize,
    holds: usize,
    losses: usize,
}

impl Observer {
    fn enter(&mut self, contender: usize, held: &Arc<Locked>) {
        let token = held.token().as_u64();
        assert!(
            self.tokens.last().is_none_or(|last| token > *last),
            "token {token} after {:?}",
            self.tokens
        );
        self.tokens.push(token);
        self.holds += 1;
        self.holders.insert(contender, Arc::clone(held));
        self.check_exclusion();
    }

    /// At most one contender believes that it holds the lock.
    fn check_exclusion(&self) {
        let holding: Vec<&usize> = self
            .holders
            .iter()
            .filter(|(_, held)| held.is_held())
            .map(|(contender, _)| contender)
            .collect();
        assert!(
            holding.len() <= 1,
            "{holding:?} hold the lock at the same time"
        );
    }

    fn write(&mut self, token: u64) {
        if token < self.highest {
            self.refused += 1;
        } else {
            self.highest = token;
        }
    }
}

async fn contend(
    client: Client,
    contender: usize,
    delay: Duration,
    observer: Arc<Mutex<Observer>>,
    mut random: fastrand::Rng,
) {
    let settings = SessionSettings::default().ttl(TTL).lock_delay(delay);
    let lock = client
        .lock(KEY)
        .value(contender.to_string())
        .session(settings);
    loop {
        let held = match lock.acquire_within(Duration::from_secs(300)).await {
            Ok(held) => Arc::new(held),
            Err(Error::NotLocked { .. }) => continue,
            Err(error) => panic!("contender {contender}: {error}"),
        };
        observer.lock().enter(contender, &held);
        let until = Instant::now() + Duration::from_millis(random.u64(0..60_000));
        while Instant::now() < until && held.is_held() {
            {
                let mut observer = observer.lock();
                observer.check_exclusion();
                observer.write(held.token().as_u64());
            }
            tokio::select! {
                cause = held.lost() => {
                    assert!(!held.is_held(), "{cause:?} is reported, so the lock is not held");
                    observer.lock().losses += 1;
                }
                () = tokio::time::sleep(Duration::from_millis(random.u64(1..2_000))) => {}
            }
        }
        observer.lock().holders.remove(&contender);
        let held = Arc::into_inner(held).expect("the observer has released it");
        if random.bool() {
            // The release may not reach the registry; the session ends anyway.
            let _released = held.release().await;
        } else {
            drop(held);
        }
        tokio::time::sleep(Duration::from_millis(random.u64(0..5_000))).await;
    }
}

/// Breaks the connection of one contender for a while. With a lock delay, the session of the holder
/// may also be ended: the delay excludes others until an unreachable holder notices by its own
/// clock.
async fn disturb(
    registry: &Registry,
    observer: &Mutex<Observer>,
    delay: Duration,
    random: &mut fastrand::Rng,
) {
    let contender = random.usize(..CONTENDERS);
    let time = Duration::from_millis(random.u64(0..40_000));
    let server = format!("s{contender}");
    let path = ["/", "/v1/session", "/v1/kv", "PUT /", "GET /"][random.usize(..5)];
    let fault = match random.u8(0..8) {
        0 => Fault::Close,
        1 => Fault::Cut,
        2 => Fault::Hang,
        3 => Fault::Status(500, "No cluster leader"),
        4 => Fault::Status(429, "slow down"),
        5 => Fault::Slow(Duration::from_millis(random.u64(0..6_000))),
        6 => Fault::Lag,
        _ if delay.is_zero() => Fault::Hasty,
        _ => {
            let holder = registry.look(|state| state.key(KEY).map(|row| row.session.to_string()));
            registry.change(|state| state.end_session(&holder.unwrap_or_default()));
            Fault::Hasty
        }
    };
    registry.fault(&server, path, fault);
    tokio::time::sleep(time).await;
    let cut_off = path == "/" && matches!(fault, Fault::Close | Fault::Hang | Fault::Status(..));
    if let (true, Some(held)) = (
        cut_off && time >= TTL,
        observer.lock().holders.get(&contender),
    ) {
        assert!(
            !held.is_held(),
            "cut off for {time:?}, but still holds: {fault:?}"
        );
    }
    registry.heal_server(&server);
    tokio::time::sleep(Duration::from_millis(random.u64(0..20_000))).await;
}

async fn run(seed: u64) -> (usize, usize, usize) {
    let mut random = fastrand::Rng::with_seed(seed);
    // Without a delay, the next contender may hold the lock as soon as the TTL is over.
    let delay = if random.bool() { Duration::ZERO } else { TTL };
    let registry = Registry::start();
    let observer = Arc::new(Mutex::new(Observer::default()));
    let clients: Vec<Client> = (0..CONTENDERS)
        .map(|contender| {
            Client::builder()
                .server(format!("s{contender}:1"))
                .dialer(registry.dialer())
                .build()
                .expect("valid settings")
        })
        .collect();
    let mut contenders = tokio::task::JoinSet::new();
    for (contender, client) in clients.iter().enumerate() {
        contenders.spawn(contend(
            client.clone(),
            contender,
            delay,
            observer.clone(),
            random.fork(),
        ));
    }
    let end = Instant::now() + Duration::from_secs(1800);
    while Instant::now() < end {
        tokio::select! {
            () = disturb(&registry, &observer, delay, &mut random) => {}
            ended = contenders.join_next() => panic!("seed {seed}: {ended:?}"),
        }
    }
    registry.heal();
    let before = observer.lock().holds;
    tokio::time::sleep(Duration::from_secs(600)).await;
    if let Some(ended) = contenders.try_join_next() {
        panic!("seed {seed}: {ended:?}");
    }
    contenders.shutdown().await;
    let observer = observer.lock();
    assert!(
        observer.holds > before,
        "seed {seed}: no contender gets the lock although there is no fault"
    );
    assert_eq!(
        observer.refused, 0,
        "seed {seed}: a holder wrote after a later one"
    );
    (observer.holds, observer.losses, registry.count("acquire="))
}

#[test]
#[ignore = "slow: cargo verify"]
fn tokens_increase_and_only_one_contender_holds_the_lock() {
    let seeds = (callboard_tests::seed::seed()..).take(4);
    let mut holds = 0;
    let mut losses = 0;
    for seed in seeds {
        println!("seed: {seed}");
        // The jitter of pauses uses the random numbers of the thread.
        fastrand::seed(seed);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        let seen = runtime.block_on(run(seed));
        holds += seen.0;
        losses += seen.1;
    }
    println!("figure: {holds} holds, {losses} of them lost under faults");
    assert!(
        holds > 20 && losses > 0,
        "{holds} holds, {losses} losses: too few to be meaningful"
    );
}
