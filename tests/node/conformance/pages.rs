//! Every conformance page is in the README, a test writes each section, and no test vector is
//! missing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use callboard_tests::binaries::workspace;
use callboard_tests::conformance::written;

/// Number of test vectors.
const VECTORS: u8 = 50;

/// The names of the pages, without the README.
fn pages() -> BTreeSet<String> {
    let entries =
        std::fs::read_dir(workspace().join("tests/expected")).expect("the directory exists");
    let names = entries.map(|entry| {
        entry
            .expect("a directory can be read")
            .file_name()
            .to_string_lossy()
            .into_owned()
    });
    names
        .filter_map(|name| Some(name.strip_suffix(".md")?.to_owned()))
        .filter(|name| name != "README")
        .collect()
}

#[test]
fn the_readme_links_every_page() {
    let readme = workspace().join("tests/expected/README.md");
    let text = std::fs::read_to_string(readme).expect("the README exists");
    let missing: Vec<String> = pages()
        .into_iter()
        .filter(|page| !text.contains(&format!("]({page}.md)")))
        .collect();
    assert!(
        missing.is_empty(),
        "pages that README.md does not link: {missing:?}"
    );
}

/// Without a test that writes it, a section would never be compared again.
#[test]
fn a_test_writes_every_section() {
    let mut sources = Vec::new();
    collect(&workspace().join("tests"), &mut sources);
    let texts: Vec<String> = sources
        .iter()
        .map(|path| std::fs::read_to_string(path).expect("a source can be read"))
        .collect();
    let mut orphans = Vec::new();
    for page in pages() {
        let titles = written(&page).into_keys();
        // The titles of client libraries begin with a name that the test inserts.
        let is_written = |title: &str| {
            let ending = title.split_once(',').map_or(title, |(_, ending)| ending);
            texts.iter().any(|text| {
                text.contains(&format!("\"{title}\"")) || text.contains(&format!("}},{ending}\""))
            })
        };
        orphans.extend(
            titles
                .filter(|title| !is_written(title))
                .map(|title| format!("{page}: {title}")),
        );
    }
    assert!(orphans.is_empty(), "sections without a test: {orphans:#?}");
}

fn collect(folder: &Path, sources: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a directory can be read") {
        let path = entry.expect("a directory can be read").path();
        if path.is_dir() {
            collect(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(path);
        }
    }
}

#[test]
fn the_page_has_every_test_vector() {
    let numbers = written("vectors")
        .into_values()
        .flatten()
        .map(|row| row[0].parse().expect("a number"));
    let numbers: BTreeSet<u8> = numbers.collect();
    assert_eq!(
        numbers,
        (1..=VECTORS).collect(),
        "numbers on the page, and numbers of the vectors"
    );
}
