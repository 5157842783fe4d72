//! `validate`: checks configuration files.

use std::path::PathBuf;

use callboard_cli::print_line;
use callboard_cli::{CommandResult, Failure, Kind};
use callboard_cluster::tls::TlsError;
use clap::Args;

use crate::config::Config;
use crate::error::Error;
use crate::server::certificates::Certificates;

/// Check configuration files
#[derive(Debug, Args)]
pub(super) struct Validate {
    /// Print nothing if the configuration is valid
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    quiet: Option<bool>,
    /// Format of all files: hcl, json or toml [default: by file extension]
    #[arg(long = "config-format", value_name = "FORMAT")]
    config_format: Option<String>,
    /// Files and directories, read in this order
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
}

/// `validate`: checks the settings and the certificates that they name, without starting a node.
pub(super) fn run(validate: Validate) -> CommandResult {
    let config = Config::check(validate.paths, validate.config_format);
    let config = config.map_err(|error| {
        Failure::caused_by(Kind::Failed, "the configuration is not valid", &error)
    })?;

    let Certificates {
        errors,
        mut warnings,
        ..
    } = Certificates::load(&config);
    for error in errors {
        // An unreadable certificate file is only a warning, because a configuration is often
        // validated on another host, or by another user.
        let Error::Tls(TlsError::Read { path, source }) = &error else {
            return Err(Failure::caused_by(
                Kind::Failed,
                "the configuration is not valid",
                &error,
            ));
        };
        warnings.push(format!(
            "reading {}: {source}; the agent does not start without it",
            path.display()
        ));
    }
    warnings.dedup();

    // The key or `-insecure` may be on the command line of the agent.
    warnings.extend(config.opening().map(|opening| {
        format!("other hosts can reach this node, and {opening}; the agent does not start so")
    }));

    if !validate.quiet.unwrap_or(false) {
        for warning in config.warnings.iter().chain(&warnings) {
            print_line(format!("warning: {warning}"))?;
        }
        for note in &config.notes {
            print_line(format!("ignored setting: {note}"))?;
        }
        print_line("Configuration is valid!")?;
    }
    Ok(0)
}
