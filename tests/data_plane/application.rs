//! Guarantees of the SDK against a real control node: watches, picks, outages, registrations, and a
//! registry that lost its data.
//!
//! The test helpers block their thread, so each runtime has four.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::watch::{MassRemovalSettings, Origin};
use callboard::{Client, Drain, Service};
use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait;
use serde_json::json;

/// Time limit for a change to arrive on a busy machine.
const UPDATE_LIMIT: Duration = Duration::from_secs(15);

fn client(http: Http) -> Client {
    Client::builder()
        .server(format!("http://{}", http.address))
        .build()
        .expect("the client is valid")
}

fn register(http: &Http, id: &str, port: u16) {
    http.put_json(
        "/v1/agent/service/register",
        &json!({"ID": id, "Name": "web", "Port": port}),
    );
}

/// The control node is killed and restarted between writes; a watch never returns an older
/// snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn snapshot_never_older() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let mut node = Node::durable(folder.path());
    let http = node.http;
    let client = client(http);
    let mut watch = client.watch("web").expect("web can be watched");
    let mut last = (0, 0);
    let mut version = 1000;
    for _ in 0..4 {
        for _ in 0..5 {
            version += 1;
            register(&http, "web-1", version);
            loop {
                let snapshot = watch.snapshot();
                let shown = snapshot
                    .members()
                    .first()
                    .map_or(0, |member| member.endpoint().port());
                let now = (snapshot.index(), shown);
                assert!(now >= last && shown >= last.1, "{now:?} after {last:?}");
                last = now;
                if shown == version {
                    break;
                }
                let changed = tokio::time::timeout(UPDATE_LIMIT, watch.changed()).await;
                changed
                    .expect("the change arrives in time")
                    .expect("the watch is open");
            }
        }
        node = node.killed_and_started_in_place();
    }
    client.shutdown().await;
}

/// Instances are registered and deregistered while every policy picks; each pick is in a snapshot
/// of that moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn pick_is_a_member() {
    let node = Node::dev();
    let http = node.http;
    let client = client(http);
    register(&http, "web-0", 1000);
    client
        .watch("web")
        .expect("web can be watched")
        .ready(1, UPDATE_LIMIT)
        .await
        .expect("one instance is there");
    let done = Arc::new(AtomicBool::new(false));
    let policies = [
        Policy::RoundRobin,
        Policy::SmoothWeighted,
        Policy::Random,
        Policy::WeightedRandom,
        Policy::LEAST_REQUEST,
        Policy::RING_HASH,
    ];
    let pickers: Vec<_> = policies
        .into_iter()
        .map(|policy| {
            let balancer = client.balancer("web", policy).expect("web can be balanced");
            let done = Arc::clone(&done);
            std::thread::spawn(move || {
                let mut picks = 0_u64;
                while !done.load(Ordering::Acquire) {
                    let before = balancer.snapshot();
                    let Ok(picked) = balancer.pick(&PickRequest::key(&picks.to_be_bytes())) else {
                        continue;
                    };
                    let after = balancer.snapshot();
                    let endpoint = picked.endpoint();
                    let (id, home) = endpoint.identity();
                    let known = before.find(id, home).is_some() || after.find(id, home).is_some();
                    // With another snapshot in between, the pick may be in that one only.
                    assert!(
                        known || after.generation() > before.generation() + 1,
                        "{id} is in no snapshot"
                    );
                    picks += 1;
                }
                picks
            })
        })
        .collect();
    for round in 0..80_u16 {
        register(&http, &format!("web-{}", round % 7), 1000 + round);
        if round % 3 == 0 {
            // An id that is not registered yet is refused, which is fine.
            let _ = http.put(
                &format!("/v1/agent/service/deregister/web-{}", (round + 3) % 7),
                "",
            );
        }
    }
    done.store(true, Ordering::Release);
    for picker in pickers {
        assert!(
            picker.join().expect("every pick is in a snapshot") > 0,
            "each policy has picked"
        );
    }
    client.shutdown().await;
}

/// After the only control node has stopped, the application keeps its last snapshot. A second
/// application that starts during the outage reads the snapshot from the cache file of the first
/// one.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn outage_keeps_last_good() {
    let cache = tempfile::tempdir().expect("a temporary directory can be made");
    let mut node = Node::dev();
    let http = node.http;
    register(&http, "web-1", 1001);
    register(&http, "web-2", 1002);
    let server = format!("http://{}", http.address);
    let builder = || {
        Client::builder()
            .server(server.clone())
            .cache_dir(cache.path())
    };
    let client = builder().build().expect("the client is valid");
    let balancer = client
        .balancer("web", Policy::RoundRobin)
        .expect("web can be balanced");
    let watch = client.watch("web").expect("web can be watched");
    client
        .watch("web")
        .expect("web can be watched")
        .ready(2, UPDATE_LIMIT)
        .await
        .expect("two instances are there");
    node.process.kill();
    // An error of the watch shows that it has noticed the outage.
    wait::until_true("the watch to notice the outage", UPDATE_LIMIT, || {
        watch.error().is_some()
    });
    assert_eq!(
        watch.snapshot().members().len(),
        2,
        "the last snapshot stays"
    );
    assert_eq!(watch.origin(), Origin::Registry);
    for _ in 0..10 {
        let port = balancer
            .pick(&PickRequest::any())
            .expect("an instance is available")
            .endpoint()
            .port();
        assert!([1001, 1002].contains(&port));
    }
    client.shutdown().await;
    assert_eq!(
        balancer.snapshot().members().len(),
        2,
        "a balancer keeps its last snapshot"
    );

    let late = builder().build().expect("the client is valid");
    let mut watch = late.watch("web").expect("web can be watched");
    let snapshot = watch
        .ready(2, UPDATE_LIMIT)
        .await
        .expect("the file has two instances");
    assert_eq!(
        (snapshot.members().len(), watch.origin()),
        (2, Origin::File)
    );
    late.shutdown().await;
}

/// A registration ends when its guard is drained or dropped, and is not repeated.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn closed_guard_is_gone() {
    let node = Node::dev();
    let http = node.http;
    let client = Client::builder()
        .server(format!("http://{}", http.address))
        .node("app-1", "127.0.0.1")
        // Frequent audits, so that a wrong repetition would happen during the test.
        .audit_every(Duration::from_millis(50))
        .build()
        .expect("the client is valid");
    let count = |service: &str| {
        let rows = http
            .get(&format!("/v1/health/service/{service}?consistent"))
            .ok()
            .json();
        rows.as_array().expect("a list").len()
    };
    let drained = client
        .register(Service::new("drained").port(1))
        .await
        .expect("the registration succeeds");
    let dropped = client
        .register(Service::new("dropped").port(2))
        .await
        .expect("the registration succeeds");
    let kept = client
        .register(Service::new("kept").port(3))
        .await
        .expect("the registration succeeds");
    assert_eq!(
        (count("drained"), count("dropped"), count("kept")),
        (1, 1, 1)
    );

    let drain = Drain {
        settle: Duration::ZERO,
        grace: Duration::from_secs(1),
    };
    let left = drained.drain(drain).await;
    assert!(left.finished && left.deregistered, "{left:?}");
    assert_eq!(
        count("drained"),
        0,
        "drain() returns after the deregistration"
    );
    drop(dropped);
    wait::until_true("the dropped registration to end", UPDATE_LIMIT, || {
        count("dropped") == 0
    });

    // A registration with an open guard is repeated after it was removed from outside: the audits
    // work.
    let removed = http.put(
        "/v1/catalog/deregister",
        json!({"Node": "app-1", "ServiceID": kept.id()}).to_string(),
    );
    assert_eq!(removed.status, 200, "{}", removed.text());
    wait::until_true("the registration to be repeated", UPDATE_LIMIT, || {
        count("kept") == 1
    });
    assert_eq!(
        (count("drained"), count("dropped")),
        (0, 0),
        "closed registrations are not repeated"
    );

    client.shutdown().await;
    drop(kept);
    assert_eq!(count("kept"), 0, "shutdown ends all registrations");
}

/// If a restarted control node has no data, instances that still accept connections are kept for a
/// while. An intended removal takes effect at the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reachable_instances_are_kept_when_the_registry_lost_its_data() {
    let backends = [
        Backend::start("a"),
        Backend::start("b"),
        Backend::start("c"),
    ];
    let node = Node::dev();
    let http = node.http;
    let register_all = || {
        for (number, backend) in backends.iter().enumerate() {
            http.put_json(
                "/v1/agent/service/register",
                &json!({
                    "ID": format!("web-{number}"),
                    "Name": "web",
                    "Address": "127.0.0.1",
                    "Port": backend.address.port(),
                }),
            );
        }
    };
    register_all();
    let hold = MassRemovalSettings::default().hold(Duration::from_secs(15));
    let builder = Client::builder()
        .server(format!("http://{}", http.address))
        .mass_removal(hold);
    let client = builder.build().expect("an address makes a client");
    let mut watch = client.watch("web").expect("web can be watched");
    watch
        .ready(3, UPDATE_LIMIT)
        .await
        .expect("three instances are there");
    let observed = watch.clone();
    let smallest = Arc::new(AtomicUsize::new(3));
    let seen = Arc::clone(&smallest);
    let observer = tokio::spawn(async move {
        let mut watch = observed;
        while let Ok(snapshot) = watch.changed().await {
            seen.fetch_min(snapshot.members().len(), Ordering::AcqRel);
        }
    });
    let node = node.killed_and_started_in_place();
    wait::until_true(
        "the watch to keep the missing instances",
        UPDATE_LIMIT,
        || watch.held().is_some_and(|held| held.missing == 3),
    );
    let error = watch
        .error()
        .map(|error| error.to_string())
        .unwrap_or_default();
    assert!(
        error.contains("of 3 dialed still accept connections; keeping the previous snapshot"),
        "{error}"
    );
    register_all();
    wait::until_true("the instances to be registered again", UPDATE_LIMIT, || {
        watch.held().is_none() && watch.error().is_none()
    });
    assert_eq!(
        (
            watch.snapshot().members().len(),
            smallest.load(Ordering::Acquire)
        ),
        (3, 3),
        "no snapshot missed an instance"
    );
    for number in 0..3 {
        let _ = node
            .http
            .put(&format!("/v1/agent/service/deregister/web-{number}"), "")
            .ok();
    }
    wait::until_true("the removal to take effect", UPDATE_LIMIT * 4, || {
        watch.snapshot().members().is_empty()
    });
    client.shutdown().await;
    observer.await.expect("the observer ends with the watch");
}

#[test]
fn a_deregistration_applies_at_once_while_a_restore_is_doubted() {
    let backend = Backend::start("a");
    for (has_streams, instances) in [(true, 1), (true, 3), (false, 1), (false, 3)] {
        let node = Node::dev();
        let before = node.http.get("/v1/snapshot").ok().body;
        let hold = MassRemovalSettings::default().hold(Duration::from_secs(3600));
        let builder = Client::builder()
            .server(format!("http://{}", node.http.address))
            .mass_removal(hold);
        let client = builder
            .multiplex_waits(has_streams)
            .build()
            .expect("an address makes a client");
        let watch = client.watch("web").expect("web can be watched");
        let register_all = || {
            for number in 0..instances {
                let service = json!({
                    "ID": format!("web-{number}"),
                    "Service": "web",
                    "Port": backend.address.port(),
                });
                node.http.put_json(
                    "/v1/catalog/register",
                    &json!({"Node": "host", "Address": "127.0.0.1", "Service": service}),
                );
            }
            wait::until_true("the instances", UPDATE_LIMIT, || {
                watch.snapshot().members().len() == instances
            });
        };
        register_all();
        node.http
            .put_json("/v1/catalog/deregister", &json!({"Node": "host"}));
        wait::until_true("the deregistration", UPDATE_LIMIT, || {
            watch.snapshot().members().is_empty()
        });
        register_all();
        let _ = node
            .http
            .request("PUT", "/v1/snapshot", &before)
            .expect("the node responds")
            .ok();
        wait::until_true("the restore to be doubted", UPDATE_LIMIT, || {
            watch.held().is_some()
        });
    }
}

/// A registry that lost its data can reach the same index with other rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn other_rows_at_the_same_index_are_noticed() {
    let node = Node::dev();
    register(&node.http, "web-1", 1);
    let index = node.http.get("/v1/health/service/web").index();
    let client = client(node.http);
    let mut watch = client.watch("web").expect("web can be watched");
    watch
        .ready(1, UPDATE_LIMIT)
        .await
        .expect("the instance is there");
    let node = node.killed_and_started_in_place();
    register(&node.http, "web-1", 2);
    assert_eq!(
        node.http.get("/v1/health/service/web").index(),
        index,
        "the registry repeats its history"
    );
    wait::until_true("the new port", UPDATE_LIMIT, || {
        watch
            .snapshot()
            .members()
            .first()
            .is_some_and(|member| member.endpoint().port() == 2)
    });
    client.shutdown().await;
}

/// A server that hangs keeps its connections open; its followers change to another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_hung_server_is_left() {
    let second = callboard_tests::port::free_port();
    let first = Node::dev();
    register(&first.http, "web-1", 1);
    let servers = Client::builder()
        .server(first.http.address.to_string())
        .server(format!("127.0.0.1:{second}"));
    let client = servers.build().expect("the client is valid");
    let mut watch = client.watch("web").expect("web can be watched");
    watch
        .ready(1, UPDATE_LIMIT)
        .await
        .expect("the instance is there");
    let other = Node::dev_with(&["-http-port", &second.to_string()]);
    for (id, port) in [("web-1", 1), ("web-2", 2)] {
        register(&other.http, id, port);
    }
    first.process.signal(rustix::process::Signal::STOP);
    let stopped = std::time::Instant::now();
    wait::until_true("the instances of the other server", UPDATE_LIMIT, || {
        watch.snapshot().members().len() == 2
    });
    println!(
        "figure: a hung server was left after {:.1} s",
        stopped.elapsed().as_secs_f64()
    );
    first.process.signal(rustix::process::Signal::CONT);
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_restore_is_doubted_although_access_control_hides_another_instance() {
    let backend = Backend::start("a");
    let data = tempfile::tempdir().expect("a directory can be made");
    let node = Node::guarded(data.path(), json!({"default_policy": "deny"}));
    let operator = node.http.with_token(MANAGEMENT);
    let register = |host: &str| {
        let service = json!({"Service": "web", "Port": backend.address.port()});
        let row = json!({"Node": host, "Address": "127.0.0.1", "Service": service});
        operator.put_json("/v1/catalog/register", &row);
    };

    let rules = r#"service "web" { policy = "read" } node "shown" { policy = "read" }"#;
    operator.put_json("/v1/acl/policy", &json!({"Name": "shop", "Rules": rules}));
    let token = json!({"Policies": [{"Name": "shop"}]});
    let token = operator.put_json("/v1/acl/token", &token).json();
    register("hidden");
    let before = operator.get("/v1/snapshot").ok().body;
    register("shown");

    let client = Client::builder()
        .server(format!("http://{}", node.http.address))
        .token(token["SecretID"].as_str().expect("a token has a secret"))
        .build()
        .expect("an address makes a client");
    let watch = client.watch("web").expect("web can be watched");
    wait::until_true("the instance that is shown", UPDATE_LIMIT, || {
        watch.snapshot().members().len() == 1
    });

    let restored = operator.request("PUT", "/v1/snapshot", &before);
    let _ = restored.expect("the node responds").ok();
    wait::until_true("the restore to be doubted", UPDATE_LIMIT, || {
        watch.held().is_some()
    });
}
