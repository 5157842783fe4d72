//! An operator's drain, maintenance and weight last until an operator ends them, whoever keeps the
//! instance registered.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use callboard::{Client, Registered, Service};
use callboard_tests::backend::Backend;
use callboard_tests::dns::Dns;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::process::Process;
use callboard_tests::stop::Stop;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

/// Each is also the name of a service with the instances `NAME-0`, `NAME-1` and `NAME-2`.
const OWNERS: [&str; 5] = ["agent", "file", "sdk", "sidecar", "catalog"];

/// Runs a command at a node. Returns its standard output and its standard error.
#[track_caller]
pub(crate) fn run(at: &Http, line: &str) -> (String, String) {
    let mut command = Command::new(binaries::control());
    let output = command
        .args(line.split(' '))
        .env("CONSUL_HTTP_ADDR", at.address.to_string())
        .output();
    let output = output.expect("the program starts");
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert!(output.status.success(), "{line}: {stdout}{stderr}");
    (stdout, stderr)
}

/// The instances of a service as callers see them: the weight, and the reason of maintenance or the
/// worst status.
fn shown(at: &Http, service: &str) -> Option<Vec<String>> {
    let reply = at
        .request("GET", &format!("/v1/health/service/{service}"), b"")
        .ok()?;
    let entries = (reply.status == 200).then(|| reply.json())?;
    let describe = |entry: &Value| {
        let checks = || {
            entry["Checks"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|check| check["Status"] != "passing")
        };
        let reason = checks()
            .find(|check| check["Type"] == "maintenance")
            .map(|check| text(&check["Notes"]));
        let state = reason.or_else(|| checks().next().map(|check| text(&check["Status"])));
        format!(
            "{} {}",
            entry["Service"]["Weights"]["Passing"],
            state.as_deref().unwrap_or("passing")
        )
    };
    Some(entries.as_array()?.iter().map(describe).collect())
}

#[track_caller]
pub(crate) fn wait_for(when: &str, at: &Http, services: &[&str], wanted: &[&str]) {
    for service in services {
        let mut last = None;
        let found = wait::within(LONG, || {
            last = shown(at, service);
            last.as_ref().filter(|last| *last == wanted).map(drop)
        });
        assert!(
            found.is_some(),
            "{when}: expected {wanted:?} of {service}, found {last:?}"
        );
    }
}

/// A server and a client agent with access control, and three instances of each kind of owner.
struct Site {
    server: Member,
    agent: Member,
    /// Each responds with its number.
    backends: [Backend; 3],
    sdk: Option<(Client, Vec<Registered>)>,
    sidecars: Vec<Process>,
    runtime: Runtime,
}

/// Starts a member on ports that the system gives to no other test while the member is stopped.
fn on_fixed_ports(name: &str, dir: &Path, flags: &[&str], settings: &Value) -> Member {
    Member::configured(name, dir, &with_fixed_ports(flags), &settings.to_string())
}

impl Site {
    fn start(dir: &Path) -> Site {
        let backends = ["0", "1", "2"].map(Backend::start);
        let acl = json!({
            "enabled": true,
            "default_policy": "allow",
            "tokens": {"initial_management": MANAGEMENT},
        });
        let flags = ["-server", "-bootstrap", "-dns-port", "0"];
        let server = on_fixed_ports("server", dir, &flags, &json!({"acl": acl}));
        wait_for_leader(&server);
        let services = [0, 1, 2].map(|n| {
            json!({
                "name": "file",
                "id": format!("file-{n}"),
                "address": "127.0.0.1",
                "port": backends[n].address.port(),
            })
        });
        let acl = json!({"enabled": true, "default_policy": "allow"});
        let gossip = format!(
            "127.0.0.1:{}",
            server.http.get("/v1/agent/self").ok().json()["Member"]["Port"]
        );
        let settings = json!({"acl": acl, "services": services, "retry_join": [gossip]});
        let agent = on_fixed_ports("host", dir, &[], &settings);
        wait_for_leader(&agent);
        let runtime = Runtime::new().expect("a runtime starts");
        let mut site = Site {
            server,
            agent,
            backends,
            sdk: None,
            sidecars: Vec::new(),
            runtime,
        };
        site.register();
        site.restart_applications();
        site
    }

    /// Registers the instances of the agent and of the catalog.
    fn register(&self) {
        for (n, backend) in self.backends.iter().enumerate() {
            let address = "127.0.0.1";
            let port = backend.address.port();
            let service = json!({
                "Name": "agent",
                "ID": format!("agent-{n}"),
                "Address": address,
                "Port": port,
            });
            self.agent.http.put_json(
                "/v1/agent/service/register?replace-existing-checks",
                &service,
            );
            let service = json!({"Service": "catalog", "ID": format!("catalog-{n}"), "Port": port});
            let body = json!({"Node": "external", "Address": address, "Service": service});
            self.server.http.put_json("/v1/catalog/register", &body);
        }
    }

    /// The SDK deregisters before its restart; the sidecars are killed.
    fn restart_applications(&mut self) {
        if let Some((client, _registered)) = self.sdk.take() {
            self.runtime.block_on(client.shutdown());
        }
        self.sdk = Some(self.runtime.block_on(async {
            let client = Client::builder()
                .server(self.server.http.address.to_string())
                .node("apps", "127.0.0.1");
            let client = client.build().expect("the settings are valid");
            let mut registered = Vec::new();
            for (n, backend) in self.backends.iter().enumerate() {
                let service = Service::new("sdk")
                    .id(format!("sdk-{n}"))
                    .port(backend.address.port());
                registered.push(
                    client
                        .register(service)
                        .await
                        .expect("the registration succeeds"),
                );
            }
            (client, registered)
        }));
        self.sidecars
            .drain(..)
            .for_each(|mut sidecar| sidecar.kill());
        for (n, backend) in self.backends.iter().enumerate() {
            let flags = format!(
                "--service sidecar --id sidecar-{n} --address 127.0.0.1 --port {}",
                backend.address.port()
            );
            let (process, said) = self.sidecar(&flags);
            let is_ready = || {
                address(&said["admin"])
                    .request("GET", "/ready", b"")
                    .is_ok_and(|reply| reply.status == 200)
            };
            wait::until_true("the sidecar's registration", LONG, is_ready);
            self.sidecars.push(process);
        }
    }

    /// Starts a sidecar at the server. Returns it with its addresses.
    fn sidecar(&self, flags: &str) -> (Process, Value) {
        let mut command = Command::new(binaries::sidecar());
        command
            .args(["--control", &format!("http://{}", self.server.http.address)])
            .args(flags.split(' '));
        let process = Process::start(&mut command);
        let said =
            serde_json::from_str(&process.line(LONG)).expect("the sidecar prints its addresses");
        (process, said)
    }

    /// A token with the permissions that the manual names. It may not write nodes.
    fn operator_token(&self) -> String {
        let rules = r#"node_prefix "" { policy = "read" } agent_prefix "" { policy = "read" } service_prefix "" { policy = "write" }"#;
        let root = self.server.http.with_token(MANAGEMENT);
        root.put_json(
            "/v1/acl/policy",
            &json!({"Name": "operator", "Rules": rules}),
        );
        text(
            &root
                .put_json(
                    "/v1/acl/token",
                    &json!({"Policies": [{"Name": "operator"}]}),
                )
                .json()["SecretID"],
        )
    }
}

fn address(value: &Value) -> Http {
    Http::new(text(value).parse::<SocketAddr>().expect("an address"))
}

/// Sends a POST, which must succeed. Returns the number of the instance.
fn post(upstream: &Http) -> String {
    upstream
        .request("POST", "/", b"")
        .expect("the sidecar responds")
        .ok()
        .text()
}

/// Drains two of the three instances of each owner, while a sidecar sends POSTs to them.
fn drain_under_load(site: &Site, token: &str) {
    let flags = OWNERS
        .map(|name| format!("--upstream {name}=127.0.0.1:0"))
        .join(" ");
    let (_caller, said) = site.sidecar(&flags);
    let upstreams = OWNERS.map(|name| address(&said["upstreams"][name]));
    let stop = Stop::default();
    let rounds = AtomicU64::new(0);
    thread::scope(|scope| {
        let _running = stop.guard();
        scope.spawn(|| {
            while !stop.is_set() {
                for upstream in &upstreams {
                    drop(post(upstream));
                }
                rounds.fetch_add(1, Ordering::AcqRel);
            }
        });
        wait::until_true("calls", LONG, || rounds.load(Ordering::Acquire) > 2);
        for (owner, upstream) in OWNERS.iter().zip(&upstreams) {
            // At the server and at the agent. Only the contacted agent's own instances and those of
            // the catalog stay away.
            for (n, at) in [(0, &site.server), (1, &site.agent)] {
                let (printed, _) = run(
                    &at.http,
                    &format!("services drain {owner}-{n} -wait 10ms -yes -token {token}"),
                );
                let is_removed = matches!((*owner, n), ("catalog", _) | ("agent" | "file", 1));
                let end = if is_removed {
                    "is drained and deregistered\n"
                } else {
                    "is drained\n"
                };
                assert!(printed.ends_with(end), "{owner}-{n}: {printed}");
            }
            wait::until_true("calls to leave the drained instances", LONG, || {
                (0..20).all(|_| post(upstream) == "2")
            });
        }
    });
}

#[test]
fn decisions_hold_for_every_owner() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut site = Site::start(dir.path());
    let server = site.server.http;
    let agent = site.agent.http;
    let token = site.operator_token();
    wait_for("at the start", &server, &OWNERS, &["1 passing"; 3]);
    drain_under_load(&site, &token);

    site.register();
    site.agent.restart();
    wait_for(
        "registered again",
        &server,
        &OWNERS,
        &["1 drained", "1 drained", "1 passing"],
    );
    wait_for_leader(&site.agent);
    for (owner, at) in OWNERS
        .iter()
        .zip([&server, &agent, &agent, &server, &agent])
    {
        run(
            at,
            &format!("services maintenance {owner}-1 -reason repair -token {token}"),
        );
        run(at, &format!("services weight {owner}-2 7 -token {token}"));
    }
    let decided = ["1 drained", "1 repair", "7 passing"];
    wait_for("decided", &agent, &OWNERS, &decided);

    for node in ["host", "apps", "external"] {
        server.put_json("/v1/catalog/deregister", &json!({"Node": node}));
    }
    site.register();
    wait_for("restored by their owners", &server, &OWNERS, &decided);

    site.agent.process.terminate();
    site.agent.process.wait(LONG);
    wait_for("the agent left", &server, &["agent", "file"], &[]);
    // A restore lifts no later decision about an instance that runs.
    run(
        &server,
        &format!("services maintenance sdk-1 -disable -token {token}"),
    );
    let snapshot = server.with_token(MANAGEMENT).get("/v1/snapshot").ok().body;
    run(
        &server,
        &format!("services maintenance sdk-1 -reason repair -token {token}"),
    );
    let _ = server
        .with_token(MANAGEMENT)
        .put("/v1/snapshot", snapshot)
        .ok();
    site.server.restart();
    wait_for_leader(&site.server);
    site.agent.restart();
    wait_for_leader(&site.agent);
    site.restart_applications();
    site.register();
    wait_for("everything was restarted", &server, &OWNERS, &decided);
    let dns = Dns::new(site.server.dns.expect("the server has a DNS port"));
    for owner in OWNERS {
        let records = dns.services(&format!("{owner}.service.consul."));
        assert_eq!(records, [(site.backends[2].address.port(), 7)], "{owner}");
    }
    // What the SDK compares with its definition.
    assert_eq!(
        server.get("/v1/agent/service/sdk-2?node=apps").ok().json()["Weights"]["Passing"],
        1
    );

    for owner in OWNERS {
        run(
            &agent,
            &format!("services maintenance {owner}-0 -disable -token {token}"),
        );
        run(
            &server,
            &format!("services maintenance {owner}-1 -disable -token {token}"),
        );
        run(
            &agent,
            &format!("services weight {owner}-2 -reset -token {token}"),
        );
    }
    wait_for("ended", &server, &OWNERS, &["1 passing"; 3]);
    assert_eq!(server.get("/v1/decisions").ok().json(), json!([]));
}

#[test]
fn the_maintenance_of_a_node_outlasts_its_agent_and_ends_by_consuls_route() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let mut agent = Member::configured("host", dir.path(), &[], r#"{"service": {"name": "web"}}"#);
    agent.join(&server);
    wait_for("at the start", &server.http, &["web"], &["1 passing"]);
    run(&server.http, "nodes maintenance host -reason kernel");
    agent.process.terminate();
    agent.process.wait(LONG);
    wait_for("the agent left", &server.http, &["web"], &[]);
    agent.restart();
    agent.join(&server);
    wait_for("the agent returned", &server.http, &["web"], &["1 kernel"]);
    wait::until_true("the agent to show it", LONG, || {
        run(&agent.http, "maint").0.contains("kernel")
    });
    run(&agent.http, "maint -disable");
    wait_for("ended", &server.http, &["web"], &["1 passing"]);
    assert_eq!(server.get("/v1/decisions"), Some(json!([])));
}

#[test]
fn decisions_end_the_stated_time_after_the_instance_is_gone() {
    let node = Node::dev();
    let register = |id: &str| {
        drop(node.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "ID": id}),
        ));
    };
    let decided = || -> BTreeMap<String, Value> {
        let rows = node.http.get("/v1/decisions").ok().json();
        rows.as_array()
            .into_iter()
            .flatten()
            .map(|row| (text(&row["ServiceID"]), row["Registered"].clone()))
            .collect()
    };
    ["a", "b", "c"].into_iter().for_each(register);
    run(
        &node.http,
        "services maintenance a -reason stays -forget-after 1ms",
    );
    run(&node.http, "services drain b -wait 0s -yes");
    run(
        &node.http,
        "services drain c -wait 0s -yes -forget-after 100ms",
    );
    wait::until_true("the expiry", LONG, || !decided().contains_key("c"));
    assert_eq!(json!(decided()), json!({"a": true, "b": false}));
    ["b", "c"].into_iter().for_each(register);
    wait_for(
        "registered again",
        &node.http,
        &["web"],
        &["1 stays", "1 drained", "1 passing"],
    );
}
