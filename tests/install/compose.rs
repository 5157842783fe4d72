//! Tries the Compose file of the manual without a Docker engine. Compose reads the file, and a host
//! stands in for each container.

use std::fs;
use std::process::Command;

use callboard_tests::process::succeed;
use callboard_tests::{needs, tools};
use serde_json::Value;

use crate::pages::page::{Page, read};
use crate::site::Site;

const PAGE: &str = "control/docs/compose.md";
const CONTAINERS: [(&str, &str); 5] = [
    ("registry", "10.0.0.1"),
    ("web-1", "10.0.0.2"),
    ("web-2", "10.0.0.3"),
    ("web-3", "10.0.0.4"),
    ("shop", "10.0.0.5"),
];

#[test]
#[ignore = "needs Compose, and root for namespaces: cargo verify"]
fn the_services_of_the_compose_file_find_each_other() {
    for program in ["bash", "hostname", "python3", "wget"] {
        needs::program(program);
    }
    let services = services();
    assert_eq!(services["web"]["deploy"]["replicas"], 3);

    let mut site = Site::new(&CONTAINERS);
    site.check(
        "registry",
        &format!("callboard {} &> log &", image_arguments()),
        "",
    );
    for (container, _) in &CONTAINERS[1..] {
        let service = container.split('-').next().expect("a name has a start");
        let command = shell_words(&services[service]["command"]);
        let start = format!(
            "echo 10.0.0.1 registry >> /etc/hosts; echo hello > index.html; {command} &> log &"
        );
        site.check(container, &start, "");
    }

    site.check("registry", "callboard services list", "web passing 3 0 0 0");

    // The containers have no DNS server, so their first lookup of `registry` times out. They must
    // register their own addresses nevertheless.
    site.check("shop", "grep . log", "hello");

    // Compose stops a container with SIGTERM.
    site.check("web-3", "kill %1; wait", "");
    site.check("registry", "callboard services list", "web passing 2 0 0 0");
}

/// The services of the page's file, as Compose understands them.
fn services() -> Value {
    let page = Page::parse(PAGE, &read(PAGE).expect("the page exists"));
    let file = page.blocks.iter().find(|block| block.language == "yaml");
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    fs::write(
        directory.path().join("compose.yaml"),
        &file.expect("the page has a Compose file").text,
    )
    .expect("writing succeeds");

    let printed = succeed(
        Command::new(tools::COMPOSE.program())
            .current_dir(&directory)
            .args(["--project-name", "trial", "config", "--format", "json"]),
    );

    // Compose prints a file that it could read again, so it escapes `$` once more.
    let mut project: Value =
        serde_json::from_str(&printed.replace("$$", "$")).expect("Compose prints JSON");
    project["services"].take()
}

/// The arguments with which the image of the control node starts it.
fn image_arguments() -> String {
    let file = read("control/packaging/container/callboard.Containerfile").expect("it exists");
    let list = file.lines().find_map(|line| line.strip_prefix("CMD "));
    let list = serde_json::from_str(list.expect("the image has a command")).expect("it is JSON");
    shell_words(&list)
}

/// Quotes a list of words, none of which contains a quote.
fn shell_words(list: &Value) -> String {
    let words = list.as_array().expect("a list of words").iter();
    let quoted: Vec<String> = words
        .map(|word| format!("'{}'", word.as_str().expect("a word is a text")))
        .collect();
    quoted.join(" ")
}
