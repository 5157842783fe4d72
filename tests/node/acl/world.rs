//! A node that denies by default, with test data for two groups of names and a token for each kind
//! of caller.

use std::path::Path;
use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::http::{Http, Reply};
use callboard_tests::node::{MANAGEMENT, Node, START_LIMIT, addresses};
use callboard_tests::port::FREE_NODE_PORTS;
use callboard_tests::process::Process;
use callboard_tests::wait;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A secret that belongs to no token.
pub(crate) const UNKNOWN_SECRET: &str = "00000000-0000-4000-8000-0000000000ff";

/// The kind of token that a request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    /// No token.
    Anonymous,
    /// [`UNKNOWN_SECRET`].
    UnknownToken,
    /// May read the names that the test uses.
    Reader,
    /// May write the names that the test uses.
    Writer,
    /// May write the same kinds of object, under other names only.
    Other,
}

impl Caller {
    /// In the order of the requests: callers that can change data come last.
    pub(crate) const ALL: [Caller; 5] = [
        Caller::Anonymous,
        Caller::UnknownToken,
        Caller::Other,
        Caller::Reader,
        Caller::Writer,
    ];
}

/// The node that the requests are sent to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asked {
    /// A server.
    Server,
    /// A client agent with the `acl` section of its server.
    Agent,
    /// A client agent without an `acl` section.
    AgentWithoutAcl,
}

/// The node, and the secrets of the tokens.
pub(crate) struct World {
    pub(crate) node: Node,
    /// The server of a client agent.
    _server: Option<Process>,
    secrets: [String; 3],
    folder: TempDir,
}

/// The ids that the requests of the table name as `{session}`, `{intention}` and `{query}`.
pub(crate) struct Ids([(&'static str, String); 3]);

impl Ids {
    pub(crate) fn insert_into(&self, path: &str) -> String {
        let ids = self.0.iter();
        ids.fold(path.to_owned(), |path, (name, id)| path.replace(name, id))
    }
}

fn first_id(rows: &Value) -> String {
    let mut rows = rows.as_array().into_iter().flatten();
    let id = rows.find_map(|row| row["ID"].as_str());
    id.expect("a row has an id").to_owned()
}

/// Rules for the service `web`, the node `n1`, and every resource without a name.
fn web_rules(policy: &str) -> String {
    let named = ["service", "node", "session", "agent", "event", "query"].map(|kind| {
        let name = if ["node", "session", "agent"].contains(&kind) {
            "n1"
        } else {
            "web"
        };
        let more = if kind == "service" {
            format!(" intentions = \"{policy}\"")
        } else {
            String::new()
        };
        format!("{kind} \"{name}\" {{ policy = \"{policy}\"{more} }}\n")
    });
    let plain = ["operator", "acl", "keyring", "mesh", "peering"]
        .map(|kind| format!("{kind} = \"{policy}\"\n"));
    let keys = if policy == "read" { "list" } else { policy };
    format!(
        "{}{}key_prefix \"a/\" {{ policy = \"{keys}\" }}\nservice \"web-gone\" {{ policy = \
         \"{policy}\" }}\nnode \"gone\" {{ policy = \"{policy}\" }}\n",
        named.concat(),
        plain.concat()
    )
}

/// Write rules for the other names, which allow none of the names in [`web_rules`].
const OTHER_RULES: &str = r#"
    service "db" { policy = "write" }
    node "n2" { policy = "write" }
    session "n2" { policy = "write" }
    agent "n2" { policy = "write" }
    event "other" { policy = "write" }
    query "other" { policy = "write" }
    key_prefix "b/" { policy = "write" }
    key_prefix "a" { policy = "deny" }
"#;

/// Access control that denies by default.
fn closed() -> Value {
    json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": MANAGEMENT}})
}

/// The command that starts a node with these settings on free loopback ports.
fn command(folder: &Path, name: &str, settings: &Value, flags: &[&str]) -> Command {
    let file = folder.join(format!("{name}.json"));
    std::fs::write(&file, settings.to_string()).expect("writing the configuration succeeds");
    let mut command = Command::new(binaries::control());
    command.arg("agent").args(flags).args([
        "-node",
        name,
        "-bind",
        "127.0.0.1",
        "-client",
        "127.0.0.1",
    ]);
    command
        .arg("-data-dir")
        .arg(folder.join(name))
        .arg("-config-file")
        .arg(file);
    command
        .args(["-http-port", "0", "-dns-port", "0"])
        .args(FREE_NODE_PORTS);
    command
}

impl World {
    pub(crate) fn new(settings: Value) -> World {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let mut acl = json!({"default_policy": "deny"});
        for (name, value) in settings.as_object().into_iter().flatten() {
            acl[name] = value.clone();
        }
        let node = Node::guarded(folder.path(), acl);
        World {
            node,
            _server: None,
            secrets: Default::default(),
            folder,
        }
        .with_tokens()
    }

    /// A client agent of a server that denies by default.
    fn of_agent(asked: Asked) -> World {
        let own = if asked == Asked::Agent {
            json!({"acl": closed()})
        } else {
            json!({})
        };
        World::beside_server(&own, |_| {}).with_tokens()
    }

    /// A client agent with these settings, without tokens for the callers. `prepare` uses the
    /// server before the agent starts.
    pub(crate) fn beside_server(own: &Value, prepare: impl FnOnce(Http)) -> World {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let settings = json!({"acl": closed()});
        let server = Process::start(&mut command(
            folder.path(),
            "s1",
            &settings,
            &["-server", "-bootstrap"],
        ));
        let http = Http::new(addresses(&server).http);
        let mut joined = None;
        wait::until_true("the management token", START_LIMIT, || {
            let own = http.request_as(Some(MANAGEMENT), "GET", "/v1/agent/self", b"");
            let own = own
                .ok()
                .filter(|reply| reply.status == 200)
                .map(|reply| reply.json());
            joined = own.map(|own| format!("127.0.0.1:{}", own["Member"]["Port"]));
            joined.is_some()
        });
        prepare(http);
        let joined = joined.expect("the server has a gossip port");
        let mut agent = command(folder.path(), "n1", own, &["-retry-join", &joined]);
        let node = Node::from_command(&mut agent, None);
        World {
            node,
            _server: Some(server),
            secrets: Default::default(),
            folder,
        }
    }

    /// Whether a file in a data directory contains a text. The directory is `data`, beside a server
    /// `n1`, that of the server `s1`.
    pub(crate) fn stores(&self, folder: &str, text: &str) -> bool {
        let files = std::fs::read_dir(self.folder.path().join(folder))
            .expect("the directory exists")
            .flatten();
        files
            .map(|entry| entry.path())
            .filter(|path| path.is_file())
            .any(|path| {
                let bytes = std::fs::read(path).expect("reading the file succeeds");
                bytes
                    .windows(text.len())
                    .any(|window| window == text.as_bytes())
            })
    }

    fn with_tokens(mut self) -> World {
        self.secrets = [
            web_rules("read"),
            web_rules("write"),
            OTHER_RULES.to_owned(),
        ]
        .map(|rules| self.token(&rules));
        self
    }

    /// As `new`, with test data: `web` on the node itself, `db` on `n2`, `web-gone` on `gone`;
    /// keys, config entries, intentions, sessions and events.
    pub(crate) fn with_rows() -> World {
        World::with_rows_at(Asked::Server)
    }

    /// The same data, with requests to another kind of node.
    pub(crate) fn with_rows_at(asked: Asked) -> World {
        let world = if asked == Asked::Server {
            World::new(json!({}))
        } else {
            World::of_agent(asked)
        };
        let put = |path: &str, body: Value| {
            world.root("PUT", path, &body.to_string());
        };
        put(
            "/v1/agent/service/register",
            json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h", "CheckID": "web-ttl"}}),
        );
        put(
            "/v1/agent/service/register",
            json!({"ID": "web-2", "Name": "web", "Port": 81}),
        );
        put(
            "/v1/agent/check/register",
            json!({"Name": "disk", "TTL": "1h"}),
        );
        put(
            "/v1/agent/check/register",
            json!({"Name": "old", "TTL": "1h"}),
        );
        put(
            "/v1/catalog/register",
            json!({
                "Node": "n2",
                "Address": "10.0.0.2",
                "Service": {"Service": "db", "Port": 5432},
                "Check": {
                    "CheckID": "db-check",
                    "Name": "db",
                    "ServiceID": "db",
                    "Status": "passing",
                },
            }),
        );
        put(
            "/v1/catalog/register",
            json!({"Node": "gone", "Address": "10.0.0.3", "Service": {"Service": "web-gone"}}),
        );
        world.root("PUT", "/v1/decisions/weight/n2?instance=db&passing=2", "");
        put(
            "/v1/config",
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
        );
        put(
            "/v1/config",
            json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"}),
        );
        put(
            "/v1/config",
            json!({
                "Kind": "terminating-gateway",
                "Name": "web-gone",
                "Services": [{"Name": "web"}, {"Name": "db"}],
            }),
        );
        let intention = json!({"SourceName": "a", "DestinationName": "web", "Action": "allow"});
        world.root("POST", "/v1/connect/intentions", &intention.to_string());
        put(
            "/v1/connect/intentions/exact?source=b&destination=db",
            json!({"Action": "allow"}),
        );
        for key in ["a/1", "a/2", "b/1"] {
            world.root("PUT", &format!("/v1/kv/{key}"), "hidden-value");
        }
        world.root("PUT", "/v1/session/create", r#"{"Name": "session-n1"}"#);
        let coordinate =
            r#"{"Vec": [0, 0, 0, 0, 0, 0, 0, 1], "Error": 1, "Adjustment": 0, "Height": 1e-5}"#;
        world.root(
            "PUT",
            "/v1/coordinate/update",
            &format!(r#"{{"Node": "n2", "Coord": {coordinate}}}"#),
        );
        world.root(
            "PUT",
            "/v1/session/create",
            r#"{"Name": "session-n2", "Node": "n2", "Checks": []}"#,
        );
        world.root("PUT", "/v1/event/fire/web", "");
        world.root("PUT", "/v1/event/fire/other", "");
        world
    }

    /// The ids of rows of [`Self::with_rows`], and of a new prepared query.
    pub(crate) fn ids(&self) -> Ids {
        let query = r#"{"Service": {"Service": "web"}}"#;
        Ids([
            (
                "{session}",
                first_id(&self.root("GET", "/v1/session/node/n1", "").json()),
            ),
            (
                "{intention}",
                first_id(&self.root("GET", "/v1/connect/intentions", "").json()),
            ),
            (
                "{query}",
                first_id(&json!([self.root("POST", "/v1/query", query).json()])),
            ),
        ])
    }

    /// Creates a policy with these rules and a token with this policy; returns its secret.
    pub(crate) fn token(&self, rules: &str) -> String {
        let name = format!("p{}", fastrand::u64(..));
        self.root(
            "PUT",
            "/v1/acl/policy",
            &json!({"Name": name, "Rules": rules}).to_string(),
        );
        let token = self.root(
            "PUT",
            "/v1/acl/token",
            &json!({"Policies": [{"Name": name}]}).to_string(),
        );
        token.json()["SecretID"]
            .as_str()
            .expect("a new token shows its secret")
            .to_owned()
    }

    /// Sends a request with the management token; panics unless the response is 200.
    pub(crate) fn root(&self, method: &str, path: &str, body: &str) -> Reply {
        let reply = self.ask(Some(MANAGEMENT), method, path, body);
        assert_eq!(reply.status, 200, "{method} {path}: {}", reply.text());
        reply
    }

    pub(crate) fn ask(&self, token: Option<&str>, method: &str, path: &str, body: &str) -> Reply {
        let reply = self
            .node
            .http
            .request_as(token, method, path, body.as_bytes());
        reply.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    pub(crate) fn secret(&self, caller: Caller) -> Option<&str> {
        match caller {
            Caller::Anonymous => None,
            Caller::UnknownToken => Some(UNKNOWN_SECRET),
            Caller::Reader => Some(&self.secrets[0]),
            Caller::Writer => Some(&self.secrets[1]),
            Caller::Other => Some(&self.secrets[2]),
        }
    }
}
