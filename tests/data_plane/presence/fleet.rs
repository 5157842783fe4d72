//! Processes with the SDK beside three servers: they stay through every fault, and then half of
//! them are killed.

use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::dns::Dns;
use callboard_tests::member::{LONG, Member, text, wait_for_voters};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::process::Process;
use callboard_tests::servers::three_servers;
use callboard_tests::{binaries, wait};
use hickory_proto::rr::{RData, RecordType};
use rustix::process::Signal;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::presence::proxy::Proxy;

/// A process that has registered itself.
struct Instance {
    process: Process,
    port: u16,
}

impl Instance {
    fn start<'a>(servers: impl Iterator<Item = &'a SocketAddr>) -> Instance {
        let mut command = Command::new(binaries::example("register"));
        command.env(
            "CALLBOARD_HTTP_ADDR",
            servers
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(","),
        );
        let process = Process::start(
            command
                .env("CALLBOARD_APP_NODE", "host")
                .env("CALLBOARD_APP_NODE_ADDRESS", "127.0.0.1"),
        );
        let port = process
            .line(LONG)
            .rsplit(':')
            .next()
            .and_then(|port| port.parse().ok());
        Instance {
            port: port.expect("it prints its address"),
            process,
        }
    }

    /// Kills it, and returns the time until a server has it neither in health responses nor in DNS.
    fn kill(&mut self, server: &Member) -> Duration {
        let passing = format!(
            "/v1/health/service/greeter?passing&filter=Service.Port=={}",
            self.port
        );
        let dns = Dns::new(server.dns.expect("the server has a DNS port"));
        let port = self.port;
        let is_in_dns = || {
            let answers = dns
                .ask_tcp("greeter.service.consul", RecordType::SRV)
                .answers;
            answers
                .iter()
                .any(|record| matches!(&record.data, RData::SRV(service) if service.port == port))
        };
        let mut reply = server.http.get(&passing).ok();
        assert!(reply.json()[0].is_object() && is_in_dns());
        let killed = Instant::now();
        self.process.kill();
        while reply.json()[0].is_object() {
            assert!(killed.elapsed() < LONG, "a killed process stays listed");
            reply = server
                .http
                .get(&format!("{passing}&wait=1s&index={}", reply.index()))
                .ok();
        }
        wait::until_true("the instance to leave DNS", LONG, || !is_in_dns());
        killed.elapsed()
    }
}

/// Waits until the cluster is whole, and the leader knows a presence for each process.
fn settle(servers: &[Member], processes: usize) {
    wait_for_voters(servers);
    let lines = [
        "callboard_raft_is_leader 1\n".to_owned(),
        format!("callboard_presences {processes}\n"),
    ];
    wait::until_true("the leader to know all presences", LONG, || {
        let mut metrics = servers
            .iter()
            .map(|server| server.http.get("/metrics").ok().text());
        metrics.any(|metrics| lines.iter().all(|line| metrics.contains(line)))
    });
}

/// The checks that were ever changed.
fn changed_checks(server: &Member) -> Vec<Value> {
    let checks = wait::until("the checks", LONG, || {
        server.get("/v1/health/checks/greeter")
    });
    let checks = checks.as_array().expect("a list").iter();
    checks
        .filter(|check| check["ModifyIndex"] != check["CreateIndex"])
        .cloned()
        .collect()
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn processes_stay_through_faults_and_leave_when_they_are_killed() {
    let long = std::env::var("CALLBOARD_PRESENCE")
        .ok()
        .map(|count| count.parse().expect("a number of processes"));
    let count: usize = long.unwrap_or(8);
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let (network, mut servers) = three_servers("presence", folder.path(), || {
        with_fixed_ports(&["-dns-port", "0"])
    });
    let proxy = Proxy::start(servers[2].http.address);
    let addresses = [
        proxy.address,
        servers[0].http.address,
        servers[1].http.address,
    ];
    let mut instances: Vec<Instance> = (0..count)
        .map(|number| Instance::start(addresses.iter().cycle().skip(number).take(3)))
        .collect();
    let all_stayed = |servers: &[Member], fault: &str| {
        settle(servers, count);
        assert_eq!(
            changed_checks(&servers[1]),
            [] as [Value; 0],
            "after {fault}"
        );
    };
    all_stayed(&servers, "the start");

    wait::until_true("idle connections", LONG, || proxy.close_idle() > 0);
    all_stayed(&servers, "closing idle connections");

    // The pauses are the lengths of the faults.
    network.cut().expect("cutting the link succeeds");
    thread::sleep(Duration::from_secs(5));
    network.restore().expect("restoring the link succeeds");
    all_stayed(&servers, "a network cut");
    // One of them leads.
    for at in 0..servers.len() {
        if at == 1 {
            servers[at].process.terminate();
            servers[at].process.wait(LONG);
        }
        servers[at].restart();
        all_stayed(&servers, "the restart of a server");
    }
    for instance in &instances {
        instance.process.signal(Signal::STOP);
    }
    thread::sleep(Duration::from_secs(2));
    for instance in &instances {
        instance.process.signal(Signal::CONT);
    }
    all_stayed(&servers, "stopping the processes");

    let over = CancellationToken::new();
    let http = servers[1].http;
    let mut times: Vec<Duration> = thread::scope(|scope| {
        let _guard = over.clone().drop_guard();
        scope.spawn(|| {
            while !over.is_cancelled() {
                drop(http.put("/v1/kv/load", fastrand::u64(..).to_string()).ok());
                drop(http.get("/v1/health/service/greeter").ok());
            }
        });
        instances[..count / 2]
            .iter_mut()
            .zip(servers.iter().cycle().skip(1))
            .map(|(one, at)| one.kill(at))
            .collect()
    });
    let changed = changed_checks(&servers[1]);
    assert_eq!(changed.len(), count / 2, "{changed:?}");
    assert!(
        changed
            .iter()
            .all(|check| text(&check["Output"]).starts_with("Process ended")),
        "{changed:?}"
    );
    times.sort();
    let median = times[times.len() / 2];
    let p99 = times[times.len() * 99 / 100];
    println!(
        "figure: {} of {count} processes killed: gone after {median:.0?}, p99 {p99:.0?}",
        times.len()
    );
    assert!(long.is_none() || p99 <= Duration::from_millis(700));
}
