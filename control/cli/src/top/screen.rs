//! The metrics of `top` as text.

use callboard_node::text::success_rate::success_rate;
use callboard_node::traffic::{Figures, TrafficReport, cause_words};
use clap::ValueEnum;

use crate::terminal::{Cell, Terminal, Tone};

/// From this share of failed calls on, the success rate is red.
const ERRORS_BAD: f64 = 0.05;
/// The maximum number of problems above the tables.
const PROBLEMS_MAX: usize = 3;
const NO_CALLS: &str = "No calls were reported in the last five minutes. SDKs and sidecars report \
                        theirs every five seconds; with access control, their token needs \
                        service:write on their own service.";

/// The order of the rows.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Order {
    /// Most calls first
    Rate,
    /// Lowest success rate first
    #[value(alias = "success")]
    Errors,
    /// Highest 99th percentile first
    Latency,
    /// By name
    Name,
}

/// A response of the agent.
pub(super) struct Reading {
    pub(super) report: TrafficReport,
    /// Whether the token may not read everything.
    pub(super) filtered: bool,
}

/// The display options.
#[derive(Debug, Clone, Copy)]
pub(super) struct View {
    pub(super) order: Order,
    pub(super) by_caller: bool,
    /// The maximum number of lines.
    pub(super) lines: usize,
}

/// Formats the totals, the problems, the services or their callers, and the endpoints if there are
/// any.
pub(super) fn screen(
    Reading { report, filtered }: &Reading,
    view: View,
    terminal: &Terminal,
) -> String {
    let mut out = if report.services.is_empty() {
        terminal.wrap(0, NO_CALLS)
    } else {
        terminal.paint(Tone::Strong, &totals(report))
    } + "\n";
    out += &problems(report, terminal);
    for (applies, note) in [
        (
            *filtered,
            "Some calls are left out: the token may not read them.",
        ),
        (
            report.incomplete,
            "Some calls are missing: a summary or the leader's table is full.",
        ),
    ] {
        if applies {
            out += &(terminal.paint(Tone::Warning, note) + "\n");
        }
    }
    let tables = [services(report, view), endpoints(report)];
    let mut left = tables.iter().filter(|rows| rows.len() > 1).count();
    for mut rows in tables.into_iter().filter(|rows| rows.len() > 1) {
        let room = (view.lines.saturating_sub(out.lines().count()) / left)
            .saturating_sub(1)
            .max(3);
        let more = if rows.len() > room {
            rows.drain(room - 1..).count()
        } else {
            0
        };
        out += &format!("\n{}", terminal.table(0, &rows));
        if more > 0 {
            out += &(terminal.paint(Tone::Faint, &format!("{more} more; -once prints all")) + "\n");
        }
        left -= 1;
    }
    out
}

fn totals(report: &TrafficReport) -> String {
    let (rate, error_share) = report.total();
    let success = success_rate(rate, error_share).map(|success| format!("{success} success, "));
    format!(
        "{}{} calls/s, {} errors/s",
        success.unwrap_or_default(),
        number(rate),
        number(rate * error_share)
    )
}

fn problems(report: &TrafficReport, terminal: &Terminal) -> String {
    let problems = report.problems.as_deref().unwrap_or_default();
    let mut out = String::new();
    for problem in problems.iter().take(PROBLEMS_MAX) {
        let text = terminal.wrap(2, &format!("{}: {}", problem.service, problem.sentence()));
        out += &(terminal.paint(
            if problem.critical {
                Tone::Bad
            } else {
                Tone::Warning
            },
            &text,
        ) + "\n");
    }
    if problems.len() > PROBLEMS_MAX {
        let text = format!(
            "{} more with problems; callboard status lists them",
            problems.len() - PROBLEMS_MAX
        );
        out += &(terminal.paint(Tone::Faint, &text) + "\n");
    }
    out
}

fn services(report: &TrafficReport, view: View) -> Vec<Vec<Cell>> {
    let mut sorted: Vec<&Figures> = if view.by_caller {
        &report.edges
    } else {
        &report.services
    }
    .iter()
    .collect();
    let key = |row: &Figures| match view.order {
        Order::Rate => row.rate,
        Order::Errors => row.error_share,
        Order::Latency => row.p99_ms.unwrap_or(0.0),
        // The report is sorted by name.
        Order::Name => 0.0,
    };
    sorted.sort_by(|a, b| key(b).total_cmp(&key(a)));
    let labels = [
        "CALLER",
        "SERVICE",
        "SUCCESS",
        "CALLS/S",
        "UNANSWERED",
        "    P50",
        "    P99",
        "EJECTED",
    ];
    let mut rows = vec![heading(&labels)];
    for row in sorted {
        rows.push(vec![
            row.caller.as_str().into(),
            row.service.as_str().into(),
            success(row.rate, row.error_share),
            right(Tone::Plain, &number(row.rate)),
            unanswered(row.unanswered_share),
            latency(row.p50_ms),
            latency(row.p99_ms),
            Cell::new(
                if row.ejected > 0 {
                    Tone::Warning
                } else {
                    Tone::Faint
                },
                row.ejected.to_string(),
            ),
        ]);
    }
    rows.into_iter()
        .map(|mut row| row.split_off(usize::from(!view.by_caller)))
        .collect()
}

/// The ejected endpoints first, then by success rate.
fn endpoints(report: &TrafficReport) -> Vec<Vec<Cell>> {
    let mut sorted: Vec<_> = report.endpoints.iter().collect();
    sorted.sort_by(|a, b| {
        a.ejections
            .is_empty()
            .cmp(&b.ejections.is_empty())
            .then(b.error_share.total_cmp(&a.error_share))
    });
    let mut rows = vec![heading(&[
        "INSTANCE",
        "NODE",
        "SUCCESS",
        "CALLS/S",
        "UNANSWERED",
        "EJECTED BY",
    ])];
    for row in sorted {
        let by: Vec<String> = row
            .ejections
            .iter()
            .map(|by| format!("{} ({})", by.caller, cause_words(by.cause)))
            .collect();
        rows.push(vec![
            row.id.as_str().into(),
            row.node.as_str().into(),
            success(row.rate, row.error_share),
            right(Tone::Plain, &number(row.rate)),
            unanswered(row.unanswered_share),
            Cell::new(Tone::Warning, by.join(", ")),
        ]);
    }
    rows
}

fn heading(labels: &[&str]) -> Vec<Cell> {
    labels
        .iter()
        .map(|label| Cell::new(Tone::Strong, *label))
        .collect()
}

fn right(tone: Tone, text: &str) -> Cell {
    Cell::new(tone, format!("{text:>7}"))
}

fn success(rate: f64, error_share: f64) -> Cell {
    let Some(text) = success_rate(rate, error_share) else {
        return right(Tone::Faint, "-");
    };
    match error_share {
        ..=0.0 => right(Tone::Good, &text),
        ..ERRORS_BAD => right(Tone::Warning, &text),
        _ => right(Tone::Bad, &text),
    }
}

fn unanswered(share: f64) -> Cell {
    Cell::new(
        if share > 0.0 {
            Tone::Warning
        } else {
            Tone::Faint
        },
        format!("{:>9}%", number(share * 100.0)),
    )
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
