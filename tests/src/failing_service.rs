//! A service whose checks pass while three of five calls get the status 500, and a sidecar that
//! keeps calling it.

use std::process::Command;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use serde_json::{Value, json};

use crate::backend::Backend;
use crate::binaries;
use crate::http::Http;
use crate::member::LONG;
use crate::process::Process;

/// The pause between two calls.
const PAUSE: Duration = Duration::from_millis(20);

/// The service `api` with the instances `api-1` to `api-3`, called by `web`. Dropping it ends the
/// calls.
#[derive(Debug)]
pub struct FailingService {
    _running: Sender<()>,
    _sidecar: Process,
}

impl FailingService {
    /// Registers the instances at a node and starts the calls.
    ///
    /// # Panics
    /// When the node refuses a registration, or the sidecar does not start.
    #[must_use]
    pub fn start(node: Http) -> Self {
        let backends = [1, 2, 3].map(|number| start_instance(node, number));
        let (sidecar, api) = start_sidecar(node);

        // Nothing is sent on the channel: dropping its sender ends the calls.
        let (running, dropped) = mpsc::channel();
        std::thread::spawn(move || keep_calling(api, &backends, &dropped));
        Self {
            _running: running,
            _sidecar: sidecar,
        }
    }
}

fn start_instance(node: Http, number: u8) -> Backend {
    let backend = Backend::start("");
    let id = format!("api-{number}");
    let port = backend.address.port();
    let instance = json!({"ID": id, "Name": "api", "Address": "127.0.0.1", "Port": port});
    let _ = node.put_json("/v1/agent/service/register", &instance).ok();
    backend
}

/// Starts the sidecar of `web`, and returns it with its port for calls to `api`.
fn start_sidecar(node: Http) -> (Process, Http) {
    let sidecar = Process::start(
        Command::new(binaries::sidecar())
            .args(["--control", &format!("http://{}", node.address)])
            .args(["--admin", "127.0.0.1:0", "--threads", "1"])
            .args(["--upstream", "api=127.0.0.1:0"])
            .env("CALLBOARD_CALLER", "web"),
    );

    let ports: Value = serde_json::from_str(&sidecar.line(LONG)).expect("the sidecar prints JSON");
    let port = ports["upstreams"]["api"]
        .as_str()
        .and_then(|port| port.parse().ok());
    let api = Http::new(port.expect("the sidecar prints its port"));
    (sidecar, api)
}

fn keep_calling(api: Http, backends: &[Backend], dropped: &Receiver<()>) {
    for status in [500, 200, 500, 200, 500].into_iter().cycle() {
        for backend in backends {
            backend.set_status(status);
        }
        let called = api.request("GET", "/", b"");

        // The drop kills the sidecar too, so a call that fails then is no error.
        if dropped.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        called.expect("the sidecar responds");
    }
}
