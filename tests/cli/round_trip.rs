//! What one command writes or accepts, the others read. And an import writes all keys, or none.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::seed::seed;
use serde_json::{Value, json};

use crate::run::run;

#[track_caller]
fn succeed(node: &Node, line: &str) -> String {
    let found = run(node, line);
    assert_eq!(found.code, 0, "{line}: {:.2000}", found.stderr);
    found.stdout
}

/// Copies a registry to a new node with `export` and `import`.
fn copied(node: &Node) -> Node {
    let directory = tempfile::tempdir().expect("creating a directory succeeds");
    let file = directory.path().join("export.json");
    succeed(node, &format!("export {}", file.display()));
    let copy = Node::dev();
    succeed(&copy, &format!("import {}", file.display()));
    copy
}

/// Lists and objects of exactly so many levels, with awkward values beside them.
fn free_form(random: &mut fastrand::Rng, levels: usize) -> Value {
    let leaves = [
        json!(null),
        json!(false),
        json!(0),
        json!(""),
        json!(-0.5),
        json!(u64::MAX),
        json!("\"\\,\u{0}]}ü"),
    ];
    let mut value = json!("deepest");
    for _ in 0..levels {
        let leaf = &leaves[random.usize(..leaves.len())];
        let name = ["", "Name", "Config", "a,b"][random.usize(..4)];
        value = if random.bool() {
            json!([leaf, value])
        } else {
            json!({name: leaf, "next": value})
        };
    }
    value
}

#[test]
fn free_form_json_is_refused_or_can_be_listed_and_copied() {
    let mut random = fastrand::Rng::with_seed(seed());
    let node = Node::dev();
    let mut accepted = Vec::new();
    for levels in [3, 64, 95, 96, 97, 98, 99, 100, 120, 123] {
        let config = json!({"free": free_form(&mut random, levels)});
        let name = format!("s{levels}");
        let proxy = json!({"DestinationServiceName": "web", "Config": config});
        let writes = [
            (
                "/v1/agent/service/register",
                json!({"Kind": "connect-proxy", "Name": name, "Port": 1, "Proxy": proxy}),
            ),
            (
                "/v1/catalog/register",
                json!({"Node": "outside", "Address": "192.0.2.1",
                    "Check": {"Name": name, "Definition": {"Config": config}}}),
            ),
            (
                "/v1/config",
                json!({"Kind": "service-defaults", "Name": name,
                    "EnvoyExtensions": [{"Arguments": config}]}),
            ),
            (
                "/v1/config",
                json!({"Kind": "proxy-defaults", "Name": "global", "Config": config}),
            ),
        ];
        for (path, body) in writes {
            let reply = node.http.put(path, body.to_string());
            if reply.status == 200 {
                accepted.push(levels);
            } else {
                assert!(reply.text().contains("nested deeper"), "{}", reply.text());
            }
        }
    }
    assert_eq!(accepted.iter().max(), Some(&98));

    for line in [
        "services list",
        "status",
        "config list -kind service-defaults",
    ] {
        let found = run(&node, line);
        assert!(!found.stderr.contains("recursion"), "{line}: {found:?}");
    }
    assert!(succeed(&node, "services list").contains("s98"));
    let directory = tempfile::tempdir().unwrap();
    let rules = directory.path().display();
    succeed(&node, &format!("config export {rules}"));
    succeed(&Node::dev(), &format!("config apply {rules}"));

    let copy = copied(&node);
    for (path, pointer) in [
        ("/v1/catalog/service/s98", "/0/ServiceProxy/Config"),
        ("/v1/config/service-defaults/s95", "/EnvoyExtensions"),
        ("/v1/config/proxy-defaults/global", "/Config"),
    ] {
        let [original, copy] = [&node, &copy].map(|it| it.http.get(path).ok().json());
        assert!(original.pointer(pointer).is_some(), "{path}");
        assert_eq!(original.pointer(pointer), copy.pointer(pointer), "{path}");
    }
}

#[test]
fn keys_with_awkward_names_are_imported_as_they_were_exported() {
    let node = Node::dev();
    for key in [
        "/lead",
        "lead",
        "a//b",
        "a/../b",
        ".",
        "dir/",
        "line\nbreak",
        "?#% ü",
    ] {
        let set = json!({"Verb": "set", "Key": key, "Value": "dg==", "Flags": u64::MAX});
        node.http.put_json("/v1/txn", &json!([{"KV": set}]));
    }
    let exported = succeed(&node, "kv export");

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys.json");
    fs::write(&file, &exported).unwrap();
    let copy = Node::dev();
    succeed(&copy, &format!("kv import {}", file.display()));
    assert_eq!(succeed(&copy, "kv export"), exported);
    assert_eq!(succeed(&copied(&node), "kv export"), exported);
}

#[test]
fn a_document_may_be_longer_than_other_input() {
    // White space stands in for values, which a build for tests decodes slowly.
    let padding = " ".repeat(1 << 20);
    let rows = |row: fn(usize) -> Value| {
        let rows: Vec<String> = (0..70).map(|key| row(key).to_string() + &padding).collect();
        rows.join(",")
    };
    let keys = rows(|key| json!({"key": format!("kv/{key}")}));
    let all = rows(|key| json!({"noun": "key", "name": format!("all/{key}"), "value": {}}));

    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("long.json");
    for (command, document) in [
        ("kv import", format!("[{keys}]")),
        (
            "import",
            format!(r#"{{"callboard_export": 1, "rows": [{all}]}}"#),
        ),
    ] {
        fs::write(&file, document).unwrap();
        succeed(&node, &format!("{command} {}", file.display()));
    }
    let keys = node.http.get("/v1/kv/?keys").ok().json();
    assert_eq!(keys.as_array().map(Vec::len), Some(140));
}

#[test]
fn an_import_with_one_refused_key_writes_nothing() {
    let settings = format!(
        r#"limits {{ kv_max_value_size = 1000 }}
        acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    let node = Node::dev_with(&["-hcl", &settings]);
    let http = node.http.with_token(MANAGEMENT);
    let rules = r#"key_prefix "" { policy = "write" } key "z/kept" { policy = "read" }"#;
    http.put_json("/v1/acl/policy", &json!({"Name": "p", "Rules": rules}));
    let token = json!({"Policies": [{"Name": "p"}]});
    let token = http.put_json("/v1/acl/token", &token).json()["SecretID"].clone();
    let token = token.as_str().unwrap();

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys.json");
    let long_key = "z".repeat(5000);
    for (key, size, code, reason) in [
        (
            "z/large",
            1001,
            2,
            "z/large: Request body(1001 bytes) too large",
        ),
        (&long_key, 1, 2, "5000 bytes long"),
        ("z/kept", 1, 4, "z/kept: Permission denied"),
    ] {
        let keys = [("a", 1000), (key, size)];
        let keys = keys.map(|(key, size)| (key, STANDARD.encode(vec![0; size])));
        let of_kv = keys
            .iter()
            .map(|(key, value)| json!({"key": key, "value": value}));
        let of_all = keys
            .iter()
            .map(|(key, value)| json!({"noun": "key", "name": key, "value": {"Value": value}}));

        for (command, document) in [
            ("kv import", of_kv.collect()),
            (
                "import",
                json!({"callboard_export": 1, "rows": Value::from_iter(of_all)}),
            ),
        ] {
            fs::write(&file, document.to_string()).unwrap();
            let found = run(
                &node,
                &format!("{command} -token {token} {}", file.display()),
            );
            assert!(
                found.code == code && found.stderr.contains(reason),
                "{found:?}"
            );
            assert_eq!(http.get("/v1/kv/?keys").ok().json(), json!([]), "{command}");
        }
    }
}
