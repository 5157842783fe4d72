//! Collects the licences of everything that is linked into a binary: crates, and the files that
//! they embed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::system::{cargo, output};

const MIT: &str = include_str!("../../../LICENSE-MIT");
/// How the names of licence files begin, in upper case.
const LICENCE_FILES: [&str; 6] = [
    "LICENSE",
    "LICENCE",
    "UNLICENSE",
    "COPYING",
    "COPYRIGHT",
    "NOTICE",
];

/// What a package says about licences.
pub(crate) struct Licences {
    /// Debian's `copyright` file, with a line for each crate.
    pub(crate) copyright: String,
    /// The full texts, each once, after the names of the files that have it.
    pub(crate) texts: String,
}

/// Collects the licences of all crates that are linked into the binary of the workspace package
/// `root` for `target`: a Debian copyright file, and the full texts.
pub(crate) fn of(root: &str, target: &str) -> Result<Licences> {
    // Unlike `metadata`, `tree` resolves the features of one package, as its build does.
    let tree = output(
        cargo()
            .args([
                "tree",
                "--edges",
                "normal,no-proc-macro",
                "--prefix",
                "none",
            ])
            .args(["--package", root, "--target", target]),
    )?;
    let linked: BTreeSet<_> = tree.lines().filter_map(name_and_version).collect();

    let metadata = output(cargo().args([
        "metadata",
        "--format-version",
        "1",
        "--filter-platform",
        target,
    ]))?;
    let metadata: Value =
        serde_json::from_str(&metadata).context("reading the metadata of the crates")?;
    let packages = metadata["packages"]
        .as_array()
        .context("the metadata lists no crates")?;

    // Many crates have the same text, which is printed once, after the names of all its files.
    let mut crates = String::new();
    let mut files_by_text = BTreeMap::<String, Vec<String>>::new();
    for (name, version) in linked {
        let package = packages
            .iter()
            .find(|package| package["name"] == name && package["version"] == version);
        let package = package.with_context(|| format!("the metadata lacks {name} {version}"))?;
        let licence = package["license"]
            .as_str()
            .with_context(|| format!("{name} names no licence"))?;
        crates += &format!("  {name} {version}: {licence}\n");
        for (file, text) in
            texts_of(package, licence).with_context(|| format!("reading the licence of {name}"))?
        {
            files_by_text
                .entry(text.trim_end().to_owned())
                .or_default()
                .push(format!("{name} {version}: {file}"));
        }
    }

    let rule = "=".repeat(78);
    let mut texts: Vec<_> = files_by_text
        .iter()
        .map(|(text, files)| format!("{rule}\n{}\n\n{text}\n", files.join("\n")))
        .collect();
    texts.sort();

    let libc = if target.contains("musl") {
        "musl (MIT)"
    } else {
        "glibc (LGPL-2.1-or-later)"
    };
    let copyright = format!(
        include_str!("../debian/copyright"),
        mit = MIT,
        libc = libc,
        crates = crates
    );
    Ok(Licences {
        copyright,
        texts: texts.join("\n"),
    })
}

/// Splits a line such as `bytes v1.10.1 (*)`.
fn name_and_version(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.split_once(" v")?;
    Some((name, rest.split(' ').next()?))
}

/// The names and contents of the licence files of a crate.
fn texts_of(package: &Value, licence: &str) -> Result<Vec<(String, String)>> {
    let directory = package["manifest_path"]
        .as_str()
        .and_then(|path| Path::new(path).parent())
        .context("no manifest")?;
    let mut texts = Vec::new();
    for path in licence_files(directory)? {
        let text = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        texts.push((
            path.strip_prefix(directory)?.display().to_string(),
            String::from_utf8_lossy(&text).into_owned(),
        ));
    }

    // Without a file, only the MIT licence can be written out, with the authors of the manifest.
    if texts.is_empty() {
        ensure!(
            licence.split(" OR ").any(|choice| choice == "MIT"),
            "it has no file with the text of {licence}"
        );
        let authors: Vec<_> = package["authors"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        let authors = if authors.is_empty() {
            "the authors of the crate".to_owned()
        } else {
            authors.join(", ")
        };
        let terms = &MIT[MIT.find("Permission").context("LICENSE-MIT has no terms")?..];
        texts.push((
            "MIT, by its manifest".to_owned(),
            format!("Copyright (c) {authors}\n\n{terms}"),
        ));
    }
    Ok(texts)
}

/// Subdirectories count too, for vendored C and JavaScript, unless they are crates of their own.
fn licence_files(directory: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut found = BTreeSet::new();
    for entry in
        fs::read_dir(directory).with_context(|| format!("reading {}", directory.display()))?
    {
        let entry = entry?;
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().to_ascii_uppercase();
        if entry.file_type()?.is_dir() {
            if !path.join("Cargo.toml").exists() {
                found.extend(licence_files(&path)?);
            }
        } else if LICENCE_FILES.iter().any(|start| name.starts_with(start)) {
            found.insert(path);
        }
    }
    Ok(found)
}
