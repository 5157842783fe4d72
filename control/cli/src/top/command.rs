//! The flags of `top`, and its loop of reading and drawing.

use std::time::{Duration, Instant};

use callboard_common::text::mask::mask;
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use clap::Args;
use http::{Method, StatusCode};
use tokio::signal::unix::SignalKind;

use super::display::Display;
use super::screen::{Order, Reading, View, screen};
use crate::client::{Api, ClientFlags, Target, decode, success};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ShapeFlag, listen};
use crate::output::{printable_cell, write};
use crate::terminal::{Terminal, Tone};

/// The pause between two reads.
const PAUSE: Duration = Duration::from_secs(1);
/// The timeout for a response.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Metrics older than this are marked as stale.
const FRESH: Duration = Duration::from_secs(3);
const KEYS: &str = "q quit   c callers   sort: r rate  e errors  l latency  n name";
const CTRL_C: u8 = 3;

/// Show the live success rate, volume and latency of calls between services
///
/// The metrics are those that SDKs and sidecars report every five seconds, as callers and as
/// servers. On a terminal the screen follows them until q is pressed; otherwise they are printed
/// once.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  callboard top
  callboard top payments
  callboard top -caller web -sort errors
  callboard top -o json | jq '.Edges[] | select(.ErrorShare > 0.01)'")]
pub(crate) struct Top {
    /// Show the callers, routes and instances of this service; if it has no callers, its own calls
    service: Option<String>,
    /// Count only the calls that this service makes
    #[arg(long, value_name = "NAME")]
    caller: Option<String>,
    /// Show a row for each caller of a service
    #[arg(long)]
    by_caller: bool,
    /// Order of the rows
    #[arg(long, value_enum, default_value = "rate")]
    sort: Order,
    /// Print the metrics once, also on a terminal
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Prints or follows the metrics.
pub(crate) async fn run(top: Top) -> CommandResult {
    let api = top.client.api()?;
    let reading = read(&api, &top, Duration::ZERO).await?;
    let view = View {
        order: top.sort,
        by_caller: top.by_caller || top.service.is_some(),
        lines: usize::MAX,
    };
    if top.shape.is_data() {
        top.shape.print(&reading.report)?;
    } else if top.once || !Display::is_available() {
        write(screen(&reading, view, &top.shape.terminal()).as_bytes())?;
    } else {
        follow(&api, &top, reading, view).await?;
    }
    Ok(0)
}

async fn read(api: &Api, top: &Top, after: Duration) -> Result<Reading, Failure> {
    tokio::time::sleep(after).await;
    let service = top.service.as_deref();
    let reading = read_calls(api, top.caller.as_deref(), service).await?;

    // A worker is never called, so its name can only mean the calls that it makes. Scripts get
    // exactly what they have asked for.
    let may_be_worker = service.is_some() && top.caller.is_none() && !top.shape.is_data();
    if may_be_worker && reading.report.services.is_empty() {
        let of_caller = read_calls(api, service, None).await?;
        if !of_caller.report.services.is_empty() {
            return Ok(of_caller);
        }
    }
    Ok(reading)
}

async fn read_calls(
    api: &Api,
    caller: Option<&str>,
    service: Option<&str>,
) -> Result<Reading, Failure> {
    const DOING: &str = "reading the traffic";
    let target = Target::new("/v1/traffic")
        .maybe("service", service)
        .maybe("caller", caller);
    let answer = api.ask(Method::GET, target, "", ANSWER_MAX).await?;
    if answer.status == StatusCode::NOT_FOUND {
        let failure = Failure::new(
            Kind::Failed,
            "the agent or its leader does not collect traffic summaries",
        );
        return Err(failure.hint("Consul does not; ask a node of Callboard"));
    }
    let answer = success(DOING, answer)?;
    Ok(Reading {
        report: decode(DOING, &answer)?,
        filtered: answer.header(FILTERED_BY_ACLS) == Some("true"),
    })
}

/// Runs the live screen of `top`: reads the metrics again and again, and redraws until the user
/// quits. While reads fail, the last metrics stay, with their age in the footer.
async fn follow(api: &Api, top: &Top, mut reading: Reading, mut view: View) -> Result<(), Failure> {
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut resized = listen(SignalKind::window_change())?;
    let mut display = Display::open()?;
    let mut read_at = Instant::now();
    let mut problem = None::<String>;

    // The read lives outside the loop, so that a key or a resize redraws without starting it again.
    let mut next = Box::pin(read(api, top, PAUSE));
    loop {
        let terminal = Terminal::of_stdout();
        let age = read_at.elapsed();
        let footer = match problem
            .as_deref()
            .or((age > FRESH).then_some("waiting for the agent"))
        {
            Some(problem) => terminal.paint(
                Tone::Bad,
                &format!("metrics from {} s ago; {problem}", age.as_secs()),
            ),
            None => terminal.paint(Tone::Faint, KEYS),
        };
        view.lines = Display::height() - 1;
        Display::draw(&screen(&reading, view, &terminal), &footer)?;

        tokio::select! {
            result = &mut next => {
                match result {
                    Ok(new) => {
                        reading = new;
                        read_at = Instant::now();
                        problem = None;
                    }
                    Err(failure) => problem = Some(printable_cell(&mask(&failure.text))),
                }
                next.set(read(api, top, PAUSE));
            }
            key = display.keys.recv() => match key {
                None | Some(b'q' | CTRL_C) => return Ok(()),
                Some(b'c') => view.by_caller = !view.by_caller,
                Some(b'r') => view.order = Order::Rate,
                Some(b'e') => view.order = Order::Errors,
                Some(b'l') => view.order = Order::Latency,
                Some(b'n') => view.order = Order::Name,
                Some(_) => {}
            },
            // Redraws the age while a read hangs.
            () = tokio::time::sleep(2 * PAUSE) => {}
            _ = resized.recv() => {}
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
        }
    }
}
