//! The CPU time that one change costs a node, depending on how much stays unchanged. For tests and
//! the benchmark.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::change_stream::ChangeStream;
use crate::http::{Connection, Http};
use crate::member::{LONG, Member, wait_for_leader};
use crate::usage::threads;
use crate::wait::{until, until_true};

/// A kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The status of one check, among the services of a client agent.
    AgentCheck,
    /// An instance of a client agent that registers, is drained and leaves, after others that did.
    DrainedJob,
    /// One key, under a prefix that a change stream follows.
    StreamedKey,
    /// One intention, among those of other services.
    Intention,
    /// One traffic summary, among those with other names.
    TrafficSummary,
}

/// A node with rows of one kind.
#[derive(Debug)]
pub struct Scenario {
    change: Change,
    node: Member,
    /// The server, if the node is a client agent.
    server: Option<Member>,
    rows: usize,
    _directory: TempDir,
}

impl Scenario {
    /// Starts the nodes.
    ///
    /// # Panics
    /// When they do not start.
    #[must_use]
    pub fn start(program: &Path, change: Change) -> Scenario {
        let directory = tempfile::tempdir().expect("creating a directory succeeds");
        let start = |name, flags| {
            Member::at(
                "127.0.0.1",
                Command::new(program),
                name,
                directory.path(),
                flags,
                "{}",
            )
        };

        let mut node = start("server", &["-server", "-bootstrap"]);
        let mut server = None;
        if matches!(change, Change::AgentCheck | Change::DrainedJob) {
            let agent = start("agent", &[]);
            agent.join(&node);
            server = Some(std::mem::replace(&mut node, agent));
        }

        wait_for_leader(&node);
        Scenario {
            change,
            node,
            server,
            rows: 0,
            _directory: directory,
        }
    }

    /// Adds rows until there are so many.
    ///
    /// # Panics
    /// When a write fails.
    pub fn grow_to(&mut self, rows: usize) {
        let change = self.change;
        let http = self.node.http;
        let numbers: Vec<usize> = (std::mem::replace(&mut self.rows, rows)..rows).collect();
        // Concurrent writers share the writes to disk.
        std::thread::scope(|scope| {
            for part in numbers.chunks(numbers.len().div_ceil(8).max(1)) {
                scope.spawn(move || add(change, http, part));
            }
        });
    }

    /// Makes so many changes, and returns the median of their CPU times.
    ///
    /// # Panics
    /// When a change fails or does not arrive.
    #[must_use]
    pub fn cost(&self, changes: usize) -> Duration {
        let http = self.node.http;
        let mut stream = (self.change == Change::StreamedKey).then(|| follow_keys(http));
        let mut connection = Connection::open(http.address).expect("the node listens");

        let mut costs = Vec::new();
        // An even number leaves the row so that the first change of the next call changes it.
        for number in 0..changes.next_multiple_of(2) {
            let before = self.cpu_time_by_thread();
            self.change(&mut connection, number % 2);
            // Sending the change to the stream is part of its cost.
            if let Some(stream) = &mut stream {
                wait_for_changed_row(stream);
            }
            costs.push(self.cpu_time_since(&before));
        }

        costs.sort_unstable();
        costs[costs.len() / 2]
    }

    fn cpu_time_by_thread(&self) -> BTreeMap<i32, Duration> {
        // Reading fails when a thread ends meanwhile.
        let threads = until("the CPU time is read", LONG, || {
            threads(self.node.process.pid()).ok()
        });
        threads
            .into_iter()
            .map(|(id, (time, _))| (id, time))
            .collect()
    }

    /// The CPU time that the living threads have used since an earlier reading.
    fn cpu_time_since(&self, before: &BTreeMap<i32, Duration>) -> Duration {
        self.cpu_time_by_thread()
            .into_iter()
            .map(|(id, time)| time.saturating_sub(before.get(&id).copied().unwrap_or_default()))
            .sum()
    }

    /// Sets the first row to one of two states.
    fn change(&self, connection: &mut Connection, state: usize) {
        match self.change {
            Change::AgentCheck => {
                let status = ["passing", "warning"][state];
                put(
                    connection,
                    "/v1/agent/check/update/service:s0",
                    &json!({"Status": status}),
                );
                let server = self.server.as_ref().expect("an agent has a server");
                until_true("the server has the status", LONG, || {
                    server
                        .get("/v1/health/checks/s0")
                        .is_some_and(|checks| checks[0]["Status"] == status)
                });
                // The agent's comparison with the registry follows later, and is part of the cost.
                std::thread::sleep(Duration::from_millis(300));
            }
            Change::DrainedJob => run_job(connection, state),
            Change::StreamedKey => put(connection, "/v1/kv/keys/0", &json!(state)),
            Change::Intention => put_intention(connection, 0, ["deny", "allow"][state]),
            Change::TrafficSummary => put(connection, "/v1/traffic", &traffic_summary(0)),
        }
    }
}

/// A summary of a caller with calls to 100 services, whose names no other summary has.
#[must_use]
pub fn traffic_summary(number: usize) -> Value {
    let services: Vec<_> = (0..100)
        .map(|at| json!({"Service": format!("s{number}-{at}"), "Calls": 10}))
        .collect();
    json!({"Caller": format!("c{number}"), "Process": "p", "PeriodMs": 5000, "Services": services})
}

/// Opens a change stream of the keys, and reads its first line, which has all of them.
fn follow_keys(http: Http) -> ChangeStream {
    let mut stream = ChangeStream::open(http, "/v1/kv/keys/?recurse", None, |row| {
        row["Key"].as_str().into_iter().collect()
    });
    stream.next_line().expect("the stream begins");
    stream
}

fn wait_for_changed_row(stream: &mut ChangeStream) {
    loop {
        let line = stream.next_line().expect("the stream goes on");
        if line.get("Set").is_some() {
            return;
        }
    }
}

fn add(change: Change, http: Http, numbers: &[usize]) {
    let connection = &mut Connection::open(http.address).expect("the node listens");
    let service = |number| json!({"Name": format!("s{number}"), "Check": {"TTL": "1h"}});
    let key =
        |number| json!({"KV": {"Verb": "set", "Key": format!("keys/{number}"), "Value": "dg=="}});
    for batch in numbers.chunks(if change == Change::StreamedKey { 64 } else { 1 }) {
        match change {
            Change::AgentCheck => put(connection, "/v1/agent/service/register", &service(batch[0])),
            Change::DrainedJob => run_job(connection, batch[0]),
            Change::StreamedKey => put(connection, "/v1/txn", &batch.iter().map(key).collect()),
            Change::Intention => put_intention(connection, batch[0], "allow"),
            Change::TrafficSummary => put(connection, "/v1/traffic", &traffic_summary(batch[0])),
        }
    }
}

fn run_job(connection: &mut Connection, number: usize) {
    put(
        connection,
        "/v1/agent/service/register",
        &json!({"Name": "job", "ID": format!("job{number}")}),
    );
    put(
        connection,
        &format!("/v1/decisions/maintenance/agent?instance=job{number}"),
        &json!({}),
    );
    put(
        connection,
        &format!("/v1/agent/service/deregister/job{number}"),
        &json!({}),
    );
}

fn put_intention(connection: &mut Connection, number: usize, action: &str) {
    put(
        connection,
        &format!("/v1/connect/intentions/exact?source=web&destination=s{number}"),
        &json!({"Action": action}),
    );
}

fn put(connection: &mut Connection, path: &str, body: &Value) {
    _ = connection
        .request("PUT", path, body.to_string().as_bytes())
        .expect("the node responds")
        .ok();
}
