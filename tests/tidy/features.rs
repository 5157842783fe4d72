//! Both programs ask for the same features of the libraries that they share, so that their
//! installations share a build.

use std::collections::{BTreeMap, BTreeSet};

use callboard_tests::cargo::cargo;
use callboard_tests::process::succeed;

/// The sets of features with which each library of a package is built. One that macros use too can
/// have two.
fn features_of(package: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut tree = cargo(&["tree", "--locked", "--edges=no-dev", "--prefix=none"]);
    let tree = succeed(tree.args(["--format={p}|{f}|", "--package", package]));

    let mut libraries = BTreeMap::<_, BTreeSet<_>>::new();
    for line in tree.lines() {
        let mut columns = line.split('|').map(str::to_owned);
        let library = columns.next().expect("a line has a package");
        libraries.entry(library).or_default().extend(columns.next());
    }
    libraries
}

#[test]
fn the_programs_have_the_same_features_of_shared_libraries() {
    let node = features_of("callboard-control");
    let sidecar = features_of("callboard-sidecar");
    assert!(node.keys().any(|library| library.starts_with("tokio ")));

    let different: Vec<_> = node
        .iter()
        .filter_map(|(library, own)| Some((library, own, sidecar.get(library)?)))
        .filter(|(_, own, other)| own != other)
        .collect();
    assert!(
        different.is_empty(),
        "add what one side lacks to control/features/Cargo.toml: {different:#?}"
    );
}
