//! What the tests of Envoy share: proxies, an application behind them, and connections through
//! them.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools, wait};
use serde_json::{Value, json};

use crate::free_port;

pub(super) fn node() -> Node {
    Node::dev_with(&["-grpc-port", &free_port().to_string()])
}

pub(super) fn at(port: u16) -> Http {
    Http::new(([127, 0, 0, 1], port).into())
}

pub(super) fn until_status(port: u16, path: &str, status: u16) {
    wait::until_true(&format!("status {status} for {path}"), LONG, || {
        at(port)
            .request("GET", path, b"")
            .is_ok_and(|reply| reply.status == status)
    });
}

pub(super) fn set_protocol(http: &Http, service: &str, protocol: &str) {
    http.put_json(
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol}),
    );
}

/// Declares an HTTP service that callers without a certificate may call too.
pub(super) fn permit_plaintext(http: &Http, service: &str) {
    let defaults = json!({
        "Kind": "service-defaults",
        "Name": service,
        "Protocol": "http",
        "MutualTLSMode": "permissive",
    });
    http.put_json("/v1/config", &defaults);
}

pub(super) fn deny(http: &Http, caller: &str) {
    http.put_json(
        &format!("/v1/connect/intentions/exact?source={caller}&destination=*"),
        &json!({"Action": "deny"}),
    );
}

pub(super) fn upstream(service: &str, port: u16) -> Value {
    json!({"DestinationName": service, "LocalBindPort": port})
}

/// Registers the proxy of a service at a port. It has no check, so that it is called at once.
pub(super) fn register(http: &Http, service: &str, port: u16, mut proxy: Value) {
    proxy["DestinationServiceName"] = service.into();
    let name = format!("{service}-proxy");
    let row = json!({
        "Kind": "connect-proxy",
        "Name": name,
        "Address": "127.0.0.1",
        "Port": port,
        "Proxy": proxy,
    });
    http.put_json("/v1/agent/service/register", &row);
}

/// The command `connect envoy` for the proxy of a service.
pub(super) fn command(http: &Http, service: &str) -> Command {
    let mut command = Command::new(binaries::control());
    command.args([
        "connect",
        "envoy",
        "-proxy-id",
        &format!("{service}-proxy"),
        "-http-addr",
        &http.address.to_string(),
    ]);
    command
}

/// A running Envoy.
pub(super) struct Envoy {
    pub(super) process: Process,
    pub(super) admin: Http,
}

impl Envoy {
    /// Registers a proxy, starts it, and waits until it listens.
    pub(super) fn start(http: &Http, service: &str, port: u16, proxy: Value) -> Envoy {
        register(http, service, port, proxy);
        let envoy = Envoy::run(&mut command(http, service));
        envoy.until("listener_manager.workers_started", 1);
        envoy
    }

    pub(super) fn run(command: &mut Command) -> Envoy {
        let admin = at(free_port());
        command
            .arg("-envoy-binary")
            .arg(tools::ENVOY.program())
            .args(["-admin-bind", &admin.address.to_string()]);
        Envoy {
            process: Process::start(command.args([
                "--",
                "--log-level",
                "warning",
                "--concurrency",
                "1",
            ])),
            admin,
        }
    }

    /// The sum of the statistics whose names end so.
    pub(super) fn stat(&self, end: &str) -> u64 {
        let text = self
            .admin
            .request("GET", &format!("/stats?filter={end}$"), b"")
            .map(|reply| reply.text());
        text.unwrap_or_default()
            .lines()
            .filter_map(|line| line.rsplit_once(": ")?.1.parse::<u64>().ok())
            .sum()
    }

    pub(super) fn until(&self, stat: &str, least: u64) {
        let reached = wait::within(LONG, || (self.stat(stat) >= least).then_some(()));
        assert!(
            reached.is_some(),
            "{stat} stays below {least}: {}",
            self.process.stderr()
        );
    }

    pub(super) fn config(&self) -> String {
        self.admin.get("/config_dump").ok().text()
    }

    pub(super) fn until_config_has(&self, text: &str) {
        wait::until_true(&format!("{text} in the configuration"), LONG, || {
            self.config().contains(text)
        });
    }
}

/// Starts an application and returns its port. It echoes lines, and responds to HTTP requests:
/// never to `/silent`, after 16 s to `/slow`, and with an echo to `/socket` and `/stream`.
pub(super) fn application() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
    let port = listener
        .local_addr()
        .expect("a bound listener has an address")
        .port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || serve(&stream));
        }
    });
    port
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    while let Some(line) = lines.next() {
        let Some((_, path)) = line
            .strip_suffix(" HTTP/1.1")
            .and_then(|line| line.split_once(' '))
        else {
            stream.write_all(format!("{line}\r\n").as_bytes())?;
            continue;
        };
        _ = lines.find(String::is_empty);
        if path == "/slow" {
            std::thread::sleep(std::time::Duration::from_secs(16));
        }
        let head = match path {
            "/silent" => continue,
            "/socket" => "101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket",
            "/stream" => "200 OK\r\nTransfer-Encoding: chunked",
            _ => "200 OK\r\nContent-Length: 0",
        };
        stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes())?;
    }
    Ok(())
}

/// An open connection to the echo of the application.
pub(super) struct Echo(BufReader<TcpStream>);

impl Echo {
    pub(super) fn tcp(port: u16) -> Option<Echo> {
        let mut echo = Echo::connect(port)?;
        echo.is_alive().then_some(echo)
    }

    pub(super) fn websocket(port: u16) -> Echo {
        Echo::http(
            port,
            "GET /socket HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: websocket",
            "HTTP/1.1 101",
        )
    }

    /// A request and a response whose bodies do not end.
    pub(super) fn stream(port: u16) -> Echo {
        Echo::http(
            port,
            "POST /stream HTTP/1.1\r\nTransfer-Encoding: chunked",
            "HTTP/1.1 200",
        )
    }

    /// Whether a line comes back. It has the form of a chunk, so that it also fits into a body.
    pub(super) fn is_alive(&mut self) -> bool {
        self.exchange("4\r\nping\r\n", "ping")
    }

    pub(super) fn until_closed(mut self) {
        io::copy(&mut self.0, &mut io::sink()).expect("the connection is closed in time");
    }

    fn connect(port: u16) -> Option<Echo> {
        let stream = TcpStream::connect(at(port).address).ok()?;
        stream.set_read_timeout(Some(LONG)).ok()?;
        Some(Echo(BufReader::new(stream)))
    }

    fn http(port: u16, head: &str, status: &str) -> Echo {
        let mut echo = Echo::connect(port).expect("the port is open");
        assert!(
            echo.exchange(&format!("{head}\r\nHost: api\r\n\r\n"), status) && echo.is_alive(),
            "{head}"
        );
        echo
    }

    fn exchange(&mut self, sent: &str, expected: &str) -> bool {
        self.0.get_mut().write_all(sent.as_bytes()).is_ok()
            && (&mut self.0)
                .lines()
                .map_while(Result::ok)
                .any(|line| line.starts_with(expected))
    }
}
