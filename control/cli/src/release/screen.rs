//! Prints releases.

use std::time::{Duration, Instant};

use callboard_common::responses::release::{
    ReleaseClock, ReleaseDecision, ReleaseReport, VersionFigures,
};
use callboard_proto::api::release::ReleaseState;

use crate::error::Failure;
use crate::output::{cells, print_line, print_note, table, write};

/// How often a release that makes no decision says what it waits for.
const REMINDER: Duration = Duration::from_secs(15);

/// Prints what is new in a series of reports.
#[derive(Default)]
pub(super) struct Progress {
    decision: Option<ReleaseDecision>,
    notes: Vec<String>,
    /// What the release waited for in the last line about that, without its numbers.
    awaited: String,
    reminded: Option<Instant>,
}

impl Progress {
    pub(super) fn show(&mut self, report: &ReleaseReport) -> Result<(), Failure> {
        if self.decision.replace(report.current.clone()).as_ref() != Some(&report.current) {
            print_line(format!("{}: {}", headline(report), report.current.reason))?;
            self.reminded = None;
        }
        for note in report
            .notes
            .iter()
            .filter(|note| !self.notes.contains(note))
        {
            print_note(format!("  note: {note}"));
        }
        self.notes.clone_from(&report.notes);

        let Some(what) = &report.waiting else {
            return Ok(());
        };
        let awaited = what.replace(|it: char| it.is_ascii_digit(), "");
        if awaited != self.awaited || self.reminded.is_none_or(|at| at.elapsed() >= REMINDER) {
            print_line(waiting(report, what))?;
            self.awaited = awaited;
            self.reminded = Some(Instant::now());
        }
        Ok(())
    }
}

fn waiting(report: &ReleaseReport, what: &str) -> String {
    let Some(ReleaseClock {
        elapsed_seconds,
        estimate_seconds,
        deadline_seconds,
    }) = report.clock
    else {
        return format!("  waiting for {what}");
    };
    let outlook = match estimate_seconds {
        Some(left) if (1..deadline_seconds).contains(&left) => {
            format!("about {} left", minutes(left))
        }
        _ => format!("deadline in {}", minutes(deadline_seconds)),
    };
    let elapsed = minutes(elapsed_seconds);
    format!("  [{elapsed}, {outlook}] waiting for {what}")
}

fn minutes(seconds: u64) -> String {
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

fn headline(
    ReleaseReport {
        service,
        current,
        earlier,
        ..
    }: &ReleaseReport,
) -> String {
    // A release that takes the calls back from the new version is running too.
    let has_had_calls = earlier
        .iter()
        .any(|it| it.release == current.release && it.percent > 0);
    let has_share = current.percent > 0 || current.state.is_guarded() && has_had_calls;
    let share = if has_share && current.state != ReleaseState::Promoted {
        format!(" at {} %", current.percent)
    } else {
        String::new()
    };
    format!("{service} {} is {}{share}", current.label, current.state)
}

/// Prints the state of a release (the rollout of a new service version), the instances and calls of
/// the new and the old version, and the decisions so far.
pub(super) fn details(report: &ReleaseReport) -> Result<(), Failure> {
    let id = report.current.release;
    print_line(format!("{} (id {id})", headline(report)))?;
    if !report.changed_routes.is_empty() {
        print_line(format!(
            "  routes that are meant to change: {}",
            report.changed_routes.join(", ")
        ))?;
    }
    if let Some(what) = &report.waiting {
        print_line(waiting(report, what))?;
    }

    let mut versions = [
        cells([
            "VERSION",
            "USABLE",
            "CRASHES",
            "CALLS IN STEP",
            "FAILED",
            "LATENCY",
        ]),
        version_row("new", &report.new),
        version_row("old", &report.old),
    ];
    // Without calls, the three columns about them would be empty.
    if report.old.calls + report.new.calls == 0 {
        for line in &mut versions {
            line.truncate(3);
        }
    }

    // The report also has decisions of earlier releases of the service.
    let mut decisions = vec![cells(["TIME", "STATE", "SHARE", "REASON"])];
    for one in report
        .earlier
        .iter()
        .chain([&report.current])
        .filter(|one| one.release == report.current.release)
    {
        decisions.push(cells([
            one.time.as_deref().unwrap_or("-"),
            &one.state.to_string(),
            &format!("{} %", one.percent),
            &one.reason,
        ]));
    }
    write(format!("\n{}\n{}\n", table(&versions), table(&decisions)).as_bytes())?;
    report.notes.iter().try_for_each(print_line)
}

fn version_row(name: &str, figures: &VersionFigures) -> Vec<String> {
    let latency = figures
        .latency_ms
        .map_or_else(|| "-".to_owned(), |time| format!("{time:.1} ms"));
    vec![
        name.to_owned(),
        format!("{} of {}", figures.usable, figures.instances),
        figures.crashes.to_string(),
        figures.calls.to_string(),
        figures.failed.to_string(),
        latency,
    ]
}

pub(super) fn list(reports: &[ReleaseReport]) -> Result<(), Failure> {
    let mut lines = vec![cells(["SERVICE", "NEW", "STATE", "SHARE", "WAITING FOR"])];
    for ReleaseReport {
        service,
        current,
        waiting,
        ..
    } in reports
    {
        let share = format!("{} %", current.percent);
        lines.push(cells([
            service,
            &current.label,
            &current.state.to_string(),
            &share,
            waiting.as_deref().unwrap_or("-"),
        ]));
    }
    write(table(&lines).as_bytes())
}
