//! Judges what an operator has to keep up: certificates, the quota, snapshots, releases and xDS
//! configuration. Pure.

use std::collections::BTreeSet;

use callboard_common::responses::xds::Rejection;
use callboard_common::text::age::age;
use callboard_common::tls::{Certificate, Validity};

use super::facts::{Facts, NodeSettings};
use super::member::{ALIVE, FAILED, Member};
use super::problem::{Area, Kind, Problem, Severity};
use super::read_result::ReadResult;
use super::report::Report;

const RENEW: &str = "renew it: callboard init -renew, in the directory of the cluster; rotate.md \
                     has other ways, and the CA";

pub(super) fn judge(report: &mut Report, facts: &Facts) {
    let members = facts.members.value().map(Vec::as_slice).unwrap_or_default();
    certificates(report, facts, members);
    quota(report, members);
    snapshots(report, facts);
    too_old(report, members);
    releases(report, members);
    rejections(report, facts);
}

/// Adds a problem for each certificate that expires soon or is not valid: the active root of the
/// mesh, those whose dates members state in their gossip tags, and those that the contacted node
/// presents.
fn certificates(report: &mut Report, facts: &Facts, members: &[Member]) {
    // A node without a service mesh has no roots.
    let roots = facts
        .roots
        .value()
        .map(|roots| roots.roots.as_slice())
        .unwrap_or_default();
    for root in roots
        .iter()
        .filter(|root| root.active)
        .filter_map(|root| Certificate::from_pem(&root.root_cert))
    {
        let remedy = "replace it: callboard connect ca set-config";
        if let Some(problem) =
            certificate(report, "CA of the service mesh", &root, facts.now, remedy)
        {
            problem.area = Area::Mesh;
        }
    }

    let mut stated_expiries = BTreeSet::new();
    for member in members
        .iter()
        .filter(|member| matches!(member.status, ALIVE | FAILED))
    {
        let time = |tag: &str| member.tags.get(tag)?.parse().ok();
        let (Some(not_before), Some(not_after)) = (time("cert_from"), time("cert_until")) else {
            continue;
        };
        stated_expiries.insert(not_after);

        let stated_dates = Certificate {
            not_before,
            not_after,
            ..Certificate::default()
        };
        if let Some(problem) = certificate(
            report,
            &format!("certificate of {}", member.name),
            &stated_dates,
            facts.now,
            RENEW,
        ) {
            problem.on_node(&member.name);
        }
    }

    // A presented certificate with the same expiry as a stated one is taken to be that one, and is
    // not reported twice.
    for (address, presented) in &facts.certificates {
        let subject = format!("certificate of {address}");
        match presented {
            Ok(presented) if stated_expiries.contains(&presented.not_after) => {}
            Ok(presented) => drop(certificate(report, &subject, presented, facts.now, RENEW)),
            Err(reason) => report.unreadable(Severity::Warning, &subject, reason),
        }
    }
}

/// Adds the problem of a certificate that is not valid for long enough, and returns it.
pub(super) fn certificate<'a>(
    report: &'a mut Report,
    subject: &str,
    certificate: &Certificate,
    now: i64,
    remedy: &str,
) -> Option<&'a mut Problem> {
    let (severity, text, remedy) = match certificate.validity(now) {
        Validity::Valid => return None,
        Validity::EndsSoon => (
            if is_about_to_end(certificate, now) {
                Severity::Critical
            } else {
                Severity::Warning
            },
            format!("expires {}", certificate.end(now)),
            remedy,
        ),
        Validity::Ended => (
            Severity::Critical,
            format!("expired {}", certificate.end(now)),
            remedy,
        ),
        Validity::NotYet => (
            Severity::Critical,
            "is not valid yet".to_owned(),
            "synchronize the clocks of this host and of the one that made it",
        ),
    };
    Some(report.add((severity, Kind::Certificate), subject, text, remedy))
}

/// Whether its last day has begun. One that is renewed by itself never gets as near to its end.
fn is_about_to_end(certificate: &Certificate, now: i64) -> bool {
    const DAY_S: i64 = 86_400;
    let lifetime_s = certificate.not_after - certificate.not_before;
    certificate.not_after - now < DAY_S.min(lifetime_s / 40)
}

/// Only the quota of the leader applies.
fn quota(report: &mut Report, members: &[Member]) {
    let leader = members
        .iter()
        .find(|member| report.leader.as_ref() == Some(&member.name));
    let (severity, text) = match leader
        .and_then(|leader| leader.tags.get("quota_percent"))
        .map(String::as_str)
    {
        None => return,
        Some("100") => (
            Severity::Critical,
            "at its quota: registrations and other writes that add data fail".to_owned(),
        ),
        Some(percent) => (Severity::Warning, format!("above {percent} % of its quota")),
    };
    let remedy = "delete data, or raise limits.registry_max_size on the servers and reload them";
    report.add((severity, Kind::Quota), "registry", text, remedy);
}

/// Describes the leader's scheduled snapshots, and adds a problem if they are not saved.
fn snapshots(report: &mut Report, facts: &Facts) {
    let Some(result) = &facts.snapshots else {
        return;
    };
    report.note_optional("scheduled snapshots", result);
    let Some(state) = result.value() else { return };
    let leader = &state.node;
    let warning = (Severity::Warning, Kind::Snapshots);

    // Only the leader saves them, so the setting of this node alone has no effect.
    let Some(interval) = state.interval_seconds else {
        if facts
            .node
            .value()
            .is_some_and(NodeSettings::has_snapshot_directory)
        {
            let text = format!("this node would save snapshots, but the leader {leader} does not");
            let remedy = "give every server the same snapshots.directory, and restart them";
            report.add(warning, "snapshots", text, remedy);
        }
        return;
    };

    let last = report.snapshots.insert(match state.age_seconds {
        Some(seconds) => format!(
            "the last snapshot on {leader} is {} old",
            age(seconds as f64)
        ),
        None => format!("{leader} has no snapshot"),
    });

    // A snapshot is overdue only after two intervals, which leaves time to write the next one.
    let is_recent = state
        .age_seconds
        .is_some_and(|seconds| seconds / 2 <= interval);
    let text = match &state.error {
        Some(error) => format!("{last}; saving one failed: {error}"),
        None if is_recent || state.is_saving => return,
        None => format!("{last}; one is due every {}", age(interval as f64)),
    };
    let remedy =
        format!("check the space and permissions of snapshots.directory on {leader}, and its log");
    report.add(warning, "snapshots", text, remedy);
}

/// Adds a problem if the servers differ in their release, or in the commands that they read. Two
/// builds can have the same release although one cannot read the log of the other.
fn releases(report: &mut Report, members: &[Member]) {
    let running = report
        .servers
        .iter()
        .filter(|server| server.status == "alive" && !server.release.is_empty());
    let releases: BTreeSet<&str> = running.map(|server| server.release.as_str()).collect();

    let mut findings = Vec::new();
    if releases.len() > 1 {
        let releases = Vec::from_iter(releases).join(", ");
        findings.push(format!("the servers run different releases: {releases}"));
    }
    let older = servers_that_read_less(members).join(", ");
    if !older.is_empty() {
        findings.push(format!(
            "{older} cannot read all that the newest server can write"
        ));
    }

    if !findings.is_empty() {
        report.add(
            (Severity::Warning, Kind::Releases),
            "upgrade",
            findings.join("; "),
            "finish the upgrade, one server after the other",
        );
    }
}

/// Adds a problem for the running members with which the others do not work together.
fn too_old(report: &mut Report, members: &[Member]) {
    let too_old = members
        .iter()
        .filter(|member| member.status == ALIVE && member.tags.contains_key("too_old"));
    let names = Vec::from_iter(too_old.map(|member| member.name.as_str())).join(", ");
    if !names.is_empty() {
        report.add(
            (Severity::Critical, Kind::Releases),
            "upgrade",
            format!("the release of {names} is too old for a rolling upgrade to this one"),
            "upgrade these nodes now; CHANGELOG.md has the steps",
        );
    }
}

/// The running servers that state fewer readable commands than another one.
fn servers_that_read_less(members: &[Member]) -> Vec<&str> {
    let stated: Vec<(&str, u32)> = members
        .iter()
        .filter(|member| member.is_server() && member.status == ALIVE)
        .filter_map(|server| {
            Some((
                server.name.as_str(),
                server.tags.get("reads")?.parse().ok()?,
            ))
        })
        .collect();

    let newest = stated.iter().map(|(_, reads)| *reads).max().unwrap_or(0);
    let older = stated.into_iter().filter(|(_, reads)| *reads < newest);
    older.map(|(name, _)| name).collect()
}

/// Adds a problem for each configuration that an xDS client has rejected.
fn rejections(report: &mut Report, facts: &Facts) {
    let Some(result) = &facts.rejections else {
        return;
    };
    let ReadResult::Seen { value, is_filtered } = result else {
        return report.note_optional("xDS clients", result);
    };

    let critical = (Severity::Critical, Kind::XdsRejected);
    for Rejection {
        node,
        client,
        service,
        resource,
        reason,
    } in &value.rejections
    {
        let subject = format!("xDS client {client} at {node}");
        let text = format!("rejected its {resource}: {reason}");
        let remedy = "correct the config entry or the proxy's registration; until then the client \
                      keeps its earlier version";
        report
            .add(critical, subject, text, remedy)
            .of_service(service)
            .on_node(node);
    }

    // A filtered response means that there are further rejections, which the token may not read.
    if *is_filtered {
        let remedy = "use a token with operator:read to see the reasons";
        report.add(
            critical,
            "xDS clients",
            "some have rejected their configuration",
            remedy,
        );
    }

    for (server, reason) in &value.unknown {
        report.unreadable(
            Severity::Warning,
            &format!("xDS clients of {server}"),
            reason,
        );
    }
}
