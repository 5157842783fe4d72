//! A version names one release, and is the same wherever it stands.

use callboard_tests::binaries::RELEASES;
use callboard_tests::sources::sources;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The versions of the released commits. They come from the manual, because a clone may lack the
/// history. `cargo verify long upgrade` compares that table with the released programs.
fn released_versions() -> [&'static str; RELEASES.len()] {
    let page = include_str!("../../control/docs/earlier-versions.md");
    RELEASES.map(|commit| {
        let cell = format!(" | `{commit}` |");
        page.lines()
            .find_map(|line| line.split_once(&cell)?.0.strip_prefix("| "))
            .unwrap_or_else(|| panic!("earlier-versions.md has no row for {commit}"))
    })
}

fn numbers(version: &str) -> Vec<u32> {
    let parts = version.split(['.', '-', '+']).take(3);
    parts
        .map(|part| part.parse().expect("a version begins with three numbers"))
        .collect()
}

#[test]
fn the_version_is_above_that_of_every_released_commit() {
    for released in released_versions() {
        assert!(
            numbers(VERSION) > numbers(released),
            "{released} is released; raise the version in Cargo.toml"
        );
    }
}

#[test]
fn the_chart_has_the_version() {
    let chart = include_str!("../../control/packaging/chart/Chart.yaml");
    for key in ["version", "appVersion"] {
        assert!(chart.contains(&format!("\n{key}: {VERSION}\n")), "{chart}");
    }
}

#[test]
fn no_deprecation_names_a_later_version() {
    for (path, text) in sources("rs") {
        for rest in text.split("since = \"").skip(1) {
            let (since, _) = rest.split_once('"').expect("a string ends");
            assert!(numbers(since) <= numbers(VERSION), "{path}: {since}");
        }
    }
}
