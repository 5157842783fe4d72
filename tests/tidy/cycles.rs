//! Finds import cycles between the source files of a package. Without cycles, each file can be read
//! after those that it imports. To remove a cycle, move the shared item into a file of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use callboard_tests::binaries::workspace;

use crate::imports::{Imports, imports};
use crate::sources::PACKAGES;

#[test]
fn source_files_have_no_import_cycles() {
    let text = |path: &str| std::fs::read_to_string(workspace().join(path)).ok();
    let mut wrong = String::new();
    for package in PACKAGES {
        let root = format!("{package}/src/lib.rs");
        let cycles = cycles(&imports(&root, &text));
        if !cycles.is_empty() {
            _ = write!(wrong, "\n{root} has import cycles:\n{}", cycles.concat());
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

/// Describes each cycle: the number of files, and each import as file → file with the imported
/// names.
pub(crate) fn cycles(imports: &Imports) -> Vec<String> {
    let reachable: BTreeMap<&str, BTreeSet<&str>> = imports
        .keys()
        .map(|file| (file.as_str(), reachable(imports, file)))
        .collect();
    let mut told = BTreeSet::new();
    let mut found = Vec::new();
    for (file, others) in &reachable {
        let group: BTreeSet<&str> = others
            .iter()
            .copied()
            .filter(|other| reachable[other].contains(file))
            .collect();
        if group.is_empty() || !told.insert(group.clone()) {
            continue;
        }
        let mut text = format!("  cycle of {} files\n", group.len());
        for from in &group {
            for (to, names) in imports[*from]
                .iter()
                .filter(|(to, _)| group.contains(to.as_str()))
            {
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                _ = writeln!(text, "    {from} → {to}: {}", names.join(", "));
            }
        }
        found.push(text);
    }
    found
}

/// The files that `start` imports, directly or indirectly; `start` itself only if it is in a cycle.
fn reachable<'a>(imports: &'a Imports, start: &str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut next: Vec<&str> = vec![start];
    while let Some(file) = next.pop() {
        for to in imports.get(file).into_iter().flat_map(BTreeMap::keys) {
            if found.insert(to.as_str()) {
                next.push(to);
            }
        }
    }
    found
}

/// Returns the cycles of a package with these files.
fn cycles_of(files: &[(&str, &str)]) -> String {
    let text = |path: &str| {
        files
            .iter()
            .find(|(name, _)| *name == path)
            .map(|(_, text)| (*text).to_owned())
    };
    cycles(&imports("src/lib.rs", &text)).concat()
}

#[test]
fn two_files_that_import_each_other_are_a_cycle() {
    let found = cycles_of(&[
        ("src/lib.rs", "mod a; mod b;"),
        (
            "src/a.rs",
            "use crate::b::{B, inner::{self}}; pub struct A(B);",
        ),
        (
            "src/b.rs",
            "pub mod inner {} pub struct B; fn f(_: super::a::A) {}",
        ),
    ]);
    assert_eq!(
        found,
        "  cycle of 2 files\n    src/a.rs → src/b.rs: B\n    src/b.rs → src/a.rs: A\n"
    );
}

#[test]
fn a_longer_cycle_lists_all_its_files() {
    let found = cycles_of(&[
        ("src/lib.rs", "mod a; mod b; mod c; mod outside;"),
        ("src/a.rs", "pub fn a() { crate::b::b() }"),
        ("src/b.rs", "pub fn b() { vec![crate::c::C] }"),
        (
            "src/c.rs",
            r#"#[serde(with = "crate::a::a")] pub struct C;"#,
        ),
        ("src/outside.rs", "use crate::a::a;"),
    ]);
    let expected = "  cycle of 3 files\n    src/a.rs → src/b.rs: b\n    src/b.rs → src/c.rs: C\n    src/c.rs \
         → src/a.rs: a\n";
    assert_eq!(found, expected);
}

#[test]
fn an_item_in_a_parent_file_makes_a_cycle_with_its_children() {
    let found = cycles_of(&[
        ("src/lib.rs", "mod a;"),
        (
            "src/a/mod.rs",
            "mod child; pub struct Shared; pub fn f() { child::g() }",
        ),
        ("src/a/child.rs", "use super::Shared; pub fn g() {}"),
    ]);
    assert!(
        found.contains("src/a/child.rs → src/a/mod.rs: Shared"),
        "{found}"
    );
}

#[test]
fn a_reexport_is_followed_to_the_file_that_defines_the_item() {
    let through_parent = cycles_of(&[
        ("src/lib.rs", "mod a; pub use a::*;"),
        (
            "src/a.rs",
            "mod x; mod y; pub use x::X; pub(crate) use self::y::Y as Renamed;",
        ),
        ("src/a/x.rs", "use super::Renamed; pub struct X(Renamed);"),
        ("src/a/y.rs", "pub struct Y;"),
    ]);
    assert_eq!(through_parent, "");
    let behind_it = cycles_of(&[
        ("src/lib.rs", "mod a; pub use a::*;"),
        ("src/a.rs", "mod x; mod y; pub use x::X; pub use y::*;"),
        ("src/a/x.rs", "use crate::Y; pub struct X(Y);"),
        ("src/a/y.rs", "pub struct Y; fn f(x: super::X) {}"),
    ]);
    assert!(
        behind_it.contains("src/a/x.rs → src/a/y.rs: Y\n    src/a/y.rs → src/a/x.rs: X"),
        "{behind_it}"
    );
}

#[test]
fn code_for_tests_and_paths_of_other_packages_do_not_count() {
    let found = cycles_of(&[
        ("src/lib.rs", "mod a; mod b; #[cfg(test)] mod tests;"),
        (
            "src/a.rs",
            "use crate::b::B; use tokio::b; pub(in crate::b) struct A(b::A);",
        ),
        (
            "src/b.rs",
            "pub struct B; #[cfg(test)] use crate::a::A; #[cfg(all(test, unix))] mod tests { use \
             super::super::a::A; }",
        ),
    ]);
    assert_eq!(found, "");
}
