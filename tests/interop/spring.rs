//! A Spring Boot application whose bean has a setting from a key, with the defaults of Spring Cloud
//! Consul.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::process::Process;
use callboard_tests::{needs, tools};

use crate::file;
use crate::guarded::{TOKEN, node_for, restarted};
use crate::page::Client;

/// How long the application may take to start, or to notice a restarted node.
const START_MAX: Duration = Duration::from_secs(90);
/// The time limit for the response to Spring's blocking query after a change; without one, the
/// query lasts 55 s.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// The time limit for Spring to refresh the bean after that response.
const REFRESH_MAX: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs Java: cargo verify long clients"]
fn long_spring_refreshes_a_bean_at_the_first_change() {
    let application = tools::SPRING.file("shop-1.jar");
    let java = needs::program("java");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for("Spring Cloud Consul, settings", folder.path());
    let put = |value: &str| drop(node.http.put("/v1/kv/config/shop/greeting", value).ok());
    put("one");
    let mut command = Command::new(java);
    command.arg("-jar").arg(application);
    command
        .env("CONSUL_ADDRESS", node.http.address.to_string())
        .env("CONSUL_TOKEN", TOKEN);
    // The trace shows when Spring sends a read, and when it has found a change.
    command.env(
        "LOGGING_LEVEL_ORG_SPRINGFRAMEWORK_CLOUD_CONSUL_CONFIG",
        "TRACE",
    );
    let mut process = Process::start(&mut command);
    let greeting = |limit| loop {
        let line = process.line(limit);
        if let Some(value) = line.strip_prefix("greeting ") {
            return value.to_owned();
        }
    };
    assert_eq!(greeting(START_MAX), "one");
    // The time between the line with this text and the one before it.
    let pause_before = |text: &str| {
        let mut last = Instant::now();
        while !process.line(START_MAX).contains(text) {
            last = Instant::now();
        }
        last.elapsed()
    };
    for value in ["two", "three"] {
        node.until_waiters(1);
        let begun = Instant::now();
        put(value);
        pause_before("Context config/shop/ has new index");
        let answered = begun.elapsed();
        assert!(
            answered < ANSWER_MAX,
            "Spring had the answer after {answered:?}"
        );
        assert_eq!(greeting(REFRESH_MAX), value);
        let refreshed = begun.elapsed() - answered;
        println!(
            "figure: Spring had a changed key after {answered:?}, and the new bean {refreshed:?} \
             later"
        );
        // `spring.cloud.consul.config.watch.delay`: a change in this time is seen at its end.
        let pause = pause_before("watching consul for context 'config/shop");
        println!("figure: Spring sent no read for {pause:?} after the refresh");
    }
    let node = restarted(node);
    let _ = node.http.put("/v1/kv/config/shop/greeting", "four").ok();
    assert_eq!(greeting(START_MAX), "four");
    process.terminate();
    let _ = process.wait(START_MAX);

    let project =
        std::fs::read_to_string(file("spring/pom.xml")).expect("reading pom.xml succeeds");
    let version = project
        .split("</artifactId>")
        .nth(1)
        .and_then(|text| text.split(['<', '>']).nth(2));
    let mut client = Client::new("Spring Boot, Spring Cloud Consul")
        .version(version.expect("pom.xml has the version"));
    client.did(
        "with default settings, is woken by a changed key, from the first change on, and \
         refreshes the bean",
    );
    client.did("refreshes it after the node was killed and started again");
    client.hold();
}
