//! The releases, and what their programs have stored.
//!
//! A *fixture* is an archive in `tests/fixtures/COMMIT` with the files that a release left in one
//! case. Its test has a function that plays the case with the released programs. That runs only
//! once, when [`RECORD_VARIABLE`] is set and the archive is missing.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::cargo::workspace;
use crate::process::succeed;
use crate::tools::{Source, Tool, wrong_clock};

/// With this environment variable, missing fixtures are recorded.
pub const RECORD_VARIABLE: &str = "CALLBOARD_RECORD";

/// The flag with which a node keeps the old versions in a fixture, however old that is.
pub const KEEP_HISTORY: &str = r#"-hcl=history { max_age = "876000h" }"#;

/// A published commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    /// The commit.
    pub commit: &'static str,
    /// The version that its programs print.
    pub version: &'static str,
}

/// All releases, oldest first.
pub const RELEASES: [Release; 8] = [
    Release::new("6f27ba6", "0.3.0"),
    Release::new("5d1e73a", "0.3.0"),
    Release::new("ed799add", "0.3.1"),
    Release::new("a75944dd", "0.6.0"),
    Release::new("1ffcaaff", "0.6.0"),
    Release::new("87f10091", "0.7.0"),
    Release::new("88843068", "0.8.0"),
    Release::new("bb75ac1a", "0.9.0"),
];
/// The newest of them, from which a rolling upgrade works.
pub const LAST: Release = RELEASES[RELEASES.len() - 1];

impl Release {
    const fn new(commit: &'static str, version: &'static str) -> Release {
        Release { commit, version }
    }

    /// Its programs, which `cargo verify long upgrade` builds for [`LAST`].
    #[must_use]
    pub const fn tool(self) -> Tool {
        Tool::new("callboard", Source::Commit(self.commit))
    }

    /// Requires its control node.
    #[must_use]
    pub fn control(self) -> PathBuf {
        self.tool().program()
    }

    /// Requires its sidecar.
    #[must_use]
    pub fn sidecar(self) -> PathBuf {
        self.tool().file("bin/callboard-sidecar")
    }

    /// Whether this is the release of that commit, or a later one.
    #[must_use]
    pub fn is_since(self, commit: &str) -> bool {
        since(commit).contains(&self)
    }
}

/// The release of a commit, and all later ones.
///
/// # Panics
/// When the commit is not released.
#[must_use]
pub fn since(commit: &str) -> &'static [Release] {
    let place = RELEASES.iter().position(|it| it.commit == commit);
    &RELEASES[place.expect("the commit is released")..]
}

/// A copy of what a release has stored. It is deleted when the value is dropped.
#[derive(Debug)]
pub struct Fixture {
    /// The release that has written it.
    pub release: Release,
    directory: TempDir,
    /// The time since it was recorded.
    age: Duration,
}

impl Fixture {
    /// Unpacks the fixture of a case. `record` fills an empty one with the release's programs.
    ///
    /// # Panics
    /// When it is missing, and is not to be recorded.
    pub fn open(release: Release, case: &str, record: impl FnOnce(&Fixture)) -> Fixture {
        let directory = workspace().join("tests/fixtures").join(release.commit);
        let archive = directory.join(format!("{case}.tar.gz"));
        if !archive.exists() {
            assert!(
                std::env::var_os(RECORD_VARIABLE).is_some(),
                "{} is missing; {RECORD_VARIABLE}=1 records it",
                archive.display()
            );
            let recorded = Fixture::empty(release);
            record(&recorded);
            std::fs::create_dir_all(directory).expect("creating the directory succeeds");
            recorded.tar("-czf", &archive);
        }

        // A test opens several, and its failure does not tell which.
        #[allow(clippy::print_stderr, reason = "shown only if the test fails")]
        {
            eprintln!("opening {case} of {}", release.commit);
        }
        let mut fixture = Fixture::empty(release);
        fixture.tar("-xzf", &archive);

        // The archive restores the time of the directory, which is from the first minute of its
        // recording.
        let begun = fixture.path().metadata().and_then(|it| it.modified());
        let recorded = begun.expect("the directory has a time") + Duration::from_secs(60);
        fixture.age = recorded.elapsed().unwrap_or_default();
        fixture
    }

    /// The directory with its files.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The variables with which a program runs at the time of the recording, for data that expires.
    #[must_use]
    pub fn clock(&self) -> [(&'static str, OsString); 3] {
        wrong_clock(&format!("-{}", self.age.as_secs()))
    }

    /// Adds a file, such as a snapshot.
    ///
    /// # Panics
    /// When writing fails.
    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path().join(name), bytes).expect("writing the file succeeds");
    }

    /// Reads a file.
    ///
    /// # Panics
    /// When it is missing.
    #[must_use]
    pub fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.path().join(name)).expect("the fixture has the file")
    }

    /// Stores what the release has responded, for the test to compare.
    pub fn set_expected(&self, expected: &Value) {
        self.write("expected.json", format!("{expected:#}\n"));
    }

    /// What was given to [`Self::set_expected`].
    ///
    /// # Panics
    /// When the fixture has no such file.
    #[must_use]
    pub fn expected(&self) -> Value {
        serde_json::from_slice(&self.read("expected.json")).expect("the file has JSON")
    }

    fn empty(release: Release) -> Fixture {
        let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
        Fixture {
            release,
            directory,
            age: Duration::ZERO,
        }
    }

    fn tar(&self, mode: &str, archive: &Path) {
        let mut tar = Command::new("tar");
        tar.args(["--numeric-owner", "--no-same-owner", mode]);
        succeed(tar.arg(archive).arg(".").current_dir(self.path()));
    }
}
