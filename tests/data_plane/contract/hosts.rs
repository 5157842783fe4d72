//! Three hosts: the control node on one, and two processes of a service on each of the others. No
//! process sets an address or an ID.
//!
//! Each host is a network namespace. The processes are this test program, started again in a
//! namespace with [`ROLE_VARIABLE`].

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::{Client, Drain, Service};
use callboard_tests::binaries;
use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::process::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// What a process in a namespace does: `instance`, or `caller N` for N instances.
const ROLE_VARIABLE: &str = "CALLBOARD_CONTRACT_ROLE";
/// The marker of the lines that a process prints for the test.
const SAID: &str = "said: ";
const LIMIT: Duration = Duration::from_secs(60);

/// The hosts, connected through the first one.
struct Hosts([Namespace; 3]);

impl Hosts {
    fn make() -> Result<Self, String> {
        let hosts = Self([
            Namespace::make("registry"),
            Namespace::make("first"),
            Namespace::make("second"),
        ]);
        let [registry, others @ ..] = &hosts.0;
        for (number, host) in others.iter().enumerate() {
            let cable = format!("h{number}");
            let near = format!("10.214.{number}.1");
            let far = format!("10.214.{number}.2");
            let name = registry.name();
            ip(&[
                "-n",
                name,
                "link",
                "add",
                &cable,
                "type",
                "veth",
                "peer",
                "name",
                "eth0",
                "netns",
                host.name(),
            ])?;
            ip(&[
                "-n",
                name,
                "addr",
                "add",
                &format!("{near}/24"),
                "dev",
                &cable,
            ])?;
            ip(&["-n", name, "link", "set", &cable, "up"])?;
            ip(&[
                "-n",
                host.name(),
                "addr",
                "add",
                &format!("{far}/24"),
                "dev",
                "eth0",
            ])?;
            ip(&["-n", host.name(), "link", "set", "eth0", "up"])?;
            ip(&["-n", host.name(), "route", "add", "default", "via", &near])?;
        }
        // The first host forwards packets between the others.
        let mut forward = registry.inside(Path::new("sh"));
        forward.args(["-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"]);
        let status = forward.status().map_err(|error| format!("sh: {error}"))?;
        if status.success() {
            Ok(hosts)
        } else {
            Err(format!("enabling forwarding: {status}"))
        }
    }

    /// Runs this test again on a host, in one of its roles.
    fn start(&self, host: usize, role: &str) -> Process {
        let test = binaries::this_test();
        let mut command = self.0[host].inside(test.get_program().as_ref());
        command.args(test.get_args());
        command
            .env(ROLE_VARIABLE, role)
            .env("CONSUL_HTTP_ADDR", format!("10.214.{}.1:8500", host - 1));
        Process::start(&mut command)
    }
}

/// Prints a line for the test that started this process.
fn say(text: &str) {
    println!("{SAID}{text}");
}

/// Returns the next line that a process prints for the test.
fn said(process: &Process) -> String {
    loop {
        let line = process.line(LIMIT);
        if let Some((_, text)) = line.split_once(SAID) {
            return text.to_owned();
        }
    }
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn every_process_is_listed_at_its_own_address() {
    if let Ok(role) = std::env::var(ROLE_VARIABLE) {
        return match role.strip_prefix("caller ") {
            Some(count) => super::block_on(caller(count.parse().expect("a number of instances"))),
            None => super::block_on(instance()),
        };
    }
    let hosts = Hosts::make().expect("connecting the namespaces succeeds");
    let mut control = hosts.0[0].inside(&binaries::control());
    control.args([
        "agent",
        "-dev",
        "-node",
        "registry",
        "-bind",
        "10.214.0.1",
        "-client",
        "0.0.0.0",
    ]);
    let _control = Process::start(&mut control);
    let instances = [1, 1, 2, 2].map(|host| (host, hosts.start(host, "instance")));
    let place =
        |(host, instance): &(usize, Process)| format!("10.214.{}.2:{}", host - 1, said(instance));
    let places: Vec<String> = instances.iter().map(place).collect();
    let called = |host: usize, count: usize| {
        let mut caller = hosts.start(host, &format!("caller {count}"));
        let called: BTreeSet<String> = said(&caller).split(' ').map(str::to_owned).collect();
        assert!(caller.wait(LIMIT).success(), "{}", caller.stderr());
        called
    };
    assert_eq!(
        called(1, 4),
        places.iter().cloned().collect(),
        "a call reaches each instance at its own address"
    );

    let [(_, mut leaving), remaining @ ..] = instances;
    leaving.terminate();
    assert!(leaving.wait(LIMIT).success(), "{}", leaving.stderr());
    assert_eq!(
        called(2, 3),
        places[1..].iter().cloned().collect(),
        "the others stay"
    );
    drop(remaining);
}

/// Registers a server that responds with its own address.
async fn instance() {
    let shutdown = callboard::signal::shutdown();
    let listener = tokio::net::TcpListener::bind("0.0.0.0:0")
        .await
        .expect("binding a free port succeeds");
    let port = listener
        .local_addr()
        .expect("a bound listener has an address")
        .port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let own = stream
                .local_addr()
                .expect("a connection has an address")
                .to_string();
            // The caller may have closed the connection.
            let _ = stream.write_all(own.as_bytes()).await;
        }
    });
    let client = Client::from_env().expect("the environment is valid");
    let me = client
        .register(Service::new("web").port(port).patience(LIMIT))
        .await
        .expect("registering succeeds");
    say(&port.to_string());
    let drain = Drain {
        settle: Duration::ZERO,
        ..Drain::default()
    };
    assert!(me.run_until_drained(shutdown, drain).await.deregistered);
    client.shutdown().await;
}

/// Waits until so many instances are listed, calls them, and prints the addresses that responded.
async fn caller(count: usize) {
    let client = Client::from_env().expect("the environment is valid");
    let balancer = client
        .balancer("web", Policy::RoundRobin)
        .expect("the name is valid");
    client
        .watch("web")
        .expect("the name is valid")
        .ready(count, LIMIT)
        .await
        .expect("the instances are listed");
    let connector = callboard::call::Connector::new(balancer);
    let mut called = BTreeSet::new();
    for _ in 0..12 {
        let mut stream = connector
            .connect(&callboard::balance::PickRequest::any())
            .await
            .expect("connecting succeeds");
        let mut text = String::new();
        stream
            .read_to_string(&mut text)
            .await
            .expect("reading succeeds");
        called.insert(text);
    }
    say(&called.into_iter().collect::<Vec<_>>().join(" "));
    client.shutdown().await;
}
