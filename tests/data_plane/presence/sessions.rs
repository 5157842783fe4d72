//! Presence for sessions: a killed lock holder is replaced at once, and one that lives keeps its
//! lock. Every TTL is longer than the test.

use std::process::Command;
use std::time::{Duration, Instant};

use callboard::Client;
use callboard::lock::SessionSettings;
use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};

use super::proxy::Proxy;

fn wait_for_presences(leader: &Member, count: usize) {
    let line = format!("callboard_presences {count}\n");
    wait::until_true(&line, LONG, || {
        leader.http.get("/metrics").text().contains(&line)
    });
}

#[test]
fn a_killed_holder_is_replaced_after_the_lock_delay_at_any_node() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let servers = [
        bootstrapped("leader", dir.path()),
        Member::start("follower", dir.path(), &["-server"]),
    ];
    let agent = Member::start("agent", dir.path(), &[]);
    for member in [&servers[1], &agent] {
        member.join(&servers[0]);
        wait_for_leader(member);
    }
    for member in servers.iter().chain([&agent]) {
        let lock = |program: &str| {
            let mut command = Command::new(binaries::control());
            command.args([
                "lock",
                "-ttl=1h",
                "-lock-delay=1s",
                "-pass-stdin",
                "jobs",
                program,
            ]);
            Process::with_input(
                command
                    .env("CONSUL_HTTP_ADDR", member.http.address.to_string())
                    .env("SHELL", "/bin/sh"),
            )
        };
        let (mut first, _input) = lock("echo in; exec cat");
        assert_eq!(first.line(LONG), "in");
        wait_for_presences(&servers[0], 1);
        let (mut second, _) = lock("echo in");
        let killed = Instant::now();
        first.kill();
        assert_eq!(second.line(LONG), "in");
        assert!(
            killed.elapsed() >= Duration::from_secs(1),
            "the lock delay applies"
        );
        println!(
            "figure: with a lock delay of 1 s, a killed holder is replaced after {:.1?}",
            killed.elapsed()
        );
        assert!(second.wait(LONG).success());
        wait_for_presences(&servers[0], 0);
    }
}

/// The application's only thread is blocked throughout.
#[tokio::test]
#[ignore = "needs a quiet machine: cargo verify"]
async fn a_living_holder_keeps_its_lock_when_a_proxy_closes_or_the_server_restarts() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let flags = with_fixed_ports(&["-bootstrap", "-server"]);
    let mut server = Member::start("server", dir.path(), &flags);
    wait_for_leader(&server);
    let proxy = Proxy::start(server.http.address);
    let client = Client::builder()
        .server(proxy.address.to_string())
        .build()
        .expect("the settings are valid");
    let settings = SessionSettings::default()
        .ttl(Duration::from_secs(3600))
        .lock_delay(Duration::ZERO);
    let held = client
        .lock("jobs")
        .session(settings)
        .acquire()
        .await
        .expect("the lock is free");
    wait_for_presences(&server, 1);
    wait::until_true("the presence is closed", LONG, || {
        proxy.close_idle();
        server
            .http
            .get("/metrics")
            .text()
            .contains("callboard_presences 0\n")
    });
    wait_for_presences(&server, 1);
    server.restart();
    wait_for_presences(&server, 1);
    assert!(held.is_held() && server.http.get("/v1/kv/jobs").ok().json()[0]["Session"].is_string());
}
