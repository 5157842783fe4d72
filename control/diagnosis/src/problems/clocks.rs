//! Names the hosts whose clocks are wrong: members by what they state, and other hosts by the
//! summaries of their SDKs and sidecars. Pure.

use callboard_proto::clock::{TOLERANCE, difference, is_wrong};

use super::facts::Facts;
use super::member::ALIVE;
use super::problem::{Kind, Problem, Severity};
use super::read_result::ReadResult;
use super::report::Report;

pub(super) fn judge(report: &mut Report, facts: &Facts) {
    members(report, facts);

    let traffic = facts.traffic.as_ref().and_then(ReadResult::value);
    for row in traffic.iter().flat_map(|traffic| &traffic.clocks) {
        let subject = match row.host.as_str() {
            "" => format!("clock of a host of {}", row.caller),
            host => format!("clock of {host}, a host of {}", row.caller),
        };
        add(report, subject, row.ahead_seconds, "its control node").of_service(&row.caller);
    }
}

/// Members compare their clocks with the leader's, which may be the wrong one. So the median counts
/// as right.
fn members(report: &mut Report, facts: &Facts) {
    let members = facts.members.value().into_iter().flatten();
    let mut clocks: Vec<(i64, &str)> = members
        .filter(|member| member.status == ALIVE)
        .map(|member| {
            let ahead = member.tags.get("clock_ahead");
            let ahead_s = ahead.and_then(|text| text.parse().ok()).unwrap_or(0);
            (ahead_s, member.name.as_str())
        })
        .collect();
    if clocks.is_empty() {
        return;
    }

    // Of two in the middle, the one nearer to the leader's.
    clocks.sort_unstable();
    let middle = [(clocks.len() - 1) / 2, clocks.len() / 2].map(|place| clocks[place].0);
    let right_s = std::cmp::min_by_key(middle[0], middle[1], |it| it.unsigned_abs());
    let reference = if right_s == 0 && clocks.len() < 3 {
        "the leader"
    } else {
        "most members"
    };

    for (ahead_s, name) in clocks {
        let ahead_s = ahead_s.saturating_sub(right_s);
        if is_wrong(ahead_s) {
            add(report, format!("clock of {name}"), ahead_s, reference).on_node(name);
        }
    }
}

fn add<'a>(
    report: &'a mut Report,
    subject: String,
    ahead_s: i64,
    reference: &str,
) -> &'a mut Problem {
    let mut text = format!("{} {reference}", difference(ahead_s));
    let severity = if ahead_s.unsigned_abs() < TOLERANCE.as_secs() {
        Severity::Warning
    } else {
        text.push_str(", at which TLS handshakes fail");
        Severity::Critical
    };
    let remedy = "synchronize that host with a time server (chrony, systemd-timesyncd)";
    report.add((severity, Kind::Clock), subject, text, remedy)
}
