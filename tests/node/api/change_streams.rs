//! Change streams: a client that applies the lines always has the rows that a plain read returns.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::binaries::workspace;
use callboard_tests::change_stream::{ChangeStream, IdentityOf};
use callboard_tests::http::Http;
use callboard_tests::member::{Member, wait_for_voters};
use callboard_tests::needs;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::wait;
use serde_json::{Value, json};

const STEPS: u32 = 120;
const READER: &str = "7d3f0c52-9a41-4e0b-8c66-1b2a5e9d4f10";
const LIMIT: Duration = Duration::from_secs(20);

fn text<'a>(row: &'a Value, pointer: &str) -> &'a str {
    row.pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_else(|| panic!("no {pointer} in {row}"))
}

/// Questions of each kind, with the identity of their rows.
const QUESTIONS: [(&str, IdentityOf); 10] = [
    ("/v1/health/service/web", |row| {
        vec![text(row, "/Node/Node"), text(row, "/Service/ID")]
    }),
    ("/v1/health/service/web?passing&slots", |row| {
        vec![text(row, "/Node/Node"), text(row, "/Service/ID")]
    }),
    (
        "/v1/health/service/web?tag=blue&filter=Node.Node%20!=%20h1",
        |row| vec![text(row, "/Node/Node"), text(row, "/Service/ID")],
    ),
    ("/v1/catalog/service/web", |row| {
        vec![text(row, "/Node"), text(row, "/ServiceID")]
    }),
    ("/v1/catalog/nodes", |row| vec![text(row, "/Node")]),
    ("/v1/health/state/critical", |row| {
        vec![text(row, "/Node"), text(row, "/CheckID")]
    }),
    ("/v1/health/checks/web", |row| {
        vec![text(row, "/Node"), text(row, "/CheckID")]
    }),
    ("/v1/kv/a/?recurse", |row| vec![text(row, "/Key")]),
    ("/v1/config/service-defaults?with-releases", |row| {
        vec![text(row, "/Name")]
    }),
    ("/v1/session/list", |row| vec![text(row, "/ID")]),
];

/// The response of a plain read with its index.
fn read(http: Http, path: &str) -> (u64, Value) {
    let reply = http.get(path);
    let index = reply.index();
    // No key with a prefix is a 404.
    (
        index,
        if reply.status == 404 {
            json!([])
        } else {
            reply.ok().json()
        },
    )
}

/// A policy that hides a node and a key, and the servers, whose rows change by themselves after a
/// restore.
fn hiding(number: u8) -> Value {
    let hidden = [
        "node_prefix \"s\"".to_owned(),
        format!("node \"h{number}\""),
        format!("key \"a/{number}\""),
        format!("service \"d{number}\""),
    ];
    json!({
        "Name": "reader",
        "Rules": hidden.map(|rule| format!("{rule} {{ policy = \"deny\" }}\n")).concat(),
    })
}

/// Starts three servers with access control. Returns them with the path of the policy of
/// [`READER`].
fn cluster(folder: &Path) -> ([Member; 3], String) {
    let acl = json!({
        "acl": {
            "enabled": true,
            "default_policy": "allow",
            "tokens": {"initial_management": MANAGEMENT},
        },
    });
    let start = |name| {
        Member::configured(
            name,
            folder,
            &["-server", "-bootstrap-expect", "3"],
            &acl.to_string(),
        )
    };
    let servers = ["s1", "s2", "s3"].map(start);
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    wait_for_voters(&servers);
    let http = servers[0].http.with_token(MANAGEMENT);
    wait::until_true("the management token", LIMIT, || {
        http.get("/v1/acl/token/self").status == 200
    });
    let policy = http.put_json("/v1/acl/policy", &hiding(9)).json();
    http.put_json(
        "/v1/acl/token",
        &json!({"SecretID": READER, "Policies": [{"Name": "reader"}]}),
    );
    (servers, format!("/v1/acl/policy/{}", text(&policy, "/ID")))
}

/// Makes a random change.
fn change(http: Http, random: &mut fastrand::Rng, archive: &mut Option<Vec<u8>>) {
    let node = format!("h{}", random.u8(0..3));
    let id = format!("web-{}", random.u8(0..5));
    let status = ["passing", "warning", "critical"][random.usize(0..3)];
    let entry = format!("d{}", random.u8(0..4));
    match random.u8(0..25) {
        0..8 => {
            let tag = ["blue", "green"][random.usize(0..2)];
            let service = if random.u8(0..6) == 0 { "other" } else { "web" };
            http.put_json(
                "/v1/catalog/register",
                &json!({
                    "Node": node,
                    "Address": "10.0.0.1",
                    "Service": {
                        "ID": id,
                        "Service": service,
                        "Port": random.u16(1..6),
                        "Tags": [tag],
                    },
                    "Check": {
                        "CheckID": format!("c-{id}"),
                        "Name": "c",
                        "ServiceID": id,
                        "Status": status,
                    },
                }),
            );
        }
        8..11 => {
            http.put_json(
                "/v1/catalog/deregister",
                &json!({"Node": node, "ServiceID": id}),
            );
        }
        11 => {
            http.put_json("/v1/catalog/deregister", &json!({"Node": node}));
        }
        12..14 => {
            let check = json!({"CheckID": "alive", "Name": "alive", "Status": status});
            http.put_json(
                "/v1/catalog/register",
                &json!({"Node": node, "Address": "10.0.0.2", "Check": check}),
            );
        }
        14..17 => drop(
            http.put(
                &format!("/v1/kv/a/{}", random.u8(0..4)),
                random.u32(..).to_string(),
            )
            .ok(),
        ),
        17 => drop(http.delete(&format!("/v1/kv/a/{}", random.u8(0..4))).ok()),
        18..22 => {
            let meta = json!({"status": status});
            let defaults = json!({"Kind": "service-defaults", "Name": entry, "Meta": meta});
            http.put_json("/v1/config", &defaults);
        }
        22 => drop(
            http.delete(&format!("/v1/config/service-defaults/{entry}"))
                .ok(),
        ),
        23 => *archive = Some(http.get("/v1/snapshot").ok().body),
        _ => {
            if let Some(archive) = archive {
                drop(http.put("/v1/snapshot", archive).ok());
            }
        }
    }
}

#[test]
fn lines_lead_to_the_rows_of_a_plain_read() {
    let seed = callboard_tests::seed::seed();
    let mut random = fastrand::Rng::with_seed(seed);
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    let (servers, policy) = cluster(folder.path());
    let open = |at: usize, (path, identity)| {
        ChangeStream::open(servers[at].http, path, Some(READER), identity)
    };
    let mut streams = QUESTIONS.map(|question| open(0, question));
    let mut archive = None;
    for step in 0..STEPS {
        let http = servers[random.usize(0..3)].http.with_token(MANAGEMENT);
        match random.u8(0..20) {
            0 => drop(http.put_json(&policy, &hiding(random.u8(0..6)))),
            1 | 2 => {
                let moved = random.usize(0..QUESTIONS.len());
                streams[moved] = open(random.usize(0..3), QUESTIONS[moved]);
            }
            _ => change(http, &mut random, &mut archive),
        }
        // Some readers fall behind.
        for (stream, (path, _)) in streams
            .iter_mut()
            .zip(QUESTIONS)
            .filter(|_| step + 1 == STEPS || random.u8(0..3) == 0)
        {
            let (index, answer) = read(http.with_token(READER), path);
            let due = stream.by_identity(&answer);
            while stream.rows != due {
                let line = stream
                    .next_line()
                    .unwrap_or_else(|error| panic!("{path} at {index}: {error}, due: {due:?}"));
                let is_later = stream.index > index && stream.rows != due && archive.is_none();
                assert!(
                    !is_later,
                    "{path}: a plain read at {index} returned {due:?}, the stream goes on with \
                     {line}"
                );
            }
        }
    }
}

#[test]
fn a_stream_of_rules_sends_only_the_entry_that_changes() {
    let node = Node::dev();
    let write = |name: &str, protocol: &str| {
        let entry = json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol});
        node.http.put_json("/v1/config", &entry);
    };
    write("a", "tcp");
    write("b", "tcp");
    let path = "/v1/config/service-defaults?with-releases";
    let mut stream = ChangeStream::open(node.http, path, None, |row| vec![text(row, "/Name")]);
    stream.next_line().expect("the first line");

    write("b", "http");
    let changed = node.http.get("/v1/config/service-defaults/b").json();
    assert_eq!(stream.next_line().expect("a line")["Set"], json!([changed]));
    _ = node.http.delete("/v1/config/service-defaults/a").ok();
    assert_eq!(stream.next_line().expect("a line")["Gone"], json!([["a"]]));
}

#[test]
fn other_permissions_begin_with_the_whole_answer() {
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let write = |method: &str, path: &str, body: Value| {
        let reply =
            node.http
                .request_as(Some(MANAGEMENT), method, path, body.to_string().as_bytes());
        reply.expect("the request succeeds").ok()
    };
    let rules = |prefix: &str| {
        json!({
            "Name": "reader",
            "Rules": format!("key_prefix \"{prefix}\" {{ policy = \"read\" }}"),
        })
    };
    let policy = write("PUT", "/v1/acl/policy", rules("a/x")).json();
    let token = write(
        "PUT",
        "/v1/acl/token",
        json!({"Policies": [{"Name": "reader"}]}),
    )
    .json();
    for key in ["a/x", "a/y"] {
        write("PUT", &format!("/v1/kv/{key}"), json!(1));
    }
    let mut stream = ChangeStream::open(
        node.http,
        "/v1/kv/a/?recurse",
        token["SecretID"].as_str(),
        |row| vec![text(row, "/Key")],
    );
    let keys = |stream: &ChangeStream| stream.rows.keys().flatten().cloned().collect::<Vec<_>>();
    let line = stream.next_line().expect("a line");
    assert_eq!(line["MissingPermission"], "key:read");
    assert_eq!(keys(&stream), ["a/x"]);

    // The stream also tells when the last hidden row goes, and when one comes.
    for (method, missing) in [("DELETE", Value::Null), ("PUT", json!("key:read"))] {
        write(method, "/v1/kv/a/y", json!(1));
        let line = stream.next_line().expect("a line");
        assert!(line["All"].is_array(), "{line}");
        assert_eq!(line["MissingPermission"], missing);
    }
    write(
        "PUT",
        &format!("/v1/acl/policy/{}", text(&policy, "/ID")),
        rules("a/"),
    );
    let line = stream.next_line().expect("a line");
    assert!(line["All"].is_array(), "{line}");
    assert_eq!(keys(&stream), ["a/x", "a/y"]);
    // Without a token, the stream ends, and the client learns why when it asks again.
    write(
        "DELETE",
        &format!("/v1/acl/token/{}", text(&token, "/AccessorID")),
        Value::Null,
    );
    assert!(stream.next_line().is_err());
}

#[test]
fn a_quiet_stream_tells_that_it_is_alive_and_goes_on() {
    let node = Node::dev();
    let mut stream = ChangeStream::open(node.http, "/v1/kv/a/?recurse", None, |row| {
        vec![text(row, "/Key")]
    });
    stream.next_line().expect("the whole response");
    let written = Instant::now();
    drop(node.http.put("/v1/kv/a/x", "1").ok());
    let index = stream.next_line().expect("the change")["Index"].take();
    assert_eq!(
        stream.next_line().expect("a sign of life"),
        json!({"Index": index, "KnownLeader": true, "LastContact": 0})
    );
    assert!(
        written.elapsed() >= Duration::from_secs(10),
        "the silence counts from the last line"
    );
    drop(node.http.delete("/v1/kv/a/x").ok());
    assert_eq!(
        stream.next_line().expect("the change")["Gone"],
        json!([["a/x"]])
    );
}

/// The program of the documentation, as it stands there.
#[test]
#[ignore = "needs python3: cargo verify"]
fn the_documented_client_follows_a_service() {
    let python = needs::program("python3");
    let page = std::fs::read_to_string(workspace().join("control/docs/discovery.md"))
        .expect("the page exists");
    let (_, program) = page
        .split_once("```python\n")
        .expect("the page has a program");
    let program = program
        .split("```")
        .next()
        .expect("a block ends")
        .replace("127.0.0.1:8500", "ADDRESS");
    let node = Node::dev();
    let program = program.replace("ADDRESS", &node.http.address.to_string());
    let client = Process::start(Command::new(python).args(["-c", &program]));
    let register = |id: &str| {
        node.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "ID": id, "Port": 80}),
        )
    };
    let seen = |due: &str| while !client.line(LIMIT).ends_with(due) {};
    seen("[]");
    register("web-1");
    seen("['web-1']");
    register("web-2");
    seen("['web-1', 'web-2']");
    drop(node.http.put("/v1/agent/service/deregister/web-1", "").ok());
    seen("['web-2']");
}
