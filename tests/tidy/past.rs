//! The sources hold only today's product: nothing is kept so that older programs run, and few files
//! name an earlier release.

use std::collections::BTreeSet;

use callboard_tests::sources::sources;
use callboard_tests::stored::RELEASES;

use crate::sources::PACKAGES;

/// The pages that tell of earlier releases.
const PAGES: [&str; 2] = ["CHANGELOG.md", "control/docs/upgrade.md"];
/// The words after which two numbers are the version of a release.
const BEFORE_VERSION: [&str; 5] = ["callboard", "release", "version", "before", "since"];
/// What the name of a twin adds to that of its original.
const TWIN_MARKS: [&str; 6] = ["Extended", "Legacy", "Compat", "Old", "V1", "V2"];

#[test]
fn nothing_is_deprecated() {
    for (path, text) in sources("rs") {
        let is_deprecation = |line: &str| line.trim_start().starts_with("#[deprecated");
        assert!(!text.lines().any(is_deprecation), "{path}");
        assert!(!is_in_module(&path, "compat"), "{path}");
    }
}

#[test]
fn no_struct_has_a_twin() {
    for package in PACKAGES {
        let files = sources_of(package);
        let names: BTreeSet<&str> = files.iter().flat_map(|(_, text)| structs(text)).collect();
        for name in &names {
            for mark in TWIN_MARKS {
                let original = name.strip_prefix(mark).or(name.strip_suffix(mark));
                assert!(
                    original.is_none_or(|original| !names.contains(original)),
                    "{package}: {name}"
                );
            }
        }
    }
}

#[test]
fn a_crate_hides_at_most_one_module() {
    for package in PACKAGES {
        let mut hidden = Vec::new();
        for (path, text) in sources_of(package) {
            let items = text.split("doc(hidden)").skip(1).map(item_after_attribute);
            hidden.extend(items.map(|item| format!("{path}: {item}")));
        }

        let are_modules = hidden.iter().all(|item| item.contains(": pub mod "));
        assert!(hidden.len() <= 1 && are_modules, "{hidden:#?}");
    }
}

#[test]
fn only_stored_data_and_two_pages_name_an_earlier_release() {
    let mut found = Vec::new();
    for extension in ["rs", "md", "js", "mjs", "py", "sh", "yml", "yaml"] {
        for (path, text) in sources(extension) {
            let is_about_the_past = is_in_module(&path, "stored") || PAGES.contains(&&*path);
            if is_about_the_past || path.contains("/vendor/") {
                continue;
            }
            found.extend(named_releases(&text).map(|name| format!("{path}: {name}")));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn a_release_is_found_by_its_commit_or_its_version() {
    let release = RELEASES[5];
    let (short, _patch) = release.version.rsplit_once('.').unwrap();
    let count = |text: String| named_releases(&text).count();

    assert_eq!(count(format!("as in `{}`.", release.commit)), 1);
    assert_eq!(count(format!("callers of {}.", release.version)), 1);
    assert_eq!(count(format!("nodes before {short}, and")), 1);
    assert_eq!(count(format!("takes {short} s at 1{}", release.version)), 0);
}

fn named_releases(text: &str) -> impl Iterator<Item = &str> {
    // The signs of code count as words, so that `version = "1.2"` names no release.
    let is_separator = |it: char| !it.is_alphanumeric() && !".=<".contains(it);
    let words = text.split(is_separator).filter(|word| !word.is_empty());
    let words = words.map(|word| word.trim_end_matches('.'));

    let before = std::iter::once("").chain(words.clone());
    let named = before
        .zip(words)
        .filter(|(before, word)| names_release(before, word));
    named.map(|(_, word)| word)
}

fn names_release(before: &str, word: &str) -> bool {
    let is_version = BEFORE_VERSION
        .iter()
        .any(|it| it.eq_ignore_ascii_case(before));
    RELEASES.iter().any(|release| {
        let short = release
            .version
            .rsplit_once('.')
            .map(|(short, _patch)| short);
        word == release.commit || word == release.version || (is_version && short == Some(word))
    })
}

fn is_in_module(path: &str, module: &str) -> bool {
    path.split('/')
        .any(|part| part.trim_end_matches(".rs") == module)
}

fn sources_of(package: &str) -> Vec<(String, String)> {
    let mut files = sources("rs");
    files.retain(|(path, _)| path.starts_with(&format!("{package}/src/")));
    files
}

fn structs(text: &str) -> impl Iterator<Item = &str> {
    let declarations = text.split("struct ").skip(1);
    declarations.filter_map(|rest| rest.split(|it: char| !it.is_alphanumeric()).next())
}

/// The first line of the item that follows the rest of an attribute.
fn item_after_attribute(rest: &str) -> &str {
    let mut lines = rest.lines().skip(1).map(str::trim);
    lines
        .find(|line| !line.starts_with(['#', '/']))
        .unwrap_or_default()
}
