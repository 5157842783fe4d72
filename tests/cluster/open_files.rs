//! The limit on open files: it is raised at the start, and connections never take the last
//! descriptors.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::http::Connection;
use callboard_tests::member::{LONG, Member, wait_for_leader};
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::json;

/// Runs a program with a soft limit of 128 and a hard limit of 256.
fn limited(program: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", "ulimit -Sn 128; ulimit -Hn 256; exec \"$@\"", "sh"])
        .arg(program);
    shell
}

fn server(dir: &Path) -> Member {
    let flags = [
        "-server",
        "-bootstrap",
        "-enable-script-checks",
        "-dns-port",
        "0",
        "-grpc-port",
        "0",
    ];
    let server = Member::at(
        "127.0.0.1",
        limited(&binaries::control()),
        "server",
        dir,
        &flags,
        "{}",
    );
    wait_for_leader(&server);
    server
}

#[test]
fn the_log_checks_and_peers_go_on_while_clients_are_refused() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = server(dir.path());
    let backend = Backend::start("up");
    let own = server.http.get("/v1/agent/self").ok().json();
    let mut early = Connection::open(server.http.address).expect("connecting succeeds");
    let mut put = |path: &str, body: &[u8]| {
        drop(
            early
                .request("PUT", path, body)
                .expect("the server responds")
                .ok(),
        );
    };
    put("/v1/kv/key", b"");
    let mut held = Vec::new();
    let mut fill = |port: &dyn std::fmt::Display, count| {
        held.extend((0..count).map(|_| {
            TcpStream::connect(format!("127.0.0.1:{port}")).expect("connecting succeeds")
        }));
    };
    fill(&server.http.address.port(), 170);
    wait::until_true("a refusal", LONG, || {
        let reply = server.http.request("GET", "/v1/status/leader", b"");
        reply.is_ok_and(|reply| reply.status == 503 && reply.text().contains("256 open files"))
    });
    fill(&own["xDS"]["Port"], 90);
    fill(&server.dns.expect("the server serves DNS").port(), 90);
    let agent = Member::start("agent", dir.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    fill(&own["DebugConfig"]["ServerPort"], 90);
    fill(&own["Member"]["Port"], 60);
    // More than one file of the log holds.
    (0..20).for_each(|_| put("/v1/kv/key", &vec![7; 500_000]));
    let check =
        json!({"Name": "up", "HTTP": format!("http://{}/", backend.address), "Interval": "1s"});
    put("/v1/agent/check/register", check.to_string().as_bytes());
    wait::until_true("the check to run", LONG, || backend.requests() > 0);
    drop(held);
    wait::until_true("new connections to be served", LONG, || {
        server.get("/v1/status/leader").is_some()
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn the_soft_limit_is_raised_but_not_for_child_processes() {
    const SHOW: &str = "echo own=$(ulimit -Sn) $(grep 'open files' /proc/$PPID/limits)";
    const EXPECTED: &str = "own=128 Max open files 256 256";
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = server(dir.path());
    let check = json!({"Name": "limit", "Args": ["sh", "-c", SHOW], "Interval": "1s"});
    server.put("/v1/agent/check/register", check.to_string().as_bytes());
    let output = wait::until("the script to run", LONG, || {
        Some(server.get("/v1/agent/checks")?["limit"]["Output"].to_string())
            .filter(|output| output.contains("own="))
    });
    assert!(output.contains(EXPECTED), "{output}");
    let mut sidecar = limited(&binaries::sidecar());
    sidecar.args([
        "run",
        "--upstream",
        "web=127.0.0.1:0",
        "--",
        "sh",
        "-c",
        SHOW,
    ]);
    let sidecar =
        Process::start(sidecar.env("CALLBOARD_HTTP_ADDR", server.http.address.to_string()));
    let output = wait::until("the application to run", LONG, || {
        Some(sidecar.stdout()).filter(|text| text.contains("own="))
    });
    assert!(output.contains(EXPECTED), "{output}");
}
