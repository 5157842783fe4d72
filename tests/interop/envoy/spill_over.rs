//! Envoy, grpcio, the SDK and the sidecar call another datacenter: at a client agent, with access
//! control and with translated addresses.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::Write as _;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::Client;
use callboard::balance::Policy;
use callboard::call::HttpSettings;
use callboard_tests::datacenter::{WanServer, tls};
use callboard_tests::http::Http;
use callboard_tests::member::{self, LONG, Member, text};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools, wait};
use serde_json::{Value, json};

use super::stage::{self, Echo, Envoy, at, until_status, upstream};
use crate::greeter::Greeter;
use crate::{free_port, xds};

/// Makes one call, and returns the name of the instance or an error.
type Front = Box<dyn FnMut() -> String + Send>;

struct Regions {
    agent: Member,
    /// The token of the caller `web`.
    token: String,
    local: Vec<Greeter>,
    _remote: Greeter,
    servers: [WanServer; 2],
    _folder: tempfile::TempDir,
}

impl Regions {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let settings = |datacenter: &str, role: &str| {
            let tokens = json!({
                "initial_management": MANAGEMENT,
                "replication": MANAGEMENT,
                "agent": MANAGEMENT,
                "agent_recovery": member::RECOVERY,
            });
            json!({
                "primary_datacenter": "dc1",
                "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
                "tls": tls(folder.path(), datacenter, role),
                "ports": {"grpc": free_port()},
                "translate_wan_addrs": role == "client",
            })
        };
        let one = WanServer::alone("dc1", folder.path(), &settings("dc1", "server"));
        let mut second = settings("dc2", "server");
        second["retry_join_wan"] = json!([one.wan]);
        let mut servers = [one, WanServer::alone("dc2", folder.path(), &second)];
        let mut agent = Member::configured(
            "agent",
            folder.path(),
            &[],
            &settings("dc1", "client").to_string(),
        );
        agent.http = agent.http.with_token(member::RECOVERY);
        agent.join(&servers[0].member);
        member::wait_for_leader(&agent);
        for member in servers
            .iter_mut()
            .map(|server| &mut server.member)
            .chain([&mut agent])
        {
            member.http = member.http.with_token(MANAGEMENT);
            wait::until_true("a certificate", LONG, || {
                member.http.get("/v1/agent/connect/ca/leaf/greeter").status == 200
            });
        }
        let [one, two] = servers.each_ref().map(|server| server.member.http);
        // `connect envoy` reads the gRPC port from its agent.
        one.put_json(
            "/v1/acl/policy",
            &json!({"Name": "agent", "Rules": r#"agent "agent" { policy = "read" }"#}),
        );
        let rights =
            json!({"ServiceIdentities": [{"ServiceName": "web"}], "Policies": [{"Name": "agent"}]});
        let token = one.put_json("/v1/acl/token", &rights).json();
        let local = vec![Greeter::start("a"), Greeter::start("b")];
        let remote = Greeter::start("far");
        for instance in &local {
            instance.register(&one, "greeter", &json!({}));
        }
        let wan = json!({"wan": {"Address": "127.0.0.1", "Port": remote.port}});
        remote.register(
            &two,
            "greeter",
            &json!({"Port": free_port(), "TaggedAddresses": wan}),
        );
        stage::permit_plaintext(&one, "greeter");
        let meta = json!({"callboard-failover-dc1": "dc2", "callboard-spill-below": "100",
            "callboard-spill-return-seconds": "2"});
        one.put_json(
            "/v1/config",
            &json!({"Kind": "service-resolver", "Name": "greeter", "Meta": meta}),
        );
        Self {
            agent,
            token: text(&token["SecretID"]),
            local,
            _remote: remote,
            servers,
            _folder: folder,
        }
    }

    /// Starts every kind of caller, and waits until each reaches a local instance.
    fn fronts(&self) -> Vec<(&'static str, Front)> {
        let port = free_port();
        let envoy = envoy(
            &self.agent.http,
            "web",
            &self.token,
            json!({"Upstreams": [upstream("greeter", port)]}),
        );
        let mut fronts = vec![
            ("SDK", self.sdk(false)),
            ("SDK, mutual TLS", self.sdk(true)),
            ("sidecar, HTTP", self.sidecar("")),
            ("sidecar, TCP", self.sidecar(",protocol=tcp")),
            ("grpcio", self.grpcio()),
            ("Envoy", through(envoy.process, at(port))),
        ];
        for (name, call) in &mut fronts {
            wait::until_true(name, LONG, || call() == "a");
        }
        fronts
    }

    fn sdk(&self, in_mesh: bool) -> Front {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let service = runtime.block_on(async {
            let client = Client::builder()
                .server(self.agent.http.address.to_string())
                .token(&*self.token)
                .build()
                .unwrap();
            let mut settings = HttpSettings::default();
            if in_mesh {
                settings = settings.tls(
                    client
                        .mesh("web")
                        .await
                        .unwrap()
                        .calls_to("greeter")
                        .unwrap(),
                );
            }
            client
                .http_with::<String>("greeter", Policy::default(), settings, Arc::default())
                .unwrap()
        });
        Box::new(move || match runtime.block_on(service.get("/plain")) {
            Ok(response) => instance(response.headers()["x-seen"].to_str().ok()),
            Err(error) => error.to_string(),
        })
    }

    fn sidecar(&self, options: &str) -> Front {
        let mut command = Command::new(binaries::sidecar());
        command
            .args(["--upstream", &format!("greeter=127.0.0.1:0{options}")])
            .env("CALLBOARD_HTTP_TOKEN", &self.token);
        let process =
            Process::start(command.env("CALLBOARD_HTTP_ADDR", self.agent.http.address.to_string()));
        let ports: Value = serde_json::from_str(&process.line(LONG)).unwrap();
        through(
            process,
            Http::new(text(&ports["upstreams"]["greeter"]).parse().unwrap()),
        )
    }

    fn grpcio(&self) -> Front {
        let bootstrap = xds::bootstrap(
            &self.agent.http,
            &["-token", MANAGEMENT, "-client-token", &self.token],
        );
        let mut command = xds::script(&tools::PYTHON_CLIENTS.python(), "calls", &self.agent.http);
        let (process, mut input) =
            Process::with_input(command.env("GRPC_XDS_BOOTSTRAP_CONFIG", bootstrap));
        Box::new(move || {
            input.write_all(b"user\n").unwrap();
            process.line(LONG).trim().to_owned()
        })
    }
}

fn envoy(http: &Http, service: &str, token: &str, proxy: Value) -> Envoy {
    stage::register(http, service, free_port(), proxy);
    let envoy = Envoy::run(stage::command(http, service).args(["-token", token]));
    envoy.until("listener_manager.workers_started", 1);
    envoy
}

fn through(proxy: Process, http: Http) -> Front {
    Box::new(move || match http.request("GET", "/plain", b"") {
        Ok(reply) => instance(reply.header("x-seen")),
        Err(error) => format!("{error}: {}", proxy.stderr()),
    })
}

fn instance(seen: Option<&str>) -> String {
    seen.and_then(|seen| seen.split(' ').next())
        .unwrap_or("an error of the proxy")
        .to_owned()
}

#[test]
#[ignore = "needs Envoy and Python packages: cargo verify long clients"]
fn long_no_call_fails_while_all_local_instances_drain_and_return() {
    let regions = Regions::start();
    let mut fronts = regions.fronts();
    let http = regions.servers[0].member.http;
    let mut until_remote = |expected: std::ops::RangeInclusive<usize>| {
        let expected = &expected;
        std::thread::scope(|scope| {
            for (name, call) in &mut fronts {
                scope.spawn(move || {
                    wait::until_true(
                        &format!("{name} to send {expected:?} of 60 calls to dc2"),
                        LONG,
                        || {
                            let served: Vec<String> = (0..60).map(|_| call()).collect();
                            assert!(
                                served.iter().all(|by| matches!(&**by, "a" | "b" | "far")),
                                "{name}: {served:?}"
                            );
                            expected.contains(&served.iter().filter(|by| *by == "far").count())
                        },
                    );
                });
            }
        });
    };
    until_remote(0..=0);
    regions.local[0].turn(&http, "fail");
    until_remote(22..=38);
    regions.local[1].turn(&http, "fail");
    until_remote(60..=60);
    for instance in &regions.local {
        let _ = http
            .put(
                &format!("/v1/agent/service/deregister/{}", instance.name),
                "",
            )
            .ok();
    }
    until_remote(60..=60);
    regions
        .local
        .iter()
        .for_each(|instance| instance.register(&http, "greeter", &json!({})));
    until_remote(0..=0);
}

/// The registry does not learn of the failure, so each caller has to notice it.
#[test]
#[ignore = "needs Envoy and Python packages: cargo verify"]
#[allow(clippy::print_stdout, reason = "it prints a measurement")]
fn calls_flow_again_after_all_local_instances_are_killed() {
    let mut regions = Regions::start();
    let fronts = regions.fronts();
    regions.local.clear();
    let killed = Instant::now();
    std::thread::scope(|scope| {
        for (name, mut call) in fronts {
            scope.spawn(move || {
                let mut calls = 0;
                let mut failed = 0;
                let mut first = None;
                while first.is_none() || killed.elapsed() < Duration::from_secs(4) {
                    assert!(killed.elapsed() < LONG, "{name} does not reach dc2");
                    calls += 1;
                    if call() == "far" {
                        first = first.or(Some(killed.elapsed()));
                    } else {
                        failed += 1;
                    }
                    std::thread::sleep(Duration::from_millis(10));
                }
                println!(
                    "{name}: {failed} of {calls} calls failed; calls flow again after {:.0?}",
                    first.unwrap()
                );
                // gRPC libraries repeat no call whose connection dies under it.
                assert!(
                    failed == 0 || name == "grpcio",
                    "{name} lost {failed} calls"
                );
            });
        }
    });
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn intentions_hold_for_an_upstream_in_another_datacenter() {
    let regions = Regions::start();
    let [one, two] = regions.servers.each_ref().map(|server| server.member.http);
    let intend = |sources: Value| {
        one.put_json(
            "/v1/config",
            &json!({"Kind": "service-intentions", "Name": "*", "Sources": sources}),
        );
    };
    intend(json!([{"Name": "web", "Action": "allow"}]));
    stage::set_protocol(&two, "api", "http");
    let _called = ["api", "db"].map(|name| {
        envoy(
            &two,
            name,
            MANAGEMENT,
            json!({"LocalServicePort": stage::application()}),
        )
    });
    let api = free_port();
    let db = free_port();
    let upstreams = [("api", api), ("db", db)].map(
        |(name, port)| json!({"DestinationName": name, "LocalBindPort": port, "Datacenter": "dc2"}),
    );
    let _caller = envoy(
        &regions.agent.http,
        "web",
        &regions.token,
        json!({"Upstreams": upstreams}),
    );
    until_status(api, "/", 200);
    wait::until("a connection", LONG, || Echo::tcp(db));
    intend(json!([{"Name": "web", "Action": "deny"}, {"Name": "*", "Action": "allow"}]));
    until_status(api, "/", 403);
    wait::until_true("connections to be denied", LONG, || Echo::tcp(db).is_none());
}
