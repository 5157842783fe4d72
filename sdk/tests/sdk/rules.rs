//! Routing rules end to end: a registry with config entries and instances, and calls that follow
//! the rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::balance::{EndpointSet, PickContext, PickRequest, Picker, Policy};
use callboard::call::{HttpService, HttpSettings, Reason, RulesState};
use callboard::http::{Dialer, Memory, MemoryListener, PoolSettings, memory};
use callboard::{Client, ClientBuilder};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

/// The data of the registry, and how it responds to reads of config entries.
#[derive(Default)]
struct State {
    entries: BTreeMap<(String, String), Value>,
    services: BTreeMap<String, Vec<Value>>,
    refuse_config: Option<StatusCode>,
    config_reads: usize,
}

/// A registry at `registry:1`, and an instance at every other address that responds with its ID and
/// the request.
#[derive(Clone)]
struct World {
    memory: Memory,
    state: Arc<Mutex<State>>,
    index: Arc<watch::Sender<u64>>,
}

impl World {
    fn start() -> World {
        let (memory, listener) = memory();
        let world = World {
            memory,
            state: Arc::default(),
            index: Arc::new(watch::Sender::new(1)),
        };
        tokio::spawn(world.clone().serve(listener));
        world
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.index.send_modify(|index| *index += 1);
    }

    fn put(&self, entry: Value) {
        let text = |name: &str| entry[name].as_str().unwrap().to_owned();
        let key = (text("Kind"), text("Name"));
        self.change(|state| drop(state.entries.insert(key, entry)));
    }

    fn remove(&self, kind: &str, name: &str) {
        self.change(|state| drop(state.entries.remove(&(kind.to_owned(), name.to_owned()))));
    }

    /// Adds an instance whose host is its ID.
    fn add(&self, service: &str, id: &str, version: &str) {
        let row = json!({
            "Node": {"Node": "n1", "Address": id},
            "Service": {
                "ID": id,
                "Service": service,
                "Address": id,
                "Port": 80,
                "Tags": [version],
                "Meta": {"version": version},
            },
            "Checks": [],
        });
        self.change(|state| {
            state
                .services
                .entry(service.to_owned())
                .or_default()
                .push(row);
        });
    }

    fn remove_instance(&self, service: &str, id: &str) {
        self.change(|state| {
            state
                .services
                .get_mut(service)
                .unwrap()
                .retain(|row| row["Service"]["ID"] != id);
        });
    }

    async fn serve(self, mut listener: MemoryListener) {
        while let Some((authority, stream)) = listener.accept().await {
            if authority == "broken:80" {
                continue;
            }
            let world = self.clone();
            tokio::spawn(async move {
                let service = service_fn(move |request: Request<Incoming>| {
                    let world = world.clone();
                    let authority = authority.clone();
                    async move {
                        Ok::<_, std::convert::Infallible>(
                            match authority.split_once(':').unwrap().0 {
                                "registry" => world.respond(&request).await,
                                host => instance(host, &request),
                            },
                        )
                    }
                });
                let _ = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            });
        }
    }

    async fn respond(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let path = request.uri().path().to_owned();
        if path.starts_with("/v1/config/") {
            self.state.lock().config_reads += 1;
        }
        let seen = request
            .uri()
            .query()
            .unwrap_or_default()
            .split('&')
            .find_map(|pair| pair.strip_prefix("index="));
        if let Some(seen) = seen.map(|seen| seen.parse::<u64>().unwrap()) {
            let mut index = self.index.subscribe();
            let _ = tokio::time::timeout(
                Duration::from_secs(60),
                index.wait_for(|index| *index > seen),
            )
            .await;
        }
        let state = self.state.lock();
        let index = *self.index.borrow();
        let response = Response::builder()
            .header("x-consul-index", index)
            .header("x-consul-knownleader", "true");
        let body = if let Some(kind) = path.strip_prefix("/v1/config/") {
            if let Some(status) = state.refuse_config {
                return response.status(status).body(Full::from("no")).unwrap();
            }
            json!(
                state
                    .entries
                    .iter()
                    .filter(|((known, _), _)| known == kind)
                    .map(|(_, entry)| entry)
                    .collect::<Vec<_>>()
            )
        } else if path == "/v1/catalog/datacenters" {
            json!(["dc1", "dc2"])
        } else if path == "/v1/query/best/execute" {
            // The query finds the service that has the name of the datacenter.
            let datacenter = request.uri().query().unwrap().strip_prefix("dc=").unwrap();
            json!({"Nodes": state.services.get(datacenter)})
        } else {
            let service = path.strip_prefix("/v1/health/service/").unwrap();
            json!(state.services.get(service).cloned().unwrap_or_default())
        };
        response.body(Full::from(body.to_string())).unwrap()
    }

    fn builder(&self) -> ClientBuilder {
        Client::builder()
            .server("registry:1")
            .dialer(Dialer::Memory(self.memory.clone()))
    }

    /// Returns a client, and a service for `web` that has loaded its rules.
    async fn web(&self) -> (Client, Web) {
        let client = self.builder().build().unwrap();
        let web = self.caller(&client, "web");
        client
            .watch("web")
            .unwrap()
            .ready(1, Duration::from_secs(5))
            .await
            .unwrap();
        assert!(web.rules_known(Duration::from_secs(5)).await);
        (client, web)
    }

    fn caller(&self, client: &Client, service: &str) -> Web {
        self.caller_with(client, service, Policy::RoundRobin)
    }

    fn caller_with(&self, client: &Client, service: &str, policy: Policy) -> Web {
        let pool = PoolSettings::default().dialer(Dialer::Memory(self.memory.clone()));
        let http = HttpSettings {
            pool,
            ..HttpSettings::default()
        };
        client
            .http_with(service, policy, http, Arc::default())
            .unwrap()
    }
}

type Web = HttpService<Full<Bytes>>;

fn instance(host: &str, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let via = request
        .headers()
        .get("x-via")
        .map_or("", |via| via.to_str().unwrap());
    let response = Response::builder()
        .header("x-instance", host)
        .header("server", "secret");
    response
        .body(Full::from(format!("{host} {} {via}", request.uri())))
        .unwrap()
}

fn get(path: &str) -> Request<Full<Bytes>> {
    Request::get(path).body(Full::default()).unwrap()
}

async fn text(web: &Web, request: Request<Full<Bytes>>) -> String {
    let response = web.send(request).await.unwrap();
    String::from_utf8(
        response
            .into_body()
            .collect()
            .await
            .unwrap()
            .to_bytes()
            .to_vec(),
    )
    .unwrap()
}

/// Returns how many of these calls each instance received.
async fn tally(web: &Web, calls: usize) -> BTreeMap<String, usize> {
    let mut tally = BTreeMap::new();
    for _ in 0..calls {
        let id = text(web, get("/"))
            .await
            .split(' ')
            .next()
            .unwrap()
            .to_owned();
        *tally.entry(id).or_default() += 1;
    }
    tally
}

/// Calls until a response is as wanted. The client has no event for new rules.
async fn until(web: &Web, mut wanted: impl FnMut(&str) -> bool) {
    for _ in 0..10_000 {
        if wanted(&text(web, get("/")).await) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("no response is as wanted");
}

fn subsets() -> Value {
    json!({
        "Kind": "service-resolver",
        "Name": "web",
        "Subsets": {
            "v1": {"Filter": "Service.Meta.version == v1"},
            "v2": {"Filter": "Service.Meta.version == v2"},
        },
    })
}

fn split(v1: f64, v2: f64) -> Value {
    json!({"Kind": "service-splitter", "Name": "web", "Splits": [
        {"Weight": v1, "ServiceSubset": "v1"}, {"Weight": v2, "ServiceSubset": "v2"}]})
}

#[tokio::test(start_paused = true)]
async fn only_entries_on_the_way_of_a_call_replace_its_rules() {
    let redirect = |name: &str, to: &str| json!({"Kind": "service-resolver", "Name": name, "Redirect": {"Service": to}});
    let world = World::start();
    for service in ["web", "api", "db"] {
        world.add(service, service, "v1");
    }
    world.put(redirect("web", "api"));
    let (client, web) = world.web().await;
    let other = world.caller(&client, "other");
    let skipped = || match web.rules() {
        Some(RulesState::Followed(skipped)) => skipped,
        state => panic!("{state:?}"),
    };

    let before = skipped();
    world.put(redirect("other", "db"));
    while !matches!(other.rules(), Some(RulesState::Followed(_))) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(Arc::ptr_eq(&before, &skipped()), "compiled again");

    // The target had no entry when the rules were compiled.
    world.put(redirect("API", "db"));
    until(&web, |text| text.starts_with("db")).await;
    world.remove("service-resolver", "API");
    until(&web, |text| text.starts_with("api")).await;
}

#[tokio::test(start_paused = true)]
async fn an_early_call_waits_for_the_first_snapshot() {
    let world = World::start();
    world.add("web", "one", "v1");
    let client = world.builder().build().unwrap();
    assert_eq!(
        text(&world.caller(&client, "web"), get("/")).await,
        "one / "
    );
    // A call does not wait forever for a registry that does not respond.
    let client = Client::builder()
        .server("absent:1")
        .dialer(Dialer::Memory(memory().0))
        .build()
        .unwrap();
    let began = tokio::time::Instant::now();
    let error = world
        .caller(&client, "web")
        .send(get("/"))
        .await
        .unwrap_err();
    assert_eq!(error.reason, Reason::NoEndpoint);
    assert!(
        began.elapsed() < Duration::from_secs(3),
        "{:?}",
        began.elapsed()
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_retry_leaves_a_canary_whose_only_instance_fails() {
    let world = World::start();
    world.add("web", "old", "v1");
    world.add("web", "broken", "v2");
    world.put(subsets());
    world.put(split(50.0, 50.0));
    let (_client, web) = world.web().await;
    assert_eq!(tally(&web, 10).await, [("old".to_owned(), 10)].into());
}

/// Picks nothing in a subset with the endpoint `gone`, as if that had left after the rules chose it.
struct TooLate;

impl Picker for TooLate {
    fn pick(
        &self,
        set: &EndpointSet,
        _: &PickRequest<'_>,
        _: &mut PickContext<'_>,
    ) -> Option<usize> {
        let mut members = set.ordered().map(|(_, _, member)| member);
        let is_gone = members.any(|member| member.endpoint().id() == "gone");
        (!is_gone).then(|| set.at(0))
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_leaves_a_subset_that_has_just_lost_its_last_endpoint() {
    let world = World::start();
    world.add("web", "old", "v1");
    world.add("web", "gone", "v2");
    world.put(subsets());
    world.put(split(50.0, 50.0));

    let (client, _) = world.web().await;
    let web = world.caller_with(&client, "web", Policy::custom("too late", |_| TooLate));
    assert!(web.rules_known(Duration::from_secs(5)).await);
    assert_eq!(tally(&web, 10).await, [("old".to_owned(), 10)].into());
}

#[tokio::test(start_paused = true)]
async fn a_split_sends_five_percent_to_the_canary() {
    let world = World::start();
    world.add("web", "old-1", "v1");
    world.add("web", "old-2", "v1");
    world.add("web", "new", "v2");
    let (client, web) = world.web().await;
    assert!(matches!(web.rules(), Some(RulesState::None)));
    assert_eq!(
        tally(&web, 300).await,
        [("new", 100), ("old-1", 100), ("old-2", 100)]
            .map(|(id, n)| (id.to_owned(), n))
            .into()
    );
    world.put(subsets());
    world.put(split(100.0, 0.0));
    let mut others = 0;
    until(&web, |answer| {
        others = if answer.starts_with("new") {
            0
        } else {
            others + 1
        };
        others == 20
    })
    .await;
    assert_eq!(tally(&web, 200).await.get("new"), None);
    world.put(split(95.0, 5.0));
    until(&web, |answer| answer.starts_with("new")).await;
    let tally = tally(&web, 1000).await;
    assert!((49..=51).contains(&tally["new"]), "{tally:?}");
    assert!(tally["old-1"].abs_diff(tally["old-2"]) <= 1, "{tally:?}");
    world.remove("service-splitter", "web");
    world.remove("service-resolver", "web");
    until(&web, |_| matches!(web.rules(), Some(RulesState::None))).await;
    assert_eq!(web.stats().counts().failures(), 0, "no call failed");
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn routes_select_services_and_change_headers_and_paths() {
    let world = World::start();
    world.add("web", "web-1", "v1");
    world.add("api", "api-1", "v1");
    world.put(json!({
        "Kind": "service-router",
        "Name": "web",
        "Routes": [
            {
                "Match": {"HTTP": {"PathPrefix": "/api/"}},
                "Destination": {
                    "Service": "api",
                    "PrefixRewrite": "/",
                    "RequestHeaders": {"Set": {"x-via": "rule"}},
                    "ResponseHeaders": {"Remove": ["server"], "Add": {"x-by": "rule"}},
                },
            },
        ],
    }));
    let (client, web) = world.web().await;
    assert_eq!(
        text(&web, get("/api/users?x=1")).await,
        "api-1 /users?x=1 rule"
    );
    assert_eq!(text(&web, get("/other")).await, "web-1 /other ");
    let answer = web.send(get("/api/")).await.unwrap();
    assert_eq!(
        (answer.headers().get("server"), &answer.headers()["x-by"]),
        (None, &"rule".parse().unwrap())
    );
    drop(answer);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn calls_fail_over_while_a_target_has_no_healthy_instance() {
    let world = World::start();
    world.add("web", "one", "v1");
    world.add("web", "two", "v2");
    world.add("spare", "third", "v1");
    let mut resolver = subsets();
    resolver["DefaultSubset"] = json!("v1");
    resolver["Failover"] =
        json!({"*": {"Targets": [{"ServiceSubset": "v2"}, {"Service": "spare"}]}});
    world.put(resolver);
    let (client, web) = world.web().await;
    assert_eq!(tally(&web, 10).await, [("one".to_owned(), 10)].into());
    world.remove_instance("web", "one");
    until(&web, |answer| answer.starts_with("two")).await;
    assert_eq!(tally(&web, 10).await, [("two".to_owned(), 10)].into());
    world.remove_instance("web", "two");
    until(&web, |answer| answer.starts_with("third")).await;
    world.add("web", "one", "v1");
    until(&web, |answer| answer.starts_with("one")).await;
    assert_eq!(web.stats().counts().failures(), 0);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_config_entries_keeps_the_last_rules() {
    let world = World::start();
    world.add("web", "old", "v1");
    world.add("web", "new", "v2");
    world.state.lock().refuse_config = Some(StatusCode::FORBIDDEN);
    let (client, web) = world.web().await;
    assert!(matches!(web.rules(), Some(RulesState::None)));
    let more = world.caller(&client, "other");
    assert!(more.rules_known(Duration::from_secs(1)).await);
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert_eq!(
        world.state.lock().config_reads,
        4,
        "four per client, not per service, and then a pause"
    );
    world.state.lock().refuse_config = None;
    world.put(subsets());
    world.put(split(0.0, 100.0));
    tokio::time::sleep(Duration::from_secs(15)).await;
    until(&web, |_| {
        matches!(web.rules(), Some(RulesState::Followed(_)))
    })
    .await;
    // The paused clock runs ahead of responses on sockets: wait for what the rules do, not for a
    // time.
    let all_new: BTreeMap<String, usize> = [("new".to_owned(), 20)].into();
    for _ in 0..1000 {
        if tally(&web, 20).await == all_new {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    world.change(|state| state.refuse_config = Some(StatusCode::INTERNAL_SERVER_ERROR));
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(tally(&web, 20).await, all_new, "the last good rules stay");
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_rules_are_refused_and_the_previous_ones_stay() {
    let world = World::start();
    world.add("web", "old", "v1");
    world.add("web", "new", "v2");
    world.put(subsets());
    world.put(split(0.0, 100.0));
    let (client, web) = world.web().await;
    assert_eq!(tally(&web, 10).await, [("new".to_owned(), 10)].into());
    world.put(json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "b"}}));
    world.put(json!({"Kind": "service-resolver", "Name": "b", "Redirect": {"Service": "web"}}));
    until(&web, |_| {
        matches!(web.rules(), Some(RulesState::Refused(_)))
    })
    .await;
    let Some(RulesState::Refused(why)) = web.rules() else {
        panic!("the rules are not refused")
    };
    assert!(
        why.to_string().contains("subset") || why.to_string().contains("cycle"),
        "{why}"
    );
    assert_eq!(tally(&web, 10).await, [("new".to_owned(), 10)].into());
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_can_disable_rules() {
    let world = World::start();
    world.add("web", "old", "v1");
    world
        .put(json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "absent"}}));
    let client = world.builder().follow_rules(false).build().unwrap();
    let web = world.caller(&client, "web");
    client
        .watch("web")
        .unwrap()
        .ready(1, Duration::from_secs(5))
        .await
        .unwrap();
    assert_eq!(tally(&web, 3).await, [("old".to_owned(), 3)].into());
    assert!(web.rules().is_none() && world.state.lock().config_reads == 0);
    let (other, followed) = world.web().await;
    let error = followed.send(get("/")).await.unwrap_err();
    assert_eq!(
        (error.reason, &*error.service),
        (Reason::NoEndpoint, "absent")
    );
    other.shutdown().await;
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn rules_apply_to_a_name_with_the_own_datacenter() {
    let world = World::start();
    world.add("web", "old", "v1");
    world.add("next", "new", "v1");
    world.put(json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "next"}}));

    // The registry's datacenter is `dc1`.
    for (builder, name, reached) in [
        (world.builder(), "web.service.dc1.consul", "new / "),
        (world.builder(), "v1.web.service.DC1.dc.consul", "new / "),
        (world.builder(), "web.service.dc2.consul", "old / "),
        (
            world.builder().datacenter("dc2"),
            "web.service.dc2.consul",
            "new / ",
        ),
        (
            world.builder().datacenter("dc2"),
            "web.service.dc1.consul",
            "old / ",
        ),
    ] {
        let client = builder.build().unwrap();
        let first_call = text(&world.caller(&client, name), get("/")).await;
        assert_eq!(first_call, reached, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn names_have_their_meaning_in_dns() {
    let world = World::start();
    world.add("db", "a", "v1.2");
    world.add("db", "b", "primary");
    world.add("dc1", "near", "v1");
    world.add("dc2", "far", "v1");
    let client = world.builder().build().unwrap();

    for (name, reached) in [
        ("v1.2.db.service.consul", &["a"][..]),
        ("v1.2.db.service.dc1.consul", &["a"]),
        ("_db._primary.consul", &["b"]),
        ("_db._primary.dc1.consul", &["b"]),
        ("_db._tcp.consul", &["a", "b"]),
        ("best.query.dc1.consul", &["near"]),
        ("_best._tcp.query.dc2.consul", &["far"]),
    ] {
        let calls = tally(&world.caller(&client, name), 4).await;
        assert_eq!(calls.keys().collect::<Vec<_>>(), reached, "{name}");
    }
}
