//! The arguments and exit codes of `doctor`.

use clap::Args;
use serde_json::json;

use super::facts;
use super::finding::Outcome;
use super::judge::judge;
use super::screen::screen;
use crate::client::ClientFlags;
use crate::error::{CommandResult, PROBLEMS_FOUND};
use crate::flags::ShapeFlag;
use crate::output::write;

/// Diagnose problems and suggest remedies
///
/// Examines the whole path: the connection to the agent, TLS, clocks, the token, DNS, quorum and
/// gossip, the services and resources of the node, and the calls that SDKs and sidecars report.
/// With SERVICE, it also connects to the ports of the service's instances, as its callers do.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes:
  0  nothing failed; there may be warnings
  8  something failed

Examples:
  callboard doctor
  callboard doctor web
  callboard doctor -http-addr 10.0.0.7:8500,10.0.0.8:8500   compares the clocks and views of two \
                        nodes
  callboard doctor -o json | jq -r '.Findings[] | select(.Outcome == \"failed\") | .Remedy'")]
pub(crate) struct Doctor {
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
    /// Name of a service to examine
    service: Option<String>,
}

/// Prints the findings.
pub(crate) async fn run(doctor: Doctor) -> CommandResult {
    let findings =
        judge(&Box::pin(facts::gather(&doctor.client, doctor.service.as_deref())).await?);
    if doctor.shape.is_data() {
        doctor.shape.print(&json!({"Findings": findings.0}))?;
    } else {
        write(screen(&findings, &doctor.shape.terminal()).as_bytes())?;
    }
    Ok(if findings.count(Outcome::Failed) > 0 {
        PROBLEMS_FOUND
    } else {
        0
    })
}
