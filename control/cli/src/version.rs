//! `version`: the version and commit of this binary, and the version of the Consul API it supports.

use callboard_common::commit;
use callboard_common::consul::VERSION;
use clap::Args;
use serde_json::json;

use crate::error::{CommandResult, ExitCodes};
use crate::flags::ShapeFlag;
use crate::output::print_line;

/// Print the version of this binary and of the Consul API it supports
#[derive(Debug, Args)]
pub(crate) struct Version {
    #[command(flatten)]
    shape: ShapeFlag,
}

/// Prints the version. Scripts for Consul read it from the first line.
pub(crate) fn run(version: &Version, exit_codes: ExitCodes) -> CommandResult {
    let own = env!("CARGO_PKG_VERSION");
    let commit = commit::get();
    match exit_codes {
        _ if version.shape.is_data() => version
            .shape
            .print(&json!({"Version": VERSION, "Callboard": own, "Revision": commit}))?,
        ExitCodes::Consul => print_line(format!(
            "Consul v{VERSION}\nCallboard v{own}\nRevision {commit}"
        ))?,
        ExitCodes::Own => print_line(format!(
            "Callboard v{own}\nConsul v{VERSION} interface\nRevision {commit}"
        ))?,
    }
    Ok(0)
}
