//! Builds the static binaries for a target, after a quick trial of the tools for it.

use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::package::{PACKAGES, Package};
use crate::system::{cargo, output, write};
use crate::target::{architecture_of, host};
use crate::training::Training;

/// The manifest of the empty program with which the linker is tried.
const TRIAL_MANIFEST: &str = "[package]\nname = 'trial'\nedition = '2024'\n[workspace]\n";

/// Tools that have linked a static binary for a target.
pub(crate) struct Compiler<'a> {
    target: &'a str,
    /// The C compiler that links, where Cargo's own settings name none that works.
    cross_gcc: Option<String>,
}

impl<'a> Compiler<'a> {
    /// Finds the tools for `target`, or says what to install. Cargo alone would notice a missing
    /// linker only at the end of the build.
    pub(crate) fn find(target: &'a str) -> Result<Compiler<'a>> {
        let libraries =
            output(Command::new("rustc").args(["--print", "target-libdir", "--target", target]))?;
        ensure!(
            Path::new(libraries.trim()).is_dir(),
            "Rust's standard library for {target} is missing; run `rustup target add {target}`"
        );

        // A linker in the user's settings takes precedence.
        let mut compiler = Compiler {
            target,
            cross_gcc: None,
        };
        let Err(error) = compiler.try_linking() else {
            return Ok(compiler);
        };

        let problem = format!("no static binary can be linked for {target}");
        let variable = linker_variable(target);
        let may_choose = target != host()? && std::env::var_os(&variable).is_none();
        let Some(prefix) = gcc_prefix(target).filter(|_| may_choose) else {
            return Err(error.context(format!(
                "{problem}; install a C compiler and a static C library for it, and name the \
                 compiler in {variable}"
            )));
        };

        compiler.cross_gcc = Some(format!("{prefix}-gcc"));
        let gcc = format!("gcc-{}", prefix.replace('_', "-"));
        let libc = format!("libc6-dev-{}-cross", architecture_of(target)?);
        compiler.try_linking().with_context(|| {
            format!("{problem}; run `apt install {gcc} {libc}`, or name a linker in {variable}")
        })?;
        Ok(compiler)
    }

    /// Builds both binaries and returns their directory. With a `training`, which must be able to
    /// run them, the sidecar is optimized for the code that it runs most.
    pub(crate) fn build(&self, training: Option<&Training>) -> Result<PathBuf> {
        let directory = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
        let directory = path::absolute(directory)
            .context("finding the directory of the build")?
            .join(self.target)
            .join("release");

        // One after the other, so that the sidecar does not get the features of the control node.
        let [control, sidecar] = &PACKAGES;
        self.build_package(control, &[])?;
        if let Some(training) = training {
            self.build_package(sidecar, &["-C", "profile-generate"])?;
            let profile = format!("profile-use={}", training.run(&directory)?.display());
            self.build_package(sidecar, &["-C", &profile])?;
        } else {
            self.build_package(sidecar, &[])?;
        }
        Ok(directory)
    }

    fn build_package(&self, package: &Package, more_flags: &[&str]) -> Result<()> {
        let status = self
            .cargo_build(more_flags)
            .args(["--release", "--bins", "--package", package.source])
            .status()
            .context("starting cargo")?;
        ensure!(status.success(), "cargo build ended with {status}");
        Ok(())
    }

    /// Builds an empty program with the settings of the real build.
    fn try_linking(&self) -> Result<()> {
        let directory = tempfile::tempdir().context("creating a temporary directory")?;
        let project = directory.path();
        write(project, "Cargo.toml", TRIAL_MANIFEST.as_bytes(), 0o644)?;
        write(project, "src/main.rs", b"fn main() {}", 0o644)?;

        let built = self
            .cargo_build(&[])
            .args(["--quiet", "--manifest-path"])
            .arg(project.join("Cargo.toml"))
            .arg("--target-dir")
            .arg(project.join("target"))
            .output()
            .context("starting cargo")?;
        ensure!(
            built.status.success(),
            "{}",
            String::from_utf8_lossy(&built.stderr).trim()
        );
        Ok(())
    }

    fn cargo_build(&self, more_flags: &[&str]) -> Command {
        let flags = [&flags(self.target), more_flags].concat();

        // With an explicit target, the flags do not apply to build scripts and procedural macros,
        // which must be dynamic.
        let mut command = cargo();
        command
            .args(["build", "--target", self.target])
            .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
        if let Some(gcc) = &self.cross_gcc {
            command.env(linker_variable(self.target), gcc);
        }

        // Cargo has set these for this program. Build scripts read them, so they would make other
        // builds compile everything again.
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(|name| {
                name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
            }) {
                command.env_remove(name);
            }
        }
        command
    }
}

/// The environment variable from which Cargo takes the linker for a target.
fn linker_variable(target: &str) -> String {
    format!(
        "CARGO_TARGET_{}_LINKER",
        target.to_uppercase().replace('-', "_")
    )
}

/// How the name of Debian's cross compiler for a target begins. The build scripts that compile C
/// find it under the same name.
fn gcc_prefix(target: &str) -> Option<&'static str> {
    match target {
        "aarch64-unknown-linux-gnu" => Some("aarch64-linux-gnu"),
        "x86_64-unknown-linux-gnu" => Some("x86_64-linux-gnu"),
        _ => None,
    }
}

fn flags<'a>(target: &str) -> Vec<&'a str> {
    let mut flags = vec!["-C", "target-feature=+crt-static"];
    // Rust brings its own linker for this target, which can merge equal functions.
    if target == "x86_64-unknown-linux-gnu" {
        flags.extend(match glibc_minor() {
            Some(36..) => ["-C", "link-arg=-Wl,--icf=all,-z,pack-relative-relocs"],
            // With an older C library, a binary with packed relocations would crash at its start.
            _ => ["-C", "link-arg=-Wl,--icf=all"],
        });
    }
    flags
}

/// The number after "2." in the version of the GNU C library on this machine.
fn glibc_minor() -> Option<u32> {
    let output = Command::new("getconf")
        .arg("GNU_LIBC_VERSION")
        .output()
        .ok()?;
    String::from_utf8(output.stdout)
        .ok()?
        .trim()
        .strip_prefix("glibc 2.")?
        .parse()
        .ok()
}
