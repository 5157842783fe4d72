//! Pebble, the CA that Let's Encrypt makes for tests, with a name server of its own.

use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU16};
use std::thread;

use callboard_tests::port::free_port;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{tools, wait};
use serde_json::json;
use tempfile::TempDir;

use super::LIMIT;

/// A second name in the certificate of its directory. No name server knows it.
pub(super) const NAME: &str = "ca.test";

pub(super) struct Pebble {
    folder: TempDir,
    pub(super) port: u16,
    /// The URL that edges get for its directory.
    pub(super) url: String,
    management_port: u16,
    dns_port: u16,
    process: Option<Process>,
    _name_server: Process,
    /// Where it sends its challenges.
    pub(super) door: Door,
}

impl Pebble {
    /// Starts a CA whose certificates last for these seconds. Every name leads to its `door`.
    pub(super) fn start(lifetime_s: u32) -> Pebble {
        let mut pebble = Pebble::stopped(lifetime_s);
        pebble.run();
        pebble
    }

    pub(super) fn stopped(lifetime_s: u32) -> Pebble {
        let folder = tempfile::tempdir().unwrap();
        let own =
            rcgen::generate_simple_self_signed(["127.0.0.1", NAME].map(str::to_owned)).unwrap();
        let write = |name: &str, text: String| std::fs::write(folder.path().join(name), text);
        write("api.crt", own.cert.pem()).unwrap();
        write("api.key", own.signing_key.serialize_pem()).unwrap();

        let door = Door::open();
        let [port, management_port, dns_port] = [(); 3].map(|()| free_port());
        let config = json!({"pebble": {
            "listenAddress": format!("127.0.0.1:{port}"),
            "managementListenAddress": format!("127.0.0.1:{management_port}"),
            "certificate": "api.crt",
            "privateKey": "api.key",
            "httpPort": door.port,
            "profiles": {"default": {"validityPeriod": lifetime_s}},
        }});
        write("pebble.json", config.to_string()).unwrap();

        let mut name_server = Command::new(tools::PEBBLE.file("bin/pebble-challtestsrv"));
        name_server
            .args([
                "-http01=",
                "-https01=",
                "-tlsalpn01=",
                "-doh=",
                "-defaultIPv6=",
            ])
            .arg("-management=127.0.0.1:0")
            .arg(format!("-dnsserver=127.0.0.1:{dns_port}"));
        Pebble {
            _name_server: Process::start(&mut name_server),
            folder,
            port,
            url: format!("https://127.0.0.1:{port}/dir"),
            management_port,
            dns_port,
            process: None,
            door,
        }
    }

    /// Starts it with a new root, and without any account.
    pub(super) fn run(&mut self) {
        let mut command = Command::new(tools::PEBBLE.program());
        command
            .current_dir(self.folder.path())
            .args(["-strict", "-config=pebble.json"])
            .arg(format!("-dnsserver=127.0.0.1:{}", self.dns_port))
            .env("PEBBLE_VA_NOSLEEP", "1")
            .env("PEBBLE_AUTHZREUSE", "0")
            .env("PEBBLE_CHAIN_LENGTH", "3")
            .env("PEBBLE_WFE_NONCEREJECT", "10");
        self.process = Some(Process::start(&mut command));

        for port in [self.port, self.management_port, self.dns_port] {
            wait::until_true("a port of Pebble", LIMIT, || connect(port).is_ok());
        }
        std::fs::write(self.root(), self.manage("/roots/0", &[])).unwrap();
    }

    /// Sends a request to its port for tests, with further arguments of curl.
    pub(super) fn manage(&self, path: &str, arguments: &[&str]) -> String {
        self.curl(self.management_port, path, &[&["-f"], arguments].concat())
    }

    pub(super) fn curl(&self, port: u16, path: &str, arguments: &[&str]) -> String {
        let url = format!("https://127.0.0.1:{port}{path}");
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", &url, "--cacert"])
            .arg(self.api_certificate());
        succeed(curl.args(arguments))
    }

    pub(super) fn kill(&mut self) {
        self.process = None;
    }

    pub(super) fn directory(&self) -> String {
        self.url.clone()
    }

    /// The certificate with which it serves its directory.
    pub(super) fn api_certificate(&self) -> PathBuf {
        self.folder.path().join("api.crt")
    }

    pub(super) fn api_key(&self) -> PathBuf {
        self.folder.path().join("api.key")
    }

    /// The root of the certificates that it issues.
    pub(super) fn root(&self) -> PathBuf {
        self.folder.path().join("root.crt")
    }

    /// The orders since its last start.
    pub(super) fn orders(&self) -> usize {
        self.logged("Added order")
    }

    pub(super) fn accounts(&self) -> usize {
        self.logged("accounts in memory")
    }

    fn logged(&self, words: &str) -> usize {
        self.process
            .as_ref()
            .unwrap()
            .stdout()
            .matches(words)
            .count()
    }
}

/// Port 80 of the public names. It holds each connection until the test says where it leads.
pub(super) struct Door {
    port: u16,
    state: Arc<DoorState>,
}

#[derive(Default)]
struct DoorState {
    /// Zero while connections wait.
    target: AtomicU16,
    has_visitor: AtomicBool,
    is_closed: AtomicBool,
}

impl Door {
    fn open() -> Door {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let door = Door {
            port: listener.local_addr().unwrap().port(),
            state: Arc::default(),
        };

        let state = Arc::clone(&door.state);
        thread::spawn(move || {
            for visitor in listener
                .incoming()
                .take_while(|_| !state.is_closed.load(SeqCst))
            {
                state.has_visitor.store(true, SeqCst);
                let state = Arc::clone(&state);
                thread::spawn(move || pass_on(&visitor?, &state));
            }
        });
        door
    }

    pub(super) fn lead_to(&self, port: u16) {
        self.state.target.store(port, SeqCst);
    }

    pub(super) fn until_visited(&self) {
        wait::until_true("a challenge", LIMIT, || self.state.has_visitor.load(SeqCst));
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        // A last connection wakes the thread that accepts them.
        self.state.is_closed.store(true, SeqCst);
        drop(connect(self.port));
    }
}

pub(super) fn connect(port: u16) -> std::io::Result<TcpStream> {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port))
}

/// An error closes the connection, which is what the CA then reports.
fn pass_on(visitor: &TcpStream, state: &DoorState) -> std::io::Result<()> {
    let target = wait::within(LIMIT, || {
        Some(state.target.load(SeqCst)).filter(|it| *it != 0)
    });
    join(
        visitor,
        &connect(target.ok_or(std::io::ErrorKind::TimedOut)?)?,
    )
}

/// Copies the bytes of two connections to each other.
pub(super) fn join(visitor: &TcpStream, target: &TcpStream) -> std::io::Result<()> {
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        std::io::copy(&mut from, &mut to)?;
        to.shutdown(Shutdown::Write)
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(visitor, target));
        copy(target, visitor)
    })
}
