//! A small cluster with a node of each role.

use std::path::Path;

use callboard_tests::member::{Member, wait_for_leader};
use callboard_tests::node::MANAGEMENT;
use serde_json::{Value, json};

/// Starts a leader, a follower and a client agent, with access control. Only the servers have the
/// limits.
pub(super) fn one_of_each(directory: &Path, limits: &Value) -> [Member; 3] {
    let tokens = json!({"initial_management": MANAGEMENT, "default": MANAGEMENT});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let start = |name, flags: &[&str], limits: &Value| {
        // A busy machine must not cause elections.
        let settings = json!({
            "acl": acl,
            "limits": limits,
            "retry_interval": "1s",
            "performance": {"raft_multiplier": 10},
        });
        Member::configured(name, directory, flags, &settings.to_string())
    };
    let leader = start("leader", &["-server", "-bootstrap"], limits);
    wait_for_leader(&leader);
    let own = leader
        .http
        .with_token(MANAGEMENT)
        .get("/v1/agent/self")
        .ok()
        .json();
    let gossip = format!("127.0.0.1:{}", own["Member"]["Port"]);
    let follower = start("follower", &["-server", "-retry-join", &gossip], limits);
    let agent = start("agent", &["-retry-join", &gossip], &json!({}));
    [leader, follower, agent].map(|mut member| {
        member.http = member.http.with_token(MANAGEMENT);
        wait_for_leader(&member);
        member
    })
}
