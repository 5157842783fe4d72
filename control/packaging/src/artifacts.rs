//! `cargo artifacts`: all files of a version. What can be refused is refused before the build,
//! which takes long.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::compiler::Compiler;
use crate::package::{PACKAGES, VERSION};
use crate::programs::{self, Programs};
use crate::system::require;
use crate::target::{architecture_of, host};
use crate::training::Training;
use crate::{archive, destination, image};

const TARGETS: [&str; 2] = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Directory for the files; those of an earlier run are removed
    #[arg(long, value_name = "DIR", default_value = "target/artifacts")]
    out: PathBuf,
    /// Take static binaries from DIR/amd64 and DIR/arm64 instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Optimize the sidecar for this machine's architecture by a profile of its work
    #[arg(long, conflicts_with = "programs")]
    guided: bool,
    /// Fail unless this git tag names the version, as v1.2.3 names 1.2.3
    #[arg(long)]
    tag: Option<String>,
}

/// Makes the files, and returns their paths.
pub(crate) fn run(arguments: &Arguments, maintainer: &str) -> Result<Vec<PathBuf>> {
    if let Some(tag) = &arguments.tag {
        ensure!(
            tag.strip_prefix('v') == Some(VERSION),
            "the tag is {tag}, but the sources are version {VERSION}, whose tag is v{VERSION}"
        );
    }
    check_chart(include_str!("../chart/Chart.yaml"))?;
    destination::prepare(&arguments.out)?;
    let native_target = native_target()?;
    require("dpkg-deb", "dpkg")?;

    let directories = match &arguments.programs {
        Some(directory) => built_before(directory)?,
        None => build(arguments.guided)?,
    };
    let native = &directories[native_target];
    programs::check_version(native)?;

    // The files of the earlier run stay until all new ones exist.
    let draft = tempfile::tempdir().context("creating a temporary directory")?;
    let mut files = vec![archive::chart(draft.path())?];
    for (target, packed) in &directories {
        let programs = Programs {
            packed: packed.clone(),
            native: native.clone(),
        };
        files.extend(pack(
            &programs,
            target,
            maintainer,
            &draft.path().join(target),
        )?);
    }
    destination::replace(&arguments.out, &files)
}

/// A chart of another version would start the images of that version.
fn check_chart(manifest: &str) -> Result<()> {
    for field in ["version", "appVersion"] {
        let expected = format!("{field}: {VERSION}");
        ensure!(
            manifest.lines().any(|line| line == expected),
            "control/packaging/chart/Chart.yaml must have `{expected}`"
        );
    }
    Ok(())
}

/// The target whose binaries run on this machine, where they print the manual pages of all.
fn native_target() -> Result<&'static str> {
    let host = host()?;
    TARGETS
        .into_iter()
        .find(|target| *target == host)
        .with_context(|| {
            format!(
                "this command runs on {}, not on {host}",
                TARGETS.join(" or ")
            )
        })
}

/// Builds the binaries, and returns their directory for each target.
fn build(is_guided: bool) -> Result<BTreeMap<&'static str, PathBuf>> {
    // The tools for all targets are tried before the first build starts.
    let training = is_guided.then(Training::find).transpose()?;
    let mut compilers = Vec::new();
    for target in TARGETS {
        compilers.push((target, Compiler::find(target)?));
    }

    let native = native_target()?;
    let mut directories = BTreeMap::new();
    for (target, compiler) in compilers {
        // Only a binary that runs here can be trained.
        let training = training.as_ref().filter(|_| target == native);
        directories.insert(target, compiler.build(training)?);
    }
    Ok(directories)
}

/// Checks the binaries below `parent`, and returns their directory for each target.
fn built_before(parent: &Path) -> Result<BTreeMap<&'static str, PathBuf>> {
    let mut directories = BTreeMap::new();
    for target in TARGETS {
        let architecture = architecture_of(target)?;
        let directory = parent.join(architecture);
        programs::check_architecture(&directory, architecture)?;
        directories.insert(target, directory);
    }
    Ok(directories)
}

/// Makes the packages, the images and the archive of one target in `draft`, and returns them.
fn pack(programs: &Programs, target: &str, maintainer: &str, draft: &Path) -> Result<Vec<PathBuf>> {
    let architecture = architecture_of(target)?;
    let mut files = Vec::new();
    for package in &PACKAGES {
        files.push(package.assemble(programs, target, maintainer, draft)?);

        let name = package.name;
        let context = draft.join("container").join(name);
        let image_draft = draft.join("image").join(name);
        let file = draft.join(format!("{name}_{VERSION}_{architecture}.oci.tar"));
        image::build(&context, name, architecture, &image_draft, &file)?;
        files.push(file);
    }

    files.push(archive::programs(draft, architecture)?);
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_of_another_version_is_refused() {
        let check = |own, app| check_chart(&format!("version: {own}\nappVersion: {app}\n"));
        assert!(check(VERSION, VERSION).is_ok());
        assert!(check("0.0.1", VERSION).is_err());
        assert!(check(VERSION, "0.0.1").is_err());
    }
}
