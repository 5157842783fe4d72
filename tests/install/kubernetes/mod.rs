//! Follows the page "Run on Kubernetes" (`kubernetes.md`) with real pods and the images of
//! `cargo images`.
//!
//! `cluster` provides the cluster and `page` the commands. `servers` and `edge` try the chart, and
//! `pods` the sidecar.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod cluster;
mod edge;
mod page;
mod pods;
mod servers;

use std::fs;
use std::process::Command;

use callboard_tests::process::succeed;
use callboard_tests::{binaries, tools};

use cluster::product_images;
use page::{PAGE, manifest};

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_a_parent_chart_names_the_resources_or_switches_them_off() {
    let parent = tempfile::tempdir().unwrap();
    let chart = "{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: callboard, \
                 version: '*', condition: callboard.enabled}]}";
    fs::write(parent.path().join("Chart.yaml"), chart).unwrap();
    fs::create_dir(parent.path().join("charts")).unwrap();
    let own = binaries::workspace().join("control/packaging/chart");
    let copy = parent.path().join("charts/callboard");
    succeed(Command::new("cp").arg("-r").arg(own).arg(copy));

    let render = |values: &str| {
        let mut helm = Command::new(tools::HELM.file("bin/helm"));
        succeed(
            helm.args(["template", "shop", ".", "--set", values])
                .current_dir(&parent),
        )
    };
    assert_eq!(render("callboard.enabled=false").trim(), "");
    let rendered = render("callboard.enabled=true,callboard.fullnameOverride=registry");
    assert!(rendered.contains("name: registry-server\n"), "{rendered}");
    assert!(!rendered.contains("shop-"), "{rendered}");
}

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_a_schedule_of_snapshots_in_the_settings_stays_as_it_is() {
    let render = |values: &str| {
        succeed(
            Command::new(tools::HELM.file("bin/helm"))
                .args(["template", "control/packaging/chart", "--set", values])
                .current_dir(binaries::workspace()),
        )
    };

    assert!(render("config.log_json=true").contains("retain"));
    assert!(render("snapshots.enabled=false").contains(r#"\"directory\": \"\""#));
    // A lower number than the server's default would delete snapshots.
    assert!(!render("config.snapshots.directory=/var/lib/callboard/own").contains("retain"));
}

#[test]
#[ignore = "cargo verify long kubernetes"]
fn long_skopeo_reads_the_images_in_both_formats() {
    let out = tempfile::tempdir().unwrap();
    for (name, archive) in ["callboard", "callboard-sidecar"]
        .into_iter()
        .zip(product_images())
    {
        let archive = archive.display();
        for format in ["oci", "docker"] {
            let script = format!(
                "skopeo --insecure-policy copy -q {format}-archive:{archive}:localhost/{name}:{} \
                 dir:copy; skopeo inspect --config dir:copy; tar -tvf copy/$(ls -S copy | head -1)",
                env!("CARGO_PKG_VERSION")
            );
            let shown = succeed(Command::new("sh").args(["-ec", &script]).current_dir(&out));
            let entry = |path: &str| {
                shown
                    .lines()
                    .find(|line| line.ends_with(&format!(" {path}")))
                    .unwrap_or_default()
            };
            assert!(
                shown.contains(r#""User": "65532:65532""#)
                    && entry(&format!("./usr/bin/{name}")).starts_with("-rwxr-xr-x 0/0"),
                "{shown}"
            );
            assert_eq!(
                entry("./var/lib/callboard/").contains("65532/65532"),
                name == "callboard"
            );
        }
    }
}

#[test]
fn the_chart_and_the_page_name_this_version() {
    let version = env!("CARGO_PKG_VERSION");
    let chart = include_str!("../../../control/packaging/chart/Chart.yaml");
    assert!(chart.contains(&format!("version: {version}\nappVersion: {version}\n")));
    for kind in ["Deployment", "Job"] {
        assert!(manifest(PAGE, kind).contains(&format!("callboard-sidecar:{version}")));
    }
}
