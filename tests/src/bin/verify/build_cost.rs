//! Measures what the README's commands cost in a fresh clone of a commit.
//!
//! CPU time differs threefold between machines. The bytes that the compiler writes do not, and they
//! follow its work. So the time is printed, and the bytes are checked.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::cargo;
use callboard_tests::{tools, usage};

use crate::step::{Outcome, Stop, all, run};

/// The variable that names a commit to measure in place of `HEAD`. Its counts are not checked.
pub(crate) const COMMIT_VARIABLE: &str = "CALLBOARD_MEASURE";

/// A command may write this many times its recorded megabytes.
const MOST_GROWTH: f64 = 1.1;

/// The arguments of a cargo command, and the megabytes that it adds to `target` on x86-64. Cargo's
/// own notes take less than one.
type Row = (&'static str, f64);

const INSTALL: &[Row] = &[
    ("install --locked --path control --root .", 1293.0),
    ("install --locked --path sidecar --root .", 166.0),
];

const TEST: &[Row] = &[
    ("demo --for 1s", 2434.0),
    ("test --no-run", 1619.0),
    ("test", 1.0),
];

/// Installs both programs. They stay in the cache, for benchmarks.
pub(crate) fn install() -> Outcome {
    let clone = fresh_clone("install")?;
    let outcome = measure(&clone, INSTALL);

    for name in ["callboard", "callboard-sidecar"] {
        let program = clone.join("bin").join(name);
        if let Ok(file) = program.metadata() {
            println!(
                "   {:>8.1} MB  {}",
                megabytes(file.len()),
                program.display()
            );
        }
    }
    outcome
}

/// Runs the demo, and then the tests.
pub(crate) fn test() -> Outcome {
    measure(&fresh_clone("test")?, TEST)
}

fn fresh_clone(purpose: &str) -> Result<PathBuf, Stop> {
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        let reason = "the recorded counts are those of Linux on x86-64";
        return Err(Stop::Skipped(reason.to_owned()));
    }

    let commit = std::env::var(COMMIT_VARIABLE).unwrap_or_else(|_| "HEAD".to_owned());
    let clone = tools::cache().join(format!("{purpose}-cost-{commit}"));
    if clone.exists() {
        fs::remove_dir_all(&clone).map_err(|error| format!("{}: {error}", clone.display()))?;
    }

    run(Command::new("git")
        .arg("clone")
        .arg(workspace())
        .arg(&clone))?;
    run(Command::new("git")
        .current_dir(&clone)
        .args(["checkout", "--detach", &commit]))?;
    run(cargo(&["fetch", "--locked"]).current_dir(&clone))?;
    Ok(clone)
}

fn measure(clone: &Path, rows: &[Row]) -> Outcome {
    let is_checked = std::env::var_os(COMMIT_VARIABLE).is_none();
    let written = || compiled_bytes(&clone.join("target")).map_err(|error| error.to_string());

    println!("   CPU minutes  MB written");
    all(rows.iter().map(|(arguments, recorded)| {
        let bytes_before = written()?;
        let minutes_before = cpu_minutes_of_children()?;
        run(cargo(&[])
            .args(arguments.split(' '))
            .current_dir(clone)
            .env_remove("CI")
            .env_remove("CARGO_INCREMENTAL")
            .env_remove("CARGO_TARGET_DIR"))?;
        let minutes = cpu_minutes_of_children()? - minutes_before;
        let added = megabytes(written()?.saturating_sub(bytes_before));
        println!("   {minutes:>11.1}  {added:>10.0}  cargo {arguments}");

        if is_checked && added > recorded * MOST_GROWTH {
            return Err(format!(
                "`cargo {arguments}` wrote {added:.0} MB, and {recorded} are recorded in {}",
                file!()
            ));
        }
        Ok(())
    }))
}

/// The size of the files below a directory, without the caches of incremental compilation.
fn compiled_bytes(directory: &Path) -> io::Result<u64> {
    if !directory.exists() || directory.ends_with("incremental") {
        return Ok(0);
    }

    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        bytes += if entry.file_type()?.is_dir() {
            compiled_bytes(&entry.path())?
        } else {
            entry.metadata()?.len()
        };
    }
    Ok(bytes)
}

fn cpu_minutes_of_children() -> Result<f64, String> {
    let time = usage::cpu_of_children().map_err(|error| error.to_string())?;
    Ok(time.as_secs_f64() / 60.0)
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
