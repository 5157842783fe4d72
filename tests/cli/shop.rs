//! A node with the services and keys of a small shop, and a shell in which an operator works with
//! it.

use std::process::{Command, Stdio};

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::{binaries, wait};
use serde_json::json;
use tempfile::TempDir;

use crate::run::{CommandOutput, LONG, finish};

/// `web` has two instances at the agent, of which one fails. `db` is on two nodes without agents,
/// with the same id. `cart` registers itself.
pub(crate) struct Shop {
    pub(crate) node: Node,
    folder: TempDir,
}

impl Shop {
    pub(crate) fn open() -> Shop {
        let acl = json!({
            "acl": {
                "enabled": true,
                "default_policy": "deny",
                "tokens": {"initial_management": MANAGEMENT},
            },
        });
        let mut node = Node::dev_with(&["-hcl", &acl.to_string()]);
        node.http = node.http.with_token(MANAGEMENT);
        let http = &node.http;
        for (id, port) in [("web-1", 8081), ("web-2", 8082)] {
            let check = json!({"TTL": "1h", "Status": "passing"});
            let web = json!({
                "Name": "web",
                "ID": id,
                "Port": port,
                "Tags": ["v1"],
                "Meta": {"zone": "a"},
                "Check": check,
            });
            http.put_json("/v1/agent/service/register", &web);
        }
        let _ = http
            .put(
                "/v1/agent/check/fail/service:web-2?note=disk%20full%0Aon%20/var",
                "",
            )
            .ok();
        for (name, address) in [("db1", "127.0.0.11"), ("db2", "127.0.0.12")] {
            let db = json!({"Service": "db", "Port": 5432});
            http.put_json(
                "/v1/catalog/register",
                &json!({"Node": name, "Address": address, "Service": db}),
            );
        }
        let cart = json!({"Name": "cart", "Port": 80, "Meta": {"callboard-started": "1"}});
        http.put_json("/v1/agent/service/register?node=n1", &cart);
        for (key, value) in [
            ("app/limit?flags=7", "100"),
            ("app/db/host", "db1"),
            ("test/limit?flags=7", "5"),
        ] {
            let _ = http.put(&format!("/v1/kv/{key}"), value).ok();
        }
        wait::until_true("the changes in the log", LONG, || {
            let log = http.get("/v1/changes").text();
            log.contains("disk full") && log.contains("test/limit")
        });
        Shop {
            node,
            folder: tempfile::tempdir().expect("a temporary directory can be made"),
        }
    }

    /// A shell that runs a script until its first error. Its commands go to the node, with the
    /// management token.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let programs = binaries::control()
            .parent()
            .expect("a program is in a directory")
            .display()
            .to_string();
        let mut command = Command::new("bash");
        command
            .args(["--norc", "-e", "-c", script])
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .env_clear();
        command
            .env("PATH", format!("{programs}:/usr/bin:/bin"))
            .env("TMPDIR", self.folder.path());
        command
            .env("CONSUL_HTTP_ADDR", self.node.http.address.to_string())
            .env("CONSUL_HTTP_TOKEN", MANAGEMENT);
        command
    }

    pub(crate) fn run(&self, script: &str) -> CommandOutput {
        finish(&mut self.shell(script))
    }

    /// Runs a script, which must succeed and print these lines, apart from the width of columns.
    #[track_caller]
    pub(crate) fn check(&self, script: &str, expected: &[&str]) {
        let found = self.run(script);
        assert_eq!(
            found.stdout.lines().map(squeezed).collect::<Vec<_>>(),
            expected,
            "{script}: {}",
            found.stderr
        );
        assert_eq!(found.code, 0, "{script}: {}", found.stderr);
    }
}

/// A line with one space between its words.
pub(crate) fn squeezed(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}
