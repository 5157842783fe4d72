//! Runs the commands of the page about a secure cluster as they stand. All three servers are in one network of their own,
//! because the page uses fixed addresses and ports.

use std::fs;
use std::time::Duration;

use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::{binaries, needs, wait};

use crate::shell::{Session, commands};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn the_page_about_a_secure_cluster_works_when_pasted() {
    let bash = needs::program("bash");
    let page = binaries::workspace().join("control/docs/secure-cluster.md");
    let page = fs::read_to_string(page).expect("the page exists");
    let blocks = commands(&page);
    let [prepare, start, steps @ ..] = &blocks[..] else { panic!("the page has {} blocks", blocks.len()) };
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let network = Namespace::make("secure");
    let programs = binaries::control().parent().expect("a program is in a directory").display().to_string();
    let run = |folder: &str, script: &str| {
        let script = format!("export PATH='{programs}':\"$PATH\"\ncd '{folder}'\n{script}");
        Session::start(network.inside(&bash), &script)
    };
    let own = folder.path().display().to_string();
    let mut prepared = run(&own, prepare);
    assert!(prepared.0.wait(LIMIT).success(), "{}", prepared.0.stderr());
    let servers: Vec<Session> = (1..=3)
        .map(|server| {
            ip(&["-n", network.name(), "addr", "add", &format!("10.0.0.{server}/32"), "dev", "lo"])
                .expect("adding an address succeeds");
            let copy = format!(
                "mkdir s{server}\ncp server.hcl consul-agent-ca.pem dc1-server-consul-0* s{server}\ncd s{server}\n"
            );
            let start = start.replace("s1", &format!("s{server}")).replace("10.0.0.1", &format!("10.0.0.{server}"));
            // On one host, only one of them can have the API on loopback.
            let api = if server == 1 { String::new() } else { format!(" -client 10.0.0.{server}") };
            run(&own, &format!("{copy}exec {}{api}\n", start.trim_end()))
        })
        .collect();
    wait::until_true("a leader", LIMIT, || {
        servers.iter().any(|server| server.0.stderr().contains("this node leads the cluster"))
    });
    let mut administration = run(&format!("{own}/s1"), &steps.concat());
    assert!(administration.0.wait(LIMIT).success(), "{}", administration.0.stderr());
    let printed = administration.0.stdout();
    assert_eq!(
        printed.lines().filter(|line| line.contains(":8300") && line.contains(" true ")).count(),
        3,
        "{printed}"
    );
    assert!(printed.contains("Restored snapshot") && printed.contains(r#""ServiceSubset": "canary""#), "{printed}");
}
