//! Prepares the pages of the manual for rustdoc. In the repository they link to each other's files,
//! which the generated documentation does not have. So such a link is turned into one to the module
//! that includes the page, or else into the path of its target.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Each page that the documentation includes, and the item that shows it.
const PAGES: [(&str, &str); 13] = [
    ("README.md", "crate"),
    ("docs/balance.md", "crate::balance::guide"),
    ("docs/calls.md", "crate::guide::calls"),
    ("docs/guide.md", "crate::guide"),
    ("docs/locks.md", "crate::lock::guide"),
    ("docs/mutual-tls.md", "crate::guide::mutual_tls"),
    ("docs/retry.md", "crate::call::guide"),
    ("docs/rules.md", "crate::call::route::guide"),
    ("docs/settings.md", "crate::watch::guide"),
    ("docs/shards.md", "crate::watch::Ownership"),
    ("docs/streams.md", "crate::guide::streams"),
    ("docs/summaries.md", "crate::guide::summaries"),
    ("docs/testing.md", "crate::testing::guide"),
];
/// The modules among these that need a feature, and cargo's variable for it.
const FEATURES: [(&str, &str); 1] = [("crate::testing::", "CARGO_FEATURE_TESTING")];

fn main() -> io::Result<()> {
    let target = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    fs::create_dir_all(target.join("docs"))?;

    for (page, _) in PAGES {
        println!("cargo::rerun-if-changed={page}");
        let text = fs::read_to_string(page)?;
        fs::write(target.join(page), for_rustdoc(page, &text))?;
    }
    Ok(())
}

fn for_rustdoc(page: &str, text: &str) -> String {
    // A block after a mark is an excerpt of a program that is compiled elsewhere.
    let text = text
        .replace("\r\n", "\n")
        .replace(" -->\n```rust\n", " -->\n```rust,ignore\n");

    // Every second part is a block of code.
    let parts = text.split("```").enumerate().map(|(position, part)| {
        if position % 2 == 0 {
            rewrite_links(page, part)
        } else {
            part.to_owned()
        }
    });
    parts.collect::<Vec<_>>().join("```")
}

fn rewrite_links(page: &str, mut prose: &str) -> String {
    let mut rewritten = String::new();
    while let Some((before, after)) = prose.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, after)) = after.split_once(')')
    {
        rewritten += before;
        rewritten += &link(page, label, target);
        prose = after;
    }
    rewritten + prose
}

fn link(page: &str, label: &str, target: &str) -> String {
    if target.starts_with('#') || target.contains("://") {
        return format!("[{label}]({target})");
    }

    let (file, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
    let path = path_in_repository(page, file);
    match item_of(&path) {
        Some(item) => format!("[{label}]({item}{anchor})"),
        None => format!("{label} (`{path}` in the repository)"),
    }
}

/// Resolves the target of a link on a page.
fn path_in_repository(page: &str, file: &str) -> String {
    let joined = Path::new("sdk").join(page).with_file_name(file);
    let mut parts: Vec<&str> = Vec::new();
    for part in joined.iter().filter_map(|part| part.to_str()) {
        match part {
            ".." => _ = parts.pop(),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

/// Returns the item that shows a page, if this build has it.
fn item_of(path: &str) -> Option<&'static str> {
    let page = path.strip_prefix("sdk/")?;
    let (_, item) = PAGES.into_iter().find(|(included, _)| *included == page)?;

    let mut features = FEATURES.into_iter();
    let is_left_out = features
        .any(|(module, variable)| item.starts_with(module) && env::var_os(variable).is_none());
    (!is_left_out).then_some(item)
}
