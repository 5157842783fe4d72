//! Prints releases.

use std::time::{Duration, Instant};

use callboard_release::{ReleaseDecision, ReleaseReport, VersionFigures};

use crate::error::Failure;
use crate::output::{cells, print_line, print_note, table, write};

/// How often a release that makes no decision says what it waits for.
const REMINDER: Duration = Duration::from_secs(15);

/// Prints what is new in a series of reports.
#[derive(Default)]
pub(super) struct Progress {
    decision: Option<ReleaseDecision>,
    notes: Vec<String>,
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
        if let Some(what) = report
            .waiting
            .as_ref()
            .filter(|_| self.reminded.is_none_or(|at| at.elapsed() >= REMINDER))
        {
            print_line(format!("  waiting for {what}"))?;
            self.reminded = Some(Instant::now());
        }
        Ok(())
    }
}

fn headline(
    ReleaseReport {
        service, current, ..
    }: &ReleaseReport,
) -> String {
    let share = if (1..100).contains(&current.percent) {
        format!(" at {} %", current.percent)
    } else {
        String::new()
    };
    format!("{service} {} is {}{share}", current.label, current.state)
}

pub(super) fn details(report: &ReleaseReport) -> Result<(), Failure> {
    print_line(headline(report))?;
    if let Some(what) = &report.waiting {
        print_line(format!("  waiting for {what}"))?;
    }
    let version = |name: &str,
                   VersionFigures {
                       instances,
                       usable,
                       calls,
                       failed,
                       latency_ms,
                   }: &VersionFigures| {
        let latency = latency_ms.map_or_else(|| "-".to_owned(), |time| format!("{time:.1} ms"));
        vec![
            name.to_owned(),
            format!("{usable} of {instances}"),
            calls.to_string(),
            failed.to_string(),
            latency,
        ]
    };
    let mut versions = [
        cells(["VERSION", "USABLE", "CALLS IN STEP", "FAILED", "LATENCY"]),
        version("new", &report.new),
        version("old", &report.old),
    ];
    if report.old.calls + report.new.calls == 0 {
        for line in &mut versions {
            line.truncate(2);
        }
    }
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
