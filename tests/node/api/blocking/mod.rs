//! Compares blocking queries with a model, for every endpoint that supports them.
//!
//! From the writes alone, the model predicts whose index rises. With one writer and a client on each
//! endpoint, a query must end exactly when its response changes. With several writers, an index must
//! never fall, one index must stand for one body, and every client must receive the last change. A
//! test compares the list of endpoints with the API description. `every_write` needs no model, and
//! tries every route that writes.

mod every_write;
mod model;
mod page;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use callboard_tests::description;
use callboard_tests::http::{Connection, Http};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::stop::{Stop, StopGuard};

use serde_json::Value;

use model::{Model, Source};
use writes::{Write, binding_rule_id, id_by_name, random, send, write, write_last};

/// Time limit for a change to arrive on a busy machine.
const UPDATE_LIMIT: Duration = Duration::from_secs(20);

/// A response: the index, and the body.
type Update = (u64, String);

/// Endpoints with blocking queries, each with the data that it depends on.
const ENDPOINTS: &[(&str, Source)] = &[
    ("/v1/catalog/nodes", Source::Nodes),
    ("/v1/catalog/services", Source::Services),
    ("/v1/catalog/service/s0", Source::Service(0)),
    ("/v1/catalog/service/s1", Source::Service(1)),
    ("/v1/catalog/connect/s0", Source::Mesh(0)),
    ("/v1/catalog/node/m0", Source::NodesAndServices),
    ("/v1/catalog/node-services/m1", Source::NodesAndServices),
    ("/v1/health/service/s0", Source::Service(0)),
    ("/v1/health/service/s1?passing", Source::Service(1)),
    ("/v1/health/connect/s1", Source::Mesh(1)),
    ("/v1/health/node/m0", Source::Checks),
    ("/v1/health/checks/s0", Source::Checks),
    ("/v1/health/state/any", Source::Checks),
    ("/v1/health/state/critical", Source::Checks),
    ("/v1/health/conditions", Source::Checks),
    ("/v1/kv/k/0", Source::Key(0)),
    ("/v1/kv/k/1?raw", Source::Key(1)),
    ("/v1/kv/k/?recurse", Source::Prefix),
    ("/v1/kv/k/?keys", Source::Prefix),
    ("/v1/kv/other/?recurse", Source::OtherPrefix),
    ("/v1/session/list", Source::Sessions),
    ("/v1/session/node/m0", Source::Sessions),
    ("/v1/query", Source::Queries),
    ("/v1/config/service-defaults", Source::Config),
    ("/v1/config/service-defaults/s0", Source::ConfigOf(0)),
    ("/v1/config/service-resolver", Source::Other),
    ("/v1/internal/ui/nodes", Source::Everything),
    ("/v1/internal/ui/services", Source::Everything),
    ("/v1/internal/ui/catalog-overview", Source::Everything),
    ("/v1/internal/ui/node/m0", Source::Everything),
    ("/v1/connect/intentions", Source::Intentions),
    (
        "/v1/connect/intentions/match?by=destination&name=s1",
        Source::Intentions,
    ),
    (
        "/v1/connect/intentions/match?by=source&name=s0",
        Source::Intentions,
    ),
    (
        "/v1/connect/intentions/exact?source=s0&destination=s1",
        Source::Intentions,
    ),
    (
        "/v1/connect/intentions/00000000-0000-4000-8000-000000000000",
        Source::NoIntention,
    ),
    ("/v1/enforcement?service=s0", Source::Enforcement),
    ("/v1/config/service-intentions", Source::Intentions),
    ("/v1/config/service-intentions/s1", Source::IntentionEntry),
    ("/v1/catalog/gateway-services/g", Source::GatewayServices),
    ("/v1/health/ingress/s0", Source::Ingress),
    ("/v1/discovery-chain/s0", Source::Chain),
    ("/v1/connect/ca/roots", Source::Roots),
    ("/v1/agent/connect/ca/roots", Source::Roots),
    (
        "/v1/session/info/00000000-0000-4000-8000-000000000000",
        Source::NoSession,
    ),
    (
        "/v1/query/00000000-0000-4000-8000-000000000000",
        Source::NoQuery,
    ),
    ("/v1/event/list", Source::Other),
    ("/v1/operator/usage", Source::NodesAndServices),
    ("/v1/coordinate/nodes", Source::Coordinates),
    ("/v1/coordinate/node/m1", Source::Coordinates),
];

/// As `ENDPOINTS`, for a node with access control only.
const ACL_ENDPOINTS: &[(&str, Source)] = &[
    ("/v1/acl/policies", Source::Policies),
    ("/v1/acl/policy/name/p", Source::Policies),
    ("/v1/acl/policy/{policy}", Source::Policies),
    ("/v1/acl/roles", Source::Roles),
    ("/v1/acl/role/name/r", Source::Role),
    (
        "/v1/acl/role/00000000-0000-4000-8000-000000000000",
        Source::NoRole,
    ),
    ("/v1/acl/tokens", Source::Tokens),
    ("/v1/acl/token/self", Source::OwnToken),
    ("/v1/acl/token/{token}", Source::OwnToken),
    ("/v1/acl/auth-methods", Source::Methods),
    ("/v1/acl/auth-method/m", Source::Methods),
    ("/v1/acl/binding-rules", Source::Rules),
    ("/v1/acl/binding-rule/{rule}", Source::Rules),
];

/// Whether a query also ends for changes that its response does not show. The catalog and the keys
/// do so as in Consul; edges and the bridge need the present index.
fn is_signal(path: &str) -> bool {
    let prefixes = [
        "/v1/catalog/services",
        "/v1/acme/state/",
        "/v1/operator/bridge/row/",
    ];
    let forms_of_keys = ["?keys", "?recurse", "?raw"];
    prefixes.iter().any(|prefix| path.starts_with(prefix))
        || forms_of_keys.iter().any(|form| path.contains(form))
}

/// A body without the index, which that of `/v1/operator/usage` repeats.
fn content(body: &str) -> String {
    if !body.contains(r#""Usage":"#) {
        return body.to_owned();
    }
    let body: Value = serde_json::from_str(body).expect("the body is JSON");
    body["Usage"].to_string()
}

/// Whether a path of the API description has blocking queries.
fn blocks(operations: &Value) -> bool {
    let text = operations["get"]["parameters"].to_string();
    text.contains("\"index\"") || text.contains("/index\"")
}

/// A node with initial data, the model, and the endpoints to follow.
struct World {
    node: Node,
    acl: bool,
    model: Model,
    endpoints: Vec<(String, Source)>,
}

impl World {
    fn new(acl: bool) -> Self {
        let settings = format!(
            r#"acl {{ enabled = true default_policy = "allow" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
        );
        // The node would write its own coordinate after a while, which the model does not know.
        // Each endpoint has two clients, each with a connection.
        let connections = "limits { http_max_conns_per_client = 1000 }";
        let mut flags = vec!["-hcl", "disable_coordinates = true", "-hcl", connections];
        flags.extend(acl.then_some(["-hcl", &settings]).into_iter().flatten());
        let node = Node::dev_with(&flags);
        // No write changes the instance of the gateway, so the model need not know it.
        let gateway = r#"{"Node": "edge", "Address": "10.0.1.1",
            "Service": {"Service": "g", "Kind": "ingress-gateway", "Port": 80}}"#;
        _ = send(&node.http, "PUT", "/v1/catalog/register", gateway).ok();

        let mut world = World {
            node,
            acl,
            model: Model::default(),
            endpoints: Vec::new(),
        };
        // Before its first write, a table follows other index rules, which another test covers. So
        // write to every table once.
        let mut first = vec![
            Write::Node {
                node: 0,
                address: 1,
            },
            Write::Instance {
                node: 0,
                service: 0,
                port: 1,
            },
            Write::Instance {
                node: 0,
                service: 1,
                port: 1,
            },
            Write::Coordinate { node: 0, x: 1 },
            Write::DropNode { node: 0 },
            Write::Key { key: 0, value: 0 },
            Write::Intention {
                source: 0,
                action: 0,
            },
            Write::Gateway { service: 0 },
            Write::CaKeys { keys: 0 },
        ];
        if acl {
            first.extend([
                Write::Policy { rules: 0 },
                Write::Role { description: 0 },
                Write::Token,
                Write::Method { description: 0 },
                Write::Rule { description: 0 },
            ]);
        }
        for first in first {
            world.write(first);
        }
        world.endpoints = world.endpoints_with_ids();
        world
    }

    fn write(&mut self, next: Write) {
        write(&self.node.http, next);
        self.model.apply(next);
    }

    /// The endpoints that this node supports.
    fn supported(&self) -> Vec<(&'static str, Source)> {
        let acl = if self.acl { ACL_ENDPOINTS } else { &[] };
        ENDPOINTS.iter().chain(acl).copied().collect()
    }

    /// As `supported`, with the ids of existing objects inserted.
    fn endpoints_with_ids(&self) -> Vec<(String, Source)> {
        let mut ids = Vec::new();
        if self.acl {
            let http = &self.node.http;
            let own = send(http, "GET", "/v1/acl/token/self", "").ok().json();
            ids.extend([
                (
                    "{policy}",
                    id_by_name(http, "policy", "p").expect("the policy exists"),
                ),
                (
                    "{token}",
                    own["AccessorID"]
                        .as_str()
                        .expect("the token has an id")
                        .to_owned(),
                ),
                (
                    "{rule}",
                    binding_rule_id(http).expect("the binding rule exists"),
                ),
            ]);
        }
        let filled = |path: &str| {
            ids.iter()
                .fold(path.to_owned(), |path, (place, id)| path.replace(place, id))
        };
        self.supported()
            .into_iter()
            .map(|(path, source)| (filled(path), source))
            .collect()
    }
}

/// How long a query waits: longer than a test, so that every response stands for a change.
const WAIT: Duration = Duration::from_secs(600);

/// Sends blocking queries like a client, and passes on every change.
fn follow(http: &Http, path: &str, from: u64, stop: &Stop, updates: &Sender<Update>) {
    let mut index = from;
    while !stop.is_set() {
        let separator = if path.contains('?') { '&' } else { '?' };
        let query = format!("{path}{separator}index={index}&wait={}s", WAIT.as_secs());
        let token = [("X-Consul-Token", MANAGEMENT)];
        let send = |connection: Connection| {
            connection
                .timeout(WAIT)?
                .request_with(&token, "GET", &query, b"")
        };
        let reply = match Connection::open(http.address).and_then(send) {
            Ok(reply) => reply,
            // The test has ended and stopped the node.
            Err(_) if stop.is_set() => return,
            Err(error) => panic!("{path}: {error}"),
        };
        assert!(
            matches!(reply.status, 200 | 404),
            "{path}: {} {}",
            reply.status,
            reply.text()
        );
        let before = index;
        let now = reply.index();
        assert!(
            now >= before,
            "{path}: the index fell from {before} to {now}"
        );
        index = now;
        if now > before && updates.send((now, reply.text())).is_err() {
            return;
        }
    }
}

/// Stops the followers and the node when dropped. After a failed assertion the scope would
/// otherwise wait for them.
struct StopOnDrop<'a> {
    stop: Option<StopGuard<'a>>,
    node: &'a mut Node,
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        // The flag comes first, so that no follower takes the end of the node for a failure.
        drop(self.stop.take());
        // Stopping the node ends the remaining queries.
        self.node.process.kill();
    }
}

fn endpoint_state(http: &Http, path: &str) -> (u64, String) {
    let reply = send(http, "GET", path, "");
    (reply.index(), reply.text())
}

/// The updates that have arrived until now.
fn drain(updates: &Receiver<Update>) -> Vec<Update> {
    updates.try_iter().collect()
}

#[test]
fn blocking_queries_end_exactly_when_their_data_changes() {
    random_writes(&mut World::new(false));
}

#[test]
#[ignore = "slow: cargo verify"]
fn with_access_control_blocking_queries_end_exactly_when_their_data_changes() {
    random_writes(&mut World::new(true));
}

fn random_writes(world: &mut World) {
    let seed = callboard_tests::seed::seed();
    let acl = world.acl;
    let mut dice = fastrand::Rng::with_seed(seed);
    let writes: Vec<Write> = (0..120).map(|_| random(&mut dice, acl)).collect();
    let _ = one_writer(world, &writes, &format!("seed {seed}"));
}

/// The effect of one write, as positions in the list of endpoints.
#[derive(Debug, Default)]
struct Effect {
    /// Queries that ended.
    woken: BTreeSet<usize>,
    /// Endpoints whose index rose while the response stayed the same, so that the query did not end.
    index_only: BTreeSet<usize>,
}

/// Applies each write after a blocking query waits on every endpoint, and compares the result with
/// the model. Returns the effect of each write.
fn one_writer(world: &mut World, writes: &[Write], history: &str) -> Vec<Effect> {
    let World {
        node,
        model,
        endpoints,
        ..
    } = world;
    let http = node.http;
    let stop = Stop::default();
    thread::scope(|scope| {
        let running = StopOnDrop {
            stop: Some(stop.guard()),
            node,
        };
        let followers: Vec<(&str, Source, Receiver<Update>)> = endpoints
            .iter()
            .map(|(path, source)| {
                let (sender, updates) = channel();
                let from = endpoint_state(&http, path).0;
                let stop = &stop;
                scope.spawn(move || follow(&http, path, from, stop, &sender));
                (path.as_str(), *source, updates)
            })
            .collect();
        let waiting = u32::try_from(endpoints.len()).expect("few");
        let mut states: Vec<(u64, String)> = endpoints
            .iter()
            .map(|(path, _)| endpoint_state(&http, path))
            .collect();
        let mut effects = Vec::new();
        for (step, next) in writes.iter().enumerate() {
            // All queries wait before the next write, so this write alone decides which ones end.
            running.node.until_waiters(waiting);
            let before = model.clone();
            write(&http, *next);
            model.apply(*next);
            let context = format!("{history}, step {step}, {next:?}");
            let mut effect = Effect::default();
            for (place, ((path, source, updates), state)) in
                followers.iter().zip(&mut states).enumerate()
            {
                let now = endpoint_state(&http, path);
                let rises = model.index(*source) > before.index(*source);
                assert_eq!(
                    now.0 > state.0,
                    rises,
                    "{context}: {path}: the index changed from {} to {}",
                    state.0,
                    now.0
                );
                assert!(
                    now.0 >= state.0,
                    "{context}: {path}: the index fell from {} to {}",
                    state.0,
                    now.0
                );
                assert!(
                    rises || now.1 == state.1,
                    "{context}: {path}: the body changed, but not the index"
                );
                // The index of a missing key is that of all keys, but only its own wakes a reader.
                let is_signalled = rises && is_signal(path) && !matches!(source, Source::Key(_));
                if is_signalled || content(&now.1) != content(&state.1) {
                    match updates.recv_timeout(UPDATE_LIMIT) {
                        Ok(update) => {
                            assert_eq!(update, now, "{context}: {path}: another response");
                        }
                        Err(RecvTimeoutError::Timeout) => {
                            panic!("{context}: {path}: the query did not end")
                        }
                        Err(RecvTimeoutError::Disconnected) => {
                            panic!("{context}: the follower of {path} ended")
                        }
                    }
                    effect.woken.insert(place);
                } else if rises {
                    effect.index_only.insert(place);
                }
                *state = now;
            }
            for (path, _, updates) in &followers {
                assert_eq!(
                    drain(updates),
                    [],
                    "{context}: {path}: the query ended without a change"
                );
            }
            effects.push(effect);
        }
        effects
    })
}

#[test]
fn with_many_writers_all_clients_see_the_same_history() {
    many_writers(&mut World::new(false));
}

#[test]
#[ignore = "slow: cargo verify"]
fn with_access_control_and_many_writers_all_clients_see_the_same_history() {
    many_writers(&mut World::new(true));
}

fn many_writers(world: &mut World) {
    let World {
        node,
        acl,
        endpoints,
        ..
    } = world;
    let acl = *acl;
    let endpoints = &*endpoints;
    let http = node.http;
    let stop = Stop::default();
    let seed = callboard_tests::seed::seed();
    let histories: Vec<(&str, Vec<Update>)> = thread::scope(|scope| {
        let _running = StopOnDrop {
            stop: Some(stop.guard()),
            node,
        };
        // Two clients on each endpoint: both must see the same body for the same index.
        let followers: Vec<(&str, Receiver<Update>)> = endpoints
            .iter()
            .chain(endpoints)
            .filter(|(_, source)| !source.is_never_created())
            .map(|(path, _)| {
                let (sender, updates) = channel();
                let stop = &stop;
                scope.spawn(move || follow(&http, path, 1, stop, &sender));
                (path.as_str(), updates)
            })
            .collect();
        let writers: Vec<_> = (0..4_u64)
            .map(|writer| {
                scope.spawn(move || {
                    let mut dice = fastrand::Rng::with_seed(seed ^ writer);
                    (0..150).for_each(|_| write(&http, random(&mut dice, acl)));
                })
            })
            .collect();
        for writer in writers {
            writer.join().expect("the thread does not panic");
        }
        write_last(&http, acl);
        let mut all = Vec::new();
        for (path, updates) in followers {
            let last = endpoint_state(&http, path);
            let mut history = drain(&updates);
            // Every client receives the last change.
            let is_last = |update: &Update| {
                content(&update.1) == content(&last.1) && (update.0 == last.0 || !is_signal(path))
            };
            while !history.last().is_some_and(is_last) {
                let update = updates.recv_timeout(UPDATE_LIMIT);
                history.push(update.unwrap_or_else(|_| {
                    panic!(
                        "seed {seed}: {path} missed {last:?} after {:?}",
                        history.last()
                    )
                }));
            }
            all.push((path, history));
        }
        all
    });
    let mut contents: BTreeMap<(&str, u64), &String> = BTreeMap::new();
    for (path, history) in &histories {
        assert!(
            history.is_sorted_by(|one, next| one.0 < next.0),
            "seed {seed}: {path}: an index was repeated"
        );
        for (index, body) in history {
            let known = contents.entry((path, *index)).or_insert(body);
            assert_eq!(
                *known, body,
                "seed {seed}: {path}: two bodies with index {index}"
            );
        }
    }
}

const PEERS: &str =
    "nothing ends the query, because there are no peers: this suite, `consul_clients`";

/// Endpoints that depend on data which these writes do not change, and the test that covers them.
const COVERED_ELSEWHERE: [(&str, &str); 11] = [
    (
        "/v1/agent/connect/ca/leaf/{service}",
        "new root certificates end the query: suite `e2e`, `mesh`",
    ),
    (
        "/v1/changes",
        "a later row ends the query: this suite, `recent_changes`",
    ),
    (
        "/v1/changes/topics",
        "a change ends the query: this suite, `recent_changes`",
    ),
    (
        "/v1/event/list",
        "an event ends the query; its index is not ordered: this suite, `entries_and_events`",
    ),
    (
        "/v1/acme/challenges/{name}",
        "a challenge in another datacenter ends the query: the suite `data_plane`, `acme`",
    ),
    (
        "/v1/acme/state/{name}",
        "a certificate of another edge ends the query: the suite `data_plane`, `acme`",
    ),
    (
        "/v1/operator/bridge/row/{part}",
        "a request to the bridge ends the query: the suite `cli`, `bridge`",
    ),
    ("/v1/exported-services", PEERS),
    ("/v1/imported-services", PEERS),
    ("/v1/internal/ui/exported-services", PEERS),
    ("/v1/peerings", PEERS),
];

#[test]
fn the_lists_contain_every_endpoint_with_blocking_queries() {
    let world = World::new(true);
    let paths = description::paths(&world.node.http, Some(MANAGEMENT));
    let described: BTreeSet<&str> = paths
        .iter()
        .filter(|(_, operations)| blocks(operations))
        .map(|(path, _)| path.as_str())
        .collect();
    let followed = world
        .endpoints
        .iter()
        .filter_map(|(path, _)| description::template(&paths, path));
    let known: BTreeSet<&str> = followed
        .chain(COVERED_ELSEWHERE.map(|(path, _)| path))
        .collect();
    assert_eq!(
        described, known,
        "left: operations with blocking queries. Add a new one to ENDPOINTS, or else to \
         COVERED_ELSEWHERE; then update the page with CALLBOARD_WRITE_TABLES=1"
    );
}
