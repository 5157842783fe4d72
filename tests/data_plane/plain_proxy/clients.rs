//! The process with all clients of one side. It begins at a line on its input, and prints their
//! tallies at the end of the world.
//!
//! A client makes its calls at the planned times, whatever has become of the earlier ones.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::member::LONG;
use callboard_tests::wait;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::front::{Front, Way, next_bytes};
use super::layout::{ADMIN_PORT, HAPROXY_READY_PORT, Side};
use super::tally::{TIMED_OUT, Tally};
use super::world::{Caller, Client, Route, World};
use super::{Error, wire};

/// The line by which the process says that it can begin.
pub(super) const READY: &str = "clients are ready";
/// Begins the line with the results.
pub(super) const TALLIES: &str = "tallies: ";

/// The time for the last calls after the end of a world.
const OVERTIME: Duration = Duration::from_secs(4);
/// The pause before a client opens a connection again.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);
const REASON_CHARACTERS_MAX: usize = 200;

#[derive(Clone, Copy)]
struct Clock {
    start: Instant,
    length_ms: u64,
}

pub(super) async fn run(world: &'static World, side: Side) -> Result<(), Error> {
    wait_for_proxy(side);
    let sdk = callboard::Client::from_env()?;
    let mut clients = Vec::new();
    for (position, service) in world.services.iter().enumerate() {
        let way = if side == Side::Ours && service.caller == Caller::Sdk {
            let mut watch = sdk.watch(service.name)?;
            watch.ready(service.hosts.len(), LONG).await?;
            Way::Sdk(sdk.clone())
        } else {
            Way::Proxy(local(side.front_port(position)))
        };
        for client in &service.clients {
            clients.push((client, Front::new(service, client.route, way.clone())?));
        }
    }

    println!("{READY}");
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;
    let clock = Clock {
        start: Instant::now(),
        length_ms: world.length_ms,
    };

    let mut running = Vec::new();
    for (client, front) in clients {
        running.push(if client.route.is_held() {
            tokio::spawn(hold_connections(client, front, clock))
        } else {
            tokio::spawn(make_calls(client, front, clock))
        });
    }
    let mut tallies = Vec::new();
    for client in running {
        tallies.push(client.await?.to_json());
    }
    println!("{TALLIES}{}", Value::from(tallies));
    Ok(())
}

/// Makes no call, because that would be a login at the services.
fn wait_for_proxy(side: Side) {
    wait::until_true("the proxy to be ready", LONG, || match side {
        Side::Ours => Http::new(local(ADMIN_PORT))
            .request("GET", "/ready", b"")
            .is_ok_and(|reply| reply.status == 200),
        Side::Plain => TcpStream::connect(local(HAPROXY_READY_PORT)).is_ok(),
    });
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

async fn make_calls(client: &'static Client, front: Front, clock: Clock) -> Tally {
    let calls: Vec<_> = (client.starts_ms.iter())
        .map(|&start_ms| tokio::spawn(make_call(client, front.clone(), clock, start_ms)))
        .collect();

    let mut tally = Tally::default();
    let mut ends_ms = Vec::new();
    for (call, start_ms) in calls.into_iter().zip(&client.starts_ms) {
        match call.await.unwrap() {
            Ok(end_ms) => {
                let took_ms = end_ms - start_ms;
                tally.quickest_ms = Some(took_ms.min(tally.quickest_ms.unwrap_or(u64::MAX)));
                ends_ms.push(end_ms);
            }
            Err(error) => tally.fail(reason(&error)),
        }
    }

    let last_start_ms = client.starts_ms[client.starts_ms.len() - 1];
    let planned_end_ms = last_start_ms + client.route.work_ms();
    tally.succeed(ends_ms, client.starts_ms[0], planned_end_ms);
    tally
}

/// Returns when the call succeeded.
async fn make_call(
    client: &Client,
    front: Front,
    clock: Clock,
    start_ms: u64,
) -> Result<u64, Error> {
    sleep_until(clock.at(start_ms)).await;
    let patience = Duration::from_millis(client.patience_ms);
    let limit = (Instant::now() + patience).min(clock.at(clock.length_ms) + OVERTIME);

    timeout_at(limit, front.call(client.route, Some(patience)))
        .await
        .map_err(|_elapsed| TIMED_OUT)??;
    Ok(clock.now_ms())
}

async fn hold_connections(client: &'static Client, front: Front, clock: Clock) -> Tally {
    let holders: Vec<_> = (client.starts_ms.iter())
        .map(|&start_ms| tokio::spawn(hold(client, front.clone(), clock, start_ms)))
        .collect();

    let mut tally = Tally::default();
    for (holder, &start_ms) in holders.into_iter().zip(&client.starts_ms) {
        let held = holder.await.unwrap();
        tally.succeed(held.successes_ms, start_ms, clock.length_ms);
        for cut in held.cuts {
            tally.fail(cut);
        }
    }
    tally
}

/// The history of one held connection and its successors.
#[derive(Default)]
struct Held {
    successes_ms: Vec<u64>,
    cuts: Vec<String>,
}

async fn hold(client: &Client, front: Front, clock: Clock, start_ms: u64) -> Held {
    sleep_until(clock.at(start_ms)).await;
    let mut held = Held::default();
    loop {
        let earlier = held.successes_ms.len();
        let in_use = use_connection(client, &front, clock, &mut held.successes_ms);
        let Ok(Err(error)) = timeout_at(clock.at(clock.length_ms), in_use).await else {
            return held;
        };

        // An attempt that never worked is no cut. It shows as time without a success.
        if held.successes_ms.len() > earlier {
            held.cuts.push(reason(&error));
        }
        sleep(REOPEN_PAUSE).await;
    }
}

/// Opens a stream or a connection, and uses it until it fails.
async fn use_connection(
    client: &Client,
    front: &Front,
    clock: Clock,
    successes_ms: &mut Vec<u64>,
) -> Result<std::convert::Infallible, Error> {
    let patience = Duration::from_millis(client.patience_ms);

    if let Route::Pooled { every_ms } = client.route {
        let mut lines = timeout(patience, front.log_in()).await??;
        loop {
            timeout(patience, wire::query(&mut lines, 0))
                .await
                .map_err(|_elapsed| TIMED_OUT)??;
            successes_ms.push(clock.now_ms());
            sleep(Duration::from_millis(every_ms)).await;
        }
    }

    let mut body = timeout(patience, front.open(client.route, None)).await??;
    while next_bytes(&mut body).await?.is_some() {
        successes_ms.push(clock.now_ms());
    }
    Err("the stream has ended".into())
}

/// The error with its causes, in one line.
fn reason(error: &Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text += &format!(": {next}");
        cause = next.source();
    }

    // The SDK's channel reports a deadline as a status.
    if text.contains("Deadline expired") {
        return TIMED_OUT.to_owned();
    }
    // The details after the first semicolon differ from call to call.
    let (summary, _details) = text.split_once(';').unwrap_or((&text, ""));
    let line = summary.trim().replace('\n', " ");
    line.chars().take(REASON_CHARACTERS_MAX).collect()
}

impl Clock {
    fn at(self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    fn now_ms(self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }
}
