//! The steps of `cargo verify`, in order: quick ones first, long suites last.
//!
//! Each step runs a few commands. The tools and tests decide what is correct.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use callboard_tests::binaries::{BIN_DIR_VARIABLE, workspace};
use callboard_tests::cargo::{cargo, cargo_by};
use callboard_tests::node::AT_AGENT_VARIABLE;
use callboard_tests::{length, needs};

use crate::{install, semver};

/// The result of a step.
pub(crate) enum Outcome {
    /// The step passed.
    Passed,
    /// The step cannot run on this machine, with the reason.
    Skipped(String),
    /// The step failed, with the output of its command.
    Failed(String),
}

/// A step.
pub(crate) struct Step {
    /// The name on the command line.
    pub(crate) name: &'static str,
    /// What the step checks.
    pub(crate) about: &'static str,
    /// Runs the step.
    pub(crate) run: fn() -> Outcome,
    /// The step with which a run of all steps begins this one in the background. Its place in the list is where it is waited
    /// for.
    pub(crate) begins_with: Option<&'static str>,
}

impl Step {
    pub(crate) const fn new(name: &'static str, about: &'static str, run: fn() -> Outcome) -> Step {
        Step { name, about, run, begins_with: None }
    }

    const fn begins_with(self, step: &'static str) -> Step {
        Step { begins_with: Some(step), ..self }
    }
}

/// Returns all steps, in order.
pub(crate) fn all() -> Vec<Step> {
    vec![
        Step::new("fmt", "the sources are formatted", fmt),
        Step::new("clippy", "clippy reports no warning", clippy),
        Step::new("build", "all programs, tests, examples and benches compile", build),
        Step::new("tidy", "layers, import cycles and the form of source files", || suite("tidy")),
        Step::new("unit", "unit and integration tests of every package", unit),
        Step::new("doc-tests", "the examples in the documentation run", doc_tests),
        Step::new("facts", "documented facts about a single node", || suite("facts")),
        Step::new("install", "installs the programs and packages that the next suites use", install::everything)
            .begins_with("fmt"),
        Step::new("contract", "the SDK against the test server, a real node and a cluster", || suite("contract")),
        Step::new("package", "every package contains its sources, readme and licences", package),
        Step::new("quickstart", "the program of the crate page, in a new project with the packaged crates", || {
            suite("quickstart")
        }),
        Step::new("wire", "recorded HTTP exchanges and test vectors", || suite("wire")),
        Step::new("acl", "the rights of every endpoint", || suite("acl")),
        Step::new("cli", "the command line against real nodes", || suite("cli")),
        Step::new("e2e", "scenarios with real programs", || suite("e2e")),
        Step::new("console", "the web console in a browser", || suite("console")),
        Step::new("interop", "clients and tools of other projects", || suite("interop")),
        Step::new("at-agent", "clients at a client agent instead of a server", at_agent),
        Step::new("conformance", "the conformance pages cover every operation", || suite("conformance")),
        // Until here they run beside suites that mostly wait. Unit tests and the next steps measure times.
        Step::new("deny", "licences, sources and advisories of the dependencies", deny).begins_with("facts"),
        Step::new("features", "the SDK compiles with each of its features alone", features).begins_with("facts"),
        Step::new("semver", "programs written for the released interface still compile", semver::check)
            .begins_with("facts"),
        Step::new("sim", "simulated clients and servers, with printed seeds", || suite("sim")),
        Step::new("chaos", "faults in sequence under constant load", || suite("chaos")),
        Step::new("malformed", "a thousand malformed requests", || suite("malformed")),
        Step::new("durability", "kill -9 during writes, full disk, read-only folder", || suite("durability")),
        Step::new("linear", "linearizability of keys and locks, also during kills", || suite("linear")),
        Step::new("presence", "killed processes leave at once, living ones never", || suite("presence")),
        Step::new("fuzz-smoke", "each fuzz target for a few seconds", fuzz_smoke),
        Step::new("doc", "the documentation builds without warnings", doc),
    ]
}

/// The quick ones of the clients that do not expect their node to be alone in its cluster.
fn at_agent() -> Outcome {
    let mut command = cargo(&["test", "--quiet", "--workspace", "--test", "interop", "--"]);
    command.args(["go::the_go_client", "intro::", "javascript::the_watch", "tools::curl_uses_the_api"]);
    command.env(BIN_DIR_VARIABLE, bin_dir()).env(AT_AGENT_VARIABLE, "1");
    run(command)
}

fn fmt() -> Outcome {
    run(cargo(&["fmt", "--all", "--check"]))
}

fn clippy() -> Outcome {
    run(cargo(&["clippy", "--quiet", "--workspace", "--all-targets", "--", "-D", "warnings"]))
}

fn build() -> Outcome {
    run(cargo(&["build", "--quiet", "--workspace", "--all-targets"]))
}

/// Without the tests, because their dependencies would enable further features.
fn features() -> Outcome {
    let program = match install::cargo_hack() {
        Ok(program) => program,
        Err(problem) => return missing(problem),
    };
    let mut command = cargo_by(&program);
    command.args(["hack", "check", "--quiet", "--package", "callboard", "--each-feature"]);
    command.env("RUSTFLAGS", "-D warnings").env("CARGO_TARGET_DIR", workspace().join("target/features"));
    run(command)
}

/// Only assembles the packages: the suite `quickstart` compiles those of the SDK, and all steps compile their sources.
fn package() -> Outcome {
    run(cargo(&["package", "--quiet", "--workspace", "--no-verify", "--allow-dirty"]))
}

/// The suites of this package are steps of their own. Naming the other tests instead of excluding the package keeps the
/// features, and so the artifacts, of the build step. Benches are only built: a run here would measure a debug build.
fn unit() -> Outcome {
    let mut command = cargo(&["test", "--quiet", "--workspace", "--lib", "--bins"]);
    match integration_tests() {
        Ok(names) => command.args(names.iter().flat_map(|name| ["--test", name])),
        Err(problem) => return Outcome::Failed(problem),
    };
    run(command)
}

/// The names of the integration tests of all other packages.
fn integration_tests() -> Result<Vec<String>, String> {
    let output = cargo(&["metadata", "--no-deps", "--format-version", "1"]).output();
    let output = output.map_err(|error| format!("starting cargo failed: {error}"))?;
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)
        .map_err(|error| format!("cargo metadata: {error}\n{}", String::from_utf8_lossy(&output.stderr)))?;
    let rows = |value: &serde_json::Value| value.as_array().cloned().unwrap_or_default();
    let packages = rows(&metadata["packages"]).into_iter().filter(|package| package["name"] != env!("CARGO_PKG_NAME"));
    let targets = packages.flat_map(|package| rows(&package["targets"]));
    let tests = targets.filter(|target| rows(&target["kind"]).iter().any(|kind| kind == "test"));
    Ok(tests.filter_map(|target| target["name"].as_str().map(str::to_owned)).collect())
}

fn doc_tests() -> Outcome {
    run(cargo(&["test", "--quiet", "--workspace", "--doc"]))
}

fn doc() -> Outcome {
    let mut command = cargo(&["doc", "--quiet", "--workspace", "--no-deps"]);
    command.env("RUSTDOCFLAGS", "-D warnings");
    run(command)
}

/// Runs one suite of this package. `--workspace` keeps the features, and so the artifacts, of the build step.
fn suite(name: &str) -> Outcome {
    let mut command = cargo(&["test", "--quiet", "--workspace", "--test", name, "--", "--nocapture"]);
    command.env(BIN_DIR_VARIABLE, bin_dir());
    run(command)
}

/// The folder into which the build step writes the programs: that of this one.
fn bin_dir() -> PathBuf {
    let own = std::env::current_exe().expect("a process knows its program");
    own.parent().expect("a program is in a folder").to_path_buf()
}

/// Advisories are skipped when their database cannot be downloaded; everything else is required.
fn deny() -> Outcome {
    let program = match install::cargo_deny() {
        Ok(program) => program,
        Err(problem) => return missing(problem),
    };
    let check = |what: &[&str]| {
        let mut command = Command::new(&program);
        command.current_dir(workspace()).args(["--all-features", "check"]).args(what);
        run(command)
    };
    match check(&["licenses", "bans", "sources"]) {
        Outcome::Passed => {}
        other => return other,
    }
    match check(&["advisories"]) {
        Outcome::Failed(said) if said.contains("failed to fetch advisory database") => {
            Outcome::Skipped("licences, bans and sources passed; the advisory database cannot be downloaded".to_owned())
        }
        other => other,
    }
}

/// Builds the fuzz targets with the coverage counters of libFuzzer, which need stable flags only, and runs each for a
/// few seconds. `CALLBOARD_FUZZ=10m` runs each for ten minutes.
fn fuzz_smoke() -> Outcome {
    const FLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
        -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
        -Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=1 -Cdebug-assertions";
    let seconds = match length::from_env("CALLBOARD_FUZZ", Duration::from_secs(8)) {
        Ok(length) => length.as_secs(),
        Err(error) => return Outcome::Failed(error),
    };
    let folder = workspace().join("tests/fuzz");
    let target = workspace().join("target/fuzz");
    if !Command::new("c++").arg("--version").output().is_ok_and(|output| output.status.success()) {
        return missing("libFuzzer needs a C++ compiler, and `c++` does not run".to_owned());
    }
    let triple = "x86_64-unknown-linux-gnu";
    let triple = std::env::var("CARGO_BUILD_TARGET").unwrap_or_else(|_| host().unwrap_or_else(|| triple.to_owned()));
    // Optimizing the crates of the control node takes longer than a short run.
    let (profile, built) = if seconds < 60 { ("dev", "debug") } else { ("release", "release") };
    let mut command = cargo(&["build", "--quiet", "--profile", profile, "--target", &triple]);
    // With an explicit target, the flags do not apply to build scripts and procedural macros.
    command.current_dir(&folder).env("RUSTFLAGS", FLAGS).env("CARGO_TARGET_DIR", &target);
    if let Outcome::Failed(output) = run(command) {
        return Outcome::Failed(output);
    }
    let built = target.join(triple).join(built);
    let Ok(sources) = std::fs::read_dir(folder.join("fuzz_targets")) else {
        return Outcome::Failed("reading tests/fuzz/fuzz_targets failed".to_owned());
    };
    let names: Vec<OsString> =
        sources.flatten().filter_map(|source| source.path().file_stem().map(OsStr::to_owned)).collect();
    let fuzz = |name: &OsString| {
        let mut command = Command::new(built.join(name));
        command
            .current_dir(&target)
            .arg(format!("-max_total_time={seconds}"))
            .args(["-rss_limit_mb=1024", "-timeout=30"]);
        match run(command) {
            Outcome::Failed(output) => Some(format!("{}: {output}", name.display())),
            _ => None,
        }
    };
    // One target uses one core.
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    for group in names.chunks(cores) {
        let failures: Vec<String> = std::thread::scope(|scope| {
            let running: Vec<_> = group.iter().map(|name| scope.spawn(|| fuzz(name))).collect();
            running.into_iter().filter_map(|fuzzer| fuzzer.join().expect("a fuzzer's thread does not panic")).collect()
        });
        if !failures.is_empty() {
            return Outcome::Failed(failures.join("\n"));
        }
    }
    Outcome::Passed
}

/// The target triple of this machine.
fn host() -> Option<String> {
    let output = Command::new("rustc").arg("-vV").output().ok()?;
    let said = String::from_utf8(output.stdout).ok()?;
    said.lines().find_map(|line| line.strip_prefix("host: ")).map(str::to_owned)
}

/// The result of a step whose tool is missing: a failure in continuous integration.
pub(crate) fn missing(problem: String) -> Outcome {
    if needs::strict() { Outcome::Failed(problem) } else { Outcome::Skipped(problem) }
}

/// Runs a command and returns its output if it fails.
pub(crate) fn run(mut command: Command) -> Outcome {
    let output = match command.stdin(Stdio::null()).output() {
        Ok(output) => output,
        Err(error) => return Outcome::Failed(format!("starting {command:?} failed: {error}")),
    };
    if output.status.success() {
        // Skipped parts, seeds and figures are printed for a suite that passes, too.
        for line in
            String::from_utf8_lossy(&output.stderr).lines().chain(String::from_utf8_lossy(&output.stdout).lines())
        {
            // A quiet test run prints a dot for each test, without a line break.
            let line = line.trim_start_matches('.');
            if line.starts_with("skipped:") || line.starts_with("figure:") || line.starts_with("seed:") {
                println!("   {line}");
            }
        }
        return Outcome::Passed;
    }
    Outcome::Failed(format!(
        "{command:?} ended with {}\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    ))
}
