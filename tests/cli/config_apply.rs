//! `config apply` and `config export`.

use std::fs;
use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::run::{CommandOutput, finish, run};

/// A directory of entries.
struct Rules(TempDir);

impl Rules {
    /// The files are named by their positions.
    fn of(entries: &[Value]) -> Rules {
        let rules = Rules(tempfile::tempdir().expect("creating a directory succeeds"));
        for (position, entry) in entries.iter().enumerate() {
            rules.save(&format!("{position}.json"), entry.to_string());
        }
        rules
    }

    fn save(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().expect("a file has a directory"))
            .expect("creating a directory succeeds");
        fs::write(path, content).expect("writing succeeds");
    }

    /// Has no time limit, for the large directories.
    fn run(&self, node: std::net::SocketAddr, line: &str) -> CommandOutput {
        let mut command = Command::new(binaries::control());
        command
            .arg("config")
            .args(line.split(' '))
            .arg(self.0.path());
        finish(
            command
                .env_clear()
                .env("CALLBOARD_HTTP_ADDR", node.to_string()),
        )
    }

    /// Returns both outputs.
    #[track_caller]
    fn check(&self, node: &Node, line: &str, code: i32, part: &str) -> String {
        let found = self.run(node.http.address, line);
        let printed = found.stdout + &found.stderr;
        assert_eq!(found.code, code, "{printed}");
        assert!(printed.contains(part), "{printed}");
        printed
    }
}

fn defaults(name: &str, protocol: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})
}

fn resolver(name: &str, subset: &str) -> Value {
    json!({"Kind": "service-resolver", "Name": name, "Subsets": {subset: {"Filter": "Service.Port == 1"}}})
}

fn splitter(name: &str, service: &str, subset: &str) -> Value {
    let split = json!({"Weight": 100, "Service": service, "ServiceSubset": subset});
    json!({"Kind": "service-splitter", "Name": name, "Splits": [split]})
}

fn intentions(name: &str, action: &str) -> Value {
    json!({"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "*", "Action": action}]})
}

#[test]
fn files_as_people_save_them_are_applied_once_and_exported_again() {
    let node = Node::client_agent(&[]);
    let rules = Rules::of(&[json!([intentions("*", "deny"), intentions("web", "allow")])]);
    rules.save(
        "team a/Web.HCL",
        "\u{feff}# é\r\nkind = \"service-defaults\"\r\nname = \"Web\"\r\nprotocol = \"HTTP\"",
    );
    rules.save(
        "split.hcl",
        r#"Kind = "service-splitter"
        Name = "web"
        Splits = [{ Weight = 33.33 }, { Weight = 66.67, Service = "next" },]"#,
    );
    let of_powershell = format!("\u{feff}{}", defaults("next", "http"));
    rules.save(
        "next.json",
        of_powershell
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<u8>>(),
    );
    rules.save(
        "edge.hcl",
        r#"kind = "ingress-gateway"
        name = "edge"
        listeners { port = 80, services { name = "db" } }"#,
    );
    for other in ["README.md", "split.hcl~", ".git/x.json", "._split.hcl"] {
        rules.save(other, "{");
    }

    rules.check(&node, "apply -dry-run", 8, "README.md: not *.hcl or *.json");
    let order = "service-intentions/web\nConfig entry written: service-intentions/*";
    rules.check(&node, "apply", 0, order);
    rules.check(&node, "apply -prune", 0, "0 to delete, 6 unchanged");

    let exported = Rules::of(&[]);
    exported.check(&node, "export", 0, ": 6");
    exported.check(&node, "export", 2, "is not empty");
    exported.check(&node, "apply -dry-run -prune", 0, "6 unchanged");
    exported.check(&Node::dev(), "apply", 0, "6 to create");
}

#[test]
fn a_mistyped_protocol_mode_or_duration_is_refused_and_a_stored_one_is_named() {
    let node = Node::dev();
    let with = |kind, name, field: &str, value| json!({"Kind": kind, "Name": name, field: value});
    let of_web = |field, value| with("service-defaults", "web", field, value);
    for (entry, mistake) in [
        (defaults("web", "htp"), "the protocol \"htp\""),
        (of_web("Mode", json!("transparant")), "the mode"),
        (of_web("MutualTLSMode", json!("Permissive")), "TLS mode"),
        (
            of_web("MeshGateway", json!({"Mode": "far"})),
            "gateway mode",
        ),
        (
            with(
                "proxy-defaults",
                "global",
                "Config",
                json!({"protocol": "https"}),
            ),
            "the protocol \"https\"",
        ),
        (
            with("service-resolver", "web", "ConnectTimeout", json!(15)),
            "ConnectTimeout is 15 nanoseconds",
        ),
    ] {
        let rules = Rules::of(&[entry, defaults("api", "HTTP")]);
        rules.check(&node, "apply", 2, mistake);
        let file = rules.0.path().join("0.json");
        let written = run(&node, &format!("config write {}", file.display()));
        assert!(
            written.code == 2 && written.stderr.contains(mistake),
            "{written:?}"
        );
    }
    let stored = node.http.get("/v1/config/service-defaults").ok().json();
    assert_eq!(stored, json!([]));

    // Consul's API and command store any protocol.
    let rules = Rules::of(&[defaults("web", "htp")]);
    let file = rules.0.path().join("0.json");
    let written = run(&node, &format!("consul config write {}", file.display()));
    assert!(
        written.code == 0 && written.stderr.contains("warning"),
        "{written:?}"
    );
    Rules::of(&[defaults("api", "HTTP")]).check(&node, "apply", 0, "1 to create");
    let status = run(&node, "status -o wide").stdout;
    assert!(status.contains("the protocol \"htp\""), "{status}");
    assert!(!status.contains("service-defaults/api"), "{status}");

    let entry = json!({"Kind": "service-defaults", "Name": "web",
        "UpstreamConfig": {"Overrides": [{"Name": "db", "Protocol": "tpc"}]}});
    let settings = Rules::of(&[json!({"config_entries": {"bootstrap": [entry]}})]);
    let validated = finish(
        Command::new(binaries::control())
            .arg("validate")
            .arg(settings.0.path()),
    );
    let warning = "warning: config_entries.bootstrap[0]: the protocol \"tpc\"";
    assert!(validated.stdout.contains(warning), "{}", validated.stdout);
}

#[test]
fn one_oversized_entry_stops_all() {
    let node = Node::dev();
    let config = json!({"text": "x".repeat(600 << 10)});
    let large = json!({"Kind": "proxy-defaults", "Name": "global", "Config": config});
    let rules = Rules::of(&[defaults("api", "http"), large]);
    rules.check(&node, "apply", 2, "nothing was written");
    let stored = node.http.get("/v1/config/service-defaults").ok().json();
    assert_eq!(stored, json!([]));
}

#[test]
fn a_skipped_file_that_looks_like_an_entry_stops_the_pruning() {
    let node = Node::dev();
    let [web, db] = [intentions("web", "allow"), intentions("db", "deny")];
    Rules::of(&[web.clone(), db.clone()]).check(&node, "apply", 0, "2 to create");
    let broken = "Kind = \"service-intentions\"\nName = \"db";

    for (name, content) in [
        ("db.hlc", db.to_string()),
        ("team/db", db.to_string()),
        (".db.json", db.to_string()),
        ("db.hcl.txt", broken.to_owned()),
    ] {
        let rules = Rules::of(std::slice::from_ref(&web));
        rules.save(name, content);
        rules.check(&node, "apply", 0, "but it looks like an entry");
        for line in ["apply -prune", "apply -prune -dry-run"] {
            rules.check(&node, line, 2, &format!("{name} looks like an entry"));
        }
    }
    let _ = node.http.get("/v1/config/service-intentions/db").ok();

    let rules = Rules::of(std::slice::from_ref(&web));
    rules.save("0.json.orig", web.to_string());
    rules.save("README.md", format!("# Rules\n\nFor example this:\n\n{db}"));
    rules.check(&node, "apply -prune", 0, "deleted: service-intentions/db");
}

#[test]
fn a_denial_of_a_present_caller_is_said_in_words() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let http = callboard_tests::http::Http::new(node.http.address).with_token(MANAGEMENT);
    let allowing = |callers: &[&str]| {
        let sources = callers
            .iter()
            .map(|it| json!({"Name": it, "Action": "allow"}));
        let sources = Value::from_iter(sources);
        Rules::of(&[json!({"Kind": "service-intentions", "Name": "db", "Sources": sources})])
    };
    let apply = format!("apply -token {MANAGEMENT}");
    let printed = allowing(&["billing", "job", "web"]).check(&node, &apply, 0, "1 to create");
    assert!(!printed.contains("warning"), "{printed}");

    for caller in ["billing", "web"] {
        let summary = json!({"Caller": caller, "Process": "p", "PeriodMs": 5000,
            "Services": [{"Service": "db", "Calls": 7}]});
        let _ = http.put_json("/v1/traffic", &summary).ok();
    }

    let rules = allowing(&["web"]);
    for (flags, code) in [(" -dry-run", 8), ("", 0)] {
        let warning = "warning: this denies billing, which calls db now\n\
                       warning: this denies job, which may call db now, but has not lately\n";
        let printed = rules.check(&node, &format!("{apply}{flags}"), code, warning);
        assert_eq!(printed.matches("warning").count(), 2, "{printed}");
    }
}

#[test]
fn a_rule_that_leads_to_no_instance_is_said_in_words() {
    let node = Node::dev();
    for (name, port) in [("web", 1), ("spare", 1)] {
        let instance = json!({"Name": name, "Port": port});
        let _ = node
            .http
            .put_json("/v1/agent/service/register", &instance)
            .ok();
    }
    let all_http =
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
    let subsets = json!({"Kind": "service-resolver", "Name": "web", "Subsets": {
        "old": {"Filter": "Service.Port == 1"}, "new": {"Filter": "Service.Port == 2"}}});
    let split = |weight: u8| {
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [
            {"Weight": 100 - weight, "ServiceSubset": "old"}, {"Weight": weight, "ServiceSubset": "new"}]})
    };
    let route = json!({"Kind": "service-router", "Name": "web", "Routes": [
        {"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"Service": "admin"}}]});
    let failover = json!({"Kind": "service-resolver", "Name": "admin", "Failover": {"*": {"Service": "spare"}}});

    for (entries, expected) in [
        (
            vec![subsets.clone(), split(10)],
            "this sends 10 % of the calls for web to the subset new of web, which has no usable instance",
        ),
        (
            vec![subsets, split(0)],
            "the subset new of web has no usable instance",
        ),
        (
            vec![route.clone()],
            "this sends the calls of route 1 for web to admin, which has no usable instance",
        ),
        (vec![route.clone(), failover], ""),
        (
            vec![resolver("later", "a"), splitter("later", "later", "a")],
            "",
        ),
    ] {
        let rules = Rules::of(&[entries, vec![all_http.clone()]].concat());
        let printed = rules.check(&node, "apply -dry-run", 8, "");
        let warnings = printed
            .lines()
            .filter_map(|it| it.strip_prefix("warning: "));
        assert_eq!(String::from_iter(warnings), expected);
    }

    // What has led nowhere before is no news.
    Rules::of(&[all_http.clone(), route.clone()]).check(&node, "apply", 0, "route 1");
    let printed = Rules::of(&[all_http, route, resolver("web", "a")]).check(&node, "apply", 0, "");
    assert!(!printed.contains("warning"), "{printed}");
}

#[test]
fn the_list_of_intentions_shows_permissions() {
    let node = Node::dev();
    let permissions = json!([
        {"Action": "deny", "HTTP": {"PathExact": "/admin"}},
        {"Action": "allow", "HTTP": {"PathPrefix": "/api", "Methods": ["GET", "HEAD"],
            "Header": [{"Name": "x-key", "Exact": "secret"}]}},
    ]);
    let entry = json!({"Kind": "service-intentions", "Name": "web",
        "Sources": [{"Name": "shop", "Permissions": permissions}, {"Name": "*", "Action": "deny"}]});
    Rules::of(&[defaults("web", "http"), entry]).check(&node, "apply", 0, "");

    let listed = run(&node, "intention list").stdout;
    assert_eq!(
        Vec::from_iter(listed.split_whitespace()).join(" "),
        "ID Source Action Destination Precedence Permissions \
         shop permissions web 9 deny /admin; allow GET,HEAD /api* by header x-key * deny web 8"
    );
}

#[test]
fn one_wrong_file_prevents_every_write() {
    let node = Node::dev();
    for (name, content, reason) in [
        ("a.hcl", "Kind = ".to_owned(), "line 1"),
        ("a.hcl", String::new(), "Kind is missing"),
        (
            "a.hcl",
            "Kind = \"mesh\"\nKind = \"proxy-defaults\"".to_owned(),
            "a file of its own",
        ),
        (
            "a.hcl",
            "Kind = \"mesh\"\nMisspelt = 1".to_owned(),
            "Misspelt",
        ),
        ("a.yaml", "kind: mesh".to_owned(), "only HCL and JSON"),
        ("a.json", defaults("WEB", "tcp").to_string(), "0.json"),
        (
            "a.json",
            splitter("web", "web", "absent").to_string(),
            "absent",
        ),
    ] {
        let rules = Rules::of(&[defaults("web", "http")]);
        rules.save(name, content);

        assert!(rules.check(&node, "apply", 2, reason).contains(name));
        assert_eq!(
            node.http.get("/v1/config/service-defaults").json(),
            json!([])
        );
    }
    Rules::of(&[]).check(&node, "apply -prune", 2, "has no entry");
}

#[test]
fn a_rule_is_deleted_only_on_request_and_before_what_it_needs() {
    let node = Node::dev();
    let before = [
        splitter("web", "web", "v1"),
        resolver("web", "v1"),
        defaults("web", "http"),
    ];
    Rules::of(&before).check(&node, "apply", 0, "3 to create");
    Rules::of(&before[2..]).check(&node, "apply", 0, "without a file: 2");

    let after = Rules::of(&[defaults("web", "tcp")]);
    after.check(&node, "apply", 2, "nothing was written");
    after.check(
        &node,
        "apply -dry-run -prune",
        8,
        "--- service-splitter/web",
    );
    let order = "deleted: service-splitter/web\nConfig entry deleted: service-resolver/web\n\
                 Config entry written: service-defaults/web";
    after.check(&node, "apply -prune", 0, order);
}

#[test]
fn a_subset_is_replaced_together_with_its_split() {
    let node = Node::dev();
    let with = |subset| {
        Rules::of(&[
            defaults("web", "http"),
            resolver("web", subset),
            splitter("web", "web", subset),
        ])
    };
    with("v1").check(&node, "apply", 0, "3 to create");

    with("v2").check(
        &node,
        "apply",
        0,
        "0 to create, 2 to change, 0 to delete, 1 unchanged",
    );
    with("v2").check(&node, "apply -dry-run", 0, "3 unchanged");
}

#[test]
fn a_missing_permission_prevents_every_write() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let policy = r#"service "a" { policy = "write" } service "b" { policy = "read" }"#;
    let http = callboard_tests::http::Http::new(node.http.address).with_token(MANAGEMENT);
    let _ = http
        .put_json("/v1/config", &defaults("hidden", "http"))
        .ok();
    let _ = http
        .put_json("/v1/acl/policy", &json!({"Name": "team", "Rules": policy}))
        .ok();
    let token = http
        .put_json("/v1/acl/token", &json!({"Policies": [{"Name": "team"}]}))
        .json();
    let apply = format!(
        "apply -prune -token {}",
        token["SecretID"].as_str().unwrap()
    );

    let both = Rules::of(&[defaults("a", "http"), defaults("b", "http")]);
    Rules::of(&[]).check(&node, "export", 9, "incomplete");
    both.check(&node, "apply", 4, "service:read");
    both.check(&node, &apply, 4, "1.json: Permission denied");
    both.check(&node, &format!("{apply} -dry-run"), 8, "2 to create");

    let printed = Rules::of(&[defaults("a", "http")]).check(&node, &apply, 0, "incomplete");
    assert!(!printed.contains("hidden"), "{printed}");
    let _ = http.get("/v1/config/service-defaults/hidden").ok();
}

#[test]
fn the_share_of_a_release_is_neither_drift_nor_pruned() {
    let node = Node::dev();
    let register = |version: &str| {
        let instance =
            json!({"Name": "web", "ID": version, "Port": 80, "Meta": {"version": version}});
        let _ = node
            .http
            .put_json("/v1/agent/service/register", &instance)
            .ok();
    };
    let rules = Rules::of(&[defaults("web", "http")]);
    rules.check(&node, "apply", 0, "1 to create");
    register("v1");
    register("v2");
    let started = run(&node, "release start -detach -version v2 web");
    assert_eq!(started.code, 0, "{started:?}");
    let splits = || {
        node.http
            .get("/v1/config/service-splitter?with-releases")
            .json()[0]["Splits"]
            .clone()
    };
    let before = callboard_tests::wait::until("the first share", crate::run::LONG, || {
        Some(splits()).filter(Value::is_array)
    });

    rules.check(&node, "apply -dry-run -prune", 0, "1 unchanged");
    rules.save("resolver.json", resolver("web", "own").to_string());
    rules.check(
        &node,
        "apply -prune",
        0,
        "1 to create, 0 to change, 0 to delete",
    );
    Rules::of(&[]).check(&node, "export", 0, ": 2");
    assert_eq!(splits(), before);
}

#[test]
fn two_pipelines_apply_many_entries_at_once() {
    let node = Node::dev();
    let address = node.http.address;
    let [allowing, denying] = ["allow", "deny"].map(|action| {
        let names = (0..100).map(|number| format!("s{number}"));
        Rules::of(
            &names
                .flat_map(|name| [defaults(&name, "http"), intentions(&name, action)])
                .collect::<Vec<_>>(),
        )
    });
    let together = |both: [&Rules; 2]| {
        std::thread::scope(|scope| {
            let running = both.map(|rules| scope.spawn(move || rules.run(address, "apply -prune")));
            running.map(|thread| thread.join().unwrap())
        })
    };

    for found in together([&allowing, &allowing]) {
        assert_eq!(found.code, 0, "{}", found.stderr);
    }
    allowing.check(&node, "apply -dry-run", 0, "200 unchanged");

    // Which one is overtaken depends on their timing.
    for found in together([&denying, &Rules::of(&[defaults("s0", "grpc")])]) {
        let is_conflict = found.code == 5 && found.stderr.contains("another client has changed");
        assert!(found.code == 0 || is_conflict, "{}", found.stderr);
    }
    denying.check(&node, "apply -prune", 0, "");
    denying.check(&node, "apply -dry-run -prune", 0, "200 unchanged");
}

#[test]
fn a_private_key_is_not_shown_exported_or_pruned() {
    let node = Node::dev();
    let issued = rcgen::generate_simple_self_signed(["shop.example".to_owned()]).unwrap();
    let certificate = json!({
        "Kind": "inline-certificate", "Name": "shop",
        "Certificate": issued.cert.pem(), "PrivateKey": issued.signing_key.serialize_pem(),
    });

    let printed =
        Rules::of(&[certificate, defaults("web", "http")]).check(&node, "apply", 0, "hidden");
    assert!(!printed.contains("PRIVATE KEY"), "{printed}");

    let exported = Rules::of(&[]);
    exported.check(&node, "export", 0, "Skipped inline-certificate/shop");
    exported.check(&node, "apply -prune", 0, "0 to delete, 1 unchanged");
}
