//! Releases under calls through a sidecar, by the command line at a client agent, with access
//! control.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::datacenter::WanServer;
use callboard_tests::http::Http;
use callboard_tests::member::{Member, RECOVERY, text, wait_for_leader, wait_for_voters};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// A busy machine makes latencies random.
const START: &str = "start web -version 2 -steps 20,50 -step-calls 100 -max-slowdown 1000";

pub(crate) struct Site {
    servers: Vec<Member>,
    pub(crate) agent: Member,
    /// May write `web`, and nothing else.
    deployer: String,
    pub(crate) upstream: Http,
    _sidecar: Process,
    folder: tempfile::TempDir,
}

fn release(at: Http, token: &str, line: &str) -> Command {
    let mut command = Command::new(binaries::control());
    command.arg("release").args(line.split(' '));
    command
        .env("CONSUL_HTTP_ADDR", at.address.to_string())
        .env("CONSUL_HTTP_TOKEN", token);
    command
}

pub(crate) fn deploy(at: Http, id: &str, version: &str) -> Backend {
    let backend = Backend::start(version);
    let service = json!({
        "Service": "web",
        "ID": id,
        "Port": backend.address.port(),
        "Meta": {"version": version},
    });
    at.put_json(
        "/v1/catalog/register",
        &json!({"Node": id, "Address": "127.0.0.1", "Service": service}),
    );
    backend
}

/// Starts a sidecar, and returns its port for `web`.
pub(crate) fn sidecar(at: Http, token: &str) -> (Process, Http) {
    let mut command = Command::new(binaries::sidecar());
    command.args([
        "--control",
        &format!("http://{}", at.address),
        "--upstream",
        "web=127.0.0.1:0",
        "--admin",
        "127.0.0.1:0",
    ]);
    let process = Process::start(
        command
            .env("CALLBOARD_CALLER", "shop")
            .env("CONSUL_HTTP_TOKEN", token),
    );
    let ports: Value = serde_json::from_str(&process.line(LIMIT)).unwrap();
    (
        process,
        Http::new(text(&ports["upstreams"]["web"]).parse().unwrap()),
    )
}

pub(crate) fn until_all_reach(upstream: Http, version: &str) {
    wait::until_true(&format!("only calls to version {version}"), LIMIT, || {
        (0..40).all(|_| upstream.get("/").text() == version)
    });
}

/// Makes calls meanwhile, and returns how many of them failed.
pub(crate) fn under_calls(upstream: Http, work: impl FnOnce()) -> usize {
    until_all_reach(upstream, "1");
    let (running, ended) = mpsc::channel::<()>();
    let turns = std::iter::from_fn(move || {
        (ended.recv_timeout(Duration::from_millis(10)) == Err(RecvTimeoutError::Timeout))
            .then_some(())
    });
    let caller = std::thread::spawn(move || {
        turns
            .filter(|()| upstream.request("POST", "/", b"").unwrap().status != 200)
            .count()
    });
    work();
    drop(running);
    caller.join().unwrap()
}

impl Site {
    pub(crate) fn start(size: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let start = |name: &str, flags: &[&str]| {
            let tokens = json!({
                "initial_management": MANAGEMENT,
                "agent": MANAGEMENT,
                "agent_recovery": RECOVERY,
            });
            let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
            let settings = json!({
                "acl": acl,
                "audit_log": {"path": folder.path().join(format!("{name}.audit"))},
            });
            let mut member = Member::configured(name, folder.path(), flags, &settings.to_string());
            member.http = member.http.with_token(RECOVERY);
            member
        };
        let server = |number| {
            start(
                &format!("s{number}"),
                &["-server", "-bootstrap-expect", &size.to_string()],
            )
        };
        let mut servers: Vec<Member> = (0..size).map(server).chain([start("agent", &[])]).collect();
        servers[1..]
            .iter()
            .for_each(|member| member.join(&servers[0]));
        for member in &mut servers {
            member.http = member.http.with_token(MANAGEMENT);
        }
        let agent = servers.pop().unwrap();
        wait_for_voters(&servers);
        wait_for_leader(&agent);
        agent.http.put_json(
            "/v1/acl/policy",
            &json!({"Name": "deploy", "Rules": r#"service "web" { policy = "write" }"#}),
        );
        let token =
            |rights: Value| text(&agent.http.put_json("/v1/acl/token", &rights).json()["SecretID"]);
        let deployer = token(json!({"Policies": [{"Name": "deploy"}]}));
        let (_sidecar, upstream) = sidecar(
            agent.http,
            &token(json!({"ServiceIdentities": [{"ServiceName": "shop"}]})),
        );
        Self {
            servers,
            agent,
            deployer,
            upstream,
            _sidecar,
            folder,
        }
    }

    pub(crate) fn release(&self, line: &str) -> Command {
        release(self.agent.http, &self.deployer, line)
    }

    /// Starts a release that stays at its first step.
    fn begin(&self) -> Process {
        let command = Process::start(&mut self.release(&format!("{START} -step-time 1h")));
        wait::until_true("the first step", LIMIT, || {
            command.line(LIMIT).contains("running at 20 %")
        });
        command
    }
}

fn assert_ends(command: &mut Process, code: i32, words: &str) {
    let status = command.wait(LIMIT);
    assert!(
        status.code() == Some(code) && command.stdout().contains(words),
        "{status}\n{}{}",
        command.stdout(),
        command.stderr()
    );
}

#[test]
fn a_good_release_is_promoted_without_a_failed_call_and_leaves_no_rule() {
    let site = Site::start(1);
    let http = site.agent.http;
    let _old = deploy(http, "old", "1");
    succeed(&mut site.release("prepare web -version 2"));
    let _new = deploy(http, "new", "2");
    let start = || Process::start(&mut site.release(&format!("{START} -step-time 1s")));
    let failed = under_calls(site.upstream, || {
        assert_ends(
            &mut start(),
            0,
            "web version 2 is promoted: passed 100 % (new: 0 of",
        );
        until_all_reach(site.upstream, "2");
        succeed(&mut site.release("abort web"));
        until_all_reach(site.upstream, "1");
        succeed(&mut site.release("promote web"));
        until_all_reach(site.upstream, "2");
        http.put_json("/v1/catalog/deregister", &json!({"Node": "old"}));
        let is_empty = |kind: &&str| {
            http.get(&format!("/v1/config/service-{kind}?with-releases"))
                .json()
                == json!([])
        };
        wait::until_true("the rules to go", LIMIT, || {
            ["resolver", "splitter", "defaults"].iter().all(is_empty)
        });
        assert_ends(&mut start(), 0, "is promoted");
    });
    assert_eq!(failed, 0);
    assert!(succeed(&mut site.release("status web")).contains(" ms; old: 0 of"));
    let audit = std::fs::read_to_string(site.folder.path().join("s0.audit")).unwrap();
    for line in [
        r#""target":"web","parameters":["abort"]"#,
        r#""target":"web","operations":["running 50 %"]"#,
    ] {
        assert!(audit.contains(line), "{audit}");
    }
    assert_ends(
        &mut Process::start(&mut site.release("start db -version 2")),
        4,
        "",
    );
}

#[test]
fn a_bad_release_is_aborted_although_the_leader_is_killed() {
    let mut site = Site::start(3);
    let http = site.agent.http;
    let _old = deploy(http, "old", "1");
    succeed(&mut site.release("prepare web -version 2"));
    let new = deploy(http, "new", "2");
    under_calls(site.upstream, || {
        let mut command = site.begin();
        let leader = wait::until("a leader", LIMIT, || {
            site.servers.iter().position(Member::leads)
        });
        site.servers[leader].process.kill();
        new.set_status(500);
        assert_ends(
            &mut command,
            8,
            "is aborted: at 20 %, the new version fails more often",
        );
    });
    let _later = deploy(http, "later", "2");
    let _marker = deploy(http, "marker", "1.1");
    wait::until_true("the sidecar to know the later instances", LIMIT, || {
        site.upstream.get("/").text() == "1.1"
    });
    wait::until_true("no call to version 2", LIMIT, || {
        (0..100).all(|_| site.upstream.get("/").text().starts_with('1'))
    });
}

#[test]
fn the_primary_decides_and_a_datacenter_without_the_new_version_keeps_its_calls() {
    let folder = tempfile::tempdir().unwrap();
    let servers = ["dc1", "dc2"]
        .map(|name| WanServer::alone(name, folder.path(), &json!({"primary_datacenter": "dc1"})));
    servers[1].link(&servers[0]);
    let [primary, secondary] = servers.each_ref().map(|server| server.member.http);
    primary.put_json(
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
    );
    wait::until_true("replication", LIMIT, || {
        secondary.get("/v1/config/service-defaults/web").status == 200
    });
    let _instances = [
        deploy(primary, "old", "1"),
        deploy(primary, "new", "2"),
        deploy(secondary, "far", "1"),
    ];
    let (_sidecar, upstream) = sidecar(secondary, "");
    let failed = under_calls(upstream, || {
        assert_ends(
            &mut Process::start(&mut release(secondary, "", &format!("{START} -timeout 2s"))),
            7,
            "is running",
        );
        assert!(
            succeed(&mut release(secondary, "", "status web"))
                .contains("only calls within dc1 decide")
        );
        succeed(&mut release(secondary, "", "promote web"));
        let is_promoted = || {
            secondary
                .get("/v1/config/service-resolver?with-releases")
                .json()[0]["DefaultSubset"]
                == "release-new"
        };
        wait::until_true("the promotion to arrive", LIMIT, is_promoted);
        until_all_reach(upstream, "1");
    });
    assert_eq!(failed, 0);
}
