//! A node with the service `web`, its applications, and callers.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::member::text;
use callboard_tests::node::Node;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, seed, wait};
use fastrand::Rng;
use http::{StatusCode, Uri};
use serde_json::{Value, json};

pub(super) const LIMIT: Duration = Duration::from_secs(240);
/// Short steps. A busy machine makes latencies random.
pub(super) const SHORT: &str = "-step-time 1s -step-calls 20 -max-slowdown 1000";

pub(super) struct Site {
    pub(super) node: Node,
    pub(super) token: &'static str,
}

/// An HTTP server in this process.
pub(super) struct Application {
    pub(super) port: u16,
    _runtime: tokio::runtime::Runtime,
}

/// Makes calls until it is dropped.
pub(super) struct Caller {
    has_ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Site {
    pub(super) fn start() -> Self {
        Self {
            node: Node::dev(),
            token: "",
        }
    }

    /// Makes a program use the node.
    pub(super) fn at_node(&self, mut command: Command) -> Command {
        command
            .env("CONSUL_HTTP_ADDR", self.node.http.address.to_string())
            .env("CONSUL_HTTP_TOKEN", self.token);
        command
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = self.at_node(Command::new(binaries::control()));
        command.args(line.split(' '));
        command
    }

    pub(super) fn run(&self, line: &str) -> String {
        succeed(&mut self.command(line))
    }

    pub(super) fn release(&self, flags: &str) -> Process {
        Process::start(&mut self.command(&format!("release start web -version 2 {flags}")))
    }

    pub(super) fn sidecar(&self, line: &str) -> Command {
        let mut command = self.at_node(Command::new(binaries::sidecar()));
        command.args(line.split(' '));
        command
    }

    /// Registers an application as the only instance of a version.
    pub(super) fn deploy(&self, version: &str, application: Application) -> Application {
        self.run(&format!(
            "services register -name web -id web-{version} -address 127.0.0.1 -port {} -meta \
             version={version}",
            application.port
        ));
        application
    }

    /// Starts a caller's sidecar, and returns its port for `web`.
    pub(super) fn upstream(&self, options: &str, token: &str) -> (Process, Http) {
        let line = format!("--upstream web=127.0.0.1:0{options} --admin 127.0.0.1:0 --threads 1");
        let process = Process::start(
            self.sidecar(&line)
                .env("CALLBOARD_CALLER", "shop")
                .env("CONSUL_HTTP_TOKEN", token),
        );
        let ports: Value = serde_json::from_str(&process.line(LIMIT)).unwrap();
        let address = text(&ports["upstreams"]["web"]).parse().unwrap();
        (process, Http::new(address))
    }

    /// Calls `/` through a sidecar, 40 times a second.
    pub(super) fn calls(&self) -> (Caller, Process) {
        self.calls_to(25, |_| "/".to_owned())
    }

    pub(super) fn calls_to(
        &self,
        pause_ms: u64,
        path: impl Fn(&mut Rng) -> String + Send + 'static,
    ) -> (Caller, Process) {
        let (sidecar, upstream) = self.upstream("", "");
        (
            Caller::start(pause_ms, move |random| Some((upstream, path(random)))),
            sidecar,
        )
    }

    pub(super) fn report(&self) -> Value {
        serde_json::from_str(&self.run("release status web -o json")).unwrap()
    }

    pub(super) fn token_for(&self, rules: &str) -> String {
        let http = self.node.http.with_token(self.token);
        http.put_json("/v1/acl/policy", &json!({"Name": "caller", "Rules": rules}));
        let token = http.put_json("/v1/acl/token", &json!({"Policies": [{"Name": "caller"}]}));
        text(&token.json()["SecretID"])
    }
}

/// The addresses that the health API offers, as a proxy such as Traefik reads them.
pub(super) fn passing(node: Http) -> Vec<SocketAddr> {
    let entries = node.get("/v1/health/service/web?passing").json();
    let port = |entry: &Value| u16::try_from(entry["Service"]["Port"].as_u64().unwrap()).unwrap();
    let entries = entries.as_array().unwrap().iter();
    entries
        .map(|entry| ([127, 0, 0, 1], port(entry)).into())
        .collect()
}

impl Application {
    pub(super) fn good() -> Self {
        Self::with_status(|_| 200)
    }

    pub(super) fn with_status(status: impl Fn(&str) -> u16 + Send + Sync + 'static) -> Self {
        Self::start(move |path| (status(path), 0))
    }

    /// `respond` gives the status for a path, and the milliseconds that it takes.
    pub(super) fn start(respond: impl Fn(&str) -> (u16, u64) + Send + Sync + 'static) -> Self {
        let respond = Arc::new(respond);
        let router = axum::Router::new().fallback(move |uri: Uri| {
            let (status, milliseconds) = respond(uri.path());
            async move {
                tokio::time::sleep(Duration::from_millis(milliseconds)).await;
                StatusCode::from_u16(status).unwrap()
            }
        });

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let port = listener.local_addr().unwrap().port();
        runtime.spawn(async { axum::serve(listener, router).await });
        Self {
            port,
            _runtime: runtime,
        }
    }
}

impl Caller {
    /// `choose` gives the server and the path of each call.
    pub(super) fn start(
        pause_ms: u64,
        choose: impl Fn(&mut Rng) -> Option<(Http, String)> + Send + 'static,
    ) -> Self {
        let has_ended = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&has_ended);
        let thread = std::thread::spawn(move || {
            let mut random = Rng::with_seed(seed::seed());
            while !seen.load(Ordering::Relaxed) {
                if let Some((server, path)) = choose(&mut random) {
                    // The release judges the outcome.
                    let _outcome = server.request("GET", &path, b"");
                }
                std::thread::sleep(Duration::from_millis(pause_ms));
            }
        });
        Self {
            has_ended,
            thread: Some(thread),
        }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
        let result = self.thread.take().unwrap().join();
        assert!(result.is_ok() || std::thread::panicking());
    }
}

#[track_caller]
pub(super) fn until_printed(command: &Process, words: &str) {
    let found = wait::within(LIMIT, || command.stdout().contains(words).then_some(()));
    assert!(found.is_some(), "no {words:?} in\n{}", command.stdout());
}

#[track_caller]
pub(super) fn assert_ends(command: &mut Process, code: i32, parts: &[&str]) {
    let status = command.wait(LIMIT);
    let output = command.stdout() + &command.stderr();
    let has_all = parts.iter().all(|part| output.contains(part));
    assert!(status.code() == Some(code) && has_all, "{status}\n{output}");
}
