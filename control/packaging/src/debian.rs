//! `cargo debian` and `cargo images`: the packages or the images for one target.

use std::path::PathBuf;

use anyhow::Result;

use crate::compiler::Compiler;
use crate::package::PACKAGES;
use crate::programs::Programs;
use crate::system::require;
use crate::target::{architecture_of, host};
use crate::training::Training;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Directory for the packages
    #[arg(long, value_name = "DIR", default_value = "target/debian")]
    out: PathBuf,
    /// Build the container images as archives, instead of the packages
    #[arg(long)]
    images: bool,
    /// Take the binaries from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Target to build for [default: the host's target]
    #[arg(long, value_name = "TRIPLE")]
    target: Option<String>,
    /// Optimize the sidecar for this machine's architecture by a profile of its work
    #[arg(long, conflicts_with_all = ["programs", "target"])]
    guided: bool,
    /// Deprecated; has no effect
    #[arg(long = "no-profile", hide = true)]
    _no_profile: bool,
}

/// Makes the files, and returns their paths.
pub(crate) fn run(arguments: Arguments, maintainer: &str) -> Result<Vec<PathBuf>> {
    let host = host()?;
    let target = arguments.target.unwrap_or_else(|| host.clone());
    let is_native = architecture_of(&target)? == architecture_of(&host)?;
    if !arguments.images {
        require("dpkg-deb", "dpkg")?;
    }

    let training = arguments.guided.then(Training::find).transpose()?;
    let packed = match arguments.programs {
        Some(directory) => directory,
        None => Compiler::find(&target)?.build(training.as_ref())?,
    };
    if arguments.images {
        return PACKAGES
            .iter()
            .map(|package| package.image(&packed, &target, maintainer, &arguments.out))
            .collect();
    }

    // Binaries for another architecture cannot run here to print their manual pages.
    let native = if is_native {
        packed.clone()
    } else {
        Compiler::find(&host)?.build(None)?
    };
    let programs = Programs { packed, native };
    PACKAGES
        .iter()
        .map(|package| package.assemble(&programs, &target, maintainer, &arguments.out))
        .collect()
}
