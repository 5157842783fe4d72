//! A version names one release, and is the same wherever it stands.

use callboard_tests::stored::{RELEASES, Release};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn numbers(version: &str) -> Vec<u32> {
    let parts = version.split(['.', '-', '+']).take(3);
    parts
        .map(|part| part.parse().expect("a version begins with three numbers"))
        .collect()
}

#[test]
fn the_version_is_above_that_of_every_released_commit() {
    for released in RELEASES.map(|release| release.version) {
        assert!(
            numbers(VERSION) > numbers(released),
            "{released} is released; raise the version in Cargo.toml"
        );
    }
}

#[test]
fn every_release_is_in_the_changelog_and_in_the_table_of_formats() {
    let changelog = include_str!("../../CHANGELOG.md");
    let page = include_str!("../../control/docs/upgrade.md");
    assert!(changelog.contains(&format!("\n## {VERSION}\n")));
    for Release { commit, version } in RELEASES {
        assert!(changelog.contains(&format!("`{commit}`")), "{commit}");
        let row = format!("| {version} | `{commit}` |");
        assert!(page.contains(&row), "{row}");
    }
}

#[test]
fn the_chart_has_the_version() {
    let chart = include_str!("../../control/packaging/chart/Chart.yaml");
    for key in ["version", "appVersion"] {
        assert!(chart.contains(&format!("\n{key}: {VERSION}\n")), "{chart}");
    }
}
