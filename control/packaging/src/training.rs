//! Records which code of the sidecar runs most, for profile-guided optimization.
//!
//! The traffic is that of the benchmark. Most of its tables stay out of the training, so that they
//! can show the gain on other traffic.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::system::{empty, output};

const BENCHMARK: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../sidecar/benches/proxy.py"
);
const TRAFFIC: &str = "--tables http1,chunked,http2 --rounds 1 --seconds 2 --idle 0";

/// The programs that the benchmark runs, with their Debian packages.
const PROGRAMS: [(&str, &str); 4] = [
    ("python3", "python3"),
    ("nginx", "nginx-light"),
    ("wrk", "wrk"),
    ("h2load", "nghttp2-client"),
];

/// The tools for a training.
pub(crate) struct Training {
    llvm_profdata: PathBuf,
}

impl Training {
    /// Finds the tools, or says what to install.
    pub(crate) fn find() -> Result<Training> {
        for (program, package) in PROGRAMS {
            in_path(program).with_context(|| {
                format!("--guided needs {program} in PATH; install the package {package}")
            })?;
        }

        let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
        let of_rustup = Path::new(libraries.trim()).with_file_name("bin/llvm-profdata");
        let wanted = llvm_major(Command::new("rustc").arg("-vV"))
            .context("rustc names no version of LLVM")?;

        // One of another LLVM, as distributions have it, cannot read the counts.
        let llvm_profdata = [of_rustup, "llvm-profdata".into()]
            .into_iter()
            .find(|path| llvm_major(Command::new(path).arg("--version")) == Some(wanted))
            .with_context(|| {
                format!(
                    "--guided needs llvm-profdata {wanted}; run `rustup component add llvm-tools`"
                )
            })?;
        Ok(Training { llvm_profdata })
    }

    /// Sends traffic through the instrumented sidecar in `binaries`, and returns the profile.
    pub(crate) fn run(&self, binaries: &Path) -> Result<PathBuf> {
        let counts = binaries.join("training");
        empty(&counts)?;
        output(
            Command::new("python3")
                .arg(BENCHMARK)
                .args(["./callboard-sidecar", "--control", "./callboard"])
                .args(TRAFFIC.split(' '))
                .current_dir(binaries)
                .env("LLVM_PROFILE_FILE", counts.join("%m.profraw")),
        )
        .context("training the sidecar")?;

        let profile = binaries.join("sidecar.profdata");
        let mut merge = Command::new(&self.llvm_profdata);
        output(merge.arg("merge").arg(counts).arg("-o").arg(&profile))?;
        Ok(profile)
    }
}

fn in_path(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// The major version of LLVM that a command prints; `None` also if it cannot run.
fn llvm_major(command: &mut Command) -> Option<u32> {
    let text = output(command).ok()?;
    let (_, version) = text.split_once("LLVM version")?;
    let (major, _) = version.trim_start_matches([':', ' ']).split_once('.')?;
    major.parse().ok()
}
