//! Histories of clients of a real node that is killed and restarted.
#![allow(clippy::print_stdout, reason = "the suite prints seeds and figures")]

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use callboard_tests::http::{Connection, Reply};
use callboard_tests::node::Node;
use callboard_tests::stop::Stop;
use callboard_tests::wait;
use serde_json::Value;

use crate::linear::checker::{Event, Model, is_linearizable};
use crate::linear::lock::{self, Attempt, Lock};
use crate::linear::register::{self, Register};

/// The number of concurrent clients. After a failure, a client continues under a new identity.
const CLIENTS: u64 = 6;
/// The number of kills in each history.
const ROUNDS: u64 = 5;
/// The number of responses before each kill.
const ANSWERS: u64 = 250;
/// The pause before a client reconnects, which leaves the processor to the starting node.
pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(5);
/// The number of keys of each kind.
pub(crate) const KEYS: u64 = 12;

/// The history of each key. A counter serves as time, because the checker only needs an order.
pub(crate) struct Histories<Op> {
    clock: AtomicU64,
    /// Values that are written once each.
    values: AtomicU64,
    answers: AtomicU64,
    events: Mutex<BTreeMap<u64, Vec<Event<Op>>>>,
}

impl<Op> Histories<Op> {
    pub(crate) fn new() -> Self {
        let zero = || AtomicU64::new(0);
        Self {
            clock: zero(),
            values: AtomicU64::new(1),
            answers: zero(),
            events: Mutex::default(),
        }
    }

    /// Checks the history of every key, and returns the number of operations.
    pub(crate) fn check<M: Model<Op = Op>>(self, seed: u64, start: &M::State) -> usize
    where
        Op: std::fmt::Debug,
        M::State: Clone,
    {
        let events = self
            .events
            .into_inner()
            .expect("no thread panics while holding the lock");
        for (key, history) in &events {
            assert!(
                is_linearizable::<M>(start.clone(), history),
                "seed {seed}, key {key}: {history:#?}"
            );
        }
        events.values().map(Vec::len).sum()
    }

    fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    fn value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::SeqCst)
    }

    /// Executes an operation on a key and records it with its response, or without one if the
    /// request fails.
    fn note(
        &self,
        key: u64,
        op: impl Fn(Option<&Reply>) -> Op,
        ask: impl FnOnce() -> io::Result<Reply>,
    ) -> io::Result<Reply> {
        let sent = self.now();
        let reply = ask().and_then(told);
        let answered = reply.is_ok().then(|| self.now());
        let event = Event {
            sent,
            answered,
            op: op(reply.as_ref().ok()),
        };
        self.events
            .lock()
            .expect("no thread panics while holding the lock")
            .entry(key)
            .or_default()
            .push(event);
        self.answers
            .fetch_add(u64::from(answered.is_some()), Ordering::SeqCst);
        reply
    }
}

/// Returns a response that determines the effect; after any other failure the effect is unknown.
fn told(reply: Reply) -> io::Result<Reply> {
    match reply.status {
        500 if !reply.text().starts_with("invalid session") => Err(io::Error::other(reply.text())),
        _ => Ok(reply),
    }
}

/// Runs clients against a node that is killed meanwhile. A client ends at its first failure and
/// another replaces it: the interrupted operation stays open.
fn under_kills<Op: Send>(
    histories: &Histories<Op>,
    seed: u64,
    client: impl Fn(&mut Connection, &mut fastrand::Rng) -> io::Result<()> + Sync,
) {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut node = Node::durable(folder.path());
    let stop = Stop::default();
    let address = node.http.address;
    thread::scope(|scope| {
        let _running = stop.guard();
        for number in 0..CLIENTS {
            let client = &client;
            let stop = &stop;
            scope.spawn(move || {
                let mut dice = fastrand::Rng::with_seed(seed ^ number);
                while !stop.is_set() {
                    // Without a connection, nothing was sent, so there is nothing to record.
                    let Ok(mut connection) = Connection::open(address) else {
                        thread::sleep(RECONNECT_PAUSE);
                        continue;
                    };
                    while !stop.is_set() && client(&mut connection, &mut dice).is_ok() {}
                }
            });
        }
        for round in 1..=ROUNDS {
            wait::until_true("the number of responses", Duration::from_secs(120), || {
                histories.answers.load(Ordering::SeqCst) >= round * ANSWERS
            });
            node = node.killed_and_started_in_place();
        }
        wait::until_true("the number of responses", Duration::from_secs(120), || {
            histories.answers.load(Ordering::SeqCst) >= (ROUNDS + 1) * ANSWERS
        });
    });
}

#[test]
fn keys_are_linearizable_under_kills() {
    let seed = callboard_tests::seed::seed();
    let histories = Histories::new();
    under_kills(&histories, seed, |connection, dice| {
        key_step(&histories, 0, connection, dice)
    });
    let events = histories
        .events
        .into_inner()
        .expect("no thread panics while holding the lock");
    let mut all = 0;
    let mut open = 0;
    for (key, history) in &events {
        all += history.len();
        open += history
            .iter()
            .filter(|event| event.answered.is_none())
            .count();
        assert!(
            is_linearizable::<Register>(register::State::default(), history),
            "seed {seed}, key {key}: {history:#?}"
        );
    }
    println!(
        "figure: {all} operations on {} keys, {open} interrupted, every history linearizable",
        events.len()
    );
}

/// Reads and changes one of the keys, whose numbers begin at `first`.
pub(crate) fn key_step(
    histories: &Histories<register::Op>,
    first: u64,
    connection: &mut Connection,
    dice: &mut fastrand::Rng,
) -> io::Result<()> {
    use register::Op;
    let number = first + dice.u64(..KEYS);
    let path = format!("/v1/kv/linear/{number}");
    let mode = if dice.bool() { "?consistent" } else { "" };
    let reply = histories.note(
        number,
        |reply| Op::Read(reply.map(shown)),
        || connection.request("GET", &format!("{path}{mode}"), b""),
    )?;
    let index = shown(&reply).map_or(0, |(_, index)| index);
    let value = histories.value();
    // The value is written as flags, which reads return unchanged.
    let put = format!("{path}?flags={value}");
    let cas = format!("{path}?flags={value}&cas={index}");
    match dice.u8(..10) {
        0..2 => histories.note(
            number,
            |_| Op::Put(value),
            || connection.request("PUT", &put, b"x"),
        ),
        2..8 => histories.note(
            number,
            |reply| Op::Cas {
                value,
                index,
                held: reply.map(is_true),
            },
            || connection.request("PUT", &cas, b"x"),
        ),
        8 => histories.note(
            number,
            |_| Op::Delete,
            || connection.request("DELETE", &path, b""),
        ),
        // Without a key there is no index to compare.
        _ if index == 0 => return Ok(()),
        _ => histories.note(
            number,
            |reply| Op::DeleteCas {
                index,
                held: reply.map(is_true),
            },
            || connection.request("DELETE", &format!("{path}?cas={index}"), b""),
        ),
    }?;
    Ok(())
}

#[test]
fn locks_are_linearizable_under_kills() {
    let seed = callboard_tests::seed::seed();
    let histories = Histories::new();
    // The model's number of each session id; each session belongs to one key.
    let sessions: Mutex<BTreeMap<String, u64>> = Mutex::default();
    under_kills(&histories, seed, |connection, dice| {
        lock_step(&histories, &sessions, 0, connection, dice)
    });
    let events = histories
        .events
        .into_inner()
        .expect("no thread panics while holding the lock");
    let mut all = 0;
    let mut open = 0;
    for (key, history) in &events {
        all += history.len();
        open += history
            .iter()
            .filter(|event| event.answered.is_none())
            .count();
        assert!(
            is_linearizable::<Lock>(lock::State::default(), history),
            "seed {seed}, key {key}: {history:#?}"
        );
    }
    println!(
        "figure: {all} operations on {} locks, {open} interrupted, every history linearizable",
        events.len()
    );
}

/// Uses one lock with one session, from its creation to its end.
pub(crate) fn lock_step(
    histories: &Histories<lock::Op>,
    sessions: &Mutex<BTreeMap<String, u64>>,
    first: u64,
    connection: &mut Connection,
    dice: &mut fastrand::Rng,
) -> io::Result<()> {
    use lock::Op;
    let number = first + dice.u64(..KEYS);
    let path = format!("/v1/kv/lock/{number}");
    let body = br#"{"Checks": [], "LockDelay": "0s"}"#;
    let made = told(connection.request("PUT", "/v1/session/create", body)?)?;
    let id = made.json()["ID"]
        .as_str()
        .expect("the response contains a session id")
        .to_owned();
    let session = histories.value();
    sessions
        .lock()
        .expect("no thread panics while holding the lock")
        .insert(id.clone(), session);
    let holder = |reply: &Reply| {
        let rows: Value = if reply.status == 404 {
            Value::Null
        } else {
            reply.json()
        };
        let row = rows.get(0)?;
        let holder = row["Session"].as_str().map(|id| {
            sessions
                .lock()
                .expect("no thread panics while holding the lock")[id]
        });
        Some((holder, row["LockIndex"].as_u64().expect("a lock index")))
    };
    let mut over = false;
    while !over {
        match dice.u8(..8) {
            0..3 => histories.note(
                number,
                |reply| Op::Acquire {
                    session,
                    attempt: reply.map(attempt),
                },
                || {
                    connection.request(
                        "PUT",
                        &format!("{path}?acquire={id}"),
                        histories.value().to_string().as_bytes(),
                    )
                },
            ),
            3..5 => histories.note(
                number,
                |reply| Op::Release {
                    session,
                    held: reply.map(is_true),
                },
                || {
                    connection.request(
                        "PUT",
                        &format!("{path}?release={id}"),
                        histories.value().to_string().as_bytes(),
                    )
                },
            ),
            5..7 => histories.note(
                number,
                |reply| Op::Read(reply.map(holder)),
                || connection.request("GET", &path, b""),
            ),
            _ => {
                over = true;
                let ended = histories.note(
                    number,
                    |_| Op::Destroy { session },
                    || connection.request("PUT", &format!("/v1/session/destroy/{id}"), b""),
                )?;
                assert_eq!(ended.status, 200, "{}", ended.text());
                histories.note(
                    number,
                    |reply| Op::Acquire {
                        session,
                        attempt: reply.map(attempt),
                    },
                    || connection.request("PUT", &format!("{path}?acquire={id}"), b"late"),
                )
            }
        }?;
    }
    Ok(())
}

fn attempt(reply: &Reply) -> Attempt {
    match (reply.status, reply.text().as_str()) {
        (200, "true") => Attempt::Taken,
        (200, "false") => Attempt::HeldByAnother,
        (500, text) if text.starts_with("invalid session") => Attempt::NoSuchSession,
        other => panic!("unexpected response to acquiring a lock: {other:?}"),
    }
}

/// Value and index of a key, if it exists.
fn shown(reply: &Reply) -> Option<(u64, u64)> {
    if reply.status == 404 {
        return None;
    }
    let row = reply.clone().ok().json()[0].clone();
    let value = row["Flags"].as_u64().expect("flags");
    Some((value, row["ModifyIndex"].as_u64().expect("an index")))
}

fn is_true(reply: &Reply) -> bool {
    match (reply.status, reply.text().as_str()) {
        (200, "true") => true,
        (200, "false") => false,
        other => panic!("expected true or false: {other:?}"),
    }
}
