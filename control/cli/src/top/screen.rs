//! The metrics of `top` as text.

use clap::ValueEnum;

use callboard_common::text::success_rate::{outcome, rejections, success_rate};
use callboard_diagnosis::traffic::{
    ConnectionFigures, Figures, RouteFigures, TrafficReport, cause_words,
};

use crate::terminal::{Cell, Terminal, Tone};
use crate::traffic_text::{
    HOW_TO_REPORT, bytes, heading, latency, number, right, unreported, young_history,
};

/// From this share of failed calls on, the success rate is red.
const ERRORS_BAD: f64 = 0.05;
/// The maximum number of problems above the tables.
const PROBLEMS_MAX: usize = 3;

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

impl Order {
    /// The value by which a row is sorted, the highest first.
    fn key(self, rate: f64, error_share: f64, p99_ms: Option<f64>) -> f64 {
        match self {
            Order::Rate => rate,
            Order::Errors => error_share,
            Order::Latency => p99_ms.unwrap_or(0.0),
            // The report is sorted by name.
            Order::Name => 0.0,
        }
    }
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

/// Formats the totals, the problems, the services or their callers, and the routes and endpoints if
/// there are any.
pub(super) fn screen(reading: &Reading, view: View, terminal: &Terminal) -> String {
    let report = &reading.report;
    let mut out = if report.services.is_empty() && reading.filtered {
        "No calls are shown.".to_owned()
    } else if report.services.is_empty() {
        let text = format!("No calls were reported in the last five minutes. {HOW_TO_REPORT}");
        terminal.wrap(0, &text)
    } else {
        terminal.paint(Tone::Strong, &totals(report))
    } + "\n";
    out += &problems(report, terminal);
    for (tone, note) in notes(reading) {
        out += &(terminal.paint(tone, &terminal.wrap(2, &note)) + "\n");
    }

    let tables = [
        services(report, view),
        routes(report, view),
        endpoints(report),
    ];
    // The tables share the lines that are left. One with only its heading is not shown, and each
    // gets at least three lines.
    let mut tables_left = tables.iter().filter(|rows| rows.len() > 1).count();
    for mut rows in tables.into_iter().filter(|rows| rows.len() > 1) {
        let room = (view.lines.saturating_sub(out.lines().count()) / tables_left)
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
        tables_left -= 1;
    }
    out
}

fn totals(report: &TrafficReport) -> String {
    let (rate, error_share) = report.total();
    let outcome = outcome(rate, error_share, report.is_waiting()).map(|text| format!("{text}, "));
    let connections = match report.open_connections() {
        0 => String::new(),
        1 => ", 1 open connection".to_owned(),
        open => format!(", {open} open connections"),
    };
    let rejected =
        rejections(report.rejected_share()).map_or_else(String::new, |text| format!(", {text}"));
    format!(
        "{}{} calls/s, {} errors/s{rejected}{connections}",
        outcome.unwrap_or_default(),
        number(rate),
        number(rate * error_share)
    )
}

/// Returns the notes that tell which calls are missing from the metrics of `top`, and why.
fn notes(reading: &Reading) -> Vec<(Tone, String)> {
    let report = &reading.report;
    let mut notes = Vec::new();
    for refused in report.refused.iter().take(PROBLEMS_MAX) {
        notes.push((
            Tone::Warning,
            format!("{}: {}", refused.reporter, refused.sentence()),
        ));
    }
    if report.refused.len() > PROBLEMS_MAX {
        let more = report.refused.len() - PROBLEMS_MAX;
        notes.push((
            Tone::Faint,
            format!("{more} more may not report; callboard status lists them"),
        ));
    }

    if !report.services.is_empty() && !report.unreported.is_empty() {
        let text = unreported(&report.unreported);
        notes.push((
            Tone::Faint,
            format!("Not included: {text}; callboard doctor says more."),
        ));
    }

    if let Some(seconds) = report.young_seconds {
        notes.push((Tone::Faint, format!("Note: {}.", young_history(seconds))));
    }
    for (applies, note) in [
        (
            reading.filtered,
            "Some calls are left out: the token may not read them.",
        ),
        (
            report.incomplete,
            "Some calls are missing: a summary or the leader's table is full.",
        ),
    ] {
        if applies {
            notes.push((Tone::Warning, note.to_owned()));
        }
    }
    notes
}

fn problems(report: &TrafficReport, terminal: &Terminal) -> String {
    // A consequence is left out if its cause is listed.
    let all = &report.problems;
    let is_told = |root: &String| all.iter().any(|it| it.service == *root);
    let problems: Vec<_> = all
        .iter()
        .filter(|it| !it.caused_by.as_ref().is_some_and(is_told))
        .collect();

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

/// The table of services, with a row for each of their callers if the view asks for that. It has
/// columns about connections only if some row has any.
fn services(report: &TrafficReport, view: View) -> Vec<Vec<Cell>> {
    let figures = if view.by_caller {
        &report.edges
    } else {
        &report.services
    };
    let mut sorted: Vec<&Figures> = figures.iter().collect();
    let key = |row: &Figures| view.order.key(row.rate, row.error_share, row.p99_ms);
    sorted.sort_by(|a, b| key(b).total_cmp(&key(a)));

    // Spaces before a label align it with the numbers below.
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
    let has_connections = sorted.iter().any(|row| row.connections.is_some());
    if has_connections {
        rows[0].extend(heading(&["   OPEN", " SENT/S", " RCVD/S"]));
    }

    let rejected: Vec<_> = sorted.iter().map(|row| row.rejected_share).collect();
    for row in sorted {
        let mut cells = vec![
            row.caller.as_str().into(),
            row.service.as_str().into(),
            success(row.rate, row.error_share, row.waiting),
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
        ];
        if has_connections {
            cells.extend(connections(row.connections));
        }
        rows.push(cells);
    }
    add_rejections(&mut rows, &rejected);

    // The first column, the caller, is dropped unless there is a row for each caller.
    rows.into_iter()
        .map(|mut row| row.split_off(usize::from(!view.by_caller)))
        .collect()
}

fn connections(figures: Option<ConnectionFigures>) -> [Cell; 3] {
    let Some(figures) = figures else {
        return ["-"; 3].map(|text| right(Tone::Faint, text));
    };
    [
        right(Tone::Plain, &figures.open.to_string()),
        bytes(figures.sent_rate),
        bytes(figures.received_rate),
    ]
}

fn routes(report: &TrafficReport, view: View) -> Vec<Vec<Cell>> {
    let mut sorted: Vec<&RouteFigures> = report.routes.iter().flatten().collect();
    let key = |row: &RouteFigures| view.order.key(row.rate, row.error_share, row.p99_ms);
    sorted.sort_by(|a, b| key(b).total_cmp(&key(a)));

    let mut rows = vec![heading(&[
        "ROUTE",
        "SUCCESS",
        "CALLS/S",
        "UNANSWERED",
        "    P50",
        "    P99",
    ])];
    let rejected: Vec<_> = sorted.iter().map(|row| row.rejected_share).collect();
    for row in sorted {
        let route = match row.route.as_str() {
            "" => Cell::new(Tone::Faint, "(other routes)"),
            route => route.into(),
        };
        rows.push(vec![
            route,
            success(row.rate, row.error_share, false),
            right(Tone::Plain, &number(row.rate)),
            unanswered(row.unanswered_share),
            latency(row.p50_ms),
            latency(row.p99_ms),
        ]);
    }
    add_rejections(&mut rows, &rejected);
    rows
}

/// Adds a column with the share of status 4xx in each row, if any has some.
fn add_rejections(rows: &mut [Vec<Cell>], shares: &[f64]) {
    if shares.iter().all(|share| *share == 0.0) {
        return;
    }
    rows[0].extend(heading(&["4XX"]));
    for (row, share) in rows[1..].iter_mut().zip(shares) {
        row.push(format!("{}%", number(100.0 * share)).into());
    }
}

/// Builds the table of the called instances: the ejected ones first, then those with the highest
/// share of errors.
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
        "   MEAN",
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
            success(row.rate, row.error_share, row.waiting),
            right(Tone::Plain, &number(row.rate)),
            unanswered(row.unanswered_share),
            latency(row.latency_ms),
            Cell::new(Tone::Warning, by.join(", ")),
        ]);
    }
    rows
}

fn success(rate: f64, error_share: f64, is_waiting: bool) -> Cell {
    if is_waiting {
        return right(Tone::Warning, "waiting");
    }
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
