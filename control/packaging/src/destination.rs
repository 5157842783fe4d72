//! The directory that receives the files of a version, with their checksums.
//!
//! A run replaces all files of the run before it. The list of checksums says which those are, so
//! that no other file is ever deleted. The new list is written before the new files, so it
//! also covers what an interrupted run has left.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::system::{copy, sha256, write};

const CHECKSUMS: &str = "SHA256SUMS";

/// Creates the directory, and fails if it contains anything but the files of an earlier run.
pub(crate) fn prepare(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory).with_context(|| format!("creating {}", directory.display()))?;
    earlier_files(directory).map(drop)
}

/// Replaces the contents of the directory with copies of `files`. Returns the paths in it.
pub(crate) fn replace(directory: &Path, files: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut files_by_name = BTreeMap::new();
    for file in files {
        files_by_name.insert(file.file_name().context("a file has no name")?, file);
    }
    let mut checksums = String::new();
    for (name, file) in &files_by_name {
        checksums += &format!("{}  {}\n", sha256(file)?, name.display());
    }

    for file in earlier_files(directory)? {
        fs::remove_file(&file).with_context(|| format!("removing {}", file.display()))?;
    }

    write(directory, CHECKSUMS, checksums.as_bytes(), 0o644)?;
    let mut paths = vec![directory.join(CHECKSUMS)];
    for (name, file) in files_by_name {
        let path = directory.join(name);
        copy(file, &path)?;
        paths.push(path);
    }
    Ok(paths)
}

/// The files beside the list of checksums. One that no earlier run has written is an error.
fn earlier_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let list = directory.join(CHECKSUMS);
    let checksums = if list.exists() {
        fs::read_to_string(&list).with_context(|| format!("reading {}", list.display()))?
    } else {
        String::new()
    };
    // Other projects call their lists the same.
    let ours: Vec<PathBuf> = checksums
        .lines()
        .filter_map(|line| line.split_once("  "))
        .filter(|(_digest, name)| name.starts_with("callboard"))
        .map(|(_digest, name)| directory.join(name))
        .collect();

    let reading = || format!("reading {}", directory.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(reading)? {
        let path = entry.with_context(reading)?.path();
        if path == list {
            continue;
        }
        ensure!(
            ours.contains(&path),
            "{} is not from an earlier run; move it, or choose another directory with --out",
            path.display()
        );
        files.push(path);
    }
    Ok(files)
}
