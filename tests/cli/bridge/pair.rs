//! A Consul and a Callboard that deny by default, each with a management token that the other does
//! not know.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use callboard_tests::consul::Consul;
use callboard_tests::http::Http;
use callboard_tests::member::text;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use crate::run::{CommandOutput, arguments, finish};

pub(super) const LIMIT: Duration = Duration::from_secs(120);
pub(super) const THEIRS: &str = "5e1f2a70-58a4-4c0e-9d53-0d6c3b7f9a11";

pub(super) fn access_control(secret: &str) -> String {
    format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ master = "{secret}" agent = "{secret}" }} }}"#
    )
}

pub(super) struct Pair {
    pub(super) consul: Consul,
    pub(super) node: Node,
    pub(super) old: Http,
    pub(super) new: Http,
    /// The value of `-from`.
    pub(super) from: SocketAddr,
}

impl Pair {
    pub(super) fn start() -> Pair {
        Pair::with(&[], &[])
    }

    pub(super) fn with(of_consul: &[&str], of_callboard: &[&str]) -> Pair {
        let consul =
            Consul::dev_with(&[&["-node=old", &access_control(THEIRS)], of_consul].concat());
        let node = Node::dev_with(&[&[&*access_control(MANAGEMENT)], of_callboard].concat());
        Pair::of(consul, node)
    }

    /// Both must have the flag [`access_control`].
    pub(super) fn of(consul: Consul, node: Node) -> Pair {
        let old = consul.http.with_token(THEIRS);
        wait::until_true("access control", LIMIT, || {
            old.get("/v1/acl/token/self").status == 200
        });
        Pair {
            new: node.http.with_token(MANAGEMENT),
            from: old.address,
            old,
            consul,
            node,
        }
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binaries::control());
        command.args(arguments(line));
        command
            .env("CALLBOARD_HTTP_ADDR", self.node.http.address.to_string())
            .env("CALLBOARD_HTTP_TOKEN", MANAGEMENT);
        command
    }

    /// `import` or `bridge`.
    pub(super) fn copying(&self, verb: &str) -> Command {
        self.command(&format!(
            "{verb} consul -from {} -from-token {THEIRS}",
            self.from
        ))
    }

    pub(super) fn import(&self) -> CommandOutput {
        finish(&mut self.copying("import"))
    }

    pub(super) fn bridge(&self) -> Process {
        let bridge = Process::start(&mut self.copying("bridge"));
        says(&bridge, "bridge is active");
        bridge
    }

    /// Runs a subcommand of `bridge`, and returns all of its output.
    #[track_caller]
    pub(super) fn ask(&self, line: &str, code: i32) -> String {
        let done = finish(&mut self.command(&format!("bridge {line}")));
        assert_eq!(done.code, code, "{done:?}");
        done.stdout + &done.stderr
    }

    /// Whether Consul and Callboard accept a token.
    pub(super) fn accept(&self, token: &Token) -> [bool; 2] {
        [self.old, self.new].map(|side| {
            side.with_token(token.secret)
                .get("/v1/acl/token/self")
                .status
                == 200
        })
    }
}

pub(super) struct Token {
    pub(super) path: String,
    pub(super) secret: &'static str,
}

pub(super) fn token(side: Http, rights: &Value) -> Token {
    let token = side.put_json("/v1/acl/token", rights).json();
    Token {
        path: format!("/v1/acl/token/{}", text(&token["AccessorID"])),
        secret: text(&token["SecretID"]).leak(),
    }
}

pub(super) fn says(bridge: &Process, text: &str) {
    wait::until_true(text, LIMIT, || bridge.stderr().contains(text));
}

pub(super) fn stop(mut bridge: Process) {
    bridge.terminate();
    assert!(bridge.wait(LIMIT).success());
}

#[track_caller]
pub(super) fn set(side: Http, key: &str, value: &str) -> bool {
    side.put(&format!("/v1/kv/{key}"), value).ok().json() == true
}

pub(super) fn get(side: Http, key: &str) -> String {
    side.get(&format!("/v1/kv/{key}?raw")).text()
}

pub(super) fn session(side: Http) -> String {
    text(&side.put_json("/v1/session/create", &json!({})).json()["ID"])
}

/// Registers the service `name` on a node of that name without an agent.
pub(super) fn external(side: Http, name: &str, port: u16) {
    side.put_json(
        "/v1/catalog/register",
        &json!({"Node": name, "Address": "127.0.0.9", "Service": {"Service": name, "Port": port}}),
    );
}

/// The port of the first passing instance.
pub(super) fn port(side: Http, service: &str) -> Option<u64> {
    side.get(&format!("/v1/health/service/{service}?passing"))
        .ok()
        .json()[0]["Service"]["Port"]
        .as_u64()
}
