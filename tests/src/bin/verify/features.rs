//! Checks the SDK without features, with each feature alone, and with all of them.

use callboard_tests::cargo::cargo;

use crate::step::{Outcome, all, metadata, run};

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
    let metadata = metadata(&["--no-deps"])?;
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
