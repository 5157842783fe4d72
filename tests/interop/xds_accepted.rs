//! Envoy and grpcio accept the resources of any config entries that the node accepts; a rejection
//! is reported.
//!
//! `xds_entries.json` is a grammar of odd and extreme entries: each name has a list of
//! alternatives. `"$name"` stands for one of them, `"$long:N"` for N letters and `{"$join": […]}`
//! for joined texts. A key that ends in `?` is optional.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use callboard_tests::http::{Connection, Http};
use callboard_tests::member::{Member, text, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::seed::seed;
use callboard_tests::{binaries, tools, wait};
use serde_json::{Map, Value, json};

use crate::greeter::Greeter;
use crate::grpc::{Calls, envoy_for_greeter};
use crate::xds::{envoy, node, script};
use crate::{file, free_port};

const LIMIT: Duration = Duration::from_secs(60);

/// The entries of a case besides the router: kind, name, and rule of the grammar. Envoy is the
/// proxy of `web`.
const ENTRIES: [(&str, &str, &str); 10] = [
    ("proxy-defaults", "global", "$proxy"),
    ("mesh", "mesh", "$mesh"),
    ("service-resolver", "greeter", "$resolver"),
    ("service-resolver", "other", "$resolver"),
    ("service-defaults", "greeter", "$defaults"),
    ("service-defaults", "absent", "$defaults"),
    ("service-defaults", "web", "$defaults"),
    ("service-splitter", "greeter", "$splitter"),
    ("service-splitter", "other", "$splitter"),
    ("service-intentions", "web", "$intentions"),
];

struct Generator {
    grammar: Value,
    random: fastrand::Rng,
}

impl Generator {
    fn expand(&mut self, template: &Value) -> Value {
        match template {
            Value::String(name) if name.starts_with('$') => {
                if let Some(length) = name.strip_prefix("$long:") {
                    return "x"
                        .repeat(length.parse().expect("a length is a number"))
                        .into();
                }
                let all = self.grammar[&name[1..]]
                    .as_array()
                    .unwrap_or_else(|| panic!("the grammar lacks {name}"));
                let chosen = self
                    .random
                    .choice(all)
                    .expect("a rule has an alternative")
                    .clone();
                self.expand(&chosen)
            }
            Value::Array(items) => items.iter().map(|item| self.expand(item)).collect(),
            Value::Object(fields) => {
                if let Some(parts) = template["$join"].as_array() {
                    return parts
                        .iter()
                        .map(|part| text(&self.expand(part)))
                        .collect::<String>()
                        .into();
                }
                let mut object = Map::new();
                for (key, value) in fields {
                    if !key.ends_with('?') || self.random.bool() {
                        object.insert(
                            text(&self.expand(&key.trim_end_matches('?').into())),
                            self.expand(value),
                        );
                    }
                }
                object.into()
            }
            other => other.clone(),
        }
    }

    /// Writes expansions of a template until the node accepts one, and returns that.
    fn write(&mut self, http: &Http, kind: &str, name: &str, template: &Value) -> Value {
        let mut refusal = String::new();
        for _ in 0..1000 {
            let mut entry = self.expand(template);
            entry["Kind"] = kind.into();
            entry["Name"] = name.into();
            let reply = http.put("/v1/config", entry.to_string());
            if reply.status == 200 {
                return entry;
            }
            refusal = reply.text();
        }
        panic!("no {kind} was accepted: {refusal}")
    }

    /// Writes a router for `greeter` that has `first` and eight random routes, and returns it.
    fn write_router(&mut self, http: &Http, first: &Value) -> Value {
        let one = json!({"Routes": ["$route"]});
        let mut refusal = String::new();
        for _ in 0..100 {
            // Each route is tried in a router of its own, because few long routers would be
            // accepted.
            let mut routes = vec![first.clone()];
            for _ in 0..8 {
                let mut accepted = self.write(http, "service-router", "other", &one);
                routes.push(accepted["Routes"][0].take());
            }

            // It can still be refused: a route without a service leads to that of its router, and
            // may name a subset that only `other` has.
            let router = json!({"Kind": "service-router", "Name": "greeter", "Routes": routes});
            let reply = http.put("/v1/config", router.to_string());
            if reply.status == 200 {
                return router;
            }
            refusal = reply.text();
        }
        panic!("no router of greeter was accepted: {refusal}")
    }
}

fn clients_accept(cases: usize) {
    let python = tools::PYTHON_CLIENTS.python();
    let program = tools::ENVOY.program();
    let node = node();
    let grammar = std::fs::read(file("xds_entries.json")).expect("reading the grammar succeeds");
    let grammar = serde_json::from_slice(&grammar).expect("the grammar is JSON");
    let http = &node.http;
    let mut generator = Generator {
        grammar,
        random: fastrand::Rng::with_seed(seed()),
    };
    let _instances = [
        ("a", "greeter", 1),
        ("b", "greeter", 65535),
        ("c", "other", 1),
        ("0", "0", 1),
        ("1", "1", 1),
    ]
    .map(|(name, service, weight)| {
        let instance = Greeter::start(name);
        instance.register(
            http,
            service,
            &json!({"Weights": {"Passing": weight, "Warning": 1}}),
        );
        instance
    });
    let (_proxy, upstream) = envoy_for_greeter(&program, http);
    let _ = http.delete("/v1/config/service-defaults/greeter").ok();
    let mut calls = Calls::start(&mut script(&python, "calls", http), http);
    for case in 0..cases {
        let mut written = ENTRIES
            .map(|(kind, name, rule)| generator.write(http, kind, name, &rule.into()))
            .to_vec();
        // The first route alternates between two services, which shows when a client has this case.
        let mark = (case % 2).to_string();
        let probe = json!({
            "Match": {"HTTP": {"Header": [{"Name": "x-user", "Exact": "probe"}]}},
            "Destination": {"Service": mark, "ResponseHeaders": {"Set": {"x-mark": mark}}},
        });
        written.push(generator.write_router(http, &probe));

        let is_rejected = || node.metric("callboard_xds_refused_total") != Some(0.0);
        let at_envoy = || {
            let reply = Connection::open(upstream.address).ok()?.request_with(
                &[("x-user", "probe")],
                "GET",
                "/",
                b"",
            );
            reply.ok()?.header("x-mark").map(str::to_owned)
        };
        let mut seen = (None, String::new());
        let arrived = wait::within(LIMIT, || {
            seen = (at_envoy(), calls.once("probe"));
            (is_rejected() || seen == (Some(mark.clone()), mark.clone())).then_some(())
        });
        assert!(
            arrived.is_some() && !is_rejected(),
            "case {case}: {seen:?}\n{}\n{}",
            json!(written),
            http.get("/v1/xds/rejections").text()
        );
    }
}

#[test]
#[ignore = "needs Python packages and Envoy: cargo verify"]
fn clients_accept_what_the_node_accepts() {
    clients_accept(20);
}

#[test]
#[ignore = "takes minutes: cargo verify long clients"]
fn long_clients_accept_many_more_entries() {
    clients_accept(1500);
}

#[test]
#[ignore = "needs Python packages and Envoy: cargo verify"]
fn unusable_parts_of_stored_entries_stop_no_client() {
    let python = tools::PYTHON_CLIENTS.python();
    let program = tools::ENVOY.program();
    let routes = json!([
        {"Match": {"HTTP": {"PathRegex": "/a{1001}"}}},
        {
            "Match": {"HTTP": {"PathExact": "/b"}},
            "Destination": {"Service": "no\tname", "PrefixRewrite": "\n"},
        },
        {
            "Destination": {
                "Service": "other",
                "RequestHeaders": {"Set": {"Host": "h", "x-user": "u"}},
            },
        },
    ]);
    let settings = json!({"config_entries": {"bootstrap": [
        {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "grpc"}},
        {"Kind": "service-router", "Name": "greeter", "Routes": routes},
    ]}});
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let path = folder.path().join("node.json");
    std::fs::write(&path, settings.to_string()).expect("writing the file succeeds");
    let node = Node::dev_with(&[
        "-grpc-port",
        &free_port().to_string(),
        "-config-file",
        &path.to_string_lossy(),
    ]);
    let instance = Greeter::start("a");
    instance.register(&node.http, "other", &json!({}));
    let (_proxy, upstream) = envoy_for_greeter(&program, &node.http);
    wait::until_true("Envoy to follow the last route", LIMIT, || {
        upstream.get("/").header("x-seen") == Some("a / u")
    });
    assert!(node.metric("callboard_xds_ignored_rules") >= Some(3.0));
    let mut calls = Calls::start(&mut script(&python, "calls", &node.http), &node.http);
    wait::until_true("gRPC to follow the last route", LIMIT, || {
        calls.once("") == "a"
    });
    assert_eq!(node.metric("callboard_xds_refused_total"), Some(0.0));
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn doctor_shows_a_rejection_at_every_node_until_it_is_corrected() {
    let program = tools::ENVOY.program();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let [first, second] = ["s1", "s2"]
        .map(|name| Member::start(name, folder.path(), &["-server", "-bootstrap-expect", "2"]));
    let agent = Member::start(
        "agent",
        folder.path(),
        &["-grpc-port", &free_port().to_string()],
    );
    second.join(&first);
    agent.join(&first);
    let members = [&first, &second, &agent];
    members.into_iter().for_each(wait_for_leader);
    let public = free_port();
    let register = |port: u16| {
        let proxy = json!({"Upstreams": [{"DestinationName": "api", "LocalBindPort": port}]});
        let sidecar = json!({"SidecarService": {"Port": public, "Proxy": proxy}});
        agent.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "Port": 1, "Connect": sidecar}),
        );
    };
    let taken = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
    register(
        taken
            .local_addr()
            .expect("a bound listener has an address")
            .port(),
    );
    let _proxy = envoy(&program, &agent.http, "web");
    let is_shown = |member: &Member| {
        let mut doctor = Command::new(binaries::control());
        let output = doctor
            .args([
                "doctor",
                "-o",
                "json",
                "-http-addr",
                &member.http.address.to_string(),
            ])
            .output();
        let report: Value =
            serde_json::from_slice(&output.expect("doctor starts").stdout).expect("it prints JSON");
        let mut failed = report["Findings"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|one| one["Outcome"] == "failed");
        failed.any(|one| {
            ["web-sidecar-proxy", "already in use"]
                .iter()
                .all(|part| text(&one["Text"]).contains(part))
        })
    };
    wait::until_true("every node to show the rejection", LIMIT, || {
        members.into_iter().all(is_shown)
    });
    register(free_port());
    wait::until_true("no node to show it", LIMIT, || {
        !members.into_iter().any(is_shown)
    });
}
