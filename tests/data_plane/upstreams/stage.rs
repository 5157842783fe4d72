//! A sidecar with a settings file, and instances that tell their name over HTTP and over TCP.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct Sidecar {
    pub(crate) process: Process,
    printed: Value,
    directory: TempDir,
}

impl Sidecar {
    pub(crate) fn start(node: &Node, settings: &str) -> Self {
        Self::with(node, settings, |command| command)
    }

    pub(crate) fn with(
        node: &Node,
        settings: &str,
        adjust: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Self {
        Self::at(node.http.address, settings, adjust)
    }

    pub(crate) fn at(
        control: SocketAddr,
        settings: &str,
        adjust: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Self {
        let directory = tempfile::tempdir().expect("creating a directory succeeds");
        let file = directory.path().join("sidecar.toml");
        std::fs::write(&file, settings).expect("writing the settings succeeds");
        let mut command = Command::new(binaries::sidecar());
        command.args(["--control", &format!("http://{control}")]);
        if !settings.contains("timeouts.settle") {
            command.args(["--settle", "0s"]);
        }
        command.arg("--config").arg(file);
        let process = Process::start(adjust(&mut command));
        let printed = serde_json::from_str(&process.line(LIMIT)).expect("the first line is JSON");
        Self {
            process,
            printed,
            directory,
        }
    }

    /// Returns the address of an upstream, of `admin` or of `outbound`.
    pub(crate) fn port(&self, name: &str) -> SocketAddr {
        let address = self.printed["upstreams"][name]
            .as_str()
            .or(self.printed[name].as_str());
        address
            .and_then(|text| text.parse().ok())
            .unwrap_or_else(|| panic!("no port {name}: {}", self.printed))
    }

    pub(crate) fn admin(&self) -> Http {
        Http::new(self.port("admin"))
    }

    /// Waits until `/ready` reports success.
    pub(crate) fn ready(self) -> Self {
        wait::until_true("the sidecar to be ready", LIMIT, || {
            self.admin().get("/ready").status == 200
        });
        self
    }

    /// Replaces the settings file, and waits for a further log line with a text.
    pub(crate) fn reload(&self, settings: &str, logged: &str) {
        let count = || self.process.stderr().matches(logged).count();
        let before = count();
        let new = self.directory.path().join("new");
        std::fs::write(&new, settings).expect("writing the settings succeeds");
        std::fs::rename(new, self.directory.path().join("sidecar.toml"))
            .expect("replacing the settings succeeds");
        wait::until_true(logged, LIMIT, || count() > before);
    }

    /// Waits for a log line that contains all the texts.
    pub(crate) fn logs(&self, texts: &[&str]) {
        let has_all = |line: &str| texts.iter().all(|text| line.contains(text));
        wait::until_true(&texts.join(" "), LIMIT, || {
            self.process.stderr().lines().any(has_all)
        });
    }
}

/// Starts and registers an instance, and returns its port.
pub(crate) fn instance(node: &Node, service: &str, id: &'static str, tags: &[&str]) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binding succeeds");
    let port = listener
        .local_addr()
        .expect("a listener has an address")
        .port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(&stream, id));
        }
    });
    register(node, service, id, port, tags);
    port
}

/// Responds to each request head, and to each line `?`. `/slow` pauses before the head, `/pause`
/// before the body.
fn serve(mut stream: &TcpStream, id: &str) -> io::Result<()> {
    let mut path = String::new();
    let pause_if =
        |pauses: bool| thread::sleep(Duration::from_millis(if pauses { 1_500 } else { 0 }));
    for line in BufReader::new(stream).lines() {
        match line?.split(' ').collect::<Vec<_>>()[..] {
            ["?"] => stream.write_all(format!("{id}\n").as_bytes())?,
            ["GET", target, _] => target.clone_into(&mut path),
            [""] if path == "/upgrade" => {
                stream
                    .write_all(b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: lines\r\n\r\n")?;
            }
            [""] => {
                pause_if(path.ends_with("/slow"));
                stream.set_nodelay(true)?;
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n",
                    id.len()
                )?;
                pause_if(path.ends_with("/pause"));
                stream.write_all(id.as_bytes())?;
            }
            _ => {}
        }
    }
    Ok(())
}

pub(crate) fn register(node: &Node, service: &str, id: &str, port: u16, tags: &[&str]) {
    let instance =
        json!({"ID": id, "Name": service, "Address": "127.0.0.1", "Port": port, "Tags": tags});
    write(node, "PUT", "/v1/agent/service/register", &instance);
}

/// Sends a request with the management token, which a node without access control ignores.
pub(crate) fn write(node: &Node, method: &str, path: &str, body: &Value) {
    let token = Some(callboard_tests::node::MANAGEMENT);
    let _ = node
        .http
        .request_as(token, method, path, body.to_string().as_bytes())
        .expect("the node responds")
        .ok();
}

/// Stores a `service-resolver` with these fields.
pub(crate) fn resolver(node: &Node, service: &str, mut fields: Value) {
    fields["Kind"] = "service-resolver".into();
    fields["Name"] = service.into();
    write(node, "PUT", "/v1/config", &fields);
}

/// Sends the calls of a service to its instances with a tag.
pub(crate) fn resolve_to_tag(node: &Node, service: &str, tag: &str) {
    let subsets = json!({tag: {"Filter": format!("\"{tag}\" in Service.Tags")}});
    resolver(
        node,
        service,
        json!({"DefaultSubset": tag, "Subsets": subsets}),
    );
}

/// A connection with a protocol of lines.
pub(crate) struct Lines(pub(crate) BufReader<TcpStream>);

impl Lines {
    pub(crate) fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Opens a tunnel with a request head.
    pub(crate) fn tunnel(address: SocketAddr, head: &str) -> io::Result<Self> {
        let mut lines = Self::open(address)?;
        lines.ask(&format!("{head}\r\nHost: any\r\n"))?;
        while !lines.line()?.is_empty() {}
        Ok(lines)
    }

    pub(crate) fn ask(&mut self, line: &str) -> io::Result<String> {
        self.0
            .get_mut()
            .write_all(format!("{line}\r\n").as_bytes())?;
        self.line()
    }

    fn line(&mut self) -> io::Result<String> {
        self.0
            .by_ref()
            .lines()
            .next()
            .unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))
    }

    /// Waits for the end of the connection. Returns whether it came in time.
    pub(crate) fn ends(&mut self) -> bool {
        self.line()
            .is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock)
    }
}

/// Returns the distinct results of twelve calls, with spaces between them.
pub(crate) fn distinct(call: impl Fn() -> io::Result<String>) -> String {
    let results: BTreeSet<_> = (0..12)
        .map(|_| call().unwrap_or_else(|error| error.to_string()))
        .collect();
    Vec::from_iter(results).join(" ")
}

/// Returns the instances that TCP connections to a port reach.
pub(crate) fn by_tcp(port: SocketAddr) -> String {
    distinct(|| Lines::open(port)?.ask("?"))
}

/// Returns the instances that HTTP requests to a port reach.
pub(crate) fn by_http(port: SocketAddr, target: &str) -> String {
    distinct(|| Ok(Http::new(port).request("GET", target, b"")?.text()))
}
