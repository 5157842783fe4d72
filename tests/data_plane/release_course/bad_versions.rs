//! Versions whose faults are easy to miss.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use callboard_tests::http::Http;
use callboard_tests::process::Process;
use callboard_tests::wait;

use super::shop::{ANY_TIME, HALF, Shop};
use super::site::{Application, Caller, LIMIT, SHORT, Site, assert_ends, passing, until_printed};

/// A step that only a fault ends.
const ONE_LONG_STEP: &str = "-steps 25 -step-time 1h -max-slowdown 1000";

/// The flags of a sidecar that registers an application as a version.
fn beside(application: &Application, version: &str) -> String {
    format!(
        "--service web --id web-{version} --address 127.0.0.1 --port {} --meta version={version} \
         --threads 1",
        application.port
    )
}

#[test]
#[ignore = "slow: cargo verify"]
fn an_instance_that_crashes_and_restarts_aborts_the_release() {
    let site = Site::start();
    let _old = site.deploy("1", Application::good());
    let new = Application::good();
    let _calls = site.calls();
    let mut release = site.release(ONE_LONG_STEP);

    // As a supervisor does. The application itself answers every call.
    let line = format!("run {} -- sh -c", beside(&new, "2"));
    wait::until_true("the end of the release", LIMIT, || {
        Process::start(site.sidecar(&line).arg("sleep 3; exit 2")).wait(LIMIT);
        !release.is_alive()
    });
    let reason = "is aborted: at 25 %, the new version crashes or fails its checks";
    assert_ends(
        &mut release,
        8,
        &[reason, "last web-2 on", "which exited with 2"],
    );
}

#[test]
#[ignore = "slow: cargo verify"]
fn an_instance_that_stays_dead_aborts_the_release() {
    let site = Site::start();
    let _old = site.deploy("1", Application::good());
    let new = Application::good();
    let mut sidecar = Process::start(&mut site.sidecar(&beside(&new, "2")));
    let mut release = site.release(ONE_LONG_STEP);
    until_printed(&release, "running at 25 %");

    sidecar.kill();
    let waiting = "waiting for new instances to come back";
    assert_ends(&mut release, 8, &[waiting, "1 of 1 instances are dead"]);
}

#[test]
fn a_lost_route_aborts_the_release_and_shows_everywhere() {
    let site = Site::start();
    let status = |lost: &'static str| {
        move |path: &str| match path {
            "/favicon.ico" => 404,
            _ if path == lost => 404,
            _ => 200,
        }
    };
    let _old = site.deploy("1", Application::with_status(status("")));
    let _new = site.deploy("2", Application::with_status(status("/search")));
    let _calls = site.calls_to(10, |random| {
        let paths = ["/search", "/favicon.ico"];
        (*paths.get(random.usize(..10)).unwrap_or(&"/")).to_owned()
    });

    let mut release = site.release(ONE_LONG_STEP);
    assert_ends(&mut release, 8, &["with status 404 on GET /search"]);

    let screen = site.run("status");
    let words: Vec<_> = screen.split_whitespace().collect();
    let row = "web version 2 aborted 0 % at 25 %, the new version fails";
    assert!(words.join(" ").contains(row), "{screen}");
    let aborted = site.node.metric("callboard_releases{state=\"aborted\"}");
    assert_eq!(aborted, Some(1.0));
    assert!(site.report()["New"]["Calls"].as_u64() > Some(0));
}

#[test]
#[ignore = "slow: cargo verify long releases"]
fn long_a_rare_route_that_always_fails_aborts_the_release() {
    let site = Site::start();
    let _old = site.deploy("1", Application::good());
    let status = |path: &str| if path == "/export" { 500 } else { 200 };
    let _new = site.deploy("2", Application::with_status(status));
    let _calls = site.calls_to(3, |random| {
        let is_rare = random.usize(..100) == 0;
        if is_rare { "/export" } else { "/" }.to_owned()
    });

    let mut release = site.release(ONE_LONG_STEP);
    assert_ends(&mut release, 8, &["with status 500 on GET /export"]);
}

#[test]
#[ignore = "slow: cargo verify"]
fn one_broken_instance_among_good_ones_aborts_the_release() {
    let site = Site::start();
    let _old = site.deploy("1", Application::good());
    site.run("release prepare web -version 2");
    let _good = site.deploy("2", Application::good());
    let broken = Application::with_status(|_| 500);
    site.run(&format!(
        "services register -name web -id broken -address 127.0.0.1 -port {} -meta version=2",
        broken.port
    ));
    let _calls = site.calls();

    let flags = "-steps 50 -step-time 15s -step-calls 100 -max-slowdown 1000";
    let parts = ["is aborted", "fails more often", "status 500"];
    assert_ends(&mut site.release(flags), 8, &parts);
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_version_that_breaks_under_full_load_is_aborted() {
    let site = Site::start();
    // The new version is overloaded once it has served this many calls without any help.
    let in_a_row = Arc::new(AtomicU64::new(0));
    let relieved = Arc::clone(&in_a_row);
    let old = Application::with_status(move |_| {
        relieved.store(0, Ordering::Relaxed);
        200
    });
    let new = Application::with_status(move |_| match in_a_row.fetch_add(1, Ordering::Relaxed) {
        ..30 => 200,
        _ => 503,
    });
    let _instances = [site.deploy("1", old), site.deploy("2", new)];
    let _calls = site.calls();

    let flags = "-steps 50 -step-time 1s -step-calls 100 -max-slowdown 1000";
    let parts = ["is running at 100 %", "is aborted", "status 503"];
    assert_ends(&mut site.release(flags), 8, &parts);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_route_that_hangs_for_longer_than_the_steps_aborts_the_release() {
    let shop = Shop::open("", "hangs-in-checkout");
    assert_ends(
        &mut shop.release(&[HALF, ANY_TIME]),
        8,
        &["is aborted", "with no response for 5 s on GET /checkout"],
    );
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_version_that_stalls_every_tenth_call_is_aborted() {
    let shop = Shop::open("", "stalls");
    let parts = ["is aborted", "responds late to some calls"];
    assert_ends(&mut shop.release(&[HALF, "-warm-up 30s"]), 8, &parts);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_redirect_to_a_login_is_named() {
    let shop = Shop::open("", "asks-for-login");
    let parts = [
        "with status 302 on GET /checkout",
        "add -changed-route 'GET /checkout'",
    ];
    assert_ends(&mut shop.release(&[HALF, ANY_TIME]), 8, &parts);
}

#[test]
fn the_reports_of_the_instances_abort_a_bad_version() {
    release_behind_a_proxy(500, 8, "with status 500 on GET /");
}

#[test]
fn the_reports_of_the_instances_promote_a_good_version() {
    release_behind_a_proxy(200, 0, "is promoted: passed 100 %");
}

/// The only caller reads the health API and reports nothing.
fn release_behind_a_proxy(status: u16, code: i32, words: &str) {
    let site = Site::start();
    let old = Application::good();
    let new = Application::with_status(move |_| status);
    let _sidecars = [(&old, "1"), (&new, "2")].map(|(application, version)| {
        let line = format!("{} --inbound 127.0.0.1:0", beside(application, version));
        Process::start(&mut site.sidecar(&line))
    });
    let node = site.node.http;
    wait::until_true("both instances", LIMIT, || passing(node).len() == 2);
    let _proxy = Caller::start(25, move |random| {
        let instance = random.choice(passing(node))?;
        Some((Http::new(instance), "/".to_owned()))
    });

    assert_ends(
        &mut site.release(&format!("-steps 50 {SHORT}")),
        code,
        &[words],
    );
}
