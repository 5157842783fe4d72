//! Waits for the end of a release, also through elections and restarts of the agent.

use std::time::{Duration, Instant};

use callboard_common::responses::release::ReleaseReport;
use callboard_proto::api::release::ReleaseState;
use tokio::signal::unix::SignalKind;

use super::screen::Progress;
use crate::client::{Api, Target};
use crate::error::{CommandResult, Failure, Kind, PROBLEMS_FOUND};
use crate::flags::listen;
use crate::output::print_note;

pub(super) const ROUTE: &str = "/v1/release/";
pub(super) const READING: &str = "reading the release";
/// The pause between two looks at a release.
const PAUSE: Duration = Duration::from_millis(500);
/// The exit codes that a shell gives a program which these signals have ended.
const INTERRUPTED: u8 = 130;
const TERMINATED: u8 = 143;

/// Follows the release of `report`, and no later one.
pub(super) async fn follow(
    api: &Api,
    report: ReleaseReport,
    timeout: Option<Duration>,
) -> CommandResult {
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let service = report.service.clone();
    let abort = abort_hint(&report);

    let code = tokio::select! {
        result = until_end(api, report, timeout) => return result,
        _ = interrupt.recv() => INTERRUPTED,
        _ = terminate.recv() => TERMINATED,
    };
    print_note(format!(
        "The release goes on. `callboard release status {service}` shows it, and {abort}."
    ));
    Ok(code)
}

/// Polls a release (the rollout of a new service version) and shows its progress until it ends. The
/// exit code is 0 only if the new version is promoted.
async fn until_end(
    api: &Api,
    mut report: ReleaseReport,
    timeout: Option<Duration>,
) -> CommandResult {
    let began = Instant::now();
    let mut progress = Progress::default();
    let mut last_read_failed = false;
    loop {
        if !last_read_failed {
            progress.show(&report)?;
        }
        match report.current.state {
            ReleaseState::Promoted => return Ok(0),
            // The leader has stopped comparing the versions, without a promotion.
            state if !state.is_guarded() => return Ok(PROBLEMS_FOUND),
            _ if timeout.is_some_and(|timeout| began.elapsed() >= timeout) => {
                let text = "the release has not ended in time, and goes on";
                return Err(Failure::new(Kind::TimedOut, text).hint(abort_hint(&report)));
            }
            _ => tokio::time::sleep(PAUSE).await,
        }

        // The release goes on without this command, so a failed read is retried, and reported once
        // for each outage.
        match read_again(api, &report).await {
            Ok(Some(present)) => {
                report = present;
                last_read_failed = false;
            }
            Ok(None) => {
                let text = "the release was removed, or replaced by another";
                return Err(Failure::new(Kind::Conflict, text));
            }
            Err(failure) if failure.kind == Kind::Denied => return Err(failure),
            Err(failure) => {
                if !std::mem::replace(&mut last_read_failed, true) {
                    print_note(format!("{}; retrying", failure.line()));
                }
            }
        }
    }
}

async fn read_again(api: &Api, last: &ReleaseReport) -> Result<Option<ReleaseReport>, Failure> {
    let id = last.current.release;
    let target = Target::of(ROUTE, &last.service).maybe("id", Some(id.to_string().as_str()));
    let reports: Option<Vec<ReleaseReport>> = api.json_if(READING, target).await?;

    // After a restore, an id can be used again.
    let is_same =
        |it: &ReleaseReport| it.current.release == id && it.plan.selector() == last.plan.selector();
    Ok(reports.into_iter().flatten().find(is_same))
}

fn abort_hint(report: &ReleaseReport) -> String {
    format!(
        "`callboard release abort {} -id {}` ends it",
        report.service, report.current.release
    )
}
