//! Good versions that get few calls, none that are reported, or a cold start.

use std::sync::atomic::{AtomicU64, Ordering};

use callboard_tests::node::{MANAGEMENT, Node};
use rustix::process::Signal;
use serde_json::json;

use super::site::{Application, Caller, SHORT, Site, assert_ends, until_printed};

fn both_versions(site: &Site) -> [Application; 2] {
    ["1", "2"].map(|version| site.deploy(version, Application::good()))
}

#[test]
#[ignore = "slow: cargo verify long releases"]
fn long_a_cold_cache_has_time_to_warm_up() {
    let site = Site::start();
    let _old = site.deploy("1", Application::start(|_| (200, 20)));
    let served = AtomicU64::new(0);
    let new = Application::start(move |_| match served.fetch_add(1, Ordering::Relaxed) {
        ..100 => (200, 400),
        _ => (200, 20),
    });
    site.run("release prepare web -version 2");
    let _new = site.deploy("2", new);
    let (_sidecar, upstream) = site.upstream("", "");
    let _callers = [(); 4].map(|()| Caller::start(20, move |_| Some((upstream, "/".to_owned()))));

    let mut release = site.release("-steps 5,50 -step-time 1s -step-calls 20");
    let parts = ["waiting for the new version to warm up", "is promoted"];
    assert_ends(&mut release, 0, &parts);
}

#[test]
fn without_reports_it_says_so_and_fails_at_its_deadline() {
    let site = Site::start();
    let _instances = both_versions(&site);
    let parts = [
        "deadline in 0:",
        "is aborted: at 1 %, the deadline of 20s passed while it waited for a report of calls",
        "Envoy, Traefik and DNS clients report nothing",
    ];
    assert_ends(&mut site.release("-deadline 20s"), 8, &parts);
    assert_eq!(site.report()["Current"]["Cause"], "deadline");
}

#[test]
fn a_caller_that_may_not_report_is_named_and_ctrl_c_leaves_the_release_running() {
    let data = tempfile::tempdir().unwrap();
    let site = Site {
        node: Node::guarded(data.path(), json!({"default_policy": "deny"})),
        token: MANAGEMENT,
    };
    let _instances = both_versions(&site);
    let token =
        site.token_for(r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#);
    let (_sidecar, upstream) = site.upstream("", &token);
    let _caller = Caller::start(100, move |_| Some((upstream, "/".to_owned())));

    let mut release = site.release("-steps 50");
    until_printed(
        &release,
        "those of shop are refused, because the token lacks service:write",
    );

    release.signal(Signal::INT);
    let id = &site.report()["Current"]["Release"];
    let hint = format!("`callboard release abort web -id {id}` ends it");
    assert_ends(&mut release, 130, &["The release goes on.", &hint]);
    assert_eq!(site.report()["Current"]["State"], "running");
    site.run(&format!("release abort web -id {id}"));
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_share_that_all_hashed_tenants_miss_is_skipped() {
    let site = Site::start();
    let _instances = both_versions(&site);
    // Otherwise the first summary has calls that both versions got before the release.
    site.run("release prepare web -version 2");
    let (_sidecar, upstream) = site.upstream(",policy=hash:path", "");
    let _caller = Caller::start(10, move |random| {
        Some((upstream, format!("/tenants/{}", random.u8(..20))))
    });

    let mut release = site.release(&format!("-steps 1,50 {SHORT}"));
    assert_ends(&mut release, 0, &["skipped 1 %", "is promoted"]);
}

#[test]
#[ignore = "slow: cargo verify"]
fn one_call_a_second_skips_the_small_steps_and_has_an_estimate() {
    let site = Site::start();
    let _instances = both_versions(&site);
    site.run("release prepare web -version 2");
    let _calls = site.calls_to(1000, |_| "/".to_owned());

    let release = site.release("-max-slowdown 1000");
    until_printed(&release, "skipped 1 %");
    until_printed(&release, " left] waiting for");
    assert!(site.report()["Current"]["Percent"].as_u64() >= Some(25));
}

#[test]
fn the_command_reports_its_own_release_after_the_next_has_passed() {
    let site = Site::start();
    let _instances = both_versions(&site);
    let mut release = site.release("-steps 50");
    until_printed(&release, "running at 50 %");

    release.signal(Signal::STOP);
    site.run("release abort web");
    let _next = site.deploy("3", Application::good());
    site.run("release start web -version 3 -detach");
    site.run("release promote web -version 3");
    release.signal(Signal::CONT);

    assert_ends(&mut release, 8, &["web version 2 is aborted: by request"]);
    assert!(!release.stdout().contains("version 3"));
}
