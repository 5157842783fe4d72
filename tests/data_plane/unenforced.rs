//! Rules for services that cannot enforce them: callers obey them, and the tools say what still
//! gets through.

use std::io::Read as _;
use std::net::TcpListener;
use std::process::{Command, Output};

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::{binaries, problems, wait};
use serde_json::json;

use crate::sidecar::{LIMIT, Sidecar};

fn register(node: &Node, port: u16, is_in_mesh: bool) {
    let service = json!({"Name": "db", "Port": port, "Connect": {"Native": is_in_mesh}});
    node.http.put_json("/v1/agent/service/register", &service);
}

fn run(node: &Node, line: &str) -> Output {
    let mut command = Command::new(binaries::control());
    command.env("CALLBOARD_HTTP_ADDR", node.http.address.to_string());
    command.args(line.split(' ')).output().expect("it starts")
}

fn until_status(upstream: Http, path: &str, status: u16) {
    wait::until_true(&format!("{status} for {path}"), LIMIT, || {
        upstream.get(path).status == status
    });
}

#[test]
fn callers_obey_an_intention_outside_the_mesh_also_without_the_registry() {
    let mut node = Node::dev();
    let database = Backend::start("db");
    register(&node, database.address.port(), false);
    let cache = tempfile::tempdir().unwrap();
    let caller = |name: &str| {
        let cache = cache.path().to_str().unwrap();
        let arguments = ["--service", name, "--upstream", "db", "--cache-dir", cache];
        Sidecar::start(&node, &arguments)
    };
    let [web, shop] = ["web", "shop"].map(caller);
    until_status(web.upstream("db"), "/", 200);

    let created = run(&node, "intention create -deny web db");
    let warning = String::from_utf8_lossy(&created.stderr);
    assert!(
        warning.contains("1 instance of db is outside the mesh"),
        "{warning}"
    );
    until_status(web.upstream("db"), "/", 403);
    assert_eq!(shop.upstream("db").get("/").status, 200);

    let checked = run(&node, "intention check web db");
    assert_eq!(checked.status.code(), Some(2));
    assert!(checked.stdout.starts_with(b"Denied only for callers with"));
    let problem = problems::until_listed(node.http, "unenforced", "outside the mesh");
    assert_eq!(problem["Severity"], "critical");

    // The cache is written in the background.
    wait::until_true("the intention in the cache", LIMIT, || {
        let files = std::fs::read_dir(cache.path()).unwrap().flatten();
        let mut contents = files.filter_map(|file| std::fs::read(file.path()).ok());
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains("\"deny\""))
    });

    // A new caller is denied from its first call on, which then reaches no instance.
    let served = database.requests();
    assert_eq!(caller("web").upstream("db").get("/").status, 403);
    let control = node.http.address.to_string();
    node.process.kill();
    let cached = Sidecar::start(
        &node,
        &[
            "--control",
            &control,
            "--service",
            "web",
            "--upstream",
            "db",
            "--cache-dir",
            cache.path().to_str().unwrap(),
        ],
    );
    assert_eq!(cached.upstream("db").get("/").status, 403);

    // The same holds if the registry no longer knows the token.
    let data = tempfile::tempdir().unwrap();
    let guarded = Node::guarded(data.path(), json!({"default_policy": "deny"}));
    let token = data.path().join("deleted-token");
    std::fs::write(&token, "6c1d5c3e-0000-4000-8000-000000000000").unwrap();
    let mut arguments = vec!["--service", "web", "--upstream", "db"];
    arguments.extend(["--cache-dir", cache.path().to_str().unwrap()]);
    arguments.extend(["--token-file", token.to_str().unwrap()]);
    let refused = Sidecar::start(&guarded, &arguments);
    assert_eq!(refused.upstream("db").get("/").status, 403);
    assert_eq!(database.requests(), served);
}

#[test]
fn callers_obey_permissions_and_rate_limits_until_they_are_deleted() {
    let node = Node::dev();
    let database = Backend::start("db");
    register(&node, database.address.port(), false);
    let web = Sidecar::start(&node, &["--service", "web", "--upstream", "db"]);
    let upstream = web.upstream("db");

    let limit = json!({"PathExact": "/search", "RequestsPerSecond": 1});
    let permission = json!({"Action": "deny", "HTTP": {"PathPrefix": "/admin"}});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http",
            "RateLimits": {"InstanceLevel": {"Routes": [limit]}}}),
        json!({"Kind": "service-intentions", "Name": "db",
            "Sources": [{"Name": "web", "Permissions": [permission]}]}),
    ] {
        node.http.put_json("/v1/config", &entry);
    }
    until_status(upstream, "/ADMIN/users", 403);
    until_status(upstream, "/search/", 429);
    assert_eq!(upstream.get("/other").status, 200);

    for kind in ["service-intentions", "service-defaults"] {
        assert!(problems::listed(node.http, "unenforced").is_some());
        let _ = node.http.delete(&format!("/v1/config/{kind}/db")).ok();
    }
    assert_eq!(problems::listed(node.http, "unenforced"), None);
    until_status(upstream, "/admin", 200);
    wait::until_true("no limit", LIMIT, || {
        (0..5).all(|_| upstream.get("/search").status == 200)
    });
}

#[test]
fn the_default_policy_is_not_called_a_denial_outside_the_mesh() {
    let node = Node::dev_with(&["-hcl", r#"default_intention_policy = "deny""#]);
    assert_eq!(run(&node, "intention check web db").stdout, b"Denied\n");

    register(&node, 1, false);
    let checked = run(&node, "intention check web db");
    assert_eq!(checked.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&checked.stderr).contains("the call gets through"));
}

#[test]
fn a_strict_instance_gets_no_byte_in_plaintext() {
    let node = Node::dev();
    let instance = TcpListener::bind("127.0.0.1:0").unwrap();
    instance.set_nonblocking(true).unwrap();
    register(&node, instance.local_addr().unwrap().port(), true);

    for upstream in ["db", "db,protocol=tcp", "db,protocol=http2"] {
        let nameless = Sidecar::start(&node, &["--upstream", upstream]);
        let reply = nameless
            .upstream("db")
            .request_as(Some("secret"), "GET", "/", b"");
        assert!(!reply.is_ok_and(|reply| reply.status != 403), "{upstream}");
    }

    let mut received = String::new();
    while let Ok((mut stream, _)) = instance.accept() {
        stream.read_to_string(&mut received).unwrap();
    }
    assert_eq!(received, "");
}
