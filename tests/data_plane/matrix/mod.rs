//! Each way to call with each feature. A test is a row of the table in `sdk/docs/calls.md`, and runs
//! its cells at once.

#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod at_most_once;
mod front;
mod incidents;
mod instance;
mod restart;

use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use callboard::internal::call::REMOVED_GRACE;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::silent_host::SilentHost;
use serde_json::{Value, json};
use tower::BoxError;

use self::front::{Caller, Front, LIMIT, Options};

const PAGE: &str = include_str!("../../../sdk/docs/calls.md");

/// A front with a service of its own.
struct Cell<'a> {
    front: Front,
    node: &'a callboard_tests::http::Http,
}

impl Cell<'_> {
    /// Registers an instance. Its name is also its tag and its zone. `suffix` selects another
    /// service.
    fn register(&self, suffix: &str, name: &str, port: u16) {
        let service = self.front.service() + suffix;
        let instance = json!({
            "ID": format!("{service}-{name}"),
            "Name": service,
            "Address": "127.0.0.1",
            "Port": port,
            "Tags": [name],
            "Meta": {"zone": name},
            "Connect": {"Native": name == "tls"},
        });
        self.node.put_json("/v1/agent/service/register", &instance);
    }

    async fn start(&self, suffix: &str, names: &[&'static str]) {
        for name in names {
            self.register(suffix, name, instance::healthy(name, None).await);
        }
    }

    fn write(&self, suffix: &str, kind: &str, mut entry: Value) {
        entry["Kind"] = format!("service-{kind}").into();
        entry["Name"] = (self.front.service() + suffix).into();
        self.node.put_json("/v1/config", &entry);
    }

    /// Redirects the service to the primary of another one.
    async fn redirect(&self) {
        self.start("", &["old"]).await;
        self.start("-new", &["primary", "replica"]).await;
        let subsets = json!({
            "primary": {"Filter": "primary in Service.Tags"},
            "replica": {"Filter": "replica in Service.Tags"},
        });
        self.write(
            "-new",
            "resolver",
            json!({"DefaultSubset": "primary", "Subsets": subsets}),
        );
        self.write(
            "",
            "resolver",
            json!({"Redirect": {"Service": self.front.service() + "-new"}}),
        );
    }

    fn route(&self, path: &str, destination: &Value) {
        self.write(
            "",
            "router",
            json!({
                "Routes": [{"Match": {"HTTP": {"PathExact": path}}, "Destination": destination}],
            }),
        );
    }

    async fn caller(&self, options: Options<'_>) -> Result<Caller, BoxError> {
        Caller::new(self.front, self.node.address, options).await
    }
}

/// Starts a node at which every service may have routes and splits.
fn http_node() -> Node {
    let node = Node::dev();
    node.http.put_json(
        "/v1/config",
        &json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
    );
    node
}

/// Runs a case for every front. Its error must be a refusal that the page lists, and that names
/// the feature.
fn row(feature: &str, case: impl AsyncFn(Cell<'_>) -> Result<(), BoxError> + Sync) {
    row_at(&http_node().http, feature, case);
}

fn row_at(
    node: &callboard_tests::http::Http,
    feature: &str,
    case: impl AsyncFn(Cell<'_>) -> Result<(), BoxError> + Sync,
) {
    let line = PAGE
        .lines()
        .find_map(|line| line.strip_prefix(&format!("| {feature} |")))
        .expect("the page has the row");
    let documented: Vec<&str> = line.split_terminator('|').map(str::trim).collect();
    assert_eq!(documented.len(), Front::ALL.len());
    std::thread::scope(|scope| {
        for (front, documented) in Front::ALL.into_iter().zip(documented) {
            let case = &case;
            let cell = Cell { front, node };
            let run = move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
                    .unwrap();
                match runtime.block_on(case(cell)) {
                    Ok(()) => assert_ne!(documented, "refused"),
                    Err(error) => assert!(
                        documented == "refused" && error.to_string().contains(feature),
                        "{error}"
                    ),
                }
            };
            std::thread::Builder::new()
                .name(format!("{feature} by {front:?}"))
                .spawn_scoped(scope, run)
                .unwrap();
        }
    });
}

async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_true().await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(LIMIT, wait).await.expect(what);
}

#[test]
fn rules() {
    row("rules", async |cell| {
        cell.redirect().await;
        cell.route(
            "/",
            &json!({"Service": cell.front.service() + "-new", "ServiceSubset": "replica"}),
        );
        let caller = cell.caller(Options::default()).await?;
        assert_eq!(caller.reached("POST", "/write").await, "primary");
        assert_eq!(
            caller.reached("GET", "/").await,
            if cell.front.sees_requests() {
                "replica"
            } else {
                "primary"
            }
        );
        Ok(())
    });
}

#[test]
fn rules_with_the_name_of_the_own_datacenter() {
    row("rules", async |cell| {
        cell.redirect().await;
        let name = format!("{}.service.dc1.consul", cell.front.service());
        let options = Options {
            name: Some(&name),
            ..Options::default()
        };
        let caller = cell.caller(options).await?;
        // The first call waits only half a second for the name of the own datacenter.
        until("the redirect", async || {
            caller.reached("POST", "/").await == "primary"
        })
        .await;
        Ok(())
    });
}

#[test]
fn tags() {
    row("tags", async |cell| {
        cell.start("", &["a", "b", "c"]).await;
        let options = Options {
            tag: Some("b"),
            ..Options::default()
        };
        assert_eq!(cell.caller(options).await?.reached("POST", "/").await, "b");
        cell.write(
            "",
            "resolver",
            json!({"DefaultSubset": "s", "Subsets": {"s": {"Filter": "a not in Service.Tags"}}}),
        );
        assert_eq!(
            cell.caller(options).await?.reached("POST", "/").await,
            "b",
            "a subset does not replace the tag"
        );
        Ok(())
    });
}

#[test]
fn name_syntax() {
    row("name syntax", async |cell| {
        cell.start("", &["a", "b"]).await;
        cell.start("-dots", &["v1", "v1.2"]).await;
        let service = cell.front.service();
        let query = json!({"Name": service, "Service": {"Service": service, "Tags": ["a"]}});
        let _ = cell
            .node
            .request("POST", "/v1/query", query.to_string().as_bytes())?
            .ok();
        for (form, reached) in [
            ("NAME.service.consul", "a b"),
            ("B.NAME.Service.Consul.", "b"),
            ("NAME.service.dc1.consul", "a b"),
            ("b.NAME.service.dc1.consul", "b"),
            ("v1.2.NAME-dots.service.consul", "v1.2"),
            ("_NAME._b.consul", "b"),
            ("NAME.query.consul", "a"),
            ("NAME.query.dc1.consul", "a"),
        ] {
            let name = form.replace("NAME", &service);
            let caller = cell
                .caller(Options {
                    name: Some(&name),
                    ..Options::default()
                })
                .await?;
            assert_eq!(caller.reached("POST", "/").await, reached, "{name}");
        }
        Ok(())
    });
}

#[test]
fn open_connections() {
    row(
        "an open connection ends when its instance leaves",
        async |cell| {
            let service = cell.front.service();
            let old = instance::healthy("old", None).await;
            let new = instance::healthy("new", None).await;
            let register = |port: u16, tag: &str| {
                let id = format!("{service}-{port}");
                let instance = json!({
                    "ID": id,
                    "Name": service,
                    "Address": "127.0.0.1",
                    "Port": port,
                    "Tags": [tag],
                });
                cell.node.put_json("/v1/agent/service/register", &instance);
            };
            register(old, "primary");
            let name = format!("primary.{service}.service.consul");
            let caller = cell
                .caller(Options {
                    name: Some(&name),
                    pooled: true,
                    removed_grace: Some(Duration::ZERO),
                    ..Options::default()
                })
                .await?;
            assert_eq!(caller.reached("POST", "/").await, "old");
            let reaches = async |name: &str| {
                caller
                    .call("POST", "/")
                    .await
                    .is_ok_and(|it| it["instance"] == name)
            };
            register(old, "replica");
            register(new, "primary");
            until("calls follow the tag", async || reaches("new").await).await;
            let _ = cell
                .node
                .put(&format!("/v1/agent/service/deregister/{service}-{new}"), "")
                .ok();
            register(old, "primary");
            until("calls leave a deregistered instance", async || {
                reaches("old").await
            })
            .await;
            Ok(())
        },
    );
}

#[test]
fn a_pool_follows_the_primary_with_default_settings() {
    row("a pool follows the primary", async |cell| {
        let service = cell.front.service();
        let register = |name: &str, port: u16, tag: &str, ttl: &str| {
            let instance = json!({
                "ID": format!("{service}-{name}"),
                "Name": service,
                "Address": "127.0.0.1",
                "Port": port,
                "Tags": [tag],
                "Check": {"TTL": ttl, "Status": "passing"},
            });
            cell.node.put_json("/v1/agent/service/register", &instance);
        };
        let a = instance::healthy("a", None).await;
        let b = instance::healthy("b", None).await;
        let stays = format!("{}s", LIMIT.as_secs() * 5);
        register("a", a, "primary", &stays);
        register("b", b, "replica", &stays);

        let name = format!("primary.{service}.service.consul");
        let options = Options {
            name: Some(&name),
            pooled: true,
            ..Options::default()
        };
        let caller = cell.caller(options).await?;
        let reaches = async |name: &str| {
            let response = caller.call("POST", "/").await;
            response.is_ok_and(|headers| headers["instance"] == name)
        };
        assert_eq!(caller.reached("POST", "/").await, "a");

        // A switchover does not wait for the grace period.
        register("b", b, "primary", &stays);
        register("a", a, "replica", &stays);
        let began = Instant::now();
        until("the pool follows the tag", async || reaches("b").await).await;
        assert!(began.elapsed() < REMOVED_GRACE / 2);

        // The row of a lost host keeps its tag, and a call to it gets no response.
        if !cell.front.sees_requests() {
            let hanging = caller.call("POST", "/hang");
            let failover = async {
                register("b", b, "primary", "1s");
                register("a", a, "primary", &stays);
            };
            let (hung, ()) = tokio::join!(biased; hanging, failover);
            assert!(hung.is_err());
            assert_eq!(caller.reached("POST", "/").await, "a");
        }
        Ok(())
    });
}

#[test]
fn zones() {
    row("zones", async |cell| {
        cell.start("", &["near", "far"]).await;
        let caller = cell
            .caller(Options {
                zone: Some("near"),
                ..Options::default()
            })
            .await?;
        assert_eq!(caller.reached("POST", "/").await, "near");
        let _ = cell
            .node
            .put(
                &format!("/v1/agent/service/deregister/{}-near", cell.front.service()),
                "",
            )
            .ok();
        until("calls leave the empty zone", async || {
            caller.reached("POST", "/").await == "far"
        })
        .await;
        Ok(())
    });
}

#[test]
fn hashing() {
    row("hashing", async |cell| {
        cell.start("", &["a", "b", "c"]).await;
        let caller = cell
            .caller(Options {
                hashing: true,
                ..Options::default()
            })
            .await?;
        for key in ["/1", "/2", "/3"] {
            assert_eq!(
                caller.reached("POST", key).await.len(),
                1,
                "a key stays with one instance"
            );
        }
        Ok(())
    });
}

#[test]
fn ejection() {
    row("ejection", async |cell| {
        cell.start("", &["a", "b"]).await;
        let (port, resets) = instance::broken().await;
        cell.register("", "broken", port);
        let caller = cell.caller(Options::default()).await?;
        until(
            "twelve calls in a row avoid the broken instance",
            async || {
                let before = resets.load(SeqCst);
                for _ in 0..12 {
                    let _ = caller.call("POST", "/").await;
                }
                before > 0 && resets.load(SeqCst) == before
            },
        )
        .await;
        Ok(())
    });
}

#[test]
fn retries() {
    row("retries", async |cell| {
        cell.start("", &["a"]).await;
        cell.register("", "closed", free_port());
        assert_eq!(
            cell.caller(Options::default())
                .await?
                .reached("POST", "/")
                .await,
            "a"
        );
        if cell.front.sees_requests() {
            cell.start("", &["busy"]).await;
            cell.route(
                "/",
                &json!({
                    "NumRetries": 2,
                    "RetryOnConnectFailure": true,
                    "RetryOnStatusCodes": [503],
                }),
            );
            assert_eq!(
                cell.caller(Options::default())
                    .await?
                    .reached("GET", "/")
                    .await,
                "a"
            );
        }
        Ok(())
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a silent host")]
fn deadlines() {
    let silent = SilentHost::start();
    row("deadlines", async |cell| {
        if cell.front.sees_requests() {
            cell.start("", &["a"]).await;
            cell.route("/", &json!({"RequestTimeout": "10m"}));
        } else {
            cell.register("", "silent", silent.address.port());
        }
        cell.write(
            "",
            "resolver",
            json!({"ConnectTimeout": "10m", "RequestTimeout": "200ms"}),
        );
        let caller = cell.caller(Options::default()).await?;
        if cell.front.sees_requests() {
            let left: u32 = caller.call("POST", "/").await?["time-left"]
                .to_str()?
                .parse()?;
            assert!((500_000..=600_000).contains(&left), "{left}");
        }
        tokio::time::timeout(LIMIT / 3, caller.call("POST", "/hang"))
            .await?
            .unwrap_err();
        Ok(())
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a silent host")]
fn connect_timeouts() {
    let silent = SilentHost::start();
    row("connect timeouts", async |cell| {
        cell.start("", &["a", "b"]).await;
        cell.register("", "silent", silent.address.port());
        assert_eq!(
            cell.caller(Options::default())
                .await?
                .reached("POST", "/")
                .await,
            "a b"
        );
        Ok(())
    });
}

#[test]
fn tls() {
    row("TLS", async |cell| {
        let server = callboard::Client::builder()
            .server(format!("http://{}", cell.node.address))
            .build()?;
        cell.register(
            "",
            "tls",
            instance::healthy("tls", Some(server.mesh(&cell.front.service()).await?)).await,
        );
        assert_eq!(
            cell.caller(Options {
                tls: true,
                ..Options::default()
            })
            .await?
            .reached("POST", "/")
            .await,
            "tls"
        );

        // A failover to a subset of a service whose instances are behind proxies.
        let other = cell.front.service() + "-new";
        let (plain, dialed) = instance::broken().await;
        for name in ["primary", "replica"] {
            let port = instance::healthy(name, Some(server.mesh(&other).await?)).await;
            let proxy = json!({"Port": port, "Check": {"TTL": "10m", "Status": "passing"}});
            let instance = json!({
                "ID": format!("{other}-{name}"),
                "Name": other,
                "Port": plain,
                "Tags": [name],
                "Connect": {"SidecarService": proxy},
            });
            cell.node.put_json("/v1/agent/service/register", &instance);
        }
        let subsets = json!({"primary": {"Filter": "primary in Service.Tags"}});
        cell.write(
            "-new",
            "resolver",
            json!({"DefaultSubset": "primary", "Subsets": subsets}),
        );
        cell.write(
            "",
            "resolver",
            json!({"Failover": {"*": {"Service": other}}}),
        );
        let _ = cell
            .node
            .put(
                &format!("/v1/agent/service/deregister/{}-tls", cell.front.service()),
                "",
            )
            .ok();
        // The connections that the application makes for tower expect the certificate of the first
        // service.
        if cell.front != Front::Tower {
            let caller = cell
                .caller(Options {
                    tls: true,
                    ..Options::default()
                })
                .await?;
            assert_eq!(
                (&*caller.reached("POST", "/").await, dialed.load(SeqCst)),
                ("primary", 0)
            );
        }
        Ok(())
    });
}

#[test]
fn metrics() {
    row("metrics", async |cell| {
        cell.start("", &["a"]).await;
        cell.register("", "closed", free_port());
        let caller = cell.caller(Options::default()).await?;
        caller.reached("POST", "/").await;
        until("six calls and a retry are counted", async || {
            matches!(caller.counts(), (6, 1..))
        })
        .await;
        Ok(())
    });
}

#[test]
fn traffic_summaries() {
    row("traffic summaries", async |cell| {
        cell.redirect().await;
        let caller = cell.caller(Options::default()).await?;
        let path = format!("/v1/traffic?service={}-new", cell.front.service());
        until("the registry knows of the calls", async || {
            caller.call("POST", "/").await.unwrap();
            cell.node.get(&path).json()["Services"][0]["Rate"].as_f64() > Some(0.0)
        })
        .await;
        Ok(())
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a silent host")]
fn start_from_the_cache() {
    let silent = SilentHost::start();
    row("start from the cache", async |cell| {
        // The service itself has no instance.
        cell.start("-new", &["primary"]).await;
        cell.write(
            "",
            "resolver",
            json!({"Failover": {"*": {"Service": cell.front.service() + "-new"}}}),
        );
        let folder = tempfile::tempdir()?;
        let options = Options {
            cache: Some(folder.path()),
            ..Options::default()
        };
        let first = cell.caller(options).await?;
        assert_eq!(first.reached("POST", "/").await, "primary");
        let is_complete =
            |file: &std::fs::DirEntry| file.path().extension().is_some_and(|end| end == "last");
        let files = || {
            folder
                .path()
                .read_dir()
                .unwrap()
                .flatten()
                .filter(is_complete)
                .count()
        };
        until("both services and the rules are cached", async || {
            files() >= 3
        })
        .await;
        for away in [([127, 0, 0, 1], free_port()).into(), silent.address] {
            let caller = Caller::new(cell.front, away, options).await?;
            assert_eq!(
                tokio::time::timeout(LIMIT / 2, caller.reached("POST", "/")).await?,
                "primary"
            );
        }
        Ok(())
    });
}
