//! A host in a network namespace, and what a stranger finds at its ports. The test itself is the
//! other host.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::network::Network;
use callboard_tests::process::succeed;
use callboard_tests::{needs, wait};

use crate::sidecar::LIMIT;

/// How long a port may take to respond. Those between nodes wait for more bytes instead.
const PATIENCE: Duration = Duration::from_millis(500);

pub(super) struct Host {
    pub(super) network: Network,
    pub(super) folder: tempfile::TempDir,
}

/// A socket that a process listens on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Port {
    pub(super) address: SocketAddr,
    pub(super) is_tcp: bool,
}

impl Host {
    pub(super) fn new() -> Host {
        Host {
            network: Network::make("stranger").expect("a namespace can be made"),
            folder: tempfile::tempdir().expect("a temporary directory can be made"),
        }
    }

    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = self.network.inside(program);
        command.current_dir(self.folder.path());
        command
    }

    /// Asks the kernel which ports a process has open.
    pub(super) fn ports_of(&self, pid: u32) -> Vec<Port> {
        let listed = succeed(self.command(&needs::program("ss")).arg("-Hlntup"));
        let own = listed
            .lines()
            .filter(|row| row.contains(&format!("pid={pid},")));
        own.map(|row| {
            let fields: Vec<&str> = row.split_whitespace().collect();
            let address = fields[4].replace('*', "0.0.0.0");
            Port {
                address: address
                    .parse()
                    .unwrap_or_else(|_| panic!("no address in {row}")),
                is_tcp: fields[0] == "tcp",
            }
        })
        .collect()
    }

    /// Sends a request on the host itself. Returns the status, 0 without a response, and the body.
    pub(super) fn curl(&self, url: &str, arguments: &[&str]) -> (u16, String) {
        let mut curl = self.command(&needs::program("curl"));
        curl.args([
            "--noproxy",
            "*",
            "-s",
            "-m",
            "0.5",
            "-w",
            "%{http_code}",
            url,
        ]);
        let output = curl.args(arguments).output().expect("curl starts");
        let text = String::from_utf8_lossy(&output.stdout);
        let (body, status) = text.split_at(text.len() - 3);
        (
            status.parse().expect("curl prints a status"),
            body.to_owned(),
        )
    }

    /// Waits until a URL on the host has a response with some text.
    pub(super) fn until_shown(&self, url: &str, text: &str) {
        wait::until_true(&format!("{text} at {url}"), LIMIT, || {
            self.curl(url, &[]).1.contains(text)
        });
    }

    /// Sends bytes from the other host, and returns the response; none if the port is closed there.
    pub(super) fn send(&self, port: Port, bytes: &str) -> Option<String> {
        let address = SocketAddr::new(self.network.far.parse().ok()?, port.address.port());
        let mut stream = TcpStream::connect_timeout(&address, LIMIT).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).ok()?;

        // A refusal may be a reset or silence. What has arrived until then counts.
        let mut response = Vec::new();
        let _ = stream.write_all(bytes.as_bytes());
        let _ = stream.read_to_end(&mut response);
        Some(String::from_utf8_lossy(&response).into_owned())
    }

    pub(super) fn get(&self, port: Port, path: &str) -> Option<String> {
        let head =
            format!("GET {path} HTTP/1.1\r\nHost: shop.localhost\r\nConnection: close\r\n\r\n");
        self.send(port, &head)
    }

    /// The statuses that a page of another site gets through a browser on the host: with a form,
    /// and by a name of its own that it lets resolve to the host.
    pub(super) fn statuses_of_a_page(&self, port: Port, path: &str) -> [u16; 2] {
        let mut address = port.address;
        if address.ip().is_unspecified() {
            address.set_ip([127, 0, 0, 1].into());
        }
        let url = format!("http://{address}{path}");
        let as_browser = |more: &[&str]| {
            let browser = ["-A", "Mozilla/5.0", "-H", "Connection: keep-alive"];
            self.curl(&url, &[&browser, more].concat()).0
        };

        let origin = "Origin: https://evil.example";
        let rebound = format!("Host: evil.example:{}", address.port());
        [
            as_browser(&[
                "-d",
                "a=b",
                "-H",
                origin,
                "-H",
                "Sec-Fetch-Site: cross-site",
            ]),
            as_browser(&["-H", &rebound, "-H", "X-Consul-Token: guessed"]),
        ]
    }
}
