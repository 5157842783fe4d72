//! The only instance of a service keeps its calls while its check times out, and loses them when the
//! check says no.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::SeqCst};

use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::json;

use crate::sidecar::{LIMIT, Sidecar};

/// In place of a status.
const NO_RESPONSE: u16 = 0;

/// Returns the port of an application, and the status of its path `/health`.
fn application() -> (u16, Arc<AtomicU16>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binding succeeds");
    let port = listener.local_addr().expect("it has an address").port();
    let health = Arc::new(AtomicU16::new(200));

    let shared = Arc::clone(&health);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let health = shared.load(SeqCst);
            std::thread::spawn(move || respond(&stream, health));
        }
    });
    (port, health)
}

fn respond(mut stream: &TcpStream, health: u16) -> std::io::Result<()> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: String = lines.take_while(|line| !line.is_empty()).collect();
    let status = if head.starts_with("GET /health") {
        health
    } else {
        200
    };

    if status == NO_RESPONSE {
        return std::io::copy(&mut stream, &mut std::io::sink()).map(drop);
    }
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
    )
}

fn until_listed(node: &Node, state: &str) {
    wait::until_true(&format!("a {state} check"), LIMIT, || {
        node.http.get("/v1/health/checks/web").json()[0]["Status"] == state
    });
}

fn assert_called_only_while_busy(node: &Node, health: &AtomicU16) {
    until_listed(node, "passing");
    health.store(NO_RESPONSE, SeqCst);
    until_listed(node, "critical");

    // This caller has never seen the instance pass.
    let caller = Sidecar::start(node, &["--upstream", "web=127.0.0.1:0"]);
    let web = caller.upstream("web");
    let until_status = |status| {
        wait::until_true(&format!("status {status}"), LIMIT, || {
            web.get("/").status == status
        });
    };
    until_status(200);

    health.store(500, SeqCst);
    until_status(503);
    health.store(NO_RESPONSE, SeqCst);
    until_status(200);

    let _ = node
        .http
        .put("/v1/agent/service/maintenance/web?enable=true", "")
        .ok();
    until_status(503);
}

#[test]
fn with_a_check_of_the_agent() {
    let node = Node::dev();
    let (port, health) = application();
    let url = format!("http://127.0.0.1:{port}/health");
    let check = json!({"HTTP": url, "Interval": "1s", "Timeout": "1s"});
    let web = json!({"Name": "web", "Address": "127.0.0.1", "Port": port, "Check": check});
    let _ = node.http.put_json("/v1/agent/service/register", &web);

    assert_called_only_while_busy(&node, &health);
}

#[test]
fn with_a_check_of_its_sidecar() {
    let node = Node::dev();
    let (port, health) = application();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("sidecar.json");
    let service = json!({
        "name": "web", "id": "web", "address": "127.0.0.1", "port": port,
        "check_http": "/health", "check_interval": "100ms", "check_timeout": "1s",
    });
    let settings = json!({"service": service, "inbound": {"listen": "127.0.0.1:0"}});
    std::fs::write(&file, settings.to_string()).unwrap();
    let _sidecar = Sidecar::start(&node, &["--config", &file.to_string_lossy()]);

    assert_called_only_while_busy(&node, &health);
}

#[test]
fn callers_follow_the_cause_of_a_check_and_not_its_words() {
    let node = Node::dev();
    let (port, _health) = application();
    let check = json!({"CheckID": "beat", "TTL": "10m", "Status": "passing"});
    let web = json!({"Name": "web", "Address": "127.0.0.1", "Port": port, "Check": check});
    let _ = node.http.put_json("/v1/agent/service/register", &web).ok();
    let caller = Sidecar::start(&node, &["--upstream", "web=127.0.0.1:0"]);
    let web = caller.upstream("web");

    for (cause, output, status) in [
        ("timed-out", "all workers are taken", 200),
        ("other", "HTTP GET http://db/: timed out after 2s", 503),
    ] {
        let path = format!("/v1/agent/check/update/beat?phase=running&cause={cause}");
        let beat = json!({"Status": "critical", "Output": output});
        let _ = node.http.put_json(&path, &beat).ok();
        wait::until_true(&format!("status {status}"), LIMIT, || {
            web.get("/").status == status
        });
    }
}
