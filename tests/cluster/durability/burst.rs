//! A single server is killed during a burst of registrations. Afterwards its local state has all
//! that it acknowledged: otherwise it would remove them from the catalog.

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use callboard_tests::http::Connection;
use callboard_tests::node::{Node, server_name};
use callboard_tests::wait;
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_kill_within_a_burst_loses_no_acknowledged_service() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut node = Node::durable(folder.path());
    let acknowledged = Mutex::new(Vec::new());
    for round in 0..3 {
        let http = node.http;
        let until = 150 * (round + 1);
        thread::scope(|scope| {
            for writer in 0..4 {
                let acknowledged = &acknowledged;
                scope.spawn(move || {
                    let mut connection = Connection::open(http.address).expect("the node listens");
                    for id in (0..).map(|number| format!("app-{round}-{writer}-{number}")) {
                        let body =
                            json!({"ID": id, "Name": "app", "Check": {"TTL": "10m"}}).to_string();
                        let Ok(reply) = connection.request(
                            "PUT",
                            "/v1/agent/service/register",
                            body.as_bytes(),
                        ) else {
                            return;
                        };
                        assert_eq!(reply.status, 200, "{}", reply.text());
                        acknowledged.lock().expect("no writer panics").push(id);
                    }
                });
            }
            wait::until_true("the acknowledgements", LIMIT, || {
                acknowledged.lock().expect("no writer panics").len() >= until
            });
            // Its removal shows that the next start has looked for strangers.
            let check = json!({"CheckID": "stranger", "Name": "stranger", "ServiceID": "stranger"});
            let stranger = json!({
                "Node": server_name(),
                "SkipNodeUpdate": true,
                "Service": {"Service": "stranger"},
                "Check": check,
            });
            assert_eq!(http.put_json("/v1/catalog/register", &stranger).status, 200);
            node.process.kill();
        });
        node = node.killed_and_started();
        wait::until_true("the removal of the stranger", LIMIT, || {
            node.http.get("/v1/catalog/service/stranger").ok().json() == json!([])
        });
        let rows = node.http.get("/v1/catalog/service/app").ok().json();
        let is_listed = |id: &&String| {
            rows.as_array()
                .expect("an array")
                .iter()
                .any(|row| row["ServiceID"] == **id)
        };
        let acknowledged = acknowledged.lock().expect("no writer panics");
        let lost: Vec<_> = acknowledged.iter().filter(|id| !is_listed(id)).collect();
        assert!(lost.is_empty(), "round {round}: {lost:?}");
    }
}
