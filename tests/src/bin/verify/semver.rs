//! Compares the public interface of the libraries with each release: programs written for a release
//! must still compile.

use callboard_tests::binaries::{RELEASES, workspace};
use callboard_tests::cargo::cargo_by;
use callboard_tests::tools::Source;

use crate::install;
use crate::step::{Outcome, all, missing, run};

/// Reported changes that break no program, each as the start of its line and the reason. Only for
/// items that were moved or hidden from the documentation.
const HARMLESS: [(&str, &str); 2] = [
    (
        "type Follower is no longer ",
        "hidden items have no auto traits in the output of rustdoc; the type still has them",
    ),
    (
        "enum callboard::route::Algorithm, previously",
        "the tool follows no re-export into `proto`; `former_names.rs` uses the enum by this path",
    ),
];

/// The first release with which the sidecar's crate is compared. Up to it, its structs have gained
/// fields.
const FIRST_WITH_SIDECAR: &str = "87f10091";

/// Runs cargo-semver-checks for the libraries that applications use.
pub(crate) fn check() -> Outcome {
    let binary =
        install::cargo_tool("cargo-semver-checks", &[Source::Crate("0.51.0")]).map_err(missing)?;
    all(RELEASES.map(|commit| {
        let mut command = cargo_by(&binary);
        command.args([
            "semver-checks",
            "--package",
            "callboard",
            "--package",
            "callboard-proto",
        ]);
        if promises_the_sidecar(commit) {
            command.args(["--package", "callboard-sidecar"]);
        }
        command.args(["--baseline-rev", commit, "--release-type", "minor"]);
        command.env("CARGO_TARGET_DIR", workspace().join("target/semver"));
        // Otherwise changes behind the hidden paths of the SDK's modules would not be reported.
        command.env("RUSTDOCFLAGS", "--cfg show_former_paths");
        run(&mut command).or_else(|output| {
            if is_harmless(&output) {
                Ok(())
            } else {
                Err(output)
            }
        })
    }))
}

fn promises_the_sidecar(commit: &str) -> bool {
    let mut releases = RELEASES.iter().skip_while(|it| **it != FIRST_WITH_SIDECAR);
    releases.any(|release| *release == commit)
}

/// Whether the output of a failed run reports changes, and only those in [`HARMLESS`]. They are
/// listed after `Failed in:`, indented by two spaces.
fn is_harmless(output: &str) -> bool {
    let mut changes = output
        .split("\nFailed in:\n")
        .skip(1)
        .flat_map(|list| {
            list.lines()
                .take_while(|line| line.starts_with("  ") && !line.starts_with("   "))
        })
        .peekable();
    changes.peek().is_some()
        && changes.all(|line| {
            HARMLESS
                .iter()
                .any(|(change, _)| line.trim().starts_with(change))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sidecar_is_compared_with_the_last_release_but_not_with_the_first() {
        assert!(promises_the_sidecar(RELEASES[RELEASES.len() - 1]));
        assert!(!promises_the_sidecar(RELEASES[0]));
    }

    #[test]
    fn only_listed_changes_are_harmless() {
        let output = |lines: &str| {
            format!("--- failure x ---\n\nFailed in:\n{lines}     Summary 1 check failed")
        };
        let listed = "  type Follower is no longer Send, in /sdk/src/balance/picker.rs:51\n";
        assert!(is_harmless(&output(listed)));
        assert!(!is_harmless(&output(&format!(
            "{listed}  struct callboard::Client, previously in client.rs:1\n"
        ))));
        assert!(!is_harmless(&format!(
            "{}{}",
            output(listed),
            output("  struct callboard::Client\n")
        )));
        assert!(
            !is_harmless("error: failed to build rustdoc"),
            "a run without a result"
        );
    }
}
