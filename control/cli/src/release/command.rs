//! The subcommands of `release`.

use callboard_common::responses::release::ReleaseReport;
use callboard_proto::api::release::{ReleasePlan, ReleaseState};
use callboard_proto::duration::GoDuration;
use clap::{Args, Subcommand};
use serde_json::json;

use super::follow::{READING, ROUTE, follow};
use super::screen::{self, Progress};
use crate::client::{Api, ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ShapeFlag, time};
use crate::output::{print_line, print_note};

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
    Pause(OfRelease),
    /// Continue a release that is paused or held
    Resume(OfRelease),
    /// Give all calls to the new version now
    Promote(OfRelease),
    /// Give all calls to the old version now, also after a promotion
    Abort(OfRelease),
    /// End the effect of a release, so that every version gets calls
    Clear(OfRelease),
}

#[derive(Debug, Args)]
pub(crate) struct OfService {
    /// Name of the service
    service: String,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
pub(crate) struct OfRelease {
    #[command(flatten)]
    only: Only,
    #[command(flatten)]
    of: OfService,
}

/// Keeps a script from changing the release of another.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct Only {
    /// Exit with 5 unless the last release is of this version
    #[arg(long)]
    version: Option<String>,
    /// Exit with 5 unless the last release is of this tag
    #[arg(long)]
    tag: Option<String>,
    /// Exit with 5 unless the last release is of this filter
    #[arg(long)]
    filter: Option<String>,
    /// Exit with 5 unless the last release has this id
    #[arg(long)]
    id: Option<u64>,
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
    /// Calls to the service in a step; the new version must serve its share of them, or 10 after
    /// five minutes
    #[arg(long, value_name = "NUMBER", default_value_t = ReleasePlan::default().step_calls)]
    step_calls: u32,
    /// Percentage of its calls that the new version may fail, beyond what the old one explains
    #[arg(long, value_name = "PERCENT", default_value_t = ReleasePlan::default().max_errors)]
    max_errors: f64,
    /// How many times slower the new version may be
    #[arg(long, value_name = "FACTOR", default_value_t = ReleasePlan::default().max_slowdown)]
    max_slowdown: f64,
    /// How long the new version may be slower, while its caches fill
    #[arg(
        long,
        value_name = "TIME",
        value_parser = GoDuration::parse,
        default_value_t = ReleasePlan::default().warm_up
    )]
    warm_up: GoDuration,
    /// Route that is meant to change its status or its time, for example 'GET /old' or '/v1/**';
    /// its failures still count. Can be repeated
    #[arg(long, value_name = "ROUTE")]
    changed_route: Vec<String>,
    /// Fail a release that is undecided after this time; by default 30m more than its steps take
    #[arg(long, value_name = "TIME", value_parser = GoDuration::parse)]
    deadline: Option<GoDuration>,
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
    /// Show the release with this id instead of the last one
    #[arg(long, requires = "service")]
    id: Option<u64>,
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

impl Only {
    /// The id of the release that is meant; none if any is.
    async fn id(self, api: &Api, service: &str) -> Result<Option<String>, Failure> {
        let Self {
            version,
            tag,
            filter,
            id,
        } = self;
        if version.is_none() && tag.is_none() && filter.is_none() {
            return Ok(id.map(|id| id.to_string()));
        }

        let meant = NewInstances {
            version,
            tag,
            filter,
        }
        .plan();
        let reports: Vec<ReleaseReport> = api.json(READING, Target::of(ROUTE, service)).await?;
        let last = reports.last().ok_or_else(|| no_release(service))?;
        if last.plan.selector() != meant.selector() {
            let text = format!(
                "the last release of {service} is not of {}, but of {}; nothing was changed",
                meant.label(),
                last.current.label
            );
            return Err(Failure::new(Kind::Conflict, text));
        }
        Ok(Some(last.current.release.to_string()))
    }
}

/// Runs a subcommand of `release`.
pub(crate) async fn run(release: Release) -> CommandResult {
    match release {
        Release::Prepare(flags) => prepare(flags).await,
        Release::Start(flags) => start(*flags).await,
        Release::Status(flags) => status(flags).await,
        Release::Pause(flags) => change(flags, "pause").await,
        Release::Resume(flags) => change(flags, "resume").await,
        Release::Promote(flags) => change(flags, "promote").await,
        Release::Abort(flags) => change(flags, "abort").await,
        Release::Clear(flags) => clear(flags).await,
    }
}

async fn prepare(Prepare { new, of }: Prepare) -> CommandResult {
    let doing = "preparing the release";
    let target = Target::of(ROUTE, &of.service).flag("prepare", true);
    let api = of.client.api()?;
    let response = api.put_json(doing, target, &json!(new.plan())).await?;
    Progress::default().show(&decode(doing, &response)?)?;
    Ok(0)
}

async fn change(OfRelease { only, of }: OfRelease, action: &str) -> CommandResult {
    let doing = "changing the release";
    let api = of.client.api()?;
    let id = only.id(&api, &of.service).await?;
    let target = Target::of(ROUTE, &of.service)
        .flag(action, true)
        .maybe("id", id.as_deref());
    let response = api.put(doing, target, String::new()).await?;
    Progress::default().show(&decode(doing, &response)?)?;
    Ok(0)
}

async fn clear(OfRelease { only, of }: OfRelease) -> CommandResult {
    let OfService { service, client } = of;
    let api = client.api()?;
    let id = only.id(&api, &service).await?;
    let target = Target::of(ROUTE, &service).maybe("id", id.as_deref());
    api.delete("clearing the release", target).await?;
    print_line(format!("No release steers the calls to {service}"))?;
    Ok(0)
}

/// Starts a release, the stepwise rollout of a new version of a service, and follows it to its end
/// unless `-detach` is set.
async fn start(flags: Start) -> CommandResult {
    let Start {
        new,
        steps,
        step_time,
        step_calls,
        max_errors,
        max_slowdown,
        warm_up,
        changed_route,
        deadline,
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
        warm_up,
        deadline: deadline.unwrap_or_default(),
        ..new.plan()
    };

    let timeout = timeout.map(|text| time("-timeout", &text)).transpose()?;
    let api = of.client.api()?;
    let doing = "starting the release";
    let mut target = Target::of(ROUTE, &of.service);
    for route in &changed_route {
        target = target.parameter("changed-route", route);
    }
    let report: ReleaseReport = decode(doing, &api.put_json(doing, target, &json!(plan)).await?)?;

    if report.current.state == ReleaseState::Promoted {
        print_note(
            "Nothing is judged now: this repeats a release that has ended. Give a changed build \
             or configuration a version of its own.",
        );
    }
    if detach {
        return Progress::default().show(&report).map(|()| 0);
    }
    follow(&api, report, timeout).await
}

async fn status(flags: Status) -> CommandResult {
    let Status {
        service,
        id,
        shape,
        client,
    } = flags;
    let id = id.map(|id| id.to_string());
    let target =
        Target::of(ROUTE, service.as_deref().unwrap_or_default()).maybe("id", id.as_deref());
    let reports: Vec<ReleaseReport> = client.api()?.json(READING, target).await?;
    match (service, reports.first()) {
        (Some(service), None) => return Err(no_release(&service)),
        (Some(_), Some(report)) if shape.is_data() => shape.print(report)?,
        (Some(_), Some(report)) => screen::details(report)?,
        (None, _) if shape.is_data() => shape.print(&reports)?,
        (None, _) => screen::list(&reports)?,
    }
    Ok(0)
}

fn no_release(service: &str) -> Failure {
    Failure::new(Kind::NotFound, format!("{service} has no release"))
}
