//! A control node as a process on free ports: start, request, kill, restart on the same data
//! directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::binaries;
use crate::dns::Dns;
use crate::http::Http;
use crate::port::{FREE_NODE_PORTS, free_port};
use crate::process::Process;
use crate::wait;

/// How long a node may take to start; generous, because other builds may use the machine.
pub const START_LIMIT: Duration = Duration::from_secs(30);

/// The management token of a node with ACLs; other nodes ignore it.
pub const MANAGEMENT: &str = "root";

/// The flag for the HTTP port. Its default is a [`free_port`] instead of 0, so that no other socket
/// gets it during [`Node::killed_and_started_in_place`].
const HTTP_PORT: &str = "-http-port";

/// With this environment variable, nodes are client agents beside a server of their own, so that
/// suites of clients run at an agent.
pub const AT_AGENT_VARIABLE: &str = "CALLBOARD_TEST_AT_AGENT";

/// The name of the server behind [`Node::http`]: the node itself, or the one beside a client agent.
#[must_use]
pub fn server_name() -> &'static str {
    if std::env::var_os(AT_AGENT_VARIABLE).is_some() {
        "server"
    } else {
        "n1"
    }
}

/// A running control node.
#[derive(Debug)]
pub struct Node {
    /// The process.
    pub process: Process,
    /// The server of a client agent.
    server: Option<Server>,
    /// The HTTP API.
    pub http: Http,
    https: Option<SocketAddr>,
    dns: Option<Dns>,
    data_dir: Option<PathBuf>,
    flags: Vec<String>,
}

impl Node {
    /// Starts a node named `n1` without a data directory.
    #[must_use]
    pub fn dev() -> Self {
        Self::dev_with(&[])
    }

    /// The same with further flags.
    #[must_use]
    pub fn dev_with(flags: &[&str]) -> Self {
        Self::start(None, flags.iter().map(ToString::to_string).collect())
    }

    /// Starts a client agent named `n1` beside a server of its own. Both get the flags, except
    /// those of ports.
    #[must_use]
    pub fn client_agent(flags: &[&str]) -> Self {
        let flags: Vec<_> = flags.iter().map(ToString::to_string).collect();
        Self::agent_of(Server::start(None, &flags), None, flags)
    }

    /// Starts a node named `n1` with a data directory.
    #[must_use]
    pub fn durable(data_dir: &Path) -> Self {
        Self::durable_with(data_dir, &[])
    }

    /// The same with further flags.
    #[must_use]
    pub fn durable_with(data_dir: &Path, flags: &[&str]) -> Self {
        Self::start(
            Some(data_dir.to_path_buf()),
            flags.iter().map(ToString::to_string).collect(),
        )
    }

    /// Starts a node named `n1` with a data directory and ACLs. `acl` is the `acl` section of its
    /// configuration, to which [`MANAGEMENT`] is added.
    ///
    /// # Panics
    /// When the configuration file cannot be written.
    #[must_use]
    pub fn guarded(data_dir: &Path, mut acl: Value) -> Self {
        acl["enabled"] = true.into();
        acl["tokens"]["initial_management"] = MANAGEMENT.into();
        std::fs::create_dir_all(data_dir.join("data")).expect("creating the directory succeeds");
        let file = data_dir.join("acl.json");
        std::fs::write(&file, serde_json::json!({"acl": acl}).to_string())
            .expect("writing the configuration succeeds");
        let file = file.to_str().expect("the path is UTF-8").to_owned();
        Self::durable_with(&data_dir.join("data"), &["-config-file", &file])
    }

    /// The command that starts such a node, for suites that expect a failure.
    #[must_use]
    pub fn command(data_dir: Option<&Path>, flags: &[String]) -> Command {
        let mut command = Command::new(binaries::control());
        command.arg("agent");
        match data_dir {
            None => command.arg("-dev"),
            Some(folder) => command
                .args(["-server", "-bootstrap"])
                .arg("-data-dir")
                .arg(folder),
        };

        command.args(["-node", "n1"]);
        add_listeners(&mut command);
        if flags.iter().all(|flag| flag != HTTP_PORT) {
            command.args([HTTP_PORT, &free_port().to_string()]);
        }
        command.args(flags);
        command
    }

    /// The DNS server.
    ///
    /// # Panics
    /// When the node was started without DNS.
    #[must_use]
    pub fn dns(&self) -> Dns {
        self.dns.expect("the node was started with DNS")
    }

    /// The HTTPS port.
    ///
    /// # Panics
    /// When the node was started without HTTPS.
    #[must_use]
    pub fn https_port(&self) -> u16 {
        self.https.expect("the node was started with HTTPS").port()
    }

    /// The value of a metric without labels; `None` while it is absent.
    ///
    /// # Panics
    /// When reading the metrics fails.
    #[must_use]
    pub fn metric(&self, name: &str) -> Option<f64> {
        let shown = self
            .http
            .request_as(Some(MANAGEMENT), "GET", "/metrics", b"")
            .expect("reading the metrics succeeds")
            .ok()
            .text();
        shown.lines().find_map(|line| {
            line.strip_prefix(name)?
                .strip_prefix(' ')?
                .trim()
                .parse()
                .ok()
        })
    }

    /// Waits until at least `count` readers are blocked. A reader of several topics counts several
    /// times.
    ///
    /// # Panics
    /// When this takes too long.
    pub fn until_waiters(&self, count: u32) {
        wait::until_true(&format!("{count} blocked readers"), START_LIMIT, || {
            self.metric("callboard_watch_waiters") >= Some(f64::from(count))
        });
    }

    /// Kills the process with SIGKILL and starts a new one on the same data directory.
    ///
    /// # Panics
    /// When the new process does not start.
    #[must_use]
    pub fn killed_and_started(mut self) -> Self {
        self.process.kill();
        let flags = self.flags.clone();
        self.started_again(flags)
    }

    /// The same, on the same HTTP port, for clients that must find the node again.
    ///
    /// # Panics
    /// When the new process does not start.
    #[must_use]
    pub fn killed_and_started_in_place(mut self) -> Self {
        self.process.kill();
        let mut flags = self.flags.clone();
        if flags.iter().all(|flag| flag != HTTP_PORT) {
            flags.extend([HTTP_PORT.to_owned(), self.http.address.port().to_string()]);
        }
        self.started_again(flags)
    }

    fn start(data_dir: Option<PathBuf>, flags: Vec<String>) -> Self {
        match std::env::var_os(AT_AGENT_VARIABLE) {
            None => Self::serving(
                Process::start(&mut Self::command(data_dir.as_deref(), &flags)),
                data_dir,
                flags,
            ),
            Some(_) => Self::agent_of(Server::start(data_dir.as_deref(), &flags), data_dir, flags),
        }
    }

    /// Starts a client agent named `n1`.
    fn agent_of(server: Server, data_dir: Option<PathBuf>, flags: Vec<String>) -> Self {
        let mut command = Command::new(binaries::control());
        command.args(["agent", "-node", "n1"]);
        add_listeners(&mut command);
        command
            .args(["-retry-join", &server.gossip, "-data-dir"])
            .arg(server.folder.path().join("agent"));
        if flags.iter().all(|flag| flag != HTTP_PORT) {
            command.args([HTTP_PORT, &free_port().to_string()]);
        }
        command.args(&flags);

        Self {
            server: Some(server),
            ..Self::serving(Process::start(&mut command), data_dir, flags)
        }
    }

    fn started_again(&mut self, flags: Vec<String>) -> Self {
        match self.server.take() {
            None => Self::start(self.data_dir.clone(), flags),
            Some(server) => Self::agent_of(server, self.data_dir.clone(), flags),
        }
    }

    /// Starts a node by a given command, which must run a node named `n1` on `data_dir`.
    #[must_use]
    pub fn from_command(command: &mut Command, data_dir: Option<&Path>) -> Self {
        Self::serving(
            Process::start(command),
            data_dir.map(Path::to_path_buf),
            Vec::new(),
        )
    }

    /// Waits until the node has a leader and is registered: from then on it responds to reads and
    /// writes, and the catalog has its initial content.
    fn serving(process: Process, data_dir: Option<PathBuf>, flags: Vec<String>) -> Self {
        let Addresses { http, https, dns } = addresses(&process);
        let http = Http::new(http);

        // Without a leader, the body is the empty string in JSON: two quotes.
        wait::until_true("a leader", START_LIMIT, || {
            http.request("GET", "/v1/status/leader", b"")
                .is_ok_and(|reply| reply.status == 200 && reply.body.len() > 2)
        });

        wait::until_true("the registration of the node", START_LIMIT, || {
            // With ACLs, only the management token may read this; without ACLs, requests need no
            // token.
            [Some(MANAGEMENT), None].into_iter().any(|token| {
                let reply = http.request_as(token, "GET", "/v1/health/node/n1", b"");
                reply.is_ok_and(|reply| reply.text().contains("serfHealth"))
            })
        });

        Self {
            process,
            server: None,
            http,
            https,
            dns: dns.map(Dns::new),
            data_dir,
            flags,
        }
    }
}

/// Has a node listen on free loopback ports, and not for gRPC. The caller sets the HTTP port.
fn add_listeners(command: &mut Command) {
    command
        .args(["-bind", "127.0.0.1", "-client", "127.0.0.1"])
        .args(["-dns-port", "0"])
        .args(FREE_NODE_PORTS)
        .args(["-grpc-port", "-1"]);
}

/// The server of a client agent.
#[derive(Debug)]
struct Server {
    _process: Process,
    gossip: String,
    /// The data directory of the agent, and of the server if the test has none.
    folder: TempDir,
}

impl Server {
    /// Starts the server that a test's client agent joins. It gets the test's flags, apart from
    /// those that set ports.
    fn start(data_dir: Option<&Path>, flags: &[String]) -> Self {
        let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let mut command = Node::command(data_dir, &[]);

        // The ports in the flags are meant for the client agent.
        let mut others = flags.iter();
        while let Some(flag) = others.next() {
            if flag.ends_with("-port") {
                others.next();
            } else {
                command.arg(flag);
            }
        }

        // The agent needs the server's gossip port. It is chosen here, because asking the server
        // might need a token that only the test knows.
        let gossip = SocketAddr::from(([127, 0, 0, 1], free_port()));
        command.args([
            "-node",
            "server",
            "-serf-lan-port",
            &gossip.port().to_string(),
        ]);

        let process = Process::start(&mut command);
        // The server prints its addresses when it has started, so this waits for that.
        let _ = addresses(&process);
        let gossip = gossip.to_string();
        Self {
            _process: process,
            gossip,
            folder,
        }
    }
}

/// The addresses of a node.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// HTTP.
    pub http: SocketAddr,
    /// HTTPS, if enabled.
    pub https: Option<SocketAddr>,
    /// DNS, unless disabled.
    pub dns: Option<SocketAddr>,
}

/// Reads the line that a node prints when it has started.
///
/// # Panics
/// When the line does not arrive or contains no HTTP address.
#[must_use]
pub fn addresses(process: &Process) -> Addresses {
    let line = process.line(START_LIMIT);
    let printed: Value = serde_json::from_str(&line)
        .unwrap_or_else(|error| panic!("{error} in the first line: {line}"));
    let address = |key: &str| printed[key].as_str().and_then(|text| text.parse().ok());
    let http = address("http").unwrap_or_else(|| panic!("no HTTP address in {line}"));
    Addresses {
        http,
        https: address("https"),
        dns: address("dns"),
    }
}
