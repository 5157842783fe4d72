//! Sidecars that are replaced by new processes, reloaded and given new certificates under constant
//! load, while instances come, go and are killed. No request fails, at a local port or at an edge.
//!
//! `cargo verify long sidecar` makes a million requests in about
//! a quarter of an hour; the short form takes seconds.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::backend::Backend;
use callboard_tests::http::{Connection, Http};
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::stop::Stop;
use callboard_tests::{binaries, needs, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

/// How much happens.
struct Extent {
    requests: u64,
    /// Each round replaces two processes, kills two instances, and renews the certificates of both
    /// services every second time.
    rounds: u64,
    reloads: u64,
    changes: u64,
}

const SHORT: Extent = Extent {
    requests: 4_000,
    rounds: 2,
    reloads: 4,
    changes: 40,
};
const LONG: Extent = Extent {
    requests: 1_000_000,
    rounds: 20,
    reloads: 100,
    changes: 1_000,
};

/// A sidecar and the processes that have replaced it.
struct Sidecar {
    process: Process,
    said: Value,
    config: PathBuf,
}

impl Sidecar {
    fn start(node: &Node, config: PathBuf) -> Self {
        let mut command = Command::new(binaries::sidecar());
        command.args([
            "--control",
            &format!("http://{}", node.http.address),
            "--settle",
            "0s",
        ]);
        let process = Process::start(command.arg("--config").arg(&config));
        let said = serde_json::from_str(&process.line(LIMIT)).expect("the first line is JSON");
        let sidecar = Self {
            process,
            said,
            config,
        };
        sidecar.until_ready();
        sidecar
    }

    fn until_ready(&self) {
        let admin = self.address("admin");
        wait::until_true("a sidecar that is ready", LIMIT, || {
            admin
                .request("GET", "/ready", b"")
                .is_ok_and(|reply| reply.status == 200)
        });
    }

    fn address(&self, name: &str) -> Http {
        let value = self.said[name]
            .as_str()
            .or_else(|| self.said["upstreams"][name].as_str())
            .or_else(|| self.said["edge"][name].as_str());
        Http::new(
            value
                .and_then(|text| text.parse().ok())
                .unwrap_or_else(|| panic!("no {name} in {}", self.said)),
        )
    }

    fn pid(&self) -> Pid {
        let pid = self.said["pid"]
            .as_i64()
            .and_then(|pid| i32::try_from(pid).ok())
            .and_then(Pid::from_raw);
        pid.expect("the process prints its id")
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("the process runs");
    }

    /// Lets a new process take over, and waits until the old one has ended.
    fn replace(&mut self) {
        let old = self.pid();
        self.signal(Signal::USR2);
        let said: Value =
            serde_json::from_str(&self.process.line(LIMIT)).expect("the new process prints JSON");
        let ports = |said: &Value| {
            let upstreams = ["web", "users"].map(|name| said["upstreams"][name].clone());
            let others = ["admin", "inbound", "edge"].map(|name| said[name].clone());
            (upstreams, others)
        };
        let before = std::mem::replace(&mut self.said, said);
        assert_eq!(ports(&self.said), ports(&before));
        wait::until_true("the end of the replaced process", LIMIT, || has_ended(old));
    }

    fn reload(&self, settings: &str) {
        // Replaced in one step, as configuration tools do.
        let new = self.config.with_extension("new");
        fs::write(&new, settings).expect("writing succeeds");
        fs::rename(new, &self.config).expect("renaming succeeds");
        self.signal(Signal::HUP);
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        // Fails if it has ended. The first process ends with `process`.
        let _ = kill_process(self.pid(), Signal::KILL);
    }
}

fn has_ended(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    // No process may have waited for its exit code.
    stat.map_or(true, |stat| {
        stat.rsplit(')')
            .next()
            .is_some_and(|rest| rest.trim_start().starts_with('Z'))
    })
}

/// Sends requests until there are enough. Every twentieth begins with a new connection.
fn call(address: Http, stop: &Stop, done: &AtomicU64, failures: &Mutex<Vec<String>>) {
    let mut kept = None;
    for number in 0_u64.. {
        if stop.is_set() {
            return;
        }
        let connection = kept.take().filter(|_| !number.is_multiple_of(20));
        let fresh = connection.is_none();
        let answer = connection
            .map_or_else(|| Connection::open(address.address), Ok)
            .and_then(|mut connection| {
                let reply = connection.request("GET", "/", b"")?;
                Ok((connection, reply))
            });
        let failure = match answer {
            Ok((connection, reply)) if reply.status == 200 => {
                // The sidecar asks for a new connection before it leaves.
                kept = (reply.header("Connection") != Some("close")).then_some(connection);
                None
            }
            Ok((_, reply)) => Some(format!("{}: {}", reply.status, reply.text())),
            Err(error) => Some(format!("{error} (new connection: {fresh})")),
        };
        failures.lock().expect("no thread panics").extend(failure);
        done.fetch_add(1, Relaxed);
    }
}

fn instance(node: &Node, id: &str, backend: &Backend) {
    let row =
        json!({"ID": id, "Name": "web", "Address": "127.0.0.1", "Port": backend.address.port()});
    node.http.put_json("/v1/agent/service/register", &row);
}

fn beside_users(node: &Node, folder: &Path, number: usize, backend: &Backend) -> Sidecar {
    let path = folder.join(format!("users-{number}.toml"));
    let settings = format!(
        "service = {{ name = \"users\", id = \"users-{number}\", port = {}, address = \
         \"127.0.0.1\", check_http = \"/\" }}\ninbound = {{ listen = \"127.0.0.1:0\", mesh = true \
         }}\n",
        backend.address.port()
    );
    fs::write(&path, settings).expect("writing succeeds");
    Sidecar::start(node, path)
}

fn shop(reloads: u64) -> String {
    let more = if reloads.is_multiple_of(2) {
        ""
    } else {
        ", { service = \"more\", listen = 0, start_empty = true }"
    };
    let route = if more.is_empty() {
        ""
    } else {
        ", '/more=more'"
    };
    format!(
        "service = {{ name = \"shop\", port = 1, address = \"127.0.0.1\" }}\nupstreams = [{{ \
         service = \"web\", listen = 0 }},\n{{ service = \"users\", listen = 0, calls = {{ mesh = \
         true }} }}{more}]\nedge = {{ listen = 0, routes = ['*=users'{route}] }}\n"
    )
}

#[test]
#[ignore = "slow: cargo verify"]
fn no_request_fails_during_replacements_reloads_renewals_and_kills() {
    let extent = if std::env::var_os("CALLBOARD_SIDECAR_LONG").is_some() {
        LONG
    } else {
        SHORT
    };
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let backends = ["one", "two", "three"].map(Backend::start);
    instance(&node, "web-1", &backends[0]);
    instance(&node, "web-2", &backends[1]);
    let mut users =
        [0, 1].map(|number| beside_users(&node, folder.path(), number, &backends[number]));
    let config = folder.path().join("shop.toml");
    fs::write(&config, shop(0)).expect("writing succeeds");
    let mut caller = Sidecar::start(&node, config);
    let stop = Stop::default();
    let done = AtomicU64::new(0);
    let failures = Mutex::default();
    let mut reloads = 0;
    let mut changes = 0;
    let mut renewals = 0;
    let begun = Instant::now();
    thread::scope(|scope| {
        // `http` is the port of the edge.
        for port in ["web", "users", "web", "users", "http"] {
            let address = caller.address(port);
            let stop = &stop;
            let done = &done;
            let failures = &failures;
            scope.spawn(move || call(address, stop, done, failures));
        }
        let _running = stop.guard();
        for round in 1..=extent.rounds {
            caller.replace();
            users[0].replace();
            while reloads < extent.reloads * round / extent.rounds {
                reloads += 1;
                caller.reload(&shop(reloads));
                wait::until_true("the new settings", LIMIT, || {
                    let listed = caller.address("admin").get("/upstreams").ok().text();
                    listed.contains("\"more\"") != reloads.is_multiple_of(2)
                });
            }
            if round.is_multiple_of(2) {
                // A new root, and so new certificates for both services.
                renewals += 2;
                let bits = if renewals % 4 == 0 { 256 } else { 384 };
                let settings = json!({
                    "Provider": "consul",
                    "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": bits},
                });
                let _ = node
                    .http
                    .put("/v1/connect/ca/configuration", settings.to_string())
                    .ok();
            }
            while changes < extent.changes * round / extent.rounds {
                changes += 2;
                instance(&node, "web-3", &backends[2]);
                let _ = node.http.put("/v1/agent/service/deregister/web-3", "").ok();
            }
            let killed = Backend::start("killed");
            instance(&node, "web-4", &killed);
            wait::until_true("calls to the instance", LIMIT, || killed.requests() > 0);
            drop(killed);
            // The same ID and address again, as after a crash.
            users[1].signal(Signal::KILL);
            users[1] = beside_users(&node, folder.path(), 1, &backends[1]);
            let _ = node.http.put("/v1/agent/service/deregister/web-4", "").ok();
            let due = extent.requests * round / extent.rounds;
            wait::until_true("the requests of the round", LIMIT * 30, || {
                done.load(Relaxed) >= due
            });
        }
    });
    let failures = failures.into_inner().expect("no thread panics");
    println!(
        "figure: {} requests in {:.0} s, {} failed, during {} replacements, {reloads} reloads, \
         {renewals} renewals of certificates, {changes} changes of endpoints, {} kills",
        done.load(Relaxed),
        begun.elapsed().as_secs_f64(),
        failures.len(),
        2 * extent.rounds,
        2 * extent.rounds
    );
    assert!(
        failures.is_empty(),
        "{} failed, such as {:#?}",
        failures.len(),
        &failures[..failures.len().min(10)]
    );
}

/// The port of a socket unit stays open while the sidecar restarts.
#[test]
#[ignore = "needs python3: cargo verify"]
fn no_request_fails_during_a_restart_with_a_socket_unit() {
    let python = needs::program("python3");
    let node = Node::dev();
    let backend = Backend::start("web");
    instance(&node, "web-1", &backend);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("data_plane/socket_unit.py");
    let mut command = Command::new(python);
    command
        .arg(script)
        .arg(binaries::sidecar())
        .args(["--control", &format!("http://{}", node.http.address)]);
    let process =
        Process::start(command.args(["--settle", "500ms", "--upstream", "web=127.0.0.1:PORT"]));
    let said = |process: &Process| {
        serde_json::from_str(&process.line(LIMIT)).expect("the first line is JSON")
    };
    let mut sidecar = Sidecar {
        said: said(&process),
        process,
        config: PathBuf::new(),
    };
    let address = sidecar.address("web");
    let stop = Stop::default();
    let done = AtomicU64::new(0);
    let failures = Mutex::default();
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| call(address, &stop, &done, &failures));
        }
        let _running = stop.guard();
        wait::until_true("requests", LIMIT, || done.load(Relaxed) > 100);
        sidecar.signal(Signal::TERM);
        sidecar.said = said(&sidecar.process);
        let before = done.load(Relaxed);
        wait::until_true("requests after the restart", LIMIT, || {
            done.load(Relaxed) > before + 100
        });
    });
    let failures = failures.into_inner().expect("no thread panics");
    assert!(failures.is_empty(), "{failures:#?}");
}
