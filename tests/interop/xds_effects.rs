//! The effect of each field of routers, splitters, resolvers and upstream settings on the calls
//! through a real Envoy.
//!
//! `tests/node/conformance/data/effects.txt` names these tests.

use std::collections::BTreeSet;
use std::time::Duration;

use callboard_tests::http::{Connection, Http, Reply};
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::silent_host::SilentHost;
use callboard_tests::{tools, wait};
use serde_json::{Value, json};

use crate::greeter::Greeter;
use crate::grpc::envoy_for_greeter;
use crate::xds::node;

const LIMIT: Duration = Duration::from_secs(60);

/// Envoy with the upstream `greeter`, whose instances are `a` and `b`. The service `other` has `c`
/// and `d`, each a subset.
struct Stage {
    upstream: Http,
    instances: [Greeter; 4],
    _proxy: Process,
    node: Node,
}

impl Stage {
    fn start() -> Stage {
        let program = tools::ENVOY.program();
        let node = node();
        let instances = ["a", "b", "c", "d"].map(Greeter::start);
        for (instance, service) in instances
            .iter()
            .zip(["greeter", "greeter", "other", "other"])
        {
            instance.register(&node.http, service, &json!({}));
        }
        let (proxy, upstream) = envoy_for_greeter(&program, &node.http);
        let stage = Stage {
            upstream,
            instances,
            _proxy: proxy,
            node,
        };
        stage.write(
            "proxy-defaults",
            json!({"Name": "global", "Config": {"protocol": "grpc"}}),
        );
        stage.write("service-defaults", json!({}));
        let subsets =
            json!({"c": {"Filter": "Service.ID == c"}, "d": {"Filter": "Service.ID == d"}});
        stage.write(
            "service-resolver",
            json!({"Name": "other", "Subsets": subsets}),
        );
        stage.until_called("ab");
        stage
    }

    /// Writes an entry, by default for `greeter`.
    fn write(&self, kind: &str, mut entry: Value) {
        entry["Kind"] = kind.into();
        entry["Name"] = entry["Name"].as_str().unwrap_or("greeter").into();
        self.node.http.put_json("/v1/config", &entry);
    }

    fn route(&self, to: &Value) {
        self.write("service-router", json!({"Routes": [{"Destination": to}]}));
    }

    fn upstream_defaults(&self, settings: &Value) {
        self.write(
            "service-defaults",
            json!({"Name": "web", "UpstreamConfig": {"Defaults": settings}}),
        );
    }

    /// `None` without a response within 3 s, which is less than any default timeout.
    fn get(&self, path: &str, headers: &[(&str, &str)]) -> Option<Reply> {
        let mut connection = Connection::open(self.upstream.address)
            .ok()?
            .timeout(Duration::from_secs(3))
            .ok()?;
        connection.request_with(headers, "GET", path, b"").ok()
    }

    fn until_status(&self, path: &str, status: u16) {
        wait::until_true(&format!("status {status}"), LIMIT, || {
            self.get(path, &[])
                .is_some_and(|reply| reply.status == status)
        });
    }

    /// The instances that 30 requests reach, with `-` for a failure. `#` in the path stands for the
    /// request's number.
    fn called(&self, path: &str, headers: &[(&str, &str)]) -> String {
        let name = |number: u8| {
            self.get(&path.replace('#', &number.to_string()), headers)?
                .header("x-seen")?
                .chars()
                .next()
        };
        (0..30)
            .map(|number| name(number).unwrap_or('-'))
            .collect::<BTreeSet<char>>()
            .into_iter()
            .collect()
    }

    fn until_called(&self, names: &str) {
        wait::until_true(&format!("calls to {names}"), LIMIT, || {
            self.called("/#", &[]) == names
        });
    }

    fn arrived(&self) -> usize {
        self.instances.iter().map(Greeter::calls).sum()
    }

    fn register_port(&self, service: &str, port: u16) {
        let row = json!({
            "Name": service,
            "Address": "127.0.0.1",
            "Port": port,
            "Connect": {"Native": true},
        });
        self.node.http.put_json("/v1/agent/service/register", &row);
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_routes_by_each_condition() {
    let stage = Stage::start();
    let header = |mut test: Value| {
        test["Name"] = "X-User".into();
        json!({"Header": [test]})
    };
    // A condition, a request that fulfils it and one that does not: a path, or the value of the
    // header.
    let cases = [
        (json!({"PathExact": "/a"}), "/a", "/ab"),
        (json!({"PathPrefix": "/b"}), "/bc", "/B"),
        (
            json!({"PathPrefix": "/c", "CaseInsensitive": true}),
            "/C",
            "/",
        ),
        (
            json!({"PathRegex": "/users/[^/]{1,64}"}),
            "/users/u",
            "/users/u/x",
        ),
        (
            json!({"QueryParam": [{"Name": "p", "Present": true}]}),
            "/?p",
            "/?q",
        ),
        (
            json!({"QueryParam": [{"Name": "q", "Exact": "1"}]}),
            "/?q=1",
            "/?q=12",
        ),
        (
            json!({"QueryParam": [{"Name": "r", "Regex": r"\d+"}]}),
            "/?r=12",
            "/?r=1x",
        ),
        (header(json!({"Present": true})), "u", "/"),
        (header(json!({"Exact": "u"})), "u", "uv"),
        (header(json!({"Exact": "u", "Invert": true})), "v", "u"),
        (header(json!({"Prefix": "u"})), "uv", "vu"),
        (header(json!({"Suffix": "u"})), "vu", "uv"),
        (
            header(json!({"Contains": "w", "IgnoreCase": true})),
            "uWu",
            "u",
        ),
        (header(json!({"Regex": "x+"})), "xx", "xy"),
    ];
    let called = |request: &str| {
        if request.starts_with('/') {
            stage.called(request, &[])
        } else {
            stage.called("/", &[("x-user", request)])
        }
    };
    for (condition, yes, no) in cases {
        let to = json!({"Service": "other", "ServiceSubset": "c"});
        stage.write(
            "service-router",
            json!({"Routes": [{"Match": {"HTTP": condition}, "Destination": to}]}),
        );
        wait::until_true(&condition.to_string(), LIMIT, || {
            called(yes) == "c" && called(no) == "ab"
        });
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_changes_headers_in_routes_and_splits() {
    let stage = Stage::start();
    let cases = [
        (
            "RequestHeaders",
            json!({"Add": {"X-User": "100%"}}),
            Some("c / u,100%"),
        ),
        (
            "RequestHeaders",
            json!({"Set": {"X-User": "%PROTOCOL% %C3%A9"}}),
            Some("c / HTTP/1.1 %C3%A9"),
        ),
        (
            "RequestHeaders",
            json!({"Remove": ["X-User"]}),
            Some("c / -"),
        ),
        (
            "ResponseHeaders",
            json!({"Set": {"X-Seen": "set"}}),
            Some("set"),
        ),
        (
            "ResponseHeaders",
            json!({"Add": {"X-Added": "added"}}),
            Some("added"),
        ),
        ("ResponseHeaders", json!({"Remove": ["X-Seen"]}), None),
    ];
    for is_split in [true, false] {
        for (field, changes, expected) in &cases {
            let mut to = json!({"Service": "other", "ServiceSubset": "c", *field: changes});
            if is_split {
                to["Weight"] = 100.into();
                stage.write("service-splitter", json!({"Splits": [to]}));
            } else {
                stage.route(&to);
            }
            wait::until_true(&to.to_string(), LIMIT, || {
                let reply = stage
                    .get("/", &[("x-user", "u")])
                    .filter(|reply| reply.status == 200);
                reply.is_some_and(|reply| {
                    reply.header("x-added").or(reply.header("x-seen")) == *expected
                })
            });
        }
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_retries_and_times_out() {
    let stage = Stage::start();
    // Waits until Envoy has all earlier writes, so that no request waits for a default timeout.
    let route = |mut to: Value| {
        let mark = to.to_string();
        to["ResponseHeaders"] = json!({"Set": {"x-mark": mark}});
        stage.route(&to);
        wait::until_true(&mark, LIMIT, || {
            stage
                .get("/", &[])
                .is_some_and(|reply| reply.header("x-mark") == Some(&mark))
        });
    };
    stage.upstream_defaults(&json!({"PassiveHealthCheck": {"EnforcingConsecutive5xx": 0}}));
    for (to, attempts) in [
        (json!({"RetryOn": ["5xx"], "NumRetries": 2}), 3),
        (json!({"RetryOnStatusCodes": [500]}), 2),
    ] {
        route(to);
        let before = stage.arrived();
        assert_eq!(
            (stage.upstream.get("/500").status, stage.arrived() - before),
            (500, attempts)
        );
    }
    route(json!({"IdleTimeout": "200ms"}));
    wait::until_true("the idle timeout", LIMIT, || {
        stage
            .get("/silent", &[])
            .is_some_and(|reply| reply.text() == "stream timeout")
    });
    stage.write("service-resolver", json!({"RequestTimeout": "200ms"}));
    route(json!({}));
    stage.until_status("/silent", 504);

    stage.write("service-resolver", json!({}));
    stage.register_port("greeter", crate::free_port());
    stage.until_called("-ab");
    route(json!({"RetryOnConnectFailure": true}));
    stage.until_called("ab");

    let silent = SilentHost::start();
    stage.register_port("far", silent.address.port());
    stage.register_port("farther", silent.address.port());
    stage.write(
        "service-resolver",
        json!({"Name": "far", "ConnectTimeout": "100ms"}),
    );
    route(json!({"Service": "far"}));
    let times_out = || {
        stage
            .get("/", &[])
            .is_some_and(|reply| reply.text().contains("connection timeout"))
    };
    wait::until_true("the resolver's connect timeout", LIMIT, times_out);
    let own = json!({"Overrides": [{"Name": "greeter", "ConnectTimeoutMs": 100}]});
    for settings in [own, json!({"Defaults": {"ConnectTimeoutMs": 100}})] {
        route(json!({"Service": "other"}));
        stage.write(
            "service-defaults",
            json!({"Name": "web", "UpstreamConfig": settings}),
        );
        route(json!({"Service": "farther"}));
        wait::until_true("the caller's connect timeout", LIMIT, times_out);
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_follows_subsets_redirects_and_failover() {
    let stage = Stage::start();
    stage.instances[0].turn(&stage.node.http, "warn");
    let failover = |to: Value| {
        json!({
            "DefaultSubset": "none",
            "Subsets": {"none": {"Filter": "Service.ID == x"}},
            "Failover": {"*": to},
        })
    };
    for (resolver, called) in [
        (
            json!({"DefaultSubset": "well", "Subsets": {"well": {"OnlyPassing": true}}}),
            "b",
        ),
        (
            json!({"Redirect": {"Service": "other", "ServiceSubset": "c"}}),
            "c",
        ),
        (
            failover(json!({"Service": "other", "ServiceSubset": "d"})),
            "d",
        ),
        (
            failover(json!({
                "Targets": [{"Service": "absent"}, {"Service": "other", "ServiceSubset": "c"}],
            })),
            "c",
        ),
    ] {
        stage.write("service-resolver", resolver);
        stage.until_called(called);
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_calls_no_instance_whose_port_is_one_of_udp() {
    let stage = Stage::start();

    let of_udp = json!({"Meta": {"callboard-udp": "true"}});
    stage.instances[0].register(&stage.node.http, "greeter", &of_udp);
    stage.until_called("b");
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_follows_each_step_of_a_release() {
    let stage = Stage::start();
    let http = stage.node.http;
    let plan = json!({"Filter": "Service.ID == b", "Steps": [10], "StepTime": "1h"});
    http.put_json("/v1/release/greeter?prepare", &plan);
    stage.until_called("a");

    http.put_json("/v1/release/greeter", &plan);
    wait::until_true("a tenth of the calls", LIMIT, || {
        let [old, new] = [0, 1].map(|at| stage.instances[at].calls());
        for _ in 0..5 {
            stage.called("/#", &[]);
        }
        let old = stage.instances[0].calls() - old;
        let new = stage.instances[1].calls() - new;
        old + new == 150 && (5..=30).contains(&new)
    });
    for (request, called) in [("abort", "a"), ("promote", "b"), ("abort", "a")] {
        let _ = http.put(&format!("/v1/release/greeter?{request}"), "").ok();
        stage.until_called(called);
    }

    stage.instances[0].turn(&http, "fail");
    stage.until_called("b");
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_hashes_by_each_source() {
    let stage = Stage::start();
    let write = |sources: Value, ring: Value| {
        let balancer =
            json!({"Policy": "ring_hash", "HashPolicies": sources, "RingHashConfig": ring});
        stage.write("service-resolver", json!({"LoadBalancer": balancer}));
    };
    let query = json!({"Field": "query_parameter", "FieldValue": "k"});
    let user =
        |terminal: bool| json!({"Field": "header", "FieldValue": "X-User", "Terminal": terminal});
    let called = || stage.called("/?k=#", &[("x-user", "u"), ("cookie", "id=1")]);
    // Each of these keeps requests with different queries at one instance.
    for (sources, ring) in [
        (json!([{"SourceIP": true}]), json!({})),
        (json!([user(true), query]), json!({})),
        (json!([{"Field": "cookie", "FieldValue": "id"}]), json!({})),
        (json!([query]), json!({"MaximumRingSize": 1})),
    ] {
        write(json!([user(false), query]), json!({}));
        wait::until_true("calls to both instances", LIMIT, || called() == "ab");
        let what = format!("one instance with {sources} {ring}");
        write(sources, ring);
        wait::until_true(&what, LIMIT, || matches!(&*called(), "a" | "b"));
    }
    for (cookie, end) in [
        (
            json!({"TTL": "60s", "Path": "/p"}),
            "\"; Max-Age=60; Path=/p",
        ),
        (json!({"Session": true}), "\"; Path=/"),
    ] {
        write(
            json!([{"Field": "cookie", "FieldValue": "id", "CookieConfig": cookie}]),
            json!({}),
        );
        wait::until_true(&cookie.to_string(), LIMIT, || {
            stage
                .upstream
                .get("/")
                .header("set-cookie")
                .is_some_and(|set| set.trim_end_matches("; HttpOnly").ends_with(end))
        });
    }
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_limits_and_ejects() {
    let stage = Stage::start();
    // With the defaults, one instance would stay, and the other would be ejected later and for 30
    // s.
    let check = json!({
        "MaxFailures": 1,
        "MaxEjectionPercent": 100,
        "BaseEjectionTime": "1s",
        "Interval": "100ms",
    });
    stage.upstream_defaults(
        &json!({"PassiveHealthCheck": check, "Limits": {"MaxConcurrentRequests": 0}}),
    );
    stage.route(&json!({"Service": "other"}));
    stage.until_called("cd");
    // Successes in between keep the default of five failures in a row from being reached.
    wait::until_true("both instances to be ejected", LIMIT, || {
        ["/500", "/500", "/", "/"]
            .iter()
            .any(|path| stage.upstream.get(path).text() == "no healthy upstream")
    });
    wait::until_true("them to return", Duration::from_secs(25), || {
        stage.called("/", &[]) == "cd"
    });

    // In HTTP/1.1, each request needs a connection.
    stage.write(
        "proxy-defaults",
        json!({"Name": "global", "Config": {"protocol": "http"}}),
    );
    stage.upstream_defaults(&json!({"Limits": {"MaxConnections": 1, "MaxPendingRequests": 3}}));
    stage.route(&json!({"Service": "other", "ServiceSubset": "c"}));
    stage.until_called("c");
    let mut open = Vec::new();
    let before = stage.arrived();
    let mut send = || {
        let mut connection = Connection::open(stage.upstream.address).expect("Envoy listens");
        connection
            .send(b"GET /silent HTTP/1.1\r\nHost: h\r\n\r\n")
            .expect("Envoy reads");
        open.push(connection);
    };
    send();
    wait::until_true("the first request", LIMIT, || stage.arrived() > before);
    (0..10).for_each(|_| send());
    wait::until_true("a full queue", LIMIT, || {
        stage
            .get("/", &[])
            .is_some_and(|reply| reply.text().contains("overflow"))
    });
    assert_eq!(stage.arrived(), before + 1);
}
