//! `site` against a node, without systemd. `tests/install` has real hosts.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod hosts;
mod mistakes;
mod team;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::run::{CommandOutput, command, finish};

const HOSTS: &str = "[hosts]\nh1 = '10.0.0.1'\nh2 = '10.0.0.2'\n";

/// A service on `h1` that calls these others.
fn service(name: &str, upstreams: &[&str]) -> String {
    format!(
        "[services.{name}]\nhosts = ['h1']\ncommand = 'app'\nport = 'auto'\nupstreams = {upstreams:?}\n"
    )
}

/// A node with access control, and directories with copies of the file.
struct Cluster {
    node: Node,
    folder: TempDir,
}

impl Cluster {
    fn start() -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
        Cluster { node, folder }
    }

    /// The directory of a copy.
    fn copy(&self, name: &str) -> PathBuf {
        let path = self.folder.path().join(name);
        fs::create_dir_all(&path).unwrap();
        path
    }

    fn save(&self, copy: &str, text: &str) {
        fs::write(self.copy(copy).join("site.toml"), text).unwrap();
    }

    fn add(&self, copy: &str, lines: &str) {
        let text = fs::read_to_string(self.copy(copy).join("site.toml")).unwrap();
        self.save(copy, &(text + lines));
    }

    fn command(&self, copy: &str, line: &str) -> Command {
        let mut command = command(&self.node, line);
        command.env("CALLBOARD_HTTP_TOKEN", MANAGEMENT);
        command.current_dir(self.copy(copy));
        command
    }

    fn run(&self, copy: &str, line: &str) -> CommandOutput {
        finish(&mut self.command(copy, line))
    }

    #[track_caller]
    fn check(&self, copy: &str, line: &str, code: i32, part: &str) {
        let output = self.run(copy, line);
        let has_part = output.stdout.contains(part) || output.stderr.contains(part);
        assert!(output.code == code && has_part, "{line}: {output:?}");
    }

    /// Returns the status and the body of a request with a token.
    fn ask(&self, token: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let body = body
            .as_object()
            .map(|_| body.to_string())
            .unwrap_or_default();
        let http = &self.node.http;
        let reply = http.request_as(Some(token), method, path, body.as_bytes());
        let reply = reply.unwrap();
        let text = reply.text();
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        (reply.status, body)
    }

    /// Creates a token with these links, and returns its secret.
    fn token(&self, links: &Value) -> String {
        let (_, token) = self.ask(MANAGEMENT, "PUT", "/v1/acl/token", links);
        token["SecretID"].as_str().unwrap().to_owned()
    }

    /// The same for a policy with these rules.
    fn token_with(&self, name: &str, rules: &str) -> String {
        let policy = json!({"Name": name, "Rules": rules});
        self.ask(MANAGEMENT, "PUT", "/v1/acl/policy", &policy);
        self.token(&json!({"Policies": [{"Name": name}]}))
    }
}
