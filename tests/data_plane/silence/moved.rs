//! The site moves its only Redis while the former host is away.

use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{is_passing, until_critical};
use crate::upstreams::redis::{Redis, ask};
use crate::upstreams::stage::{LIMIT, Lines, Sidecar};

const WRITE: &str = "RPUSH writes x";

/// Applies the revision after `cas`, which has Redis on one host.
fn apply(operator: &Http, cas: u64, host: &str, keys: &str) {
    let text = format!(
        "[hosts]\nn1 = '10.0.0.1'\nn2 = '10.0.0.2'\n\
         [services.redis]\nhosts = ['{host}']\ncommand = 'redis-server'\nport = 6379\n{keys}"
    );
    operator.put_json(
        &format!("/v1/site/file/dc1?cas={cas}"),
        &json!({"Text": text}),
    );
}

/// Does what `site sync` does on a host. Only `n1` has a control node.
fn sync(node: &Node, revision: u64, host: &str, redis: &Redis) -> Sidecar {
    let operator = node.http.with_token(MANAGEMENT);
    let report = |unit: Value| {
        let body = json!({"Revision": revision, "Units": {"redis": unit}});
        let path = format!("/v1/site/host/dc1?host={host}");
        operator.put(&path, body.to_string()).ok().json()
    };
    let token = report(json!({}))["redis"].as_str().unwrap().to_owned();

    let port = redis.address.port();
    let mut settings =
        format!("[service]\nname = 'redis'\nid = '{host}'\nport = {port}\nttl = '3s'");
    let mut secret = token.as_str();
    if host != "n1" {
        // The token of a service may not create a node.
        settings = format!("{settings}\nnode = '{host}'\nnode_address = '127.0.0.1'");
        secret = MANAGEMENT;
    }
    let sidecar = Sidecar::with(node, &settings, |it| it.env("CALLBOARD_HTTP_TOKEN", secret));
    wait::until_true(host, LIMIT, || {
        is_passing(&operator, "redis", host) == Some(true)
    });
    report(json!({"Token": token, "Stage": "started"}));
    sidecar
}

fn start_caller(node: &Node) -> Sidecar {
    let settings = "upstreams = ['redis=0,protocol=tcp']";
    Sidecar::with(node, settings, |it| {
        it.env("CALLBOARD_HTTP_TOKEN", MANAGEMENT)
    })
    .ready()
}

fn the_former_instance_gets_no_write(keys: &str) {
    let data = tempfile::tempdir().unwrap();
    let node = Node::guarded(data.path(), json!({"default_policy": "allow"}));
    let operator = node.http.with_token(MANAGEMENT);
    let [old, new] = [(); 2].map(|()| Redis::start().unwrap());
    apply(&operator, 0, "n1", keys);
    let old_sidecar = sync(&node, 1, "n1", &old);
    let caller = start_caller(&node);
    let mut pooled = Lines::open(caller.port("redis")).unwrap();
    assert_eq!(pooled.ask(WRITE).unwrap(), ":1");

    old_sidecar.process.signal(Signal::STOP);
    until_critical(&operator, "redis", "n1");
    apply(&operator, 1, "n2", keys);
    let _new_sidecar = sync(&node, 2, "n2", &new);
    assert!(pooled.ends());

    old_sidecar.process.signal(Signal::CONT);
    wait::until_true("the return of the former instance", LIMIT, || {
        is_passing(&operator, "redis", "n1") == Some(true)
            || old_sidecar.process.stderr().contains("ACL not found")
    });
    for caller in [caller, start_caller(&node)] {
        for _ in 0..14 {
            ask(caller.port("redis"), WRITE).unwrap();
        }
    }
    let lengths = [&old, &new].map(|redis| ask(redis.address, "LLEN writes").unwrap());
    assert_eq!(lengths, [":1", ":28"]);
    assert_eq!(is_passing(&operator, "redis", "n1"), None);
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn a_service_with_data_gets_no_write_at_its_former_host() {
    the_former_instance_gets_no_write("inbound.protocol = 'tcp'");
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn neither_does_one_that_has_not_declared_its_protocol() {
    the_former_instance_gets_no_write("");
}
