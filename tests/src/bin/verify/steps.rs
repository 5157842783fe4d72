//! The steps of `cargo verify`. All that compile come first, so that no build runs beside a test that depends on time.

use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::{cargo, cargo_by};
use callboard_tests::node::AT_AGENT_VARIABLE;

use crate::nextest::{self, Build, LONG};
use crate::step::{Outcome, Step, Stop, missing, run};
use crate::{fuzz, install, semver};

/// All steps, in order.
pub(crate) const STEPS: &[Step] = &[
    Step::new("fmt", "the sources are formatted", fmt),
    Step::new("clippy", "clippy reports no warning", clippy),
    Step::new("doc", "the documentation builds without warnings", doc),
    Step::new("features", "the SDK compiles with each of its features alone", features),
    Step::new("fuzz-targets", "the fuzz targets compile", fuzz::check),
    Step::new("package", "every package contains its sources, readme and licences", package),
    Step::new("deny", "licences, sources and advisories of the dependencies", deny),
    Step::new("semver", "programs written for the released interfaces still compile", semver::check),
    install::STEP,
    Step::new("suites", "the tests that need other software, root or more time", suites),
    Step::new("at-agent", "clients at a client agent instead of a server", at_agent),
];

/// Runs all tests of a test binary or of one of its top modules, apart from the long ones.
pub(crate) fn suite(name: &str) -> Outcome {
    // Nextest refuses a `binary` expression that matches no binary.
    let is_binary = workspace().join("tests").join(name).join("main.rs").is_file();
    let named = if is_binary { format!("binary(={name})") } else { format!("kind(test) and test(/^{name}::/)") };
    nextest::run(nextest::command(Build::Debug, &format!("{named} and not {LONG}"))?.arg("--run-ignored=all"))
}

fn suites() -> Outcome {
    nextest::run(nextest::command(Build::Debug, &format!("not {LONG}"))?.arg("--run-ignored=only"))
}

/// Runs the quick clients that do not expect their node to be alone in its cluster.
fn at_agent() -> Outcome {
    let filter =
        "binary(=interop) and test(/^(go::the_go_client|intro::|javascript::the_watch|tools::curl_uses_the_api)/)";
    nextest::run(nextest::command(Build::Debug, filter)?.arg("--run-ignored=all").env(AT_AGENT_VARIABLE, "1"))
}

fn fmt() -> Outcome {
    Ok(run(&mut cargo(&["fmt", "--all", "--check"]))?)
}

fn clippy() -> Outcome {
    Ok(run(&mut cargo(&["clippy", "--quiet", "--workspace", "--all-targets", "--", "-D", "warnings"]))?)
}

fn doc() -> Outcome {
    Ok(run(cargo(&["doc", "--quiet", "--workspace", "--no-deps", "--lib"]).env("RUSTDOCFLAGS", "-D warnings"))?)
}

/// Leaves out the tests, because their dependencies would enable further features.
fn features() -> Outcome {
    let mut command = cargo_by(&install::cargo_hack().map_err(missing)?);
    command.args(["hack", "clippy", "--quiet", "--package", "callboard", "--each-feature", "--", "-D", "warnings"]);
    Ok(run(&mut command)?)
}

/// Only assembles the packages. The test `quickstart` compiles those of the SDK.
fn package() -> Outcome {
    Ok(run(&mut cargo(&["package", "--quiet", "--workspace", "--no-verify", "--allow-dirty"]))?)
}

/// Advisories are skipped when their database cannot be downloaded; everything else is required.
fn deny() -> Outcome {
    let binary = install::cargo_deny().map_err(missing)?;
    let check = |what: &[&str]| {
        run(Command::new(&binary).current_dir(workspace()).args(["--all-features", "check"]).args(what))
    };
    check(&["licenses", "bans", "sources"])?;
    match check(&["advisories"]) {
        Err(output) if output.contains("failed to fetch advisory database") => Err(Stop::Skipped(
            "licences, bans and sources passed; the advisory database cannot be downloaded".to_owned(),
        )),
        result => Ok(result?),
    }
}
