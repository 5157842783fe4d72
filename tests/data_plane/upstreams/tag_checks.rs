//! Tags that the checks of a sidecar decide, and the callers that follow them.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};

use callboard_tests::backend::Backend;
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::stage::{LIMIT, Sidecar, by_tcp, instance};

/// Starts the sidecar of a member, which is the primary while `manager` responds with 200.
fn member(node: &Node, id: &str, port: u16, manager: SocketAddr) -> Sidecar {
    let settings = format!(
        "[service]
        name = 'db'
        id = '{id}'
        port = {port}
        address = '127.0.0.1'
        tags = ['fixed']
        check_interval = '50ms'
        tag_checks.primary = 'http://{manager}/primary'"
    );
    Sidecar::start(node, &settings).ready()
}

/// Returns the passing instances.
fn passing(node: &Node) -> Value {
    node.http.get("/v1/health/service/db?passing").ok().json()
}

#[track_caller]
fn until_tags(node: &Node, tags: &[&str]) {
    wait::until_true(&format!("the tags {tags:?}"), LIMIT, || {
        passing(node)[0]["Service"]["Tags"] == json!(tags)
    });
}

#[test]
fn callers_follow_the_tag_that_a_check_decides() {
    let node = Node::dev();
    let managers = [Backend::start(""), Backend::start("")];
    managers[1].set_status(503);
    let _members = [("one", &managers[0]), ("two", &managers[1])].map(|(id, manager)| {
        let port = instance(&node, "listeners", id, &[]);
        member(&node, id, port, manager.address)
    });
    let caller = Sidecar::start(&node, "upstreams = ['db=0,tag=primary']").ready();
    assert_eq!(by_tcp(caller.port("primary.db")), "one");

    managers[0].set_status(503);
    managers[1].set_status(200);
    wait::until_true("the new primary", LIMIT, || {
        by_tcp(caller.port("primary.db")) == "two"
    });
    assert_eq!(passing(&node).as_array().unwrap().len(), 2);
}

#[test]
fn a_tag_that_is_not_confirmed_is_taken_away() {
    let node = Node::dev();
    let manager = Backend::start("");
    let address = manager.address;
    let _member = member(
        &node,
        "one",
        instance(&node, "listeners", "one", &[]),
        address,
    );

    // A check counts 429 as a warning, with which an instance still gets calls.
    for status in [429, 503] {
        until_tags(&node, &["fixed", "primary"]);
        manager.set_status(status);
        until_tags(&node, &["fixed"]);
        manager.set_status(200);
    }

    until_tags(&node, &["fixed", "primary"]);
    drop(manager);
    until_tags(&node, &["fixed"]);
}

#[test]
fn neither_silence_nor_a_redirect_to_the_primary_confirms_a_tag() {
    let node = Node::dev();
    let port = instance(&node, "listeners", "one", &[]);
    let primary = Backend::start("");
    let redirect = format!("307 Moved\r\nlocation: http://{}/", primary.address);
    let manager = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = manager.local_addr().unwrap();

    let (script, heads) = std::sync::mpsc::channel::<Option<String>>();
    std::thread::spawn(move || {
        let mut head = Some("200 OK".to_owned());
        let mut unanswered = Vec::new();
        for mut stream in manager.incoming().flatten() {
            head = heads.try_recv().unwrap_or(head);
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.find(String::is_empty);
            match &head {
                // The check may have timed out.
                Some(head) => _ = write!(stream, "HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n"),
                None => unanswered.push(stream),
            }
        }
    });
    let _member = member(&node, "one", port, address);

    for head in [None, Some(redirect)] {
        until_tags(&node, &["fixed", "primary"]);
        script.send(head).unwrap();
        until_tags(&node, &["fixed"]);
        script.send(Some("200 OK".to_owned())).unwrap();
    }
    assert_eq!(primary.requests(), 0);
}

#[test]
fn a_restarted_sidecar_registers_only_the_tags_that_hold_then() {
    let node = Node::dev();
    let port = instance(&node, "listeners", "one", &[]);
    let manager = Backend::start("");
    let registered_tags = || {
        let instances = node.http.get("/v1/catalog/service/db").ok().json();
        assert_eq!(instances.as_array().unwrap().len(), 1, "{instances}");
        instances[0]["ServiceTags"].clone()
    };

    for (status, tags) in [(200, json!(["fixed", "primary"])), (503, json!(["fixed"]))] {
        manager.set_status(status);
        let mut sidecar = member(&node, "one", port, manager.address);
        assert_eq!(registered_tags(), tags);
        sidecar.process.kill();
    }
}
