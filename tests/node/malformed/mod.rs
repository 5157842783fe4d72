//! More than a thousand invalid requests, made from valid ones by mutation.
//!
//! Each must be refused: over HTTP with a 4xx status and a text that names the error, over DNS with
//! FORMERR, REFUSED or NOTIMP. The process must not crash, and its memory must not grow. `requests`
//! and `config_entries` make the HTTP requests, `packets` the DNS queries, and `incomplete`
//! requests that end too early. `readers` and `limits` check the readers of files and bodies.

mod config_entries;
mod incomplete;
mod limits;
mod packets;
mod readers;
mod requests;

use callboard_tests::node::Node;
use callboard_tests::usage::resident;
use serde_json::json;

/// Limit for the growth of memory over repeated requests. The allocator keeps some; a leak would
/// exceed it.
const MAX_GROWTH: u64 = 16 << 20;

#[test]
#[ignore = "slow: cargo verify"]
fn invalid_requests_are_refused_and_leave_no_trace() {
    let mut node = Node::dev();
    let good = json!({
        "ID": "web-1",
        "Name": "web",
        "Port": 80,
        "Check": {"TTL": "10m", "Status": "passing"},
    });
    node.http.put_json("/v1/agent/service/register", &good);
    let before = node.http.get("/v1/health/state/any?consistent").index();
    let requests = requests::all();
    let count = requests.len() + packets::COUNT + incomplete::COUNT;
    assert!(count >= 1000, "only {count} invalid requests");

    // The first round is checked. It also fills caches and pools, so memory is measured after it.
    let mut wrong = Vec::new();
    for request in &requests {
        wrong.extend(request.check(&node.http));
    }
    wrong.extend(packets::check(node.dns()));
    wrong.extend(incomplete::check(&node.http));
    assert!(
        node.process.is_alive(),
        "the process has ended: {}",
        node.process.stderr()
    );
    assert!(
        wrong.is_empty(),
        "{} of {count}:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    assert_eq!(
        node.http.get("/v1/health/state/any?consistent").index(),
        before,
        "an invalid request was applied"
    );

    let warm = resident(node.process.pid()).expect("the process runs").all;
    for _ in 0..3 {
        for request in &requests {
            let _ = request.check(&node.http);
        }
        let _ = packets::check(node.dns());
        let _ = incomplete::check(&node.http);
    }
    assert!(
        node.process.is_alive(),
        "the process has ended: {}",
        node.process.stderr()
    );
    let after = resident(node.process.pid()).expect("the process runs").all;
    println!(
        "figure: {count} invalid requests, four times: {} KiB resident after the first, {} KiB \
         after the last",
        warm / 1024,
        after / 1024
    );
    assert!(
        after < warm + MAX_GROWTH,
        "memory grew from {warm} to {after} bytes"
    );
    let found = node.http.get("/v1/health/service/web?passing").ok().json();
    assert_eq!(
        found.as_array().map(Vec::len),
        Some(1),
        "the node still answers"
    );
}
