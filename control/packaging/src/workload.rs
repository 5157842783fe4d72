//! Sends usual traffic through sidecars. The compiler makes fast what runs here.
//!
//! Only HTTP/1.1 is spoken at both ends; HTTP/2 and TLS run between two sidecars.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::plain_http::{self, Connection};

/// The concurrent clients.
const CLIENTS: usize = 16;
/// The requests on one connection.
const CONNECTION_REQUESTS: usize = 200;
/// How long the programs may take to be ready.
const READY_MAX: Duration = Duration::from_secs(60);

/// The kinds of traffic: the service, the request, the bytes of its body, and how many times rarer it is than the first.
const TRAFFIC: [(&str, &str, usize, usize); 11] = [
    ("routed", "GET /", 0, 1),
    ("plain", "GET /items?page=2", 0, 4),
    ("plain", "POST /items", 300, 4),
    ("plain", "GET /chunked", 0, 5),
    ("plain", "POST /large", 256_000, 200),
    ("http2", "GET /", 0, 5),
    ("http2", "POST /chunked", 300, 5),
    ("http2", "POST /large", 256_000, 200),
    ("mesh", "GET /", 0, 4),
    ("mesh", "POST /large", 256_000, 200),
    ("tcp", "GET /", 0, 10),
];

/// A running program, killed when dropped.
struct Running {
    child: Child,
    /// The addresses that it printed at its start.
    addresses: Value,
}

impl Running {
    fn start(command: &mut Command) -> Result<Running> {
        // The settings of the user must not lead these programs to a real cluster.
        command.env_clear().env("CALLBOARD_LOG", "error").stdin(Stdio::null()).stdout(Stdio::piped());
        let child = command.spawn().with_context(|| format!("starting {command:?}"))?;
        let (mut running, mut line) = (Running { child, addresses: Value::Null }, String::new());
        BufReader::new(running.child.stdout.as_mut().context("the output is piped")?).read_line(&mut line)?;
        running.addresses = serde_json::from_str(&line).with_context(|| format!("{command:?} did not start"))?;
        Ok(running)
    }

    fn address(&self, pointer: &str) -> Result<SocketAddr> {
        let address = self.addresses.pointer(pointer).and_then(Value::as_str);
        Ok(address.with_context(|| format!("no address {pointer} in {}", self.addresses))?.parse()?)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the programs of a folder, with this many requests of the most frequent kind.
pub(crate) fn run(programs: &Path, requests: usize) -> Result<()> {
    let flags = "agent -dev -log-level error -bind 127.0.0.1 -http-port 0 -dns-port -1 -grpc-port -1 -server-port 0 \
                 -serf-lan-port 0";
    let node = Running::start(Command::new(programs.join("callboard")).args(flags.split(' ')))?;
    let (control, port) = (node.address("/http")?, plain_http::serve()?);
    register(control, port)?;
    let folder = tempfile::tempdir().context("creating a temporary folder")?;
    let sidecar = |name: &str, mut settings: Value| {
        settings["control"] = json!([format!("http://{control}")]);
        settings["service"] = json!({"name": name, "address": "127.0.0.1", "port": port});
        let file = folder.path().join(format!("{name}.json"));
        fs::write(&file, settings.to_string()).with_context(|| format!("writing {}", file.display()))?;
        Running::start(Command::new(programs.join("callboard-sidecar")).arg("--config").arg(file))
    };
    let upstreams = json!([
        {"service": "routed", "listen": 0},
        {"service": "plain", "listen": 0},
        {"service": "http2", "listen": 0, "protocol": "http2"},
        {"service": "mesh", "listen": 0, "calls": {"mesh": true}},
        {"service": "tcp", "listen": 0, "protocol": "tcp"},
    ]);
    let mut sidecars = [
        sidecar("caller", json!({"upstreams": upstreams, "trace_sample": 1}))?,
        sidecar("http2", json!({"inbound": {"listen": "127.0.0.1:0"}}))?,
        sidecar("mesh", json!({"inbound": {"listen": "127.0.0.1:0", "mesh": true}}))?,
    ];
    for (service, request, body, rarity) in TRAFFIC {
        let address = sidecars[0].address(&format!("/upstreams/{service}"))?;
        let sent = send(address, request, &"x".repeat(body), requests.div_ceil(rarity * CLIENTS));
        sent.with_context(|| format!("calling {service}"))?;
    }
    // A program writes its counters when it ends in good order.
    for sidecar in &sidecars {
        kill_process(Pid::from_child(&sidecar.child), Signal::TERM).context("stopping a sidecar")?;
    }
    for sidecar in &mut sidecars {
        let status = sidecar.child.wait().context("waiting for a sidecar")?;
        ensure!(status.success(), "a sidecar ended with {status}");
    }
    Ok(())
}

/// Registers the services that have no sidecar, and a rule.
fn register(control: SocketAddr, port: u16) -> Result<()> {
    let put = |path: &str, body: Value| call_when_ready(control, &format!("PUT /v1/{path}"), &body.to_string());
    for name in ["routed", "plain", "tcp"] {
        put("agent/service/register", json!({"Name": name, "Address": "127.0.0.1", "Port": port}))?;
    }
    put("config", json!({"Kind": "service-defaults", "Name": "routed", "Protocol": "http"}))?;
    let route = json!({"Match": {"HTTP": {"Header": [{"Name": "x-canary", "Exact": "1"}]}}});
    put("config", json!({"Kind": "service-router", "Name": "routed", "Routes": [route]}))
}

/// Sends a request from every client so many times.
fn send(address: SocketAddr, request: &str, body: &str, times: usize) -> Result<()> {
    call_when_ready(address, request, body)?;
    let client = || {
        (0..times).step_by(CONNECTION_REQUESTS).try_for_each(|sent| {
            let mut connection = Connection::open(address)?;
            (sent..times).take(CONNECTION_REQUESTS).try_for_each(|_| connection.call(request, body))
        })
    };
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
        clients.into_iter().try_for_each(|client| client.join().ok().context("a client panicked")?)
    })
}

/// Repeats a request until it succeeds.
fn call_when_ready(address: SocketAddr, request: &str, body: &str) -> Result<()> {
    let begun = Instant::now();
    loop {
        match Connection::open(address).and_then(|mut connection| connection.call(request, body)) {
            Err(_) if begun.elapsed() < READY_MAX => thread::sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
}
