//! Installs Debian packages on the machine, and [tools](callboard_tests::tools) in the user's cache
//! directory.
//!
//! A failed installation is an error in continuous integration; elsewhere, the tests that need it
//! are reported as ignored.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::cargo;
use callboard_tests::needs;
use callboard_tests::tools::{self, Source, Tool};

use crate::step::{Outcome, missing, run};

/// The target directory of the tools that Cargo builds.
const TARGET: &str = "target/tools";

/// A program or the absolute path of a file, and the Debian package that contains it.
pub(crate) type Package = (&'static str, &'static str);

/// Installs what is missing of these. Tools whose toolchain the machine lacks are left out.
pub(crate) fn all(packages: &[Package], tools: &[Tool]) -> Outcome {
    // The tools may need programs of the Debian packages.
    let first = debian(packages);
    let tools = tools
        .iter()
        .filter(|tool| tool.toolchain().is_none_or(in_path));
    let problems: Vec<String> = std::iter::once(first)
        .chain(tools.map(tool))
        .filter_map(Result::err)
        .collect();
    if problems.is_empty() {
        Ok(())
    } else {
        Err(missing(problems.join("\n")))
    }
}

/// Returns the path of a tool's program: the user's own, or that of the first source from which
/// it can be installed.
pub(crate) fn cargo_tool(name: &'static str, sources: &[Source]) -> Result<PathBuf, String> {
    let tools = || sources.iter().map(|source| Tool::new(name, *source));
    if let Some(program) =
        needs::find(name).or_else(|| Some(tools().find(Tool::is_installed)?.program()))
    {
        return Ok(program);
    }
    let installed = tools().find(|wanted| {
        tool(wanted)
            .inspect_err(|problem| println!("   {problem}"))
            .is_ok()
    });
    installed
        .map(|tool| tool.program())
        .ok_or_else(|| format!("{name} could not be installed"))
}

/// Installs a tool unless it is installed.
pub(crate) fn tool(tool: &Tool) -> Result<(), String> {
    let directory = tool.directory();
    let failed = |error| format!("installing into {}: {error}", directory.display());
    fs::create_dir_all(tools::cache()).map_err(failed)?;
    // Another checkout may be installing it.
    let lock = File::create(tools::cache().join(format!("{}.lock", tool.name))).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if tool.is_installed() {
        return Ok(());
    }
    println!("   installing {}", directory.display());
    if directory.exists() {
        fs::remove_dir_all(&directory).map_err(failed)?;
    }
    fs::create_dir(&directory).map_err(failed)?;
    install(tool, &directory)?;
    fs::write(tool.completion_mark(), "").map_err(failed)
}

/// Installs a tool into an empty directory, with the package manager of its source.
fn install(tool: &Tool, directory: &Path) -> Result<(), String> {
    let go = |project: &str, packages: &str| {
        let mut go = Command::new("go");
        go.current_dir(workspace().join(project))
            .env("GOBIN", directory.join("bin"));
        run(go.args(["install", packages]))
    };
    let maven = |project: &str, goal: &str, output: &str| {
        let output = format!("-D{output}={}", directory.display());
        run(Command::new("mvn")
            .current_dir(workspace().join(project))
            .args(["-q", "-B", goal, &output]))
    };

    match tool.source {
        Source::Conda(version) => {
            run(conda_create(directory).arg(format!("{}={version}", tool.name)))
        }
        Source::CondaWithoutDependencies(packages) => {
            run(conda_create(directory).arg("--no-deps").args(packages))
        }
        Source::Crate(version) => {
            run(cargo_install(directory).args(["--version", version, tool.name]))
        }
        Source::Python(packages) => {
            // Patroni runs as another user, which may have no access to a Python in a home
            // directory.
            let system = "/usr/bin/python3";
            let python = if tool.name == tools::PATRONI.name && Path::new(system).is_file() {
                system
            } else {
                "python3"
            };
            run(Command::new(python).args(["-m", "venv"]).arg(directory))?;
            run(Command::new(directory.join("bin/pip"))
                .args(["install", "--quiet"])
                .args(packages))
        }
        Source::Npm(packages) => run(Command::new("npm")
            .args(["install", "--silent", "--no-audit", "--no-fund", "--prefix"])
            .arg(directory)
            .args(packages)),
        Source::GoModule(path, version) => go(".", &format!("{path}@{version}")),
        Source::GoProject(project) => go(project, "./..."),
        Source::MavenProject(project) => maven(project, "package", "output"),
        Source::MavenLibraries(project) => {
            maven(project, "dependency:copy-dependencies", "outputDirectory")
        }
        Source::CargoProject(project) => run(cargo_install(directory).args(["--path", project])),
        Source::Commit(commit) => release(commit, directory),
    }
}

fn conda_create(directory: &Path) -> Command {
    let mut command = Command::new("micromamba");
    command
        .args(["create", "--quiet", "--yes"])
        .args(["--override-channels", "--channel", "conda-forge"])
        .arg("--prefix")
        .arg(directory);
    command
}

/// Compiling these programs takes far longer than running them, so they are not optimized, whatever
/// their own profiles say.
fn unoptimized(subcommand: &str) -> Command {
    let mut command = cargo(&[
        subcommand,
        "--quiet",
        "--locked",
        "--profile",
        "dev",
        "--target-dir",
        TARGET,
    ]);
    command.args(["--config", "profile.dev.package.'*'.opt-level=0"]);
    command
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env("CARGO_INCREMENTAL", "0");
    command
}

fn cargo_install(directory: &Path) -> Command {
    let mut command = unoptimized("install");
    command.arg("--root").arg(directory);
    command
}

/// Builds the control node and the sidecar of a commit of this repository, and copies them to `bin`
/// in `directory`. One build makes both, so that they share their libraries.
fn release(commit: &str, directory: &Path) -> Result<(), String> {
    let sources =
        tempfile::tempdir().map_err(|error| format!("creating a temporary directory: {error}"))?;
    let archive = sources.path().join("sources.tar");
    run(Command::new("git")
        .current_dir(workspace())
        .args(["archive", commit, "--output"])
        .arg(&archive))?;
    // Each release is built in the same target directory. `-m` gives the files the current time, so that
    // cargo sees them as changed.
    run(Command::new("tar")
        .current_dir(&sources)
        .arg("-xmf")
        .arg(&archive))?;

    let packages = [
        "--package",
        "callboard-control",
        "--package",
        "callboard-sidecar",
        "--package",
        "callboard-examples",
    ];
    // The example stands for an application, which writes other cache files than the sidecar.
    let programs = ["callboard", "callboard-sidecar", "live_settings"];
    run(unoptimized("build")
        .args(packages)
        .args(programs.iter().flat_map(|program| ["--bin", program]))
        .arg("--manifest-path")
        .arg(sources.path().join("Cargo.toml")))?;

    let built = workspace().join(TARGET).join("debug");
    let installed = directory.join("bin");
    let copy = |program| fs::copy(built.join(program), installed.join(program)).map(drop);
    fs::create_dir(&installed)
        .and_then(|()| programs.into_iter().try_for_each(copy))
        .map_err(|error| format!("copying the programs of {commit}: {error}"))
}

/// Installs the Debian package of each program that is missing.
fn debian(programs: &[Package]) -> Result<(), String> {
    let missing: Vec<&str> = programs
        .iter()
        .filter(|(program, _)| !in_path(program))
        .map(|(_, package)| *package)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    if !needs::is_root() || !in_path("apt-get") {
        return Err(format!(
            "missing Debian packages, which only root can install: {}",
            missing.join(" ")
        ));
    }
    // Packages may enable system services; the suites start their own Redis, Prometheus and
    // VictoriaMetrics on loopback.
    run(Command::new("apt-get").args(["update", "-q"]))?;
    let mut install = Command::new("apt-get");
    install
        .env("DEBIAN_FRONTEND", "noninteractive")
        .args(["install", "-q", "-y", "--no-install-recommends"])
        .args(missing);
    run(&mut install)
}

fn in_path(program: &str) -> bool {
    needs::find(program).is_some()
}
