//! The subcommands of `release`, and the wait for the end of one.

use std::time::{Duration, Instant};

use callboard_proto::duration::GoDuration;
use callboard_release::{ReleasePlan, ReleaseReport, ReleaseState};
use clap::{Args, Subcommand};
use serde_json::json;

use super::screen::{self, Progress};
use crate::client::{Api, ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind, PROBLEMS_FOUND};
use crate::flags::{ShapeFlag, time};
use crate::output::{print_line, print_note};

const ROUTE: &str = "/v1/release/";
const READING: &str = "reading the release";
/// The pause between two looks at a release.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(crate) enum Release {
    /// Keep calls away from new instances, before they are started
    Prepare(Prepare),
    /// Start a release and follow it; exit with 0 when it is promoted, and with 8 when it has
    /// failed
    Start(Box<Start>),
    /// Show the release of a service with its decisions, or list all releases
    Status(Status),
    /// Stay at the present step; a worse version is still aborted
    Pause(OfService),
    /// Continue a release that is paused or held
    Resume(OfService),
    /// Give all calls to the new version now
    Promote(OfService),
    /// Give all calls to the old version now, also after a promotion
    Abort(OfService),
    /// Remove a release from the rules, so that every version gets calls
    Clear(OfService),
}

#[derive(Debug, Args)]
pub(crate) struct OfService {
    /// Name of the service
    service: String,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct NewInstances {
    /// The new instances have this `version` in their metadata
    #[arg(long)]
    version: Option<String>,
    /// The new instances have this tag
    #[arg(long)]
    tag: Option<String>,
    /// The new instances match this filter, for example 'Service.Meta.build == 81'
    #[arg(long)]
    filter: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Prepare {
    #[command(flatten)]
    new: NewInstances,
    #[command(flatten)]
    of: OfService,
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    #[command(flatten)]
    new: NewInstances,
    /// Percentages of the calls for the new version, for example 10,50
    #[arg(
        long,
        value_name = "PERCENTAGES",
        value_delimiter = ',',
        default_values_t = ReleasePlan::default().steps
    )]
    steps: Vec<u8>,
    /// Minimum time of a step
    #[arg(
        long,
        value_name = "TIME",
        value_parser = GoDuration::parse,
        default_value_t = ReleasePlan::default().step_time
    )]
    step_time: GoDuration,
    /// Calls to the service in a step; the new version must serve its share of them, and at least
    /// 10
    #[arg(long, value_name = "NUMBER", default_value_t = ReleasePlan::default().step_calls)]
    step_calls: u32,
    /// Percentage of its calls that the new version may fail, beyond what the old one explains
    #[arg(long, value_name = "PERCENT", default_value_t = ReleasePlan::default().max_errors)]
    max_errors: f64,
    /// How many times slower the new version may be
    #[arg(long, value_name = "FACTOR", default_value_t = ReleasePlan::default().max_slowdown)]
    max_slowdown: f64,
    /// Keep a worse version at its share instead of going back
    #[arg(long)]
    hold: bool,
    /// Return at once instead of following the release
    #[arg(long)]
    detach: bool,
    /// Exit with 7 after this time; the release goes on
    #[arg(long, value_name = "TIME", conflicts_with = "detach")]
    timeout: Option<String>,
    #[command(flatten)]
    of: OfService,
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Name of the service
    service: Option<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl NewInstances {
    fn plan(self) -> ReleasePlan {
        let [version, tag, filter] =
            [self.version, self.tag, self.filter].map(Option::unwrap_or_default);
        ReleasePlan {
            version,
            tag,
            filter,
            ..ReleasePlan::default()
        }
    }
}

/// Runs a subcommand of `release`.
pub(crate) async fn run(release: Release) -> CommandResult {
    let (of, action, body) = match release {
        Release::Start(flags) => return start(*flags).await,
        Release::Status(flags) => return status(flags).await,
        Release::Clear(OfService { service, client }) => {
            client
                .api()?
                .delete("clearing the release", Target::of(ROUTE, &service))
                .await?;
            return print_line(format!("The rules of {service} have no release")).map(|()| 0);
        }
        Release::Prepare(Prepare { new, of }) => (of, "prepare", json!(new.plan()).to_string()),
        Release::Pause(of) => (of, "pause", String::new()),
        Release::Resume(of) => (of, "resume", String::new()),
        Release::Promote(of) => (of, "promote", String::new()),
        Release::Abort(of) => (of, "abort", String::new()),
    };
    let doing = "changing the release";
    let response = of
        .client
        .api()?
        .put(
            doing,
            Target::of(ROUTE, &of.service).flag(action, true),
            body,
        )
        .await?;
    Progress::default()
        .show(&decode(doing, &response)?)
        .map(|()| 0)
}

async fn start(flags: Start) -> CommandResult {
    let Start {
        new,
        steps,
        step_time,
        step_calls,
        max_errors,
        max_slowdown,
        hold,
        detach,
        timeout,
        of,
    } = flags;
    let plan = ReleasePlan {
        steps,
        step_time,
        step_calls,
        max_errors,
        max_slowdown,
        hold,
        ..new.plan()
    };
    let timeout = timeout.map(|text| time("-timeout", &text)).transpose()?;
    let api = of.client.api()?;
    let doing = "starting the release";
    let report = decode(
        doing,
        &api.put_json(doing, Target::of(ROUTE, &of.service), &json!(plan))
            .await?,
    )?;
    if detach {
        return Progress::default().show(&report).map(|()| 0);
    }
    follow(&api, report, timeout).await
}

/// Waits for the end of a release, also through elections and restarts of the agent.
async fn follow(api: &Api, mut report: ReleaseReport, timeout: Option<Duration>) -> CommandResult {
    let id = report.current.release;
    let began = Instant::now();
    let mut progress = Progress::default();
    let mut is_away = false;
    loop {
        if !is_away {
            progress.show(&report)?;
        }
        match report.current.state {
            ReleaseState::Promoted => return Ok(0),
            state if !state.is_guarded() => return Ok(PROBLEMS_FOUND),
            _ if timeout.is_some_and(|timeout| began.elapsed() >= timeout) => {
                let failure = Failure::new(
                    Kind::TimedOut,
                    "the release has not ended in time, and goes on",
                );
                return Err(failure.hint(format!(
                    "`callboard release abort {}` ends it",
                    report.service
                )));
            }
            _ => tokio::time::sleep(PAUSE).await,
        }
        match api
            .json::<Vec<ReleaseReport>>(READING, Target::of(ROUTE, &report.service))
            .await
        {
            Ok(mut reports) => {
                let replaced = || {
                    Failure::new(
                        Kind::Conflict,
                        "the release was removed, or replaced by another",
                    )
                };
                report = reports
                    .pop()
                    .filter(|report| report.current.release == id)
                    .ok_or_else(replaced)?;
                is_away = false;
            }
            Err(failure) if matches!(failure.kind, Kind::Denied | Kind::NotFound) => {
                return Err(failure);
            }
            Err(failure) => {
                if !std::mem::replace(&mut is_away, true) {
                    print_note(format!("{}; retrying", failure.line()));
                }
            }
        }
    }
}

async fn status(
    Status {
        service,
        shape,
        client,
    }: Status,
) -> CommandResult {
    let target = Target::of(ROUTE, service.as_deref().unwrap_or_default());
    let reports: Vec<ReleaseReport> = client.api()?.json(READING, target).await?;
    match (service, reports.first()) {
        (Some(service), None) => {
            return Err(Failure::new(
                Kind::NotFound,
                format!("{service} has no release"),
            ));
        }
        (Some(_), Some(report)) if shape.is_data() => shape.print(report)?,
        (Some(_), Some(report)) => screen::details(report)?,
        (None, _) if shape.is_data() => shape.print(&reports)?,
        (None, _) => screen::list(&reports)?,
    }
    Ok(0)
}
