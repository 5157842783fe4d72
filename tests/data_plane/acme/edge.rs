//! An edge that gets its certificates from Pebble, and curl as its visitor.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};

use super::LIMIT;
use super::pebble::Pebble;

pub(super) struct Edge {
    pub(super) process: Process,
    pub(super) https: u16,
    pub(super) http: u16,
}

/// The command of an edge, without its routes and ports.
pub(super) fn command(control: SocketAddr, pebble: &Pebble) -> Command {
    let mut command = Command::new(binaries::sidecar());
    command
        .args(["edge", "--control", &control.to_string(), "--settle", "0s"])
        .args([
            "--acme",
            "ops@example.test",
            "--acme-directory",
            &pebble.directory(),
        ])
        .arg("--acme-ca-file")
        .arg(pebble.api_certificate());
    for variable in ["https_proxy", "all_proxy", "no_proxy"] {
        command
            .env_remove(variable)
            .env_remove(variable.to_uppercase());
    }
    command
}

impl Edge {
    /// Starts an edge with a route from `shop.test` to `web`.
    pub(super) fn start(control: SocketAddr, pebble: &Pebble, flags: &[&str]) -> Edge {
        Edge::start_with(command(control, pebble), flags)
    }

    pub(super) fn start_with(mut command: Command, flags: &[&str]) -> Edge {
        let [https, http] = [free_port(), free_port()];
        command
            .args([
                "--listen",
                &https.to_string(),
                "--listen-http",
                &http.to_string(),
            ])
            .args(["--route", "shop.test=web"])
            .args(flags);
        Edge {
            process: Process::start(&mut command),
            https,
            http,
        }
    }

    pub(super) fn visit(&self, host: &str, root: &Path) -> Result<String, String> {
        visit(self.https, host, root)
    }

    pub(super) fn until_served(&self, host: &str, pebble: &Pebble) -> String {
        let serial = wait::within(LIMIT, || self.visit(host, &pebble.root()).ok());
        serial.unwrap_or_else(|| panic!("no HTTPS for {host}: {}", self.process.stderr()))
    }

    /// Its port without TLS.
    pub(super) fn plain(&self) -> Http {
        Http::new(SocketAddr::from((Ipv4Addr::LOCALHOST, self.http)))
    }

    pub(super) fn until_it_answers_challenges(&self) {
        let port = self.plain();
        let request = b"GET /.well-known/acme-challenge/x HTTP/1.1\r\nhost: shop.test\r\n\r\n";
        wait::until_true("a response to a challenge", LIMIT, || {
            port.raw(request, LIMIT)
                .is_ok_and(|reply| reply.text().starts_with("x."))
        });
    }
}

/// Makes a request on a new connection, and returns the serial number of the certificate. An
/// error has the words of curl.
pub(super) fn visit(port: u16, host: &str, root: &Path) -> Result<String, String> {
    curl("--fail", port, host, root)
}

/// The same, whatever the status of the response.
pub(super) fn handshake(port: u16, host: &str, root: &Path) -> Result<String, String> {
    curl("--no-fail", port, host, root)
}

fn curl(on_error: &str, port: u16, host: &str, root: &Path) -> Result<String, String> {
    let address = format!("{host}:{port}");
    let output = Command::new("curl")
        .args([
            "-sS",
            on_error,
            "--max-time",
            "30",
            "--noproxy",
            "*",
            "--write-out",
            "%{certs}",
        ])
        .args(["--resolve", &format!("{address}:127.0.0.1"), "--cacert"])
        .arg(root)
        .arg(format!("https://{address}/"))
        .output()
        .unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }

    let text = String::from_utf8_lossy(&output.stdout);
    let serial = text.lines().find(|line| line.starts_with("Serial Number"));
    Ok(serial.expect("curl shows the certificate").to_owned())
}
