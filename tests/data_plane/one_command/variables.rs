//! What `run` puts into the variables of its application, beside its ports.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::node::Node;

use super::Run;

#[test]
fn a_placeholder_is_replaced_and_a_dollar_stays() {
    let node = Node::dev();
    let variables = [
        ("URL", "mongodb://app:p$w@{sidecar.USER_DB_ADDR}/test"),
        ("TEXT", "$USER_DB_ADDR ${PORT} {PORT}"),
    ];
    let flags = "--service web --port auto --upstream user-db";
    let run = Run::start_with(node.http.address, flags, &variables);

    let address = run.variable("USER_DB_ADDR").unwrap();
    let url = format!("mongodb://app:p$w@{address}/test");
    assert_eq!(run.variable("URL"), Some(url));
    assert_eq!(run.variable("TEXT").as_deref(), Some(variables[1].1));
    assert_eq!(run.variable("CONSUL_HTTP_ADDR"), None);
}

#[test]
fn a_placeholder_without_a_variable_is_refused_and_shows_no_secret() {
    let node = Node::dev();
    for subcommand in ["check", "run", "exec"] {
        let output = Command::new(binaries::sidecar())
            .args([subcommand, "--upstream", "db,protocol=tcp"])
            .args(["--control", &node.http.address.to_string(), "--", "true"])
            .env("URL", "db://app:secret@{sidecar.DB_URL}")
            .output()
            .unwrap();

        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        let reason =
            "URL has {sidecar.DB_URL}, but the sidecar's variables are: DB_ADDR, DB_HOST, DB_PORT";
        assert!(said.contains(reason) && !said.contains("secret"), "{said}");
    }
}
