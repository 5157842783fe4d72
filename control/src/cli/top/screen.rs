//! The figures of `top` as text.

use callboard_proto::api::traffic::EjectionCause;
use clap::ValueEnum;

use crate::cli::terminal::{Cell, Terminal, Tone};
use crate::traffic::{Figures, TrafficReport};

/// From this share of failed calls on, errors are red.
const ERRORS_BAD: f64 = 0.05;
const NO_CALLS: &str = "No calls were reported in the last five minutes. SDKs and sidecars report theirs every five \
    seconds; with access control, their token needs service:write on their own service.";

/// The order of the rows.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Order {
    /// Most calls first
    Rate,
    /// Largest share of errors first
    Errors,
    /// Highest 99th percentile first
    Latency,
    /// By name
    Name,
}

/// An answer of the agent.
pub(super) struct Reading {
    pub(super) report: TrafficReport,
    /// Whether the token may not read everything.
    pub(super) filtered: bool,
}

/// What is shown.
#[derive(Debug, Clone, Copy)]
pub(super) struct View {
    pub(super) order: Order,
    pub(super) by_caller: bool,
    /// The most lines.
    pub(super) lines: usize,
}

/// Formats the totals, the services or their callers, and the endpoints if there are any.
pub(super) fn screen(Reading { report, filtered }: &Reading, view: View, terminal: &Terminal) -> String {
    let calls: f64 = report.services.iter().map(|row| row.rate).sum();
    let failed: f64 = report.services.iter().map(|row| row.rate * row.error_share).sum();
    let mut out = match report.services.is_empty() {
        true => terminal.wrap(0, NO_CALLS),
        false => terminal.paint(Tone::Strong, &format!("{} calls/s, {} errors/s", number(calls), number(failed))),
    } + "\n";
    for (applies, note) in [
        (*filtered, "Some calls are left out: the token may not read them."),
        (report.incomplete, "Some calls are missing: a summary or the leader's table is full."),
    ] {
        if applies {
            out += &(terminal.paint(Tone::Warning, note) + "\n");
        }
    }
    let tables = [services(report, view), endpoints(report)];
    let mut left = tables.iter().filter(|rows| rows.len() > 1).count();
    for mut rows in tables.into_iter().filter(|rows| rows.len() > 1) {
        let room = (view.lines.saturating_sub(out.lines().count()) / left).saturating_sub(1).max(3);
        let more = if rows.len() > room { rows.drain(room - 1..).count() } else { 0 };
        out += &format!("\n{}", terminal.table(0, &rows));
        if more > 0 {
            out += &(terminal.paint(Tone::Faint, &format!("{more} more; -once prints all")) + "\n");
        }
        left -= 1;
    }
    out
}

fn services(report: &TrafficReport, view: View) -> Vec<Vec<Cell>> {
    let mut sorted: Vec<&Figures> = if view.by_caller { &report.edges } else { &report.services }.iter().collect();
    let key = |row: &Figures| match view.order {
        Order::Rate => row.rate,
        Order::Errors => row.error_share,
        Order::Latency => row.p99_ms.unwrap_or(0.0),
        // The report is sorted by name.
        Order::Name => 0.0,
    };
    sorted.sort_by(|a, b| key(b).total_cmp(&key(a)));
    let mut rows = vec![heading(&["CALLER", "SERVICE", "CALLS/S", " ERRORS", "    P50", "    P99", "EJECTED"])];
    for row in sorted {
        rows.push(vec![
            row.caller.as_str().into(),
            row.service.as_str().into(),
            right(Tone::Plain, &number(row.rate)),
            errors(row.error_share),
            latency(row.p50_ms),
            latency(row.p99_ms),
            Cell::new(if row.ejected > 0 { Tone::Warning } else { Tone::Faint }, row.ejected.to_string()),
        ]);
    }
    rows.into_iter().map(|mut row| row.split_off(usize::from(!view.by_caller))).collect()
}

/// The ejected endpoints first.
fn endpoints(report: &TrafficReport) -> Vec<Vec<Cell>> {
    let mut sorted: Vec<_> = report.endpoints.iter().collect();
    sorted.sort_by_key(|row| row.ejections.is_empty());
    let mut rows = vec![heading(&["INSTANCE", "NODE", "CALLS/S", " ERRORS", "EJECTED BY"])];
    for row in sorted {
        let by: Vec<String> = row.ejections.iter().map(|by| format!("{} ({})", by.caller, cause(by.cause))).collect();
        rows.push(vec![
            row.id.as_str().into(),
            row.node.as_str().into(),
            right(Tone::Plain, &number(row.rate)),
            errors(row.error_share),
            Cell::new(Tone::Warning, by.join(", ")),
        ]);
    }
    rows
}

fn cause(cause: EjectionCause) -> &'static str {
    match cause {
        EjectionCause::Connect => "no connection",
        EjectionCause::Failures => "failures in a row",
        EjectionCause::Outlier => "outlier",
        EjectionCause::Peers => "reports of other clients",
        _ => "unknown cause",
    }
}

fn heading(labels: &[&str]) -> Vec<Cell> {
    labels.iter().map(|label| Cell::new(Tone::Strong, *label)).collect()
}

fn right(tone: Tone, text: &str) -> Cell {
    Cell::new(tone, format!("{text:>7}"))
}

fn errors(share: f64) -> Cell {
    match share {
        ..=0.0 => right(Tone::Faint, "0%"),
        ..ERRORS_BAD => right(Tone::Warning, &format!("{}%", number(share * 100.0))),
        _ => right(Tone::Bad, &format!("{}%", number(share * 100.0))),
    }
}

fn latency(ms: Option<f64>) -> Cell {
    match ms {
        None => right(Tone::Faint, "-"),
        Some(ms @ ..1000.0) => right(Tone::Plain, &format!("{}ms", number(ms))),
        Some(ms) => right(Tone::Plain, &format!("{}s", number(ms / 1000.0))),
    }
}

fn number(value: f64) -> String {
    match value {
        ..=0.0 => "0".to_owned(),
        ..0.1 => "<0.1".to_owned(),
        ..100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}
