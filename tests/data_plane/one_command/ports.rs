//! The ports that `run` chooses, and a caller without a port.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::{binaries, wait};
use serde_json::json;

use super::{Run, callboard, until_passing};
use crate::sidecar::LIMIT;

#[test]
fn the_application_gets_only_the_ports_that_were_chosen() {
    let node = Node::dev();
    let fixed = callboard_tests::port::free_port();
    let flags = format!(
        "--service api --port auto --upstream user-db --upstream redis,protocol=tcp --upstream \
         own={fixed} --outbound auto"
    );
    let own_url = [("OWN_URL", "as the user has set it")];
    let run = Run::start_with(node.http.address, &flags, &own_url);

    let port = run.application().port();
    assert_eq!(run.variable("ARGUMENT").unwrap(), format!("--port={port}"));
    let users = run.upstream("USER_DB").address;
    assert_eq!(
        run.variable("USER_DB_URL").unwrap(),
        format!("http://{users}")
    );
    assert_eq!(run.variable("USER_DB_HOST").unwrap(), "127.0.0.1");
    assert_eq!(
        run.variable("USER_DB_PORT").unwrap(),
        users.port().to_string()
    );
    assert!(run.variable("REDIS_PORT").is_some() && run.variable("REDIS_URL").is_none());
    assert!(run.variable("SERVICES_URL").is_some());
    assert_eq!(run.variable("OWN_URL").unwrap(), own_url[0].1);

    let with_fixed_port = Run::start(node.http.address, "--service old --port 1");
    assert_eq!(with_fixed_port.variable("PORT"), None);
    assert_eq!(
        with_fixed_port.variable("ARGUMENT").unwrap(),
        "--port={port}"
    );
}

#[test]
fn a_chosen_port_without_an_application_is_refused() {
    let mut command = Command::new(binaries::sidecar());
    let output = command
        .args(["--service", "web", "--port", "auto"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("needs `run`"));
}

#[test]
fn an_application_that_ignores_its_port_is_told_of_it() {
    let node = Node::dev();
    let run = Run::start(node.http.address, "--service web --port auto");
    run.until_logged("must use the variable PORT");
}

#[test]
fn a_caller_without_a_name_is_told_why_the_mesh_refuses_it() {
    let node = Node::dev();
    let users = Run::start(node.http.address, "--service users --port auto --mesh");
    let _application = users.serve("users");
    until_passing(&node.http, "users", 1);

    let caller = Run::start(node.http.address, "--upstream users");
    assert_eq!(caller.upstream("USERS").get("/").status, 403);
    caller.until_logged("name it with --service");
}

#[test]
fn two_copies_of_a_command_are_two_instances_and_one_drains_without_a_failed_call() {
    let node = Node::client_agent(&[]);
    let flags = "--service web --port auto";
    let mut first = Run::start(node.http.address, flags);
    let second = Run::start(node.http.address, flags);
    first.until_logged("waiting for the application to listen");
    let _applications = [first.serve("first"), second.serve("second")];
    first.until_logged("check passes");
    until_passing(&node.http, "web", 2);

    let caller = Run::start(node.http.address, "--upstream web,policy=round-robin");
    let call = || caller.upstream("WEB").get("/").ok().text();
    wait::until_true("responses of both", LIMIT, || {
        BTreeSet::from([call(), call()]).len() == 2
    });

    first.process.terminate();
    wait::until_true("the end of the first", LIMIT, || {
        call();
        !first.process.is_alive()
    });
    assert_eq!(first.process.wait(LIMIT).code(), Some(3));
    assert_eq!([call(), call()], ["second", "second"]);
}

#[test]
fn systemd_learns_of_the_start_when_the_application_is_in_service() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let variables = [("NOTIFY_SOCKET", path.to_str().unwrap())];
    let run = Run::start_with(node.http.address, "--service web --port auto", &variables);

    run.until_logged("application registered");
    let is_ready = || {
        let mut message = [0; 256];
        let mut next = || {
            let length = systemd.recv(&mut message).ok()?;
            Some(message[..length].trim_ascii() == b"READY=1")
        };
        std::iter::from_fn(&mut next).any(|is_ready| is_ready)
    };
    assert!(!is_ready(), "it does not listen yet");
    assert_eq!(run.variable("NOTIFY_SOCKET"), None);

    let _application = run.serve("web");
    wait::until_true("the message", LIMIT, is_ready);
}

#[test]
#[ignore = "needs IPv6 on loopback: cargo verify"]
fn an_application_is_found_on_either_loopback_address() {
    let node = Node::dev();
    let run = Run::start(
        node.http.address,
        "--service web --port auto --check-http /",
    );
    let on_ipv6 = (Ipv6Addr::LOCALHOST, run.application().port());
    let application = Backend::start_at(on_ipv6.into(), "six");
    until_passing(&node.http, "web", 1);

    let caller = Run::start(node.http.address, "--upstream web");
    assert_eq!(caller.upstream("WEB").get("/").ok().text(), "six");
    assert_eq!(run.admin().get("/live?application").status, 200);

    drop(application);
    let _restarted = run.serve("four");
    wait::until_true("the other address", LIMIT, || {
        caller.upstream("WEB").get("/").text() == "four"
    });
}

#[test]
fn a_worker_calls_the_mesh_under_its_name_and_is_no_instance() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let operator = node.http.with_token(MANAGEMENT);
    let start = |service: &str, flags: &str| {
        let identity = json!({"ServiceIdentities": [{"ServiceName": service}]});
        let token = operator.put_json("/v1/acl/token", &identity).json();
        let variables = [("CALLBOARD_HTTP_TOKEN", token["SecretID"].as_str().unwrap())];
        let flags = format!("--service {service} {flags}");
        Run::start_with(node.http.address, &flags, &variables)
    };

    callboard(&operator, "intention create -allow worker users");
    let users = start("users", "--port auto --mesh --access-log all");
    let _application = users.serve("users");
    until_passing(&operator, "users", 1);

    let worker = start("worker", "--upstream users");
    assert_eq!(worker.upstream("USERS").get("/").ok().text(), "users");
    users.until_logged("caller=worker");
    let stranger = start("stranger", "--upstream users --mesh");
    assert_eq!(stranger.upstream("USERS").get("/").status, 403);

    wait::until_true("the worker's row", LIMIT, || {
        let screen = callboard(&operator, "top worker");
        screen.lines().any(|row| row.starts_with("worker  users"))
    });
    assert_eq!(callboard(&operator, "catalog services"), "consul\nusers\n");
}
