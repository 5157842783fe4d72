//! `calls`: single failed and slow calls to a service, from the leader's sample.

use std::time::Duration;

use callboard_diagnosis::traffic::{SampledCall, SampledCalls};
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use clap::Args;
use http::{Method, StatusCode};

use crate::client::{Api, ClientFlags, Target, decode, success};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::ShapeFlag;
use crate::output::write;
use crate::terminal::{Cell, Terminal, Tone};
use crate::traffic_text::{HOW_TO_REPORT, heading, latency};

/// The timeout for a response.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// List recent failed calls to a service, and the slowest ones
///
/// They are a sample of the last five minutes, which SDKs and sidecars send with their summaries.
/// `callboard top SERVICE` has the figures of all calls.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  callboard calls payments
  callboard calls payments -route /refunds -caller web
  callboard calls payments -o json | jq -r '.Slowest[0].TraceID'")]
pub(crate) struct Calls {
    /// Name of the called service
    service: String,
    /// List only the calls of this service
    #[arg(long, value_name = "NAME")]
    caller: Option<String>,
    /// List only the calls to this instance
    #[arg(long, value_name = "ID")]
    instance: Option<String>,
    /// List only the calls whose route contains this text
    #[arg(long, value_name = "TEXT")]
    route: Option<String>,
    /// Number of failed calls, and of slow ones, to show
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Prints the calls.
pub(crate) async fn run(calls: Calls) -> CommandResult {
    let (mut sample, is_filtered) = read(&calls.client.api()?, &calls).await?;
    sample.failed.truncate(calls.limit.into());
    sample.slowest.truncate(calls.limit.into());

    if calls.shape.is_data() {
        calls.shape.print(&sample)?;
    } else {
        write(screen(&sample, is_filtered, &calls).as_bytes())?;
    }
    Ok(0)
}

/// Returns the sample, and whether the token may not read all of it.
async fn read(api: &Api, calls: &Calls) -> Result<(SampledCalls, bool), Failure> {
    const DOING: &str = "reading the calls";
    let target = Target::new("/v1/traffic/calls")
        .parameter("service", &calls.service)
        .maybe("caller", calls.caller.as_deref())
        .maybe("instance", calls.instance.as_deref())
        .maybe("route", calls.route.as_deref());

    let answer = api.ask(Method::GET, target, "", ANSWER_MAX).await?;
    if answer.status == StatusCode::NOT_FOUND {
        let failure = Failure::new(
            Kind::Failed,
            "the agent or its leader keeps no single calls",
        );
        return Err(failure.hint("Consul does not; ask a node of Callboard"));
    }
    let answer = success(DOING, answer)?;
    let is_filtered = answer.header(FILTERED_BY_ACLS) == Some("true");
    Ok((decode(DOING, &answer)?, is_filtered))
}

/// Formats the sampled calls to a service as tables, or explains why there are none. `is_filtered`
/// says that access control has left some out.
fn screen(sample: &SampledCalls, is_filtered: bool, calls: &Calls) -> String {
    let terminal = calls.shape.terminal();
    let mut parts = Vec::new();
    for (title, rows) in [
        ("Failed calls, the newest first", &sample.failed),
        ("Slowest calls", &sample.slowest),
    ] {
        if !rows.is_empty() {
            parts.push(table(title, rows, terminal));
        }
    }

    if parts.is_empty() {
        let is_selective =
            calls.caller.is_some() || calls.instance.is_some() || calls.route.is_some();
        let service = &calls.service;
        let text = if is_filtered {
            format!(
                "No calls to {service} are shown. Each needs service:read on its caller, and \
                 node:read."
            )
        } else if is_selective {
            format!("The sample of the last five minutes has no such call to {service}.")
        } else {
            format!(
                "No single calls to {service} were reported in the last five minutes. \
                 {HOW_TO_REPORT}"
            )
        };
        parts.push(terminal.wrap(0, &text) + "\n");
    }
    if sample.incomplete {
        let note = "Some calls are missing: the leader's memory for them is full.";
        parts.push(terminal.paint(Tone::Warning, note) + "\n");
    }
    parts.join("\n")
}

fn table(title: &str, calls: &[SampledCall], terminal: Terminal) -> String {
    let mut rows = vec![heading(&[
        "TIME (UTC)",
        "CALLER",
        "INSTANCE",
        "NODE",
        "ROUTE",
        "STATUS",
        "   TOOK",
        "TRACE",
    ])];
    for call in calls {
        // The date says little about the last five minutes.
        let time_of_day = call.time.get(11..19).unwrap_or(&call.time);
        rows.push(vec![
            time_of_day.into(),
            call.caller.as_str().into(),
            or_dash(&call.id),
            or_dash(&call.node),
            or_dash(&call.route),
            outcome(call),
            latency(Some(call.duration_ms)),
            or_dash(call.trace_id.as_deref().unwrap_or_default()),
        ]);
    }

    // A trace ID that is cut or broken cannot be copied.
    let table = terminal.unlimited_if(true).table(0, &rows);
    format!("{}\n{table}", terminal.paint(Tone::Strong, title))
}

/// The status, and the cause of a failure if it says more.
fn outcome(call: &SampledCall) -> Cell {
    match (call.status, &call.cause) {
        (None, None) => or_dash(""),
        (Some(status), None) => status.to_string().into(),
        (None, Some(cause)) => Cell::new(Tone::Bad, cause),
        (Some(status), Some(cause)) if *cause == format!("status {status}") => {
            Cell::new(Tone::Bad, status.to_string())
        }
        (Some(status), Some(cause)) => Cell::new(Tone::Bad, format!("{status} ({cause})")),
    }
}

fn or_dash(text: &str) -> Cell {
    if text.is_empty() {
        Cell::new(Tone::Faint, "-")
    } else {
        text.into()
    }
}
