//! `top`: the calls that processes report.

use bytes::Bytes;
use callboard::Client;
use callboard::balance::Policy;
use callboard_tests::node::Node;
use callboard_tests::wait;
use http_body_util::Full;
use serde_json::{Value, json};

use crate::run::{LONG, run};

#[test]
fn services_callers_and_ejections_are_listed() {
    let node = Node::dev();
    assert!(
        run(&node, "top")
            .stdout
            .starts_with("No calls were reported")
    );
    let summary = json!({
        "Caller": "web",
        "Process": "p",
        "PeriodMs": 5000,
        "Services": [
            {
                "Service": "cart",
                "Calls": 1000,
                "Durations": [0, 0, 0, 1000, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            },
            {
                "Service": "db",
                "Calls": 50,
                "Errors": 3,
                "Unanswered": 2,
                "Endpoints": [
                    {
                        "ID": "db-1",
                        "Node": "a",
                        "Calls": 5,
                        "Errors": 3,
                        "Unanswered": 2,
                        "Ejected": "connect",
                    },
                ],
            },
        ],
    });
    let rows = |line: &str| -> Vec<String> {
        let _ = node.http.put_json("/v1/traffic", &summary).ok();
        run(&node, line)
            .stdout
            .lines()
            .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect()
    };
    let cart = "cart 100% 200 0% 3.8ms 5.0ms 0";
    let db = "db 90.0% 10.0 4.0% - - 1";
    let problem = "db: 1 instance is ejected; db-1 on a: 5 of 5 calls failed, \
                   2 unanswered, ejected by web (no connection)";
    let heading = "SERVICE SUCCESS CALLS/S UNANSWERED P50 P99 EJECTED";
    assert_eq!(
        rows("top"),
        [
            "99.5% success, 210 calls/s, 1.0 errors/s",
            problem,
            "",
            heading,
            cart,
            db
        ]
    );
    for order in ["errors", "success"] {
        assert_eq!(rows(&format!("top -sort {order}"))[4..], [db, cart]);
    }
    let of_db = rows("top db");
    assert_eq!(
        [&of_db[4], &of_db[7]],
        [
            &format!("web {db}"),
            "db-1 a 0% 1.0 40.0% - web (no connection)"
        ]
    );
    assert_eq!(rows("top -caller other").len(), 1);
}

#[test]
fn the_sdk_reports_its_latency_and_calls_that_found_no_endpoint() {
    let node = Node::dev();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let itself = json!({"Name": "api", "Address": "127.0.0.1", "Port": node.http.address.port()});
    let _ = node
        .http
        .put_json("/v1/agent/service/register", &itself)
        .ok();
    let _inside = runtime.enter();
    let builder = Client::builder()
        .server(node.http.address.to_string())
        .discover_timeout(LONG);
    let client = builder.caller("job").build().unwrap();
    let [api, none] =
        ["api", "none"].map(|name| client.http::<Full<Bytes>>(name, Policy::default()).unwrap());
    let edges = wait::until("a summary of both services", LONG, || {
        runtime.block_on(api.get("/v1/status/leader")).unwrap();
        assert!(runtime.block_on(none.get("/")).is_err());
        let mut report: Value =
            serde_json::from_str(&run(&node, "top -caller job -o json").stdout).unwrap();
        report["Edges"][1]
            .is_object()
            .then(|| report["Edges"].take())
    });
    assert!(
        edges[0]["P99Ms"].is_number() && edges[0]["ErrorShare"] == 0.0,
        "{edges}"
    );
    assert!(
        edges[1]["P99Ms"].is_null() && edges[1]["ErrorShare"] == 1.0,
        "{edges}"
    );
}
