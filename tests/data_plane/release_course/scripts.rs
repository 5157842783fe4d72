//! Runs the deployment scripts of control/docs/release.md.

use std::process::Command;

use callboard_tests::binaries::{self, workspace};
use callboard_tests::process::Process;
use serde_json::json;

use super::site::{Application, SHORT, Site, assert_ends, passing, until_printed};

const BESIDE: usize = 0;
const FIXED_HOSTS: usize = 1;

/// The commands that the page leaves to its reader, and short steps. A pipeline with a gate waits
/// for that file before it starts its instances.
const COMMANDS: &str = r#"
callboard() {
  if [ "$2" = start ]; then "$CALLBOARD" "$@" $STEPS; else "$CALLBOARD" "$@"; fi
}
register() {
  local port="PORT_$2"
  callboard services register -name web -id "$1" -address 127.0.0.1 -port "${!port}" -meta "version=$2"
}
start-web() {
  while [ -n "$GATE" ] && [ ! -e "$GATE" ]; do sleep 0.1; done
  register "web-$1" "$1"
}
stop-web() {
  if [ -n "$1" ]; then callboard services deregister -id "web-$1"; fi
}
deploy-web() {
  for host in "${@:2}"; do register "$host" "$1"; done
}
"#;

fn script(site: &Site, number: usize, old: &str, new: (&str, &Application)) -> Command {
    let page = std::fs::read_to_string(workspace().join("control/docs/release.md")).unwrap();
    let mark = "<!-- run by: tests/data_plane/release_course/scripts.rs -->\n```sh\n";
    let rest = page.split(mark).nth(number + 1).unwrap();
    let block = rest.split_once("```").unwrap().0;

    let mut command = site.at_node(Command::new("bash"));
    command
        .args(["-c", &format!("{COMMANDS}{block}")])
        .env("CALLBOARD", binaries::control())
        .env("STEPS", format!("-steps 50 {SHORT}"))
        .env("OLD", old)
        .env("NEW", new.0)
        .env(format!("PORT_{}", new.0), new.1.port.to_string());
    command
}

/// The ports of the instances that may be called.
fn serving(site: &Site) -> Vec<u16> {
    let addresses = passing(site.node.http);
    addresses.iter().map(|address| address.port()).collect()
}

#[test]
fn the_script_makes_a_first_deployment() {
    let site = Site::start();
    let first = Application::good();
    let mut pipeline = Process::start(&mut script(&site, BESIDE, "", ("1", &first)));
    assert_ends(&mut pipeline, 0, &["web version 1 is promoted"]);
    assert_eq!(serving(&site), [first.port]);
}

#[test]
fn the_script_deploys_a_fix_during_an_outage() {
    let site = Site::start();
    let broken = json!({
        "Name": "web",
        "ID": "web-1",
        "Meta": {"version": "1"},
        "Check": {"TTL": "1h", "Status": "critical"},
    });
    let http = site.node.http;
    let _registered = http.put_json("/v1/agent/service/register", &broken).ok();
    let _calls = site.calls();

    let fix = Application::good();
    let mut pipeline = Process::start(&mut script(&site, BESIDE, "1", ("2", &fix)));
    until_printed(&pipeline, "running at 100 %: no old instance is usable");
    assert_eq!(serving(&site), [fix.port]);
    assert_ends(&mut pipeline, 0, &["web version 2 is promoted"]);
}

#[test]
fn a_refused_pipeline_leaves_the_release_of_another_alone() {
    let site = Site::start();
    let _old = site.deploy("1", Application::good());
    let [second, third] = [(); 2].map(|()| Application::good());
    let folder = tempfile::tempdir().unwrap();
    let gate = folder.path().join("gate");

    // One pipeline has prepared its release when the other overtakes it. Without calls, that one
    // stays at its first step.
    let mut slow = Process::start(script(&site, BESIDE, "1", ("3", &third)).env("GATE", &gate));
    until_printed(&slow, "web version 3 is prepared");
    let mut quick = Process::start(&mut script(&site, BESIDE, "1", ("2", &second)));
    until_printed(&quick, "web version 2 is running at 50 %");

    std::fs::write(&gate, "").unwrap();
    assert_ends(&mut slow, 1, &["is not of version 3, but of version 2"]);
    let mut late = Process::start(&mut script(&site, BESIDE, "1", ("3", &third)));
    assert_ends(&mut late, 5, &["the release of version 2 is running"]);

    let _calls = site.calls();
    assert_ends(&mut quick, 0, &["web version 2 is promoted"]);
    assert_eq!(serving(&site), [second.port]);
}

#[test]
fn the_script_for_fixed_hosts_takes_a_bad_version_back_and_deploys_the_mended_one() {
    let site = Site::start();
    let old = Application::good();
    for host in 1..=4 {
        site.run(&format!(
            "services register -name web -id host{host} -address 127.0.0.1 -port {} -meta version=1",
            old.port
        ));
    }
    let _calls = site.calls();
    let deploy = |new: &Application| {
        let mut command = script(&site, FIXED_HOSTS, "1", ("2", new));
        Process::start(command.env("PORT_1", old.port.to_string()))
    };

    let bad = Application::with_status(|_| 500);
    assert_ends(&mut deploy(&bad), 1, &["web version 2 is aborted"]);
    assert_eq!(serving(&site), [old.port; 4]);

    let mended = Application::good();
    assert_ends(&mut deploy(&mended), 0, &["web version 2 is promoted"]);
    assert_eq!(serving(&site), [mended.port; 4]);
}
