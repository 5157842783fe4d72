//! Two services without the SDK, each with a sidecar, call each other by localhost ports.
//!
//! `cargo run --bin sidecar_pair` starts the services `ping` and `pong` in this process and a
//! sidecar process for each, makes a call in both directions and exits. Build the sidecar first:
//! `cargo build -p callboard-sidecar`.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::process::Stdio;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> Result<()> {
    let ping = service("ping").await?;
    let pong = service("pong").await?;
    let mut beside_ping = Sidecar::start("ping", ping, "pong").await?;
    let mut beside_pong = Sidecar::start("pong", pong, "ping").await?;
    beside_ping.ready().await?;
    beside_pong.ready().await?;

    // The services would do the same: plain HTTP to a localhost port.
    let (_, from_pong) = call(&beside_ping.upstream, "/").await?;
    println!("ping calls its sidecar: {}", from_pong.trim_end());
    let (_, from_ping) = call(&beside_pong.upstream, "/").await?;
    println!("pong calls its sidecar: {}", from_ping.trim_end());

    beside_ping.stop().await?;
    beside_pong.stop().await?;
    println!("both sidecars have deregistered their services and exited");
    Ok(())
}

/// Starts a plain HTTP service on a free port.
async fn service(name: &'static str) -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let app = Router::new().route("/", get(move || async move { format!("this is {name}\n") }));
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(port)
}

/// A sidecar process for a service, with one upstream.
struct Sidecar {
    child: Child,
    admin: String,
    upstream: String,
}

impl Sidecar {
    /// Starts a sidecar that registers `service`, and forwards a free local port to `upstream`.
    async fn start(service: &str, port: u16, upstream: &str) -> Result<Self> {
        let program = std::env::current_exe()?.with_file_name("callboard-sidecar");
        let mut child = Command::new(program)
            .args(["--service", service, "--port", &port.to_string()])
            .args(["--address", "127.0.0.1"])
            .args(["--upstream", &format!("{upstream}=127.0.0.1:0")])
            // At the end, no caller is left that needs time to notice.
            .args(["--settle", "0s"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| {
                format!(
                    "starting the sidecar failed: {error}; build it with `cargo build -p \
                     callboard-sidecar`"
                )
            })?;

        // The first line of its output contains the addresses that it has bound.
        let stdout = child.stdout.take().ok_or("standard output is not piped")?;
        let line = BufReader::new(stdout).lines().next_line().await?;
        let addresses: Value =
            serde_json::from_str(&line.ok_or("the sidecar exited at its start")?)?;

        Ok(Self {
            admin: address(&addresses["admin"])?,
            upstream: address(&addresses["upstreams"][upstream])?,
            child,
        })
    }

    /// Waits until the service is registered and the upstream has an endpoint.
    async fn ready(&self) -> Result<()> {
        for _ in 0..200 {
            if call(&self.admin, "/ready").await?.0 == StatusCode::OK {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err("a sidecar is not ready after ten seconds".into())
    }

    /// Stops the sidecar, which drains first.
    async fn stop(&mut self) -> Result<()> {
        let id = self.child.id();
        if let Some(pid) = id.and_then(|id| Pid::from_raw(id.cast_signed())) {
            kill_process(pid, Signal::TERM)?;
        }

        let status = self.child.wait().await?;
        if !status.success() {
            return Err(format!("a sidecar exited with {status}").into());
        }
        Ok(())
    }
}

fn address(value: &Value) -> Result<String> {
    let address = value.as_str().ok_or("the sidecar printed no address")?;
    Ok(address.to_owned())
}

/// Sends a plain GET request, and returns the status and the body of the response.
async fn call(address: &str, path: &str) -> Result<(StatusCode, String)> {
    let stream = TokioIo::new(TcpStream::connect(address).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);

    let request = Request::get(path)
        .header("host", address)
        .body(Empty::<Bytes>::new())?;
    let response = sender.send_request(request).await?;

    let status = response.status();
    let body = response.into_body().collect().await?.to_bytes();
    Ok((status, String::from_utf8(body.into())?))
}
