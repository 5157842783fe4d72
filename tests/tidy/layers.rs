//! Checks that the directories of a package are layers: each imports only those before it. A reader
//! can then take them in this order, and knows that a change in one cannot affect those before it.
//!
//! The order is read from the text that explains it, so that the text stays true. In a package
//! without such a text, some order must exist.

use std::collections::BTreeSet;

use callboard_tests::binaries::workspace;

use crate::cycles::cycles;
use crate::imports::{Imports, imports};
use crate::sources::PACKAGES;

#[test]
fn the_directories_of_the_sdk_are_layers() {
    assert_layers("sdk", "sdk/src/README.md", "## Layers");
}

#[test]
fn the_directories_of_the_sidecar_are_layers() {
    assert_layers("sidecar", "sidecar/src/lib.rs", "# Layers");
}

#[test]
fn the_directories_of_the_cluster_are_layers() {
    assert_layers("control/cluster", "control/cluster/src/lib.rs", "# Layers");
}

#[test]
fn the_directories_of_the_api_are_layers() {
    assert_layers("control/api", "control/api/src/lib.rs", "# Layers");
}

#[test]
fn no_package_has_directories_that_import_each_other() {
    let libraries = PACKAGES.map(|package| format!("{package}/src/lib.rs"));
    let tools = [
        "control/packaging/src/main.rs",
        "control/simulator/src/main.rs",
        "tests/src/lib.rs",
    ];

    for root in libraries.iter().map(String::as_str).chain(tools) {
        let found = cycles(&between_directories(&imports(root, &read)));
        assert!(found.is_empty(), "{root}:\n{}", found.concat());
    }
}

/// Joins the imports of the files of each top module.
fn between_directories(imports: &Imports) -> Imports {
    let directory = |file: &str| top_module(file).unwrap_or("lib").to_owned();

    let mut joined = Imports::new();
    for (importer, sources) in imports {
        let of_directory = joined.entry(directory(importer)).or_default();
        for (source, names) in sources {
            if directory(source) != directory(importer) {
                let imported = of_directory.entry(directory(source)).or_default();
                imported.extend(names.iter().cloned());
            }
        }
    }
    joined
}

fn assert_layers(package: &str, map: &str, heading: &str) {
    let text = read(map).expect("the map exists");
    let imports = imports(&format!("{package}/src/lib.rs"), &read);

    let found = violations(&imports, &listed_modules(&text, heading));
    assert!(found.is_empty(), "see {map}:\n{}", found.join("\n"));
}

fn read(path: &str) -> Option<String> {
    std::fs::read_to_string(workspace().join(path)).ok()
}

/// Returns the modules in the numbered list below a heading. An item names its modules in
/// backticks, before its colon.
fn listed_modules<'a>(text: &'a str, heading: &str) -> Vec<&'a str> {
    text.lines()
        .map(|line| line.trim_start_matches("//! "))
        .skip_while(|line| *line != heading)
        .skip(1)
        .take_while(|line| !line.starts_with('#'))
        .filter(|line| line.starts_with(|first: char| first.is_ascii_digit()))
        .filter_map(|item| item.split_once(':'))
        .flat_map(|(names, _description)| names.split('`').skip(1).step_by(2))
        .collect()
}

/// Describes each import that runs against the order, and each difference between the modules that
/// exist and those that are listed.
fn violations(imports: &Imports, order: &[&str]) -> Vec<String> {
    let mut found = Vec::new();

    let existing: BTreeSet<&str> = imports.keys().filter_map(|file| top_module(file)).collect();
    let listed: BTreeSet<&str> = order.iter().copied().collect();
    for module in existing.difference(&listed) {
        found.push(format!("`{module}` is in no layer"));
    }
    for module in listed.difference(&existing) {
        found.push(format!("`{module}` is listed, but does not exist"));
    }

    for (importer, sources) in imports {
        for (source, names) in sources {
            if height(importer, order) < height(source, order) {
                found.push(format!("{importer} must not import {source}: {names:?}"));
            }
        }
    }
    found
}

/// The position of a file's module in the order. `lib.rs` stands above all of them.
fn height(file: &str, order: &[&str]) -> usize {
    let module = top_module(file);
    let position = order.iter().position(|listed| Some(*listed) == module);
    position.unwrap_or(order.len())
}

/// `balance` for `sdk/src/balance/policy.rs` and for `sdk/src/balance.rs`; `None` for `lib.rs`.
fn top_module(file: &str) -> Option<&str> {
    let (_, in_sources) = file.split_once("src/")?;
    let module = in_sources.split(['/', '.']).next()?;
    (module != "lib").then_some(module)
}

/// The imports of a package whose directory `low` has this `mod.rs`. No files form a cycle.
fn imports_with(low: &str) -> Imports {
    let files = [
        ("src/lib.rs", "mod low; mod high;"),
        ("src/low/mod.rs", low),
        ("src/low/a.rs", "pub struct A;"),
        ("src/low/b.rs", "use crate::high::High;"),
        ("src/high.rs", "pub struct High(crate::low::a::A);"),
    ];
    imports("src/lib.rs", &|path| {
        let (_, text) = files.iter().find(|(name, _)| *name == path)?;
        Some((*text).to_owned())
    })
}

fn violations_with(low: &str, order: &[&str]) -> Vec<String> {
    violations(&imports_with(low), order)
}

#[test]
fn directories_that_import_each_other_are_found() {
    let found = |low| cycles(&between_directories(&imports_with(low))).concat();
    assert_eq!(found("pub mod a;"), "");
    assert!(found("pub mod a; mod b;").contains("low → high: High"));
}

#[test]
fn an_import_from_a_higher_layer_is_found() {
    assert_eq!(violations_with("pub mod a;", &["low", "high"]), [""; 0]);
    assert_eq!(
        violations_with("pub mod a; mod b;", &["low", "high"]),
        [r#"src/low/b.rs must not import src/high.rs: {"High"}"#]
    );
}

#[test]
fn a_reexport_from_a_higher_layer_is_found() {
    assert_eq!(
        violations_with("pub mod a; pub use crate::high::High;", &["low", "high"]),
        [r#"src/low/mod.rs must not import src/high.rs: {"High"}"#]
    );
}

#[test]
fn the_list_must_name_exactly_the_modules_that_exist() {
    assert_eq!(
        violations_with("pub mod a;", &["low", "gone"]),
        [
            "`high` is in no layer",
            "`gone` is listed, but does not exist"
        ]
    );
}

#[test]
fn the_order_is_that_of_the_list_below_the_heading() {
    let text = "1. `a`: no.\n# Layers\n1. `b`, `c`: uses `d`.\n2. `e`: yes.\n# More\n1. `f`: no.";
    assert_eq!(listed_modules(text, "# Layers"), ["b", "c", "e"]);
}
