//! Every route with blocking queries, times every route that writes.
//!
//! Both lists come from the table of permissions, which has a request for each operation of the API
//! description. No model is needed: after each write, a watcher must have the present response, and
//! must not have received the same one twice.

use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

use callboard_tests::description;
use callboard_tests::http::{Connection, Http, Reply};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::stop::Stop;
use callboard_tests::wait::until_true;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::{StopOnDrop, UPDATE_LIMIT, WAIT, blocks, content, is_signal};
use crate::acl::rows::{Needs, table};
use crate::acl::world::{Caller, World};

/// Operations that wait for something other than rows of the registry.
const OTHER_WAITS: [&str; 4] = [
    "/v1/agent/connect/ca/leaf/{service}",
    "/v1/changes",
    "/v1/changes/topics",
    "/v1/event/list",
];

/// Reads that the table lacks, or that select fewer rows than its own.
const MORE_READS: &[&str] = &[
    "/v1/acl/token/self",
    "/v1/catalog/node/gone",
    "/v1/catalog/service/web?tag=v2",
    "/v1/health/connect/web?passing",
    "/v1/health/node/gone",
    "/v1/health/service/web?passing",
    "/v1/health/service/web?merge-central-config",
    "/v1/health/state/critical",
    "/v1/health/state/warning",
    "/v1/kv/a/3",
    "/v1/query/{query}",
    "/v1/session/info/{session}",
];

/// Writes that the table lacks: a proxy, which is an instance of another service.
const MORE_WRITES: &[(&str, &str)] = &[
    (
        "/v1/catalog/register",
        r#"{"Node": "gone", "Address": "10.0.0.3", "Service": {"Service": "web-gone", "ID": "proxy",
            "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "WEB"}}}"#,
    ),
    (
        "/v1/catalog/register",
        r#"{"Node": "gone", "SkipNodeUpdate": true,
            "Check": {"CheckID": "up", "Name": "up", "ServiceID": "proxy", "Status": "passing"}}"#,
    ),
    (
        "/v1/catalog/register",
        r#"{"Node": "gone", "SkipNodeUpdate": true,
            "Check": {"CheckID": "disk", "Name": "disk", "Status": "warning"}}"#,
    ),
    // The token of the watchers may not see this instance.
    (
        "/v1/catalog/register",
        r#"{"Node": "n2", "SkipNodeUpdate": true, "Service": {"Service": "db", "Port": 5433}}"#,
    ),
];

/// A client that repeats a blocking query.
struct Watcher {
    path: String,
    responses: Mutex<Vec<Received>>,
}

struct Received {
    asked: Instant,
    at: Instant,
    shown: Shown,
}

/// The status, the permission for lack of which rows are left out, and the content.
type Shown = (u16, Option<String>, String);

fn shown(reply: &Reply) -> Shown {
    let missing = reply.header("x-callboard-missing-permission");
    let content = content(&reply.text());
    (reply.status, missing.map(str::to_owned), content)
}

fn read(connection: &mut Connection, token: &str, path: &str) -> std::io::Result<Reply> {
    connection.request_with(&[("X-Consul-Token", token)], "GET", path, b"")
}

impl Watcher {
    fn follow(&self, http: Http, token: &str, stop: &Stop) {
        let connection = Connection::open(http.address).and_then(|open| open.timeout(WAIT));
        let mut connection = connection.expect("the node listens");
        let separator = if self.path.contains('?') { '&' } else { '?' };

        let mut path = self.path.clone();
        loop {
            let asked = Instant::now();
            let reply = match read(&mut connection, token, &path) {
                Ok(reply) => reply,
                // The test has ended and stopped the node.
                Err(_) if stop.is_set() => return,
                Err(error) => panic!("{path}: {error}"),
            };
            self.responses.lock().push(Received {
                asked,
                at: Instant::now(),
                shown: shown(&reply),
            });

            let index = reply.index();
            let wait = WAIT.as_secs();
            path = format!("{}{separator}index={index}&wait={wait}s", self.path);
        }
    }

    fn has(&self, present: &Reply) -> bool {
        let responses = self.responses.lock();
        responses
            .last()
            .is_some_and(|it| it.shown == shown(present))
    }

    /// Whether the query that waited from `before` until `after` has got no news. Other queries
    /// prove nothing: one that comes after a change of its index is answered at once.
    fn was_woken_in_vain(&self, (before, after): (Instant, Instant)) -> bool {
        let responses = self.responses.lock();
        responses.array_windows().any(|[earlier, next]| {
            next.asked < before && next.at > after && next.shown == earlier.shown
        })
    }
}

/// The reads to follow. Panics if an operation with blocking queries has none.
fn reads(paths: &Map<String, Value>) -> Vec<&'static str> {
    let of_table = table().filter(|(method, ..)| *method == "GET");
    let mut lacking: BTreeSet<&str> = paths
        .keys()
        .filter(|path| blocks(&paths[*path]) && !OTHER_WAITS.contains(&path.as_str()))
        .map(String::as_str)
        .collect();
    let operations = lacking.clone();

    let mut reads = Vec::new();
    for path in of_table.map(|row| row.1).chain(MORE_READS.iter().copied()) {
        let operation = description::template(paths, path).unwrap_or_default();
        // The execution of a prepared query shares its template with reads that can wait.
        if operations.contains(operation) && !path.ends_with("/execute") {
            lacking.remove(operation);
            reads.push(path);
        }
    }
    assert!(
        lacking.is_empty(),
        "add a GET request for each of these to the table in tests/node/acl/rows: {lacking:?}"
    );
    reads
}

#[test]
#[ignore = "slow: cargo verify"]
fn every_write_ends_exactly_the_queries_whose_response_it_changes() {
    let mut world = World::with_rows();
    let http = world.node.http;
    let token = &world.secret(Caller::Writer).expect("a secret").to_owned();
    let ids = world.ids();

    let paths = description::paths(&http, Some(MANAGEMENT));
    let watchers: Vec<Watcher> = reads(&paths)
        .into_iter()
        .map(|path| Watcher {
            path: ids.insert_into(path),
            responses: Mutex::default(),
        })
        .collect();
    let waiting = u32::try_from(watchers.len()).expect("few");

    let of_table = table()
        .filter(|(method, .., needs)| *method != "GET" && !matches!(needs, Needs::DeniedOnly(_)))
        .map(|(method, path, body, _)| (*method, *path, *body));
    let more = MORE_WRITES.iter().map(|(path, body)| ("PUT", *path, *body));

    let stop = Stop::default();
    thread::scope(|scope| {
        let running = StopOnDrop {
            stop: Some(stop.guard()),
            node: &mut world.node,
        };
        for watcher in &watchers {
            scope.spawn(|| watcher.follow(http, token, &stop));
        }
        let mut reader = Connection::open(http.address).expect("the node listens");

        let mut steps = Vec::new();
        for (method, path, body) in more.chain(of_table) {
            // The first wait lets the watchers ask again. The second proves that they wait.
            running.node.until_waiters(waiting);
            let before = Instant::now();
            running.node.until_waiters(waiting);
            let write = format!("{method} {path} {body}");
            steps.push((write.clone(), (before, Instant::now())));

            // Some requests of the table are invalid. They must end no query either.
            let path = ids.insert_into(path);
            http.request_as(Some(MANAGEMENT), method, &path, body.as_bytes())
                .expect("the node responds");
            for watcher in &watchers {
                let what = format!("the watcher of {} to learn of {write}", watcher.path);
                until_true(&what, UPDATE_LIMIT, || {
                    let present = read(&mut reader, token, &watcher.path);
                    watcher.has(&present.expect("the node responds"))
                });
            }
        }

        running.node.until_waiters(waiting);
        for watcher in watchers.iter().filter(|it| !is_signal(&it.path)) {
            // The last write during a wait is the one that has ended it.
            let in_vain = steps.iter().rfind(|(_, at)| watcher.was_woken_in_vain(*at));
            if let Some((write, _)) = in_vain {
                panic!("{}: the same response again after {write}", watcher.path);
            }
        }
    });
}
