//! The program as a process of its own, and a control node that it can ask.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use callboard_tests::process::Process;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::{Instance, reply};

/// The longest wait for a state that must come.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// A control node that lists one instance for every service.
pub(crate) async fn control(instance: SocketAddr) -> Instance {
    control_of([instance]).await
}

/// A control node that lists these instances for every service, as `SERVICE-1`, `SERVICE-2`, ….
pub(crate) async fn control_of<const N: usize>(instances: [SocketAddr; N]) -> Instance {
    Instance::http1(move |request| async move {
        let uri = request.uri().to_string();
        if uri.contains("index=7") {
            // A blocking query without news.
            return std::future::pending().await;
        }
        let body = match uri.strip_prefix("/v1/health/service/") {
            Some(rest) => {
                let name = rest.split('?').next()?;
                let rows = (1..).zip(instances);
                rows.map(|(number, address)| health_row(name, number, address))
                    .collect()
            }
            None => json!([]),
        };
        let mut answer = reply(body.to_string());
        answer
            .headers_mut()
            .insert("x-consul-index", "7".parse().unwrap());
        Some(answer)
    })
    .await
}

fn health_row(service: &str, number: usize, address: SocketAddr) -> Value {
    json!({
        "Node": {"Node": "n", "Address": "127.0.0.1"},
        "Service": {
            "ID": format!("{service}-{number}"),
            "Service": service,
            "Address": "127.0.0.1",
            "Port": address.port(),
        },
        "Checks": [],
    })
}

/// The program, and the addresses that it printed.
pub(crate) struct Program {
    pub(crate) process: Process,
    pub(crate) addresses: Value,
}

/// Starts the program for a control node.
pub(crate) async fn start(control: &Instance, arguments: &[&str]) -> Program {
    start_at(control.address, arguments).await
}

/// Starts the program for the control node at an address.
pub(crate) async fn start_at(control: SocketAddr, arguments: &[&str]) -> Program {
    let process = Process::start(
        Command::new(env!("CARGO_BIN_EXE_callboard-sidecar"))
            .args(arguments)
            .env("CALLBOARD_HTTP_ADDR", format!("http://{control}"))
            .env("CALLBOARD_SIDECAR_SETTLE", "0s"),
    );
    // The control node runs on this thread, and must respond meanwhile.
    let started = move || Program {
        addresses: serde_json::from_str(&process.line(PATIENCE)).unwrap(),
        process,
    };
    spawn_blocking(started).await.unwrap()
}

impl Program {
    /// The local port for a service.
    pub(crate) fn port(&self, service: &str) -> SocketAddr {
        self.addresses["upstreams"][service]
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    }

    pub(crate) async fn exit_code(mut self) -> Option<i32> {
        spawn_blocking(move || self.process.wait(PATIENCE).code())
            .await
            .unwrap()
    }
}
