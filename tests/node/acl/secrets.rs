//! Plants a secret in every input that can hold one, and searches for it with each token that could
//! not have set it: in every route of the API's description, in the log, and in archives.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_tests::node::{MANAGEMENT, START_LIMIT};
use callboard_tests::{binaries, description, wait};
use serde_json::{Value, json};

use super::world::World;

/// Every secret begins with it. It is a word, so that no guess takes it for a token.
const MARK: &str = "planted";
/// How long a stream is read.
const STREAM_TIME: Duration = Duration::from_millis(150);

/// What the test fills into the parameters of paths.
const NAMES: [&str; 13] = [
    "web",
    "far",
    "edge",
    "n1",
    "n2",
    "any",
    "app/",
    "app/changed",
    "app/deleted",
    "service-router/web",
    "inline-certificate",
    "inline-certificate/site",
    "login",
];

const READS_ALL: &str = r#"
    service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }
    key_prefix "" { policy = "list" } agent_prefix "" { policy = "read" }
    session_prefix "" { policy = "read" } query_prefix "" { policy = "read" }
    event_prefix "" { policy = "read" }
    operator = "read" mesh = "read" acl = "read" peering = "read"
"#;
const WRITES_ANOTHER: &str =
    r#"service "other" { policy = "write" } key_prefix "other/" { policy = "write" }"#;

/// Plants the secrets, and returns the versions that hold some.
fn plant(world: &World) -> Vec<u64> {
    let put = |path: &str, body: Value| world.root("PUT", path, &body.to_string());

    let probe = json!({
        "HTTP": format!("http://app:{MARK}-password@127.0.0.1:1/up?key={MARK}-query"),
        "Header": {"Authorization": [format!("Bearer {MARK}-header")]},
        "Method": "POST",
        "Body": format!("{MARK}-body"),
        "Interval": "1s",
    });
    put(
        "/v1/agent/service/register",
        json!({"Name": "web", "Port": 80, "Check": probe}),
    );
    let check = json!({"CheckID": "far", "Name": "far", "ServiceID": "far", "Definition": probe});
    let far =
        json!({"Node": "n2", "Address": "10.0.0.2", "Service": {"Service": "far"}, "Check": check});
    put("/v1/catalog/register", far);

    put(
        "/v1/config",
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
    );
    let router = |value: &str| {
        let destination = json!({"RequestHeaders": {"Set": {"x-key": value}}});
        json!({"Kind": "service-router", "Name": "web", "Routes": [{"Destination": destination}]})
    };
    put("/v1/config", router(&format!("{MARK}-old-entry")));
    let mut versions = vec![
        world
            .root("GET", "/v1/config/service-router/web", "")
            .index(),
    ];
    put("/v1/config", router("public"));

    for key in ["/v1/kv/app/changed", "/v1/kv/app/deleted"] {
        put(key, json!({"value": format!("{MARK}-old-key")}));
        versions.push(world.root("GET", key, "").index());
    }
    put("/v1/kv/app/changed", json!({"value": "public"}));
    world.root("DELETE", "/v1/kv/app/deleted", "");

    let route = format!("POST /hooks/{MARK}-route");
    let calls = json!({
        "Service": "web", "Calls": 90, "Errors": 90,
        "Endpoints": [{"ID": "web", "Node": "n1", "Calls": 90, "Errors": 90}],
        "Routes": [{"Route": route, "Calls": 90, "Errors": 90}],
        "Failures": [{"Cause": "status 500", "Route": route, "Calls": 90}],
        "Samples": [{"ID": "web", "Node": "n1", "Route": route, "Status": 500, "Cause": "status 500"}],
    });
    put(
        "/v1/traffic",
        json!({"Caller": "far", "Process": "p", "PeriodMs": 5000, "Services": [calls]}),
    );

    let account = json!({"Account": {"Key": format!("{MARK}-acme")}});
    put(
        "/v1/acme/state/edge",
        json!({"https://ca.example": account}),
    );
    let config = json!({"OIDCClientSecret": format!("{MARK}-login")});
    put(
        "/v1/acl/auth-method",
        json!({"Name": "login", "Type": "oidc", "Config": config}),
    );
    let token = format!("{MARK}-query-token");
    let query = json!({"Name": "web", "Token": token, "Service": {"Service": "web"}});
    world.root("POST", "/v1/query", &query.to_string());
    put(
        "/v1/agent/token/replication",
        json!({"Token": format!("{MARK}-agent-token")}),
    );

    wait::until_true("the first run of the check", START_LIMIT, || {
        world
            .root("GET", "/v1/health/checks/web", "")
            .text()
            .contains("127.0.0.1:1")
    });
    versions
}

/// Stores a certificate with its key, and returns a part of the key.
fn plant_certificate(world: &World) -> String {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    callboard_tests::tls::certificates(folder.path());
    let read =
        |name: &str| std::fs::read_to_string(folder.path().join(name)).expect("reading succeeds");
    let key = read("dc1-server-consul-0-key.pem");
    let entry = json!({"Kind": "inline-certificate", "Name": "site",
        "Certificate": read("dc1-server-consul-0.pem"), "PrivateKey": key});
    world.root("PUT", "/v1/config", &entry.to_string());
    key.lines()
        .nth(2)
        .expect("a key has several lines")
        .to_owned()
}

/// Every read of the description with every name, and the queries that show more.
fn targets(world: &World, versions: &[u64]) -> BTreeSet<String> {
    let described = description::paths(&world.node.http, Some(MANAGEMENT));
    let readable = described
        .iter()
        .filter(|(_, methods)| methods.get("get").is_some());

    let mut targets = BTreeSet::new();
    for (template, _) in readable {
        for name in NAMES {
            let parts = template.split('/');
            let parts: Vec<_> = parts
                .map(|it| if it.starts_with('{') { name } else { it })
                .collect();
            let path = parts.join("/");

            targets.insert(format!("{path}?service=web"));
            if path.starts_with("/v1/history/") {
                targets.extend(versions.iter().map(|it| format!("{path}?version={it}")));
                targets.insert(format!("{path}?deleted"));
            }
            targets.insert(path);
        }
    }
    targets.extend(
        [
            "/v1/agent/metrics?format=prometheus",
            "/v1/kv/?recurse",
            "/ui/",
        ]
        .map(str::to_owned),
    );
    targets
}

fn fetch(world: &World, token: &str, target: &str) -> String {
    let mut stream = TcpStream::connect(world.node.http.address).expect("the node listens");
    let head = format!("GET {target} HTTP/1.0\r\nX-Consul-Token: {token}\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("sending succeeds");

    // The head may take its time, and the rest of a stream never ends.
    let mut response = vec![0];
    stream
        .set_read_timeout(Some(START_LIMIT))
        .expect("the socket takes a timeout");
    stream.read_exact(&mut response).expect("the node responds");
    stream
        .set_read_timeout(Some(STREAM_TIME))
        .expect("the socket takes a timeout");
    let mut piece = vec![0; 1 << 16];
    let begun = std::time::Instant::now();
    while let Ok(length @ 1..) = stream.read(&mut piece)
        && begun.elapsed() < 10 * STREAM_TIME
    {
        response.extend(&piece[..length]);
    }
    String::from_utf8_lossy(&response).into_owned()
}

/// The planted secrets in a text, also in base64.
fn secrets_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|sign: char| !sign.is_ascii_alphanumeric() && !"+/=".contains(sign));
    let decoded = words.filter_map(|word| String::from_utf8(STANDARD.decode(word).ok()?).ok());
    let text = decoded.fold(text.to_owned(), |all, word| all + " " + &word);

    let words = text.split(|sign: char| !sign.is_ascii_lowercase() && sign != '-');
    let secrets = words.filter_map(|word| word.split_once(MARK)?.1.strip_prefix('-'));
    secrets.map(str::to_owned).collect()
}

/// The files of a debug archive and an export, as a token gets them.
fn archives(world: &World, token: &str) -> String {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut texts = String::new();
    for line in [
        "debug -duration 1s -interval 1s -archive=false -output debug",
        "export",
    ] {
        let mut command = Command::new(binaries::control());
        command.env("CALLBOARD_HTTP_ADDR", world.node.http.address.to_string());
        command
            .env("CALLBOARD_HTTP_TOKEN", token)
            .current_dir(folder.path());
        let output = command
            .args(line.split(' '))
            .output()
            .expect("the command starts");
        texts += &String::from_utf8_lossy(&[output.stdout, output.stderr].concat());
    }

    let mut folders = vec![folder.path().to_owned()];
    while let Some(folder) = folders.pop() {
        for path in std::fs::read_dir(folder)
            .expect("reading succeeds")
            .map(|entry| entry.expect("reading succeeds").path())
        {
            if path.is_dir() {
                folders.push(path);
            } else {
                texts += &String::from_utf8_lossy(&std::fs::read(path).expect("reading succeeds"));
            }
        }
    }
    texts
}

fn policy_of_the_pipeline() -> String {
    let page = binaries::workspace().join("control/docs/rules-in-git.md");
    let page = std::fs::read_to_string(page).expect("the page exists");
    let (_, rest) = page
        .split_once("rules-policy.hcl -->\n```hcl")
        .expect("it has the policy");
    rest.split_once("```").expect("the block ends").0.to_owned()
}

#[test]
fn a_secret_is_seen_only_by_a_token_that_could_have_set_it() {
    let world = World::new(json!({}));
    let versions = plant(&world);
    let private_key = plant_certificate(&world);
    let targets = targets(&world, &versions);

    // The search finds what is there.
    let all: String = targets
        .iter()
        .map(|it| fetch(&world, MANAGEMENT, it))
        .collect();
    let expected = "acme body header login old-entry old-key password query query-token route";
    assert_eq!(Vec::from_iter(secrets_in(&all)).join(" "), expected);
    assert!(all.contains(&private_key));

    // The pipeline writes config entries, and so could have set their secrets.
    let of_entries = ["old-entry"];
    for (token, could_set) in [
        ("anonymous".to_owned(), &[][..]),
        (world.token(READS_ALL), &[]),
        (world.token(&format!("{READS_ALL}{WRITES_ANOTHER}")), &[]),
        (world.token(&policy_of_the_pipeline()), &of_entries),
    ] {
        let responses = targets
            .iter()
            .map(|it| (it.as_str(), fetch(&world, &token, it)));
        for (place, text) in responses.chain([("the archives", archives(&world, &token))]) {
            let mut seen = secrets_in(&text);
            seen.retain(|secret| !could_set.contains(&secret.as_str()));
            assert!(seen.is_empty(), "{place} shows {seen:?}: {text:.2000}");

            let has_key = text.contains(&private_key) && could_set.is_empty();
            assert!(
                !has_key && !text.contains("PrivateKeyPEM\":\"-"),
                "{place} shows a key"
            );
            assert!(
                !text.contains(&format!("\"{MANAGEMENT}\"")),
                "{place} shows the management token"
            );
        }
    }
    assert_eq!(secrets_in(&world.node.process.stderr()), BTreeSet::new());
}

#[test]
fn the_keys_of_an_edge_need_a_rule_for_its_name() {
    let world = World::new(json!({}));
    for (rules, status) in [
        (r#"service_prefix "" { policy = "write" }"#, 403),
        (r#"service "edge" { policy = "write" }"#, 200),
    ] {
        let token = world.token(rules);
        for method in ["GET", "PUT"] {
            let reply = world.ask(Some(&token), method, "/v1/acme/state/edge", "{}");
            assert_eq!(reply.status, status, "{method} with {rules}");
        }
    }
}
