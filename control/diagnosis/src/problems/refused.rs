//! Finds the hosts whose services the catalog lacks, because the cluster refuses them or their
//! registrations. Pure.

use std::collections::BTreeSet;

use super::facts::Facts;
use super::member::{ALIVE, Member};
use super::problem::{Kind, Severity};
use super::report::Report;

pub(super) fn judge(report: &mut Report, facts: &Facts) {
    let members = facts.members.value().into_iter().flatten();
    let alive: Vec<&Member> = members.filter(|member| member.status == ALIVE).collect();

    // Each server that the host has asked states the same clash.
    let clashes: BTreeSet<_> = alive.iter().filter_map(|it| name_clash(it)).collect();
    for [name, holder, refused] in clashes {
        report.add(
            (Severity::Critical, Kind::NameTaken),
            format!("host {refused}"),
            format!("cannot join, because the member at {holder} has its name {name}"),
            "give one of them another node_name, and restart it",
        );
    }

    for Member { name, tags, .. } in alive {
        let Some(count) = tags.get("refused_entries") else {
            continue;
        };
        report
            .add(
                (Severity::Critical, Kind::RegistrationRefused),
                format!("node {name}"),
                format!("the registry refuses {count} of its services and checks"),
                "its log has the reason; if a permission is missing, allow it, or give the \
                 definition another token and run there: callboard reload",
            )
            .on_node(name);
    }
}

/// The name, the address of the member that has it, and that of the refused host.
fn name_clash(member: &Member) -> Option<[&String; 3]> {
    Some([
        member.tags.get("clash_name")?,
        member.tags.get("clash_holder")?,
        member.tags.get("clash_refused")?,
    ])
}
