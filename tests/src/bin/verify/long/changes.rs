//! Asks git what has changed since a commit.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::record;
use crate::step::output;

/// The checkout whose steps run.
pub(super) struct Repository {
    root: PathBuf,
}

impl Repository {
    pub(super) fn at(root: &Path) -> Repository {
        Repository {
            root: root.to_owned(),
        }
    }

    /// Returns the present commit, if the files are exactly those of it. The record does not count,
    /// because a run changes it.
    pub(super) fn clean_commit(&self) -> Result<String, String> {
        let without_record = format!(":!{}", record::FILE);
        let changed = self.git(&["status", "--porcelain", "--", &without_record])?;
        if !changed.is_empty() {
            return Err("the checkout has uncommitted changes".to_owned());
        }
        self.git(&["rev-parse", "--short=12", "HEAD"])
    }

    /// Counts the commits after one. `None` if git does not know it, as in a shallow clone or in a
    /// clone of a history that was rewritten.
    pub(super) fn commits_since(&self, commit: &str) -> Option<u32> {
        let count = self.git(&["rev-list", "--count", &format!("{commit}..HEAD"), "--"]);
        count.ok()?.parse().ok()
    }

    /// Returns the commit at which the present branch has left the history of another.
    pub(super) fn fork_point(&self, other: &str) -> Result<String, String> {
        self.git(&["merge-base", "--end-of-options", other, "HEAD"])
    }

    /// Whether a file that matches one of the pathspecs differs from a commit. Uncommitted changes
    /// and new files count too.
    pub(super) fn has_changed(&self, commit: &str, pathspecs: &[&str]) -> Result<bool, String> {
        let changed = self.git(&[&["diff", "--name-only", commit, "--"], pathspecs].concat())?;
        let untracked = ["ls-files", "--others", "--exclude-standard", "--"];
        let added = self.git(&[&untracked, pathspecs].concat())?;
        Ok(!changed.is_empty() || !added.is_empty())
    }

    /// Runs git, and returns what it prints.
    pub(super) fn git(&self, arguments: &[&str]) -> Result<String, String> {
        let ended = output(Command::new("git").current_dir(&self.root).args(arguments))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes.trim_ascii()).into_owned();
        if ended.status.success() {
            Ok(text(&ended.stdout))
        } else {
            let command = arguments.join(" ");
            Err(format!("git {command} failed: {}", text(&ended.stderr)))
        }
    }
}
