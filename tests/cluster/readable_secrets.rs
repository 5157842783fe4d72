//! The secrets of tokens stay readable in a cluster whose servers can all store them.

use std::path::Path;
use std::process::Command;

use callboard_tests::http::Reply;
use callboard_tests::member::{LONG, Member, wait_for_leader};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

/// Starts a cluster with access control, one server per program.
pub(crate) fn cluster(programs: [&Path; 3], dir: &Path) -> Vec<Member> {
    let acl = json!({
        "enabled": true,
        "default_policy": "allow",
        "tokens": {"initial_management": MANAGEMENT},
    });
    let settings = json!({"acl": acl}).to_string();
    std::fs::create_dir_all(dir).expect("creating a directory succeeds");
    let servers: Vec<Member> = ["s1", "s2", "s3"]
        .into_iter()
        .zip(programs)
        .map(|(name, program)| {
            let flags = ["-server", "-bootstrap-expect", "3"];
            Member::at(
                "127.0.0.1",
                Command::new(program),
                name,
                dir,
                &flags,
                &settings,
            )
        })
        .collect();
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    for server in &servers {
        let own = || ask(server, "GET", "/v1/acl/token/self", b"").status == 200;
        wait::until_true("the management token to exist", LONG, own);
    }
    servers
}

pub(crate) fn ask(server: &Member, method: &str, path: &str, body: &[u8]) -> Reply {
    server
        .http
        .request_as(Some(MANAGEMENT), method, path, body)
        .expect("the server answers")
}

/// Creates a token at a server. Returns its accessor, its secret, and the secret as others see it
/// there.
pub(crate) fn new_token(server: &Member) -> (String, Value, Value) {
    // A busy machine may change the leader soon after the start.
    let created = wait::until("a token to be created", LONG, || {
        let reply = ask(server, "PUT", "/v1/acl/token", br#"{"Description": "app"}"#);
        (reply.status == 200).then(|| reply.json())
    });
    let accessor = created["AccessorID"]
        .as_str()
        .expect("an accessor")
        .to_owned();
    let read = ask(server, "GET", &format!("/v1/acl/token/{accessor}"), b"")
        .ok()
        .json();
    (
        accessor,
        created["SecretID"].clone(),
        read["SecretID"].clone(),
    )
}

#[test]
fn a_new_cluster_keeps_secrets_readable() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let program = binaries::control();
    for server in &cluster([&program; 3], dir.path()) {
        let (_, secret, shown) = new_token(server);
        assert_eq!(secret, shown, "at {}", server.name);
    }
}
