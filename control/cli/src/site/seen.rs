//! Finds the last revision that the author of a file has seen.
//!
//! An author has seen the versions of the file in its git history, and the revision that was last
//! applied from this copy. A note beside the file names that one, unless git has it.

use std::io::{self, BufRead as _, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use callboard_common::site_file::SiteFile;
use callboard_proto::encoding;
use callboard_proto::site::{Description, REVISIONS_MAX, Site};

use crate::error::{Failure, Kind};

/// Not every commit is applied, so more of them are read than the cluster has revisions.
const COMMITS_READ: usize = 4 * REVISIONS_MAX;

/// A copy of the file.
pub(super) struct Copy {
    /// Its versions in git, the oldest first.
    committed: Vec<Description>,
    note: PathBuf,
}

impl Copy {
    pub(super) fn at(path: &Path) -> Copy {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Without git or a repository, a file has no history. That can only lead to a refusal.
        let texts = committed_texts(path, &name).unwrap_or_default();
        Copy {
            committed: texts.iter().filter_map(|it| description(it)).collect(),
            note: path.with_file_name(format!(".{name}.applied")),
        }
    }

    /// The number of the last revision that the author of `file`, the present text, has seen.
    pub(super) fn last_seen(&self, file: &Description, site: &Site) -> Option<u64> {
        let noted = std::fs::read_to_string(&self.note).unwrap_or_default();
        let applied_here = site.revisions.iter().find(|it| it.id == noted.trim());

        let revisions = site.revisions.iter();
        let revisions = revisions.filter_map(|it| Some((it.number, description(&it.text)?)));
        let versions: Vec<&Description> = self.committed.iter().chain([file]).collect();
        last_in_order(revisions, &versions).max(applied_here.map(|it| it.number))
    }

    /// Notes that this copy has made the revision with this id.
    pub(super) fn note_applied(&self, file: &Description, id: &str) -> Result<(), Failure> {
        // A pipeline may check an older commit out into the same directory, so it gets no note.
        let result = if self.committed.last() == Some(file) {
            std::fs::remove_file(&self.note).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            })
        } else {
            std::fs::write(&self.note, format!("{id}\n"))
        };
        result.map_err(|error| {
            let text = format!("writing {}", self.note.display());
            Failure::caused_by(Kind::Failed, text, &error)
        })
    }
}

/// A text with a mistake was never applied, so it tells nothing.
pub(super) fn description(text: &str) -> Option<Description> {
    SiteFile::parse(text).ok().map(|file| file.description)
}

/// Returns the number of the last revision that is among the versions. The order counts: a copy
/// that went from A to B has not seen the later revision that went back to A.
fn last_in_order<T: PartialEq>(
    revisions: impl Iterator<Item = (u64, T)>,
    mut versions: &[&T],
) -> Option<u64> {
    let mut last = None;
    for (number, revision) in revisions {
        if let Some(position) = versions.iter().position(|it| **it == revision) {
            versions = &versions[position..];
            last = Some(number);
        }
    }
    last
}

/// The texts of a file in the commits that have changed it, the oldest first.
fn committed_texts(path: &Path, name: &str) -> io::Result<Vec<String>> {
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    let git = |arguments: &[&str], input: Stdio| {
        let mut git = Command::new("git");
        git.current_dir(directory.unwrap_or(Path::new(".")));
        git.args(arguments).stdin(input).output()
    };

    let count = format!("--max-count={COMMITS_READ}");
    let log = [
        "rev-list",
        &count,
        "--date-order",
        "--reverse",
        "HEAD",
        "--",
        name,
    ];
    let mut objects = tempfile::tempfile()?;
    for commit in git(&log, Stdio::null())?.stdout.lines() {
        writeln!(objects, "{}:./{name}", commit?)?;
    }
    objects.rewind()?;

    // Each object is its size on a line, and its bytes. A commit that deleted the file has no size.
    let printed = git(&["cat-file", "--batch=%(objectsize)"], objects.into())?.stdout;
    let mut rest = printed.as_slice();
    let mut texts = Vec::new();
    while let Some(line) = rest.by_ref().lines().next() {
        if let Ok(size) = line?.parse() {
            let mut bytes = Vec::new();
            rest.by_ref().take(size).read_to_end(&mut bytes)?;
            texts.extend(encoding::decode(bytes).ok());
        }
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_counts_as_seen_only_in_the_order_of_the_copy() {
        for (revisions, versions, expected) in [
            ("ab", "a", Some(1)),
            ("ab", "abc", Some(2)),
            ("ab", "aba", Some(2)),
            ("aba", "ab", Some(2)),
            ("aba", "abac", Some(3)),
            ("axb", "ab", Some(3)),
            ("ab", "x", None),
        ] {
            let letters: Vec<char> = versions.chars().collect();
            let found = last_in_order((1..).zip(revisions.chars()), &Vec::from_iter(&letters));
            assert_eq!(found, expected, "{revisions} and {versions}");
        }
    }
}
