//! A refusal has its reason at both ends, and `doctor` has its remedy.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use callboard::internal::chain;
use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::{tools, wait};
use serde_json::json;

use super::stage::{GREETING, LIMIT, Sidecar, Stage, until_greeted};
use crate::upstreams::redis::{Redis, ask};

/// Asserts that a sidecar counts refusals by a service as such, and has ejected no instance.
#[track_caller]
fn assert_counted_as_denied(sidecar: &Sidecar, service: &str) {
    let metrics = sidecar.admin().get("/metrics").text();
    let count = |name: &str, label: &str| -> f64 {
        let lines = metrics.lines().filter(|line| {
            line.contains(name) && line.contains(&format!("\"{service}\"")) && line.contains(label)
        });
        lines
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    };
    assert!(count("failures_total", "\"denied\"") > 0.0, "{metrics}");
    assert!(count("outcomes_total", "\"success\"") == 0.0, "{metrics}");

    let upstreams = sidecar.admin().get("/upstreams").text();
    assert!(!upstreams.replace(' ', "").contains("\"ejected\":true"));
}

#[test]
#[ignore = "needs redis-server: cargo verify"]
fn a_missing_intention_for_redis_is_named_at_both_ends() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let redis = Redis::start().unwrap();
    let server = stage.behind_sidecar("redis", redis.address.port(), "tcp", "");
    let cart = stage
        .calling_sidecar("cart", &[("redis", "tcp")], "")
        .ready();
    let ping = || ask(cart.port("redis"), "PING");

    let advice = [
        "100% of calls fail",
        "cause: denied by intentions",
        "callboard intention create -allow cart redis",
    ];
    let shown = stage.until_shown("doctor redis", &advice, || drop(ping().unwrap_err()));
    assert!(!shown.contains("restart"), "{shown}");
    cart.logs(&["redis", "denied by intentions"]);
    server.logs(&["service cart is not allowed: no intention allows it"]);
    assert_counted_as_denied(&cart, "redis");

    let by_sdk = stage.call_by_sdk("shop", "redis", "tcp").unwrap_err();
    assert!(chain(&*by_sdk).contains("denied by intentions"), "{by_sdk}");

    stage.output("intention create -allow cart redis");
    wait::until_true("a response", LIMIT, || {
        ping().is_ok_and(|reply| reply == "+PONG")
    });
}

#[test]
fn a_plaintext_caller_of_a_strict_service_is_told_why() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let services = [("web", "http"), ("db", "tcp")];
    let servers = services.map(|(name, protocol)| {
        stage.behind_sidecar(name, stage.application(protocol), protocol, "")
    });
    let settings = "calls.mesh = false\nupstreams = ['web=0,protocol=http', 'db=0,protocol=tcp']";
    let caller = stage.sidecar("shop", settings).ready();

    let exchange = |port: std::net::SocketAddr| {
        let mut stream = TcpStream::connect(port).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let request = b"GET / HTTP/1.1\r\nhost: any\r\nconnection: close\r\n\r\n";
        let mut response = Vec::new();
        // A raw connection ends with a reset, at the caller's sidecar before a byte is read.
        drop(stream.write_all(request));
        drop(stream.read_to_end(&mut response));
        String::from_utf8_lossy(&response).into_owned()
    };
    for ((name, _), server) in services.into_iter().zip(&servers) {
        let port = stage
            .http
            .get(&format!("/v1/catalog/service/{name}"))
            .json();
        let port = port[0]["ServicePort"].as_u64().unwrap() as u16;
        let direct = exchange(([127, 0, 0, 1], port).into());
        assert!(direct.contains("accepts only mutual TLS"), "{direct}");
        assert_eq!(direct.starts_with("HTTP/1.1 426"), name == "web");
        server.logs(&["refused a caller", "127.0.0.1 calls in plaintext"]);

        let problem = format!("service {name}: 100% of calls fail");
        let advice = [&*problem, &format!("MutualTLSMode of {name} to permissive")];
        stage.until_shown("doctor", &advice, || drop(exchange(caller.port(name))));
        assert_counted_as_denied(&caller, name);
    }

    assert!(exchange(caller.port("web")).contains("remove calls.mesh = false"));
    assert_eq!(exchange(caller.port("db")), "");
    caller.logs(&["db", "plaintext at a strict service"]);
}

#[test]
fn instances_that_a_policy_hides_are_forbidden_and_not_absent() {
    /// Far less than the wait of a blocking query.
    const AT_ONCE: Duration = Duration::from_secs(15);

    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let backend = Backend::start("web");
    let row = json!({"Name": "web", "Address": "127.0.0.1", "Port": backend.address.port()});
    stage.http.put_json("/v1/agent/service/register", &row);

    let own = r#"service "shop" { policy = "write" }"#;
    let web = r#"service "web" { policy = "read" }"#;
    let nodes = r#"node_prefix "" { policy = "read" }"#;
    let policy = |rules: &[&str]| json!({"Name": "shop", "Rules": rules.join("\n")});
    let created = stage
        .http
        .put_json("/v1/acl/policy", &policy(&[own, web, nodes]));
    let path = format!("/v1/acl/policy/{}", created.json()["ID"].as_str().unwrap());
    let token = json!({"Policies": [{"Name": "shop"}]});
    let token = stage.http.put_json("/v1/acl/token", &token).json();
    let token = token["SecretID"].as_str().unwrap();

    let variables = [("CONSUL_HTTP_TOKEN", token), ("CALLBOARD_CALLER", "shop")];
    let settings = "threads = 1\nupstreams = ['web=0,protocol=http']";
    let shop = Sidecar::at(stage.http.address, settings, |it| it.envs(variables)).ready();
    let call = || Http::new(shop.port("web")).get("/").text();

    for (rules, missing) in [([own, web], "node:read"), ([own, nodes], "service:read")] {
        let reason = format!("access control hides instances of web: the token lacks {missing}");
        // A permission that is taken between two blocking queries ends neither.
        stage.until_watches_are_open();
        stage.http.put_json(&path, &policy(&rules));
        wait::until_true(&reason, AT_ONCE, || call().contains(&reason));
        shop.logs(&["access control hides instances", missing]);
        for page in ["/", "/ready", "/upstreams"] {
            assert!(shop.admin().get(page).text().contains(&reason), "{page}");
        }

        let advice = format!("add {missing} to a policy of the token of shop");
        stage.until_shown("doctor", &[&advice], || drop(call()));
        for line in ["resolve web", "doctor web"] {
            let (_, shown) = stage.command_as(token, line);
            assert!(shown.contains(&reason), "{shown}");
            assert!(!shown.contains("no instance"), "{shown}");
        }
        let (code, shown) = stage.command_as(token, "services get web");
        assert!(code == 4 && shown.contains("control hides"), "{shown}");

        stage.http.put_json(&path, &policy(&[own, web, nodes]));
        wait::until_true("the repair", AT_ONCE, || call() == "web");
    }
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn a_clock_that_is_off_is_tolerated_for_an_hour_and_named() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let _web = stage.behind_sidecar("web", stage.application("http"), "http", "");
    // Calls that find no instance would be the worst problem of `web` for a minute.
    wait::until_true("a passing instance", LIMIT, || {
        stage.http.get("/v1/health/service/web?passing").json() != json!([])
    });

    let with_clock = |name: &str, offset: &str| {
        let port = free_port();
        let settings = format!(
            "threads = 1\nservice = {{ name = '{name}', port = {port} }}
            upstreams = ['web=0,protocol=http']"
        );
        let clock = tools::wrong_clock(offset);
        Sidecar::at(node.http.address, &settings, |it| it.envs(clock))
    };
    let late = with_clock("late", "-5m");
    let early = with_clock("early", "+5m");
    let lost = with_clock("lost", "-3h");

    until_greeted("five minutes", || stage.call(late.port("web"), "http"));
    late.logs(&["the clock of this host is wrong", "5 minutes behind"]);
    // A process that makes no call is named too.
    early.logs(&["the clock of this host is wrong", "5 minutes ahead"]);
    let named = [
        "a host of late: 5 minutes behind",
        "a host of early: 5 minutes ahead of",
        "a host of lost: 3 hours behind",
        "cause: certificate expired or clock wrong",
    ];
    let call = || stage.call(lost.port("web"), "http").unwrap();
    stage.until_shown("doctor", &named, || assert_ne!(call(), GREETING));
    wait::until_true("the reason in the response", LIMIT, || {
        call().contains("the clock of this host is behind")
    });

    let problems = stage.problems();
    let clocks = problems.iter().filter(|problem| problem["Kind"] == "clock");
    for clock in clocks {
        let is_critical = clock["Severity"] == "critical";
        assert_eq!(is_critical, clock["Service"] == "lost", "{clock}");
    }
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn calls_succeed_once_the_clock_of_the_server_is_right_again() {
    for offset in ["+1d", "-10d"] {
        let mut command = Node::command(None, &[]);
        let clock = tools::SteppedClock::of(&mut command, offset);
        let node = Node::from_command(&mut command, None);
        let stage = Stage::at(node.http);
        let _web = stage.behind_sidecar("web", stage.application("http"), "http", "");
        let settings = "service = { name = 'shop' }\nupstreams = ['web=0,protocol=http']";
        let shop = Sidecar::at(node.http.address, settings, |it| it);
        let call = || stage.call(shop.port("web"), "http");
        assert_ne!(call().unwrap(), GREETING);

        clock.set("+0");
        until_greeted(offset, call);
    }
}
