//! Builds the fuzz targets with the coverage counters of libFuzzer, which need stable flags only,
//! and runs them.

use std::ffi::{OsStr, OsString};
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::cargo;
use callboard_tests::{length, needs};

use crate::step::{Outcome, missing, output, run};

/// The variable with the time for each target.
pub(crate) const LENGTH_VARIABLE: &str = "CALLBOARD_FUZZ";

const FLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
                     -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
                     -Cllvm-args=-sanitizer-coverage-pc-table \
                     -Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=1 \
                     -Cdebug-assertions";

/// Checks that the targets compile. The target directory is that of the workspace, whose
/// dependencies clippy has checked.
pub(crate) fn check() -> Outcome {
    let mut command = cargo(&[
        "check",
        "--quiet",
        "--locked",
        "--no-default-features",
        "--manifest-path",
        "tests/fuzz/Cargo.toml",
    ]);
    Ok(run(command.args(["--target-dir", "target"]))?)
}

/// Builds the fuzz targets, and runs each with a random seed for ten minutes, or for the time in
/// [`LENGTH_VARIABLE`].
pub(crate) fn all() -> Outcome {
    let seconds = length::from_env(LENGTH_VARIABLE, Duration::from_secs(600))?.as_secs();
    needs::find("c++").ok_or_else(|| {
        missing("libFuzzer needs a C++ compiler, and `c++` is missing".to_owned())
    })?;

    let sources = workspace().join("tests/fuzz");
    let target = workspace().join("target/fuzz");
    let host = output(Command::new("rustc").args(["--print", "host-tuple"]))?.stdout;
    let host = String::from_utf8_lossy(host.trim_ascii());
    // Optimizing the crates of the control node takes longer than a short run.
    let (profile, built) = if seconds < 60 {
        ("dev", "debug")
    } else {
        ("release", "release")
    };
    // With an explicit target, the flags do not apply to build scripts and procedural macros.
    let mut build = cargo(&["build", "--quiet", "--profile", profile, "--target", &host]);
    run(build
        .current_dir(&sources)
        .env("RUSTFLAGS", FLAGS)
        .env("CARGO_TARGET_DIR", &target))?;
    let built = target.join(&*host).join(built);

    let files = std::fs::read_dir(sources.join("fuzz_targets"))
        .map_err(|error| format!("listing the fuzz targets: {error}"))?;
    let names: Vec<OsString> = files
        .flatten()
        .filter_map(|file| file.path().file_stem().map(OsStr::to_owned))
        .collect();
    let fuzz = |name: &OsString| {
        let limits = [
            &format!("-max_total_time={seconds}"),
            "-rss_limit_mb=1024",
            "-timeout=30",
        ];
        run(Command::new(built.join(name))
            .current_dir(&target)
            .args(limits))
    };

    // One target uses one core.
    for group in
        names.chunks(std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
    {
        std::thread::scope(|scope| {
            let running: Vec<_> = group
                .iter()
                .map(|name| scope.spawn(|| fuzz(name)))
                .collect();
            running
                .into_iter()
                .try_for_each(|fuzzer| fuzzer.join().expect("a fuzzer's thread does not panic"))
        })?;
    }
    Ok(())
}
