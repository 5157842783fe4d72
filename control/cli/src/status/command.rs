//! The flags and exit codes of `status`.

use clap::Args;

use callboard::internal::ClientExt as _;
use callboard_diagnosis::problems::{ReadResult, Report, gather, judge};

use super::screen::screen;
use crate::certificate::presented;
use crate::check_output::fill_outputs;
use crate::client::ClientFlags;
use crate::error::{CommandResult, Failure, PARTLY_SEEN, PROBLEMS_FOUND};
use crate::flags::ShapeFlag;
use crate::output::write;

/// Show the health of the cluster on one screen
///
/// Shows the leader, the servers and how far each is behind, the services that are not healthy or
/// whose calls fail, the releases, and everything that needs attention. Any node can be asked, also
/// while there is no leader.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes:
  0  nothing is critical; there may be warnings
  6  no agent responds
  8  something is critical: no leader, a service that is down, failing calls, an expired \
                        certificate, a full registry
  9  nothing critical was seen, but the token may not see everything

Examples:
  callboard status
  callboard status -http-addr 10.0.0.7:8500
  callboard status -o json | jq -r '.Problems[].Text'
  until callboard status > /dev/null; do sleep 1; done")]
pub(crate) struct Status {
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Reads and judges the state of the cluster.
///
/// # Errors
/// If no agent responds.
pub(crate) async fn examine(flags: &ClientFlags) -> Result<Report, Failure> {
    let api = flags.api()?;
    api.require_own_datacenter("examining a cluster").await?;
    let mut facts = Box::pin(gather(&api, None)).await?;
    fill_outputs(
        &api,
        facts
            .catalog
            .checks
            .iter_mut()
            .filter_map(ReadResult::value_mut)
            .flatten(),
    )
    .await?;
    for server in api
        .client
        .servers()
        .iter()
        .filter(|server| server.is_https())
    {
        facts.certificates.push((
            server.authority().to_owned(),
            presented(&flags.settings_or_env(), server).await,
        ));
    }
    Ok(judge(&facts))
}

/// Prints the report.
pub(crate) async fn run(status: Status) -> CommandResult {
    let report = examine(&status.client).await?;
    if status.shape.is_data() {
        status.shape.print(&report)?;
    } else {
        write(screen(&report, &status.shape.terminal()).as_bytes())?;
    }
    Ok(match (report.is_critical(), report.hidden.is_empty()) {
        (true, _) => PROBLEMS_FOUND,
        (false, false) => PARTLY_SEEN,
        (false, true) => 0,
    })
}
