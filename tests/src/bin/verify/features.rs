//! Checks the SDK without features, with each feature alone, and with all of them.

use callboard_tests::cargo::cargo;
use serde_json::Value;

use crate::step::{Outcome, all, output, run};

/// Leaves out the tests, because their dependencies would enable further features.
pub(crate) fn check() -> Outcome {
    let features = features()?;
    let sets = [String::new(), features.join(",")]
        .into_iter()
        .chain(features);
    all(sets.map(|set| {
        run(&mut cargo(&[
            "clippy",
            "--quiet",
            "--package",
            "callboard",
            "--features",
            &set,
            "--",
            "-D",
            "warnings",
        ]))
    }))
}

fn features() -> Result<Vec<String>, String> {
    let printed = output(&mut cargo(&["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_slice(&printed.stdout).map_err(|error| {
        format!(
            "cargo metadata: {error}\n{}",
            String::from_utf8_lossy(&printed.stderr)
        )
    })?;
    let sdk = metadata["packages"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|package| package["name"] == "callboard");
    let features = sdk
        .and_then(|sdk| sdk["features"].as_object())
        .ok_or("cargo metadata lacks the SDK")?;
    Ok(features.keys().cloned().collect())
}
