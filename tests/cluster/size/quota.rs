//! The quota of the registry: a warning before it, a refusal at it, and what keeps working.

use callboard_tests::http::Reply;
use callboard_tests::member::LONG;
use callboard_tests::wait::until_true;
use serde_json::json;

use super::setup::one_of_each;

#[track_caller]
fn assert_refused(reply: &Reply) {
    assert_eq!(reply.status, 507, "{}", reply.text());
    assert!(
        reply.text().contains("limits.registry_max_size"),
        "{}",
        reply.text()
    );
}

#[test]
fn a_full_registry_refuses_growth_and_accepts_deletions_and_health() {
    let directory = tempfile::tempdir().expect("a directory");
    let members = one_of_each(directory.path(), &json!({"registry_max_size": 200_000}));
    let leader = &members[0];
    for member in &members {
        _ = member.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "Check": {"TTL": "1h"}}),
        );
    }
    // Not only keys count.
    let entry = json!({
        "Kind": "proxy-defaults",
        "Name": "global",
        "Config": {"text": "x".repeat(165_000)},
    });
    _ = leader.http.put_json("/v1/config", &entry);
    until_true("the leader warns", LONG, || {
        leader.process.stderr().contains("near its quota")
    });
    _ = leader.http.put("/v1/kv/large", vec![0; 50_000]).ok();
    for member in &members {
        let http = member.http;
        assert_refused(&http.put("/v1/kv/large", vec![0; 50_001]));
        assert_refused(&http.put("/v1/txn", r#"[{"KV": {"Verb": "set", "Key": "new"}}]"#));
        assert_refused(&http.put("/v1/agent/service/register", r#"{"Name": "new"}"#));
        assert_refused(&http.put(
            "/v1/config",
            r#"{"Kind": "service-defaults", "Name": "new"}"#,
        ));
        _ = http.put("/v1/kv/large", vec![1; 50_000]).ok();
        _ = http
            .put("/v1/agent/check/pass/service:web?note=a-longer-output", "")
            .ok();
        _ = http
            .put("/v1/agent/service/maintenance/web?enable=true", "")
            .ok();
        until_true(
            "the leader has the status and the maintenance",
            LONG,
            || {
                let checks = leader
                    .http
                    .get(&format!("/v1/health/node/{}", member.name))
                    .ok()
                    .text();
                checks.contains("a-longer-output") && checks.contains("_service_maintenance")
            },
        );
        _ = http.put("/v1/agent/service/deregister/web", "").ok();
        // Concurrent writes share log entries.
        std::thread::scope(|scope| {
            for _ in 0..16 {
                scope.spawn(|| assert_refused(&http.put("/v1/kv/new", "v")));
                scope.spawn(|| http.delete("/v1/kv/other").ok());
            }
        });
    }
    _ = leader
        .http
        .put("/v1/snapshot", leader.http.get("/v1/snapshot").ok().body)
        .ok();
    assert_refused(&leader.http.put("/v1/kv/new", "v"));
    _ = members[2]
        .http
        .delete("/v1/config/proxy-defaults/global")
        .ok();
    _ = members[1].http.put("/v1/kv/new", "v").ok();
}
