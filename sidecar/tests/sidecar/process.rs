//! The program itself: reloads, signals, Unix sockets, and an application that it starts.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::common::program::{PATIENCE, control, start};
use crate::common::{Instance, Raw, reply, status, unused_address};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Command;

/// GETs a page from a port; none while it is closed.
async fn page(port: SocketAddr, path: &str) -> Option<(u16, String)> {
    let mut client = Raw::from(tokio::net::TcpStream::connect(port).await.ok()?);
    if !client
        .try_first_request(&format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n"))
        .await
    {
        return None;
    }
    let (head, body) = client.answer().await;
    Some((status(&head), body))
}

/// Waits until a port responds, or no longer does.
async fn until_open(port: SocketAddr, open: bool) {
    let waiting = async {
        while page(port, "/")
            .await
            .is_some_and(|(status, _)| status == 200)
            != open
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(
        tokio::time::timeout(PATIENCE, waiting).await.is_ok(),
        "{port} is not open={open}"
    );
}

fn write(path: &Path, upstreams: &[(&str, SocketAddr)]) {
    let upstreams: Vec<String> = upstreams
        .iter()
        .map(|(service, port)| format!("\"{service}={port}\""))
        .collect();
    // Replaced in one step, as configuration tools do.
    let new = path.with_extension("new");
    std::fs::write(&new, format!("upstreams = [{}]\n", upstreams.join(", "))).unwrap();
    std::fs::rename(new, path).unwrap();
}

#[tokio::test]
async fn new_settings_open_and_close_ports() {
    let instance = Instance::named("one").await;
    let control = control(instance.address).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("sidecar.toml");
    let a = unused_address();
    let b = unused_address();
    write(&path, &[("a", a)]);
    let program = start(&control, &["--config", path.to_str().unwrap()]).await;
    until_open(a, true).await;
    let mut client = Raw::connect(a).await;
    client.write("GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    client.answer().await;

    write(&path, &[("a", a), ("b", b)]);
    until_open(b, true).await;
    // An error keeps the settings in effect.
    std::fs::write(&path, "upstreams = 7").unwrap();
    program.process.signal(rustix::process::Signal::HUP);
    write(&path, &[("b", b)]);
    program.process.signal(rustix::process::Signal::HUP);
    until_open(a, false).await;
    until_open(b, true).await;
    // The connection to the closed port is still served.
    client.write("GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert_eq!(status(&client.answer().await.0), 200);
    drop(client);
    program.process.signal(rustix::process::Signal::TERM);
    assert_eq!(program.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_second_sigterm_does_not_cut_a_request() {
    let (asked, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let instance = Instance::http1(move |request| {
        let (answer, answered) = tokio::sync::oneshot::channel::<()>();
        let _ = asked.send(answer);
        async move {
            drop(request);
            answered.await.ok()?;
            Some(reply("late"))
        }
    })
    .await;
    let control = control(instance.address).await;
    let program = start(&control, &["--upstream", "web=127.0.0.1:0"]).await;
    let port = program.port("web");
    let admin: SocketAddr = program.addresses["admin"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let mut client = Raw::connect(port).await;
    client.write("GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    let answer = requests.recv().await.unwrap();
    assert_eq!(page(admin, "/ready").await.unwrap().0, 200);
    program.process.signal(rustix::process::Signal::TERM);
    let waiting = async {
        while page(admin, "/ready").await.unwrap().0 == 200 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
    assert!(
        page(admin, "/ready")
            .await
            .unwrap()
            .1
            .contains("shutting down")
    );
    program.process.signal(rustix::process::Signal::TERM);
    // The program has handled the signal when it responds once more.
    page(admin, "/live").await.unwrap();
    answer.send(()).unwrap();
    assert_eq!(client.answer().await.1, "late");
    drop(client);
    assert_eq!(program.exit_code().await, Some(0));
}

#[tokio::test]
async fn an_upstream_can_listen_on_a_unix_socket() {
    let instance = Instance::named("one").await;
    let control = control(instance.address).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("web.sock");
    // A file that an ended process has left.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let upstream = format!("web=unix:{}", path.display());
    let program = start(&control, &["--upstream", &upstream]).await;
    assert_eq!(
        program.addresses["upstreams"]["web"],
        format!("unix:{}", path.display())
    );
    let mut client = UnixStream::connect(&path).await.unwrap();
    client
        .write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(
        answer.starts_with("HTTP/1.1 200 ") && answer.contains("one\nGET /\n"),
        "{answer}"
    );
    program.process.signal(rustix::process::Signal::TERM);
    assert_eq!(program.exit_code().await, Some(0));
}

#[tokio::test]
async fn an_application_is_started_and_ended_with_its_exit_code() {
    let control = control(unused_address()).await;
    let run = async |script: &str| {
        start(
            &control,
            &["run", "--outbound", "0", "--", "sh", "-c", script],
        )
        .await
    };
    assert_eq!(run("exit 7").await.exit_code().await, Some(7));
    // The signal reaches the application, which decides about its exit code.
    let folder = tempfile::tempdir().unwrap();
    let ready = folder.path().join("ready");
    let script = format!(
        "trap 'exit 3' TERM; touch {}; while :; do sleep 0.01; done",
        ready.display()
    );
    let program = run(&script).await;
    while !ready.exists() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    program.process.signal(rustix::process::Signal::TERM);
    assert_eq!(program.exit_code().await, Some(3));
}

#[tokio::test]
async fn the_children_of_an_application_end_with_the_sidecar_even_if_it_is_killed() {
    use rustix::process::Signal;
    let control = control(unused_address()).await;
    for signal in [Signal::TERM, Signal::KILL] {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("pipe");
        assert!(
            Command::new("mkfifo")
                .arg(&pipe)
                .status()
                .await
                .unwrap()
                .success()
        );
        // `timeout` leaves the process group.
        let wrapper = if cfg!(target_os = "linux") {
            "timeout 120"
        } else {
            ""
        };
        let script = format!("{wrapper} sleep 120 > {}; true", pipe.display());
        let program = start(
            &control,
            &["run", "--outbound", "0", "--", "sh", "-c", &script],
        )
        .await;
        let mut pipe = tokio::task::spawn_blocking(|| std::fs::File::open(pipe))
            .await
            .unwrap()
            .unwrap();
        // The admin port responds only after the application has been started completely.
        assert_eq!(
            callboard_tests::http::Http::new(
                program.addresses["admin"]
                    .as_str()
                    .unwrap()
                    .parse()
                    .unwrap()
            )
            .get("/live")
            .status,
            200
        );
        program.process.signal(signal);
        let closed =
            tokio::task::spawn_blocking(move || std::io::copy(&mut pipe, &mut std::io::sink()));
        tokio::time::timeout(Duration::from_secs(25), closed)
            .await
            .expect("the child ends")
            .unwrap()
            .unwrap();
    }
}

#[tokio::test]
async fn the_schema_describes_the_settings() {
    let output = Command::new(env!("CARGO_BIN_EXE_callboard-sidecar"))
        .arg("schema")
        .output()
        .await
        .unwrap();
    let schema: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(
        schema["properties"]["upstreams"]["description"].is_string(),
        "{schema}"
    );
}

#[test]
fn a_malformed_log_filter_is_an_error() {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_callboard-sidecar"));
    let output = command
        .arg("check")
        .env("CALLBOARD_LOG", "callboard=loud")
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("CALLBOARD_LOG=\"callboard=loud\" is invalid"),
        "{error}"
    );
}
