//! The SDK's cache files: a released sidecar writes them, and the present one starts from them
//! while the registry is away.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(30);

pub(super) fn cached_instances_are_called(commit: &'static str) {
    let node = Node::dev();
    let _web = instance(&node, "web", "web-1");
    assert_eq!(called_after_the_upgrade(commit, node, &["web-1"]), "web-1");
}

pub(super) fn cached_rules_are_followed(commit: &'static str) {
    let node = Node::dev();
    let _instances = [
        instance(&node, "web", "web-1"),
        instance(&node, "shop", "shop-1"),
    ];
    let redirect =
        json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "shop"}});
    node.http.put_json("/v1/config", &redirect);
    assert_eq!(
        called_after_the_upgrade(commit, node, &["web-1", "shop-1", "Redirect"]),
        "shop-1"
    );
}

/// Starts and registers an instance that responds with its ID.
fn instance(node: &Node, service: &str, id: &str) -> Backend {
    let backend = Backend::start(id);
    let registration =
        json!({"ID": id, "Name": service, "Address": "127.0.0.1", "Port": backend.address.port()});
    node.http
        .put_json("/v1/agent/service/register", &registration);
    backend
}

/// Runs the released sidecar until it has cached these texts, and stops the node. Returns the
/// response to a call of `web` through the present sidecar.
fn called_after_the_upgrade(commit: &'static str, mut node: Node, texts: &[&str]) -> String {
    let cache = tempfile::tempdir().expect("creating a directory succeeds");
    let control = format!("http://{}", node.http.address);
    let start = |program: &Path| {
        let flags = [
            "--control",
            &control,
            "--upstream",
            "web=127.0.0.1:0",
            "--admin",
            "127.0.0.1:0",
            "--cache-dir",
        ];
        Process::start(Command::new(program).args(flags).arg(cache.path()))
    };
    let mut released = start(&binaries::release(commit).file("bin/callboard-sidecar"));
    for text in texts {
        wait::until_true(&format!("{text} in a cache file"), LIMIT, || {
            is_cached(cache.path(), text)
        });
    }
    released.kill();
    node.process.kill();

    let present = start(&binaries::sidecar());
    let addresses: Value =
        serde_json::from_str(&present.line(LIMIT)).expect("the first line is JSON");
    let at = |address: &Value| {
        Http::new(serde_json::from_value(address.clone()).expect("the line has the address"))
    };
    wait::until_true("the sidecar to be ready", LIMIT, || {
        at(&addresses["admin"]).get("/ready").status == 200
    });
    at(&addresses["upstreams"]["web"]).get("/").ok().text()
}

fn is_cached(cache: &Path, text: &str) -> bool {
    let entries = fs::read_dir(cache).expect("the directory is readable");
    entries
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "last")
        })
        .any(|path| {
            String::from_utf8_lossy(&fs::read(path).expect("a cache file is readable"))
                .contains(text)
        })
}
