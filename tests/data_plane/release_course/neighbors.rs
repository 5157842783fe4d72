//! Versions whose own responses are as good as those of the old one, while other calls suffer.

use callboard_tests::needs;
use callboard_tests::process::Process;

use super::shop::{ANY_TIME, HALF, Shop, script};
use super::site::{assert_ends, until_printed};

const PROVED: &str = "the new version does harm that comes and goes with its calls: ";
const STAYS: &str = "waiting for a recovery: even without calls to the new version, ";

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_renamed_field_that_breaks_the_caller_aborts_the_release() {
    let shop = Shop::open("", "renames-field");
    let reason = format!("is aborted: at 50 %, {PROVED}calls to its caller web fail");
    assert_ends(&mut shop.release(&[HALF, ANY_TIME]), 8, &[&reason]);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_version_whose_own_calls_fail_is_aborted() {
    let shop = Shop::open("", "calls-wrongly");
    let reason = format!("is aborted: at 50 %, {PROVED}its calls to stock fail");
    assert_ends(&mut shop.release(&[HALF, ANY_TIME]), 8, &[&reason]);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_data_that_breaks_both_versions_keeps_the_new_one_without_calls() {
    let shop = Shop::open("", "writes-bad-data");
    let release = shop.release(&[HALF, ANY_TIME]);
    until_printed(&release, STAYS);

    let status = shop.site.run("release status api");
    assert!(
        status.contains("is running at 0 %") && status.contains("fail on GET /checkout"),
        "{status}"
    );
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_dependency_that_fails_meanwhile_only_delays_the_release() {
    let shop = Shop::open("", "");
    let mut release = shop.release(&[HALF, ANY_TIME]);
    until_printed(&release, "running at 50 %");

    let outage = shop.directory.path().join("outage");
    std::fs::write(&outage, "").unwrap();
    until_printed(&release, &format!("{STAYS}its calls to stock fail"));
    std::fs::remove_file(outage).unwrap();
    assert_ends(&mut release, 0, &["giving the calls back", "is promoted"]);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_version_that_overloads_a_dependency_is_aborted() {
    let shop = Shop::with_stock("small", "", "asks-six-times");
    assert_ends(
        &mut shop.release(&[HALF]),
        8,
        &[PROVED, "are late on GET /"],
    );
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_stranger_that_a_dependency_denies_delays_nothing() {
    let shop = Shop::with_stock("in-mesh", "", "");
    shop.site.run("intention create -deny stranger stock");
    let mut release = shop.release(&[HALF, ANY_TIME]);
    until_printed(&release, "running at 50 %");

    let mut stranger = shop
        .site
        .sidecar("run --service stranger --upstream stock --");
    stranger.arg(needs::program("node")).arg(script("shop.mjs"));
    let _stranger = Process::start(stranger.arg("stranger"));
    assert_ends(&mut release, 0, &["is promoted"]);
    assert!(!release.stdout().contains("taking the calls away"));
    assert!(shop.site.run("top stock").contains("denied by intentions"));
}
