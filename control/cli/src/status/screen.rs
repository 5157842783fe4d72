//! Prints the report as text.

use callboard_proto::api::release::ReleaseState;

use callboard_diagnosis::problems::{Report, Severity, Status};

use crate::datacenter;
use crate::terminal::{Cell, Terminal, Tone};
use crate::traffic_text::young_history;

/// The maximum number of rows of a table, so that everything fits on a screen.
const ROWS_MAX: usize = 12;

/// Formats the output of `status`: a headline, a summary, and sections for problems, servers,
/// datacenters, unhealthy services, releases of services, and what the token may not see.
pub(super) fn screen(report: &Report, terminal: &Terminal) -> String {
    let mut out = headline(report, terminal);
    out.push('\n');
    out.push_str(&summary(report, terminal));

    section(
        &mut out,
        terminal,
        "Needs attention",
        &[],
        problem_rows(report),
    );
    // Critical problems come first, so this is the remedy of the most urgent one.
    if let Some(first) = report.problems.first() {
        out.push_str(&terminal.table(
            2,
            &[vec![
                Cell::new(Tone::Faint, "next step"),
                first.remedy.clone().into(),
            ]],
        ));
    }

    let head = [
        "SERVER", "STATUS", "ROLE", "BEHIND", "CONTACT", "ADDRESS", "RELEASE",
    ];
    section(&mut out, terminal, "Servers", &head, server_rows(report));
    let datacenters = report
        .datacenters
        .iter()
        .map(|row| Vec::from(datacenter::columns(row).map(Cell::from)));
    section(
        &mut out,
        terminal,
        "Datacenters",
        &datacenter::HEAD,
        datacenters.collect(),
    );

    let head = ["SERVICE", "STATUS", "USABLE"];
    section(
        &mut out,
        terminal,
        "Unhealthy services",
        &head,
        unhealthy_rows(report),
    );

    let head = ["SERVICE", "NEW", "STATE", "SHARE", "WHY"];
    section(&mut out, terminal, "Releases", &head, release_rows(report));

    let hidden = report
        .hidden
        .iter()
        .map(|hidden| vec![hidden.what.into(), hidden.reason.clone().into()]);
    section(
        &mut out,
        terminal,
        "Not visible with this token",
        &[],
        hidden.collect(),
    );
    out
}

fn problem_rows(report: &Report) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for problem in report.causes() {
        let (tone, word) = match problem.severity {
            Severity::Critical => (Tone::Bad, "critical"),
            Severity::Warning => (Tone::Warning, "warning"),
        };
        rows.push(vec![
            Cell::new(tone, word),
            problem.subject.clone().into(),
            problem.text.clone().into(),
        ]);
    }
    rows
}

fn unhealthy_rows(report: &Report) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for service in &report.services.unhealthy {
        let tone = if service.status == Status::Critical {
            Tone::Bad
        } else {
            Tone::Warning
        };
        let usable = format!("{} of {}", service.usable, service.instances);
        rows.push(vec![
            service.name.clone().into(),
            Cell::new(tone, service.state.word()),
            usable.into(),
        ]);
    }
    rows
}

fn release_rows(report: &Report) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for release in &report.releases {
        let tone = match release.state {
            ReleaseState::Held => Tone::Bad,
            ReleaseState::Aborted | ReleaseState::Paused => Tone::Warning,
            ReleaseState::Prepared | ReleaseState::Running | ReleaseState::Promoted => Tone::Plain,
        };
        rows.push(vec![
            release.service.clone().into(),
            release.label.clone().into(),
            Cell::new(tone, release.state.to_string()),
            format!("{} %", release.percent).into(),
            release.reason.clone().into(),
        ]);
    }
    rows
}

fn server_rows(report: &Report) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for server in &report.servers {
        let tone = if server.status == "alive" {
            Tone::Plain
        } else {
            Tone::Bad
        };
        let role = if server.role.is_empty() {
            "?"
        } else {
            server.role
        };
        let behind = match server.behind {
            _ if server.role == "leader" => "-".to_owned(),
            Some(entries) => format!("{entries} entries"),
            None => "?".to_owned(),
        };

        rows.push(vec![
            server.name.clone().into(),
            Cell::new(tone, server.status),
            role.into(),
            behind.into(),
            or_dash(&server.last_contact).into(),
            server.address.clone().into(),
            or_dash(&server.release).into(),
        ]);
    }
    rows
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

/// The first line: the datacenter, how healthy it is, and the node that was asked.
fn headline(report: &Report, terminal: &Terminal) -> String {
    let critical = report
        .causes()
        .filter(|problem| problem.severity == Severity::Critical)
        .count();
    let warnings = report.causes().count() - critical;
    let warned = match warnings {
        0 => String::new(),
        1 => ", 1 warning".to_owned(),
        several => format!(", {several} warnings"),
    };

    let (tone, health) = match critical {
        0 if report.hidden.is_empty() => (
            if warnings == 0 {
                Tone::Good
            } else {
                Tone::Warning
            },
            "healthy".to_owned(),
        ),
        0 => (Tone::Warning, "healthy as far as visible".to_owned()),
        1 => (Tone::Bad, "1 critical problem".to_owned()),
        several => (Tone::Bad, format!("{several} critical problems")),
    };

    let place = if report.datacenter.is_empty() {
        "cluster"
    } else {
        &report.datacenter
    };
    let from = if report.node.is_empty() {
        String::new()
    } else {
        format!(" (seen from {})", report.node)
    };
    let text = format!(
        "{}{}",
        terminal.paint(tone, &format!("{health}{warned}")),
        terminal.paint(Tone::Faint, &from)
    );
    format!("{}: {text}\n", terminal.paint(Tone::Strong, place))
}

/// The table below the headline: leader, quorum, clients, services and calls.
fn summary(report: &Report, terminal: &Terminal) -> String {
    let leader = report
        .leader
        .clone()
        .map_or_else(|| Cell::new(Tone::Bad, "none"), Cell::from);
    let voters = &report.voters;
    let alive = voters
        .alive
        .map_or_else(|| "?".to_owned(), |alive| alive.to_string());
    let quorum = format!(
        "{alive} of {} voters alive, {} needed",
        voters.known, voters.quorum
    );

    let clients = &report.clients;
    let services = &report.services;
    let clients = counted(&[
        (clients.alive, "alive"),
        (clients.cut_off, "cut off"),
        (clients.failed, "failed"),
    ]);
    let services = counted(&[
        (services.passing, "passing"),
        (services.warning, "warning"),
        (services.critical, "critical"),
        (services.maintenance, "in maintenance"),
    ]);

    // A count is a lower bound if the token may not read every row.
    let seen = |what: &str, text: String| {
        if report.hidden.iter().any(|hidden| hidden.what == what) {
            format!("{text}, as far as visible")
        } else {
            text
        }
    };
    let clients = seen("members", clients);
    let services = seen("services", services);

    let mut rows = vec![
        vec!["Leader".into(), leader],
        vec!["Quorum".into(), quorum.into()],
        vec!["Clients".into(), clients.into()],
        vec!["Services".into(), services.into()],
    ];
    if let Some(calls) = &report.calls
        && let Some(mut text) = calls.text()
    {
        match calls.unreported.len() {
            0 => {}
            1 => text += "; none reported for 1 service",
            count => text += &format!("; none reported for {count} services"),
        }
        rows.push(vec!["Calls".into(), seen("calls", text).into()]);
    }
    if let Some(seconds) = report.calls.as_ref().and_then(|calls| calls.young_seconds) {
        rows.push(vec!["History".into(), young_history(seconds).into()]);
    }

    for (title, is_edge) in [("Edges", true), ("Workers", false)] {
        if let Some(text) = processes(report, is_edge) {
            rows.push(vec![title.into(), text.into()]);
        }
    }
    terminal.table(0, &rows)
}

/// Lists the running edges or workers by service; none if there are none.
fn processes(report: &Report, is_edge: bool) -> Option<String> {
    let all = report.processes.iter();
    let running: Vec<_> = all
        .filter(|it| it.edge == is_edge && it.missing_seconds.is_none())
        .collect();
    let mut parts = Vec::new();
    for of_service in running.chunk_by(|one, next| one.service == next.service) {
        parts.push(match of_service {
            [only] => format!("{} on {}", only.service, only.host),
            several => format!("{} of {}", several.len(), several[0].service),
        });
    }

    let refused = report
        .calls
        .as_ref()
        .map_or(0, |calls| calls.refused_at_edges);
    if is_edge && refused > 0 {
        parts.push(format!("{refused} requests refused in the last minute"));
    }
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Lists counts with their words. The first is always shown, and the others unless they are 0.
fn counted(counts: &[(usize, &str)]) -> String {
    let mut shown = Vec::new();
    for (position, (count, word)) in counts.iter().enumerate() {
        if position == 0 || *count > 0 {
            shown.push(format!("{count} {word}"));
        }
    }
    shown.join(", ")
}

/// Adds a table with a title, unless it has no rows.
fn section(
    out: &mut String,
    terminal: &Terminal,
    title: &str,
    head: &[&str],
    mut rows: Vec<Vec<Cell>>,
) {
    if rows.is_empty() {
        return;
    }
    let more = rows.len().saturating_sub(ROWS_MAX);
    rows.truncate(ROWS_MAX);
    if !head.is_empty() {
        rows.insert(
            0,
            head.iter()
                .map(|name| Cell::new(Tone::Faint, *name))
                .collect(),
        );
    }
    out.push_str(&format!(
        "\n{}\n{}",
        terminal.paint(Tone::Strong, title),
        terminal.table(2, &rows)
    ));
    if more > 0 {
        out.push_str(&format!("  and {more} more; -o json shows all\n"));
    }
}
