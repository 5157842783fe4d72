//! Judges leader, quorum, gossip and links.

use std::collections::{BTreeMap, BTreeSet};

use callboard_common::responses::datacenters::LinkState;
use callboard_diagnosis::problems::{Area, Kind, Member, Problem, Report, Severity};

use crate::doctor::finding::{Findings, Part};
use crate::doctor::server::ServerFacts;

const SERVICE_PROBLEMS_MAX: usize = 12;

/// Turns the cluster's report of problems into findings, and compares the members that the
/// contacted `servers` see.
pub(super) fn judge(findings: &mut Findings, report: &Report, servers: &[ServerFacts]) {
    note_what_works(findings, report);

    for problem in &report.problems {
        match problem.area {
            _ if problem.kind == Kind::Clock => add(findings, Part::Clock, problem),
            Area::Cluster => add(findings, Part::Cluster, problem),
            // The contacted address's own certificate is judged with the connection.
            Area::Tls if problem.node.is_empty() && problem.service.is_empty() => {}
            Area::Tls | Area::Mesh => add(findings, Part::Tls, problem),
            // Those of services follow below, and calls have a part of their own.
            Area::Services | Area::Calls => {}
        }
    }

    // Problems of services are only warnings here: a service fails `doctor` only if the user has
    // named it.
    let mut of_services = report
        .problems
        .iter()
        .filter(|problem| problem.area == Area::Services);
    for problem in of_services.by_ref().take(SERVICE_PROBLEMS_MAX) {
        add(
            findings,
            Part::Cluster,
            &Problem {
                severity: Severity::Warning,
                ..problem.clone()
            },
        );
    }
    if let more @ 1.. = of_services.count() {
        let text = format!("{more} more problems of services and checks");
        findings.warning(Part::Cluster, text, "callboard status -o json lists them");
    }

    // Only the addresses that responded with their members can be compared.
    let views: Vec<(&str, &Vec<Member>)> = servers
        .iter()
        .filter_map(|server| {
            let members = server.answer.as_ref()?.as_ref().ok()?.members.value()?;
            Some((server.address.authority(), members))
        })
        .collect();
    compare(findings, &views);
}

/// Adds findings for what works: the leader, the links to other datacenters, replication, and the
/// scheduled snapshots.
fn note_what_works(findings: &mut Findings, report: &Report) {
    if let Some(leader) = &report.leader {
        let voters = &report.voters;
        let alive = voters
            .alive
            .map(|alive| format!("; {alive} of {} voters are alive", voters.known));
        findings.ok(
            Part::Cluster,
            format!("the leader is {leader}{}", alive.unwrap_or_default()),
        );
    }

    for row in &report.datacenters {
        let link = row.link.as_ref();
        if link.is_some_and(|link| link.state == LinkState::Up) {
            findings.ok(Part::Cluster, format!("the link to {} is up", row.name));
        }
        let replication = row.replication.as_ref();
        if replication.is_some_and(|state| state.lag_seconds.is_some() && state.error.is_none()) {
            findings.ok(
                Part::Cluster,
                format!("replication from {} is current", row.name),
            );
        }
    }

    // A problem of the snapshots has a finding of its own.
    let mut problems = report.problems.iter();
    if problems.any(|problem| problem.kind == Kind::Snapshots) {
        return;
    }
    match &report.snapshots {
        Some(last) => findings.ok(Part::Cluster, last),
        None => findings.skipped(
            Part::Cluster,
            "no snapshots are scheduled (snapshots.directory), as far as visible",
        ),
    }
}

fn add(findings: &mut Findings, part: Part, problem: &Problem) {
    let text = format!("{}: {}", problem.subject, problem.text);
    match problem.severity {
        Severity::Critical => findings.failed(part, text, problem.remedy.as_str()),
        Severity::Warning => findings.warning(part, text, problem.remedy.as_str()),
    }
}

/// Compares the member lists that several addresses report, to find separate clusters and closed
/// gossip ports. A member that only some of them reach has a port that is closed for the others.
fn compare(findings: &mut Findings, views: &[(&str, &Vec<Member>)]) {
    let Some(((first, reference), others)) = views.split_first() else {
        return;
    };

    let known = statuses(reference);
    let mut agree = !others.is_empty();
    for (other, members) in others {
        let theirs = statuses(members);
        // Two nodes of one cluster have members in common.
        if known.keys().all(|id| !theirs.contains_key(id)) {
            agree = false;
            findings.failed(
                Part::Cluster,
                format!("{first} and {other} belong to different clusters"),
                "callboard join makes them one, if neither has data that is needed",
            );
            continue;
        }

        let ids: BTreeSet<&str> = known.keys().chain(theirs.keys()).copied().collect();
        for id in ids {
            let status = |view: &Statuses<'_>| view.get(id).map_or("unknown", |(_, status)| status);
            let first_status = status(&known);
            let other_status = status(&theirs);
            if first_status != other_status {
                agree = false;
                let name = known
                    .get(id)
                    .or_else(|| theirs.get(id))
                    .map_or(id, |(name, _)| name);
                findings.warning(
                    Part::Cluster,
                    format!("{name} is {first_status} for {first}, but {other_status} for {other}"),
                    "open the gossip port (8301, TCP and UDP) between all nodes",
                );
            }
        }
    }

    if agree {
        findings.ok(
            Part::Cluster,
            format!("{} nodes see the same members", views.len()),
        );
    }
}

/// Name and status of each member by its id.
type Statuses<'a> = BTreeMap<&'a str, (&'a str, &'static str)>;

fn statuses(members: &[Member]) -> Statuses<'_> {
    // Nodes of different clusters can have the same name.
    members
        .iter()
        .map(|member| {
            let id = member.tags.get("id").unwrap_or(&member.name);
            (id.as_str(), (member.name.as_str(), member.status_word()))
        })
        .collect()
}
