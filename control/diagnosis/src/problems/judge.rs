//! Finds the problems in the gathered facts. Pure.
//!
//! A problem is critical only if callers suffer, or soon will. So the loss of a member or of an
//! instance is a warning, and what follows from it, such as a missing leader, is a problem of its
//! own.

use callboard_proto::api::operator::ServerHealth;

use super::cut_off::{CutOff, Servers};
use super::facts::Facts;
use super::member::{ALIVE, FAILED, Member};
use super::problem::{Kind, Severity};
use super::read_result::ReadResult;
use super::report::{Report, Server};
use super::{
    bridge, calls, clocks, containers, datacenters, edges, enforcement, processes, quorum, refused,
    releases, services, settings, site, states, story, upkeep,
};

/// Builds the status report from what was read about the cluster: a summary, and its problems in
/// the order of their severity.
pub fn judge(facts: &Facts) -> Report {
    let mut report = Report::default();
    if let Some(node) = facts.node.value() {
        report.node.clone_from(&node.config.node_name);
        report.datacenter.clone_from(&node.config.datacenter);
    }
    report.note("the contacted node", &facts.node);

    // A refused host has no leader either, and this is the cause.
    refused::judge(&mut report, facts);
    // These two come early: `upkeep::judge` reads the servers and the leader that they put into the
    // report.
    members(&mut report, facts);
    quorum::judge(&mut report, facts);
    if let Some(result) = &facts.datacenters {
        datacenters::judge(&mut report, result);
    }
    if let Some(result) = &facts.bridge {
        bridge::judge(&mut report, result);
    }
    upkeep::judge(&mut report, facts);
    clocks::judge(&mut report, facts);
    let traffic = facts.traffic.as_ref().and_then(ReadResult::value);
    if let Some(traffic) = traffic {
        edges::judge(&mut report, traffic, facts.now);
    }
    settings::judge(&mut report, &facts.entries);

    report.services = states::decide(&facts.catalog, traffic, facts.now);
    services::judge(&mut report, facts);
    if let Some(traffic) = &facts.traffic {
        calls::judge(&mut report, traffic);
    }
    services::judge_checks(&mut report, facts);
    enforcement::judge(&mut report, facts);
    if let Some(site) = &facts.site {
        let members = facts.members.value().map(Vec::as_slice);
        site::judge(&mut report, site, members.unwrap_or_default());
    }
    if let Some(result) = &facts.releases {
        releases::judge(&mut report, result);
    }

    if let Some(traffic) = traffic {
        processes::judge(&mut report, traffic);
        containers::judge(&mut report, traffic);
        story::join(&mut report.problems, traffic);
    }

    // The sort is stable, so problems of one severity stay in the order above.
    report
        .problems
        .sort_by_key(|problem| (problem.severity, !problem.caused_by.is_empty()));
    report
}

/// Lists the servers, counts the client agents, and adds the problems of both.
fn members(report: &mut Report, facts: &Facts) {
    let members = facts.members.value().map(Vec::as_slice).unwrap_or_default();
    let health = facts
        .servers
        .value()
        .map(|health| health.servers.as_slice())
        .unwrap_or_default();
    let leader_index = health
        .iter()
        .find(|server| server.leader)
        .map(|leader| leader.last_index);
    let servers = Servers::among(members, facts.leader.value());

    for member in members {
        let cut_off = servers.cut_off(member);
        let has_problem = judge_member(report, member, cut_off.as_ref());

        if member.is_server() {
            // A server that has a problem already is not also called slow.
            let known = health.iter().find(|server| *server.name == *member.name);
            if let Some(server) = known
                && !server.healthy
                && member.status == ALIVE
                && !has_problem
            {
                add_slow_server(report, server, leader_index);
            }

            let mut row = server(member, known, leader_index);
            if cut_off.is_some() {
                row.status = "cut off";
            }
            report.servers.push(row);
        } else if cut_off.is_some() {
            report.clients.cut_off += 1;
        } else {
            report.clients.alive += usize::from(member.status == ALIVE);
            report.clients.failed += usize::from(member.status == FAILED);
        }
    }
    report.servers.sort_by(|a, b| a.name.cmp(&b.name));

    report.note("members", &facts.members);
    match &facts.servers {
        // Only the leader knows this, and a missing leader is reported separately.
        ReadResult::Failed(_) => {}
        result => report.note("how far the servers are behind", result),
    }
}

/// Adds a problem if a member has failed, has a registry that differs from the leader's, or is *cut
/// off*: alive in gossip, but unable to reach the servers. Returns whether it has one.
fn judge_member(report: &mut Report, member: &Member, cut_off: Option<&CutOff>) -> bool {
    let Member {
        name, addr, port, ..
    } = member;
    let role = if member.is_server() { "server" } else { "node" };
    let subject = || format!("{role} {name}");

    if let Some(cut_off) = cut_off {
        // Other servers take over from a server, but the programs of a host have only its agent.
        let severity = if member.is_server() {
            Severity::Warning
        } else {
            Severity::Critical
        };
        report
            .add(
                (severity, Kind::CutOff),
                subject(),
                cut_off.text,
                cut_off.remedy,
            )
            .on_node(name);
    }

    let is_diverged = member.status == ALIVE && member.tags.contains_key("diverged");
    if is_diverged {
        let text = "not serving: its registry differs from the leader's";
        let remedy = "it takes the leader's copy by itself; if this lasts, read the leader's log";
        report
            .add(
                (Severity::Critical, Kind::Diverged),
                subject(),
                text,
                remedy,
            )
            .on_node(name);
    }

    if member.status == ALIVE && member.tags.contains_key("udp_closed") {
        let text = format!("port {port} is closed for UDP, so its gossip uses TCP");
        let remedy = format!("open port {port} (UDP) of {addr} in both directions");
        report
            .add(
                (Severity::Warning, Kind::UdpClosed),
                subject(),
                text,
                remedy,
            )
            .on_node(name);
    }

    let has_failed = member.status == FAILED;
    if has_failed {
        let text = format!("down, no response at {addr}:{port}");
        let remedy = format!(
            "start it, and open its port {port} (TCP and UDP); if it is gone: callboard \
             force-leave {name}"
        );
        report
            .add((Severity::Warning, Kind::NodeDown), subject(), text, remedy)
            .on_node(name);
    }
    cut_off.is_some() || is_diverged || has_failed
}

/// Adds the problem of a live server that the leader does not count as healthy.
fn add_slow_server(report: &mut Report, server: &ServerHealth, leader_index: Option<u64>) {
    let text = match leader_index.map(|last| last.saturating_sub(server.last_index)) {
        Some(behind) if behind > 0 => format!("too slow: {behind} log entries behind the leader"),
        _ => "not healthy yet, or too slow to respond to the leader".to_owned(),
    };
    let remedy = "wait a minute after a start; otherwise check its disk, its load and port \
                  8300 (TCP)";
    let subject = format!("server {}", server.name);
    report
        .add(
            (Severity::Warning, Kind::ServerBehind),
            subject,
            text,
            remedy,
        )
        .on_node(&server.name);
}

/// The row of a server. `last` is the index of the leader's last log entry.
fn server(member: &Member, health: Option<&ServerHealth>, last: Option<u64>) -> Server {
    Server {
        name: member.name.clone(),
        address: member.server_address().unwrap_or_default(),
        status: member.status_word(),
        role: match health {
            None => "",
            Some(server) if server.leader => "leader",
            Some(server) if server.voter => "voter",
            Some(_) => "non-voter",
        },
        behind: health.and_then(|server| Some(last?.saturating_sub(server.last_index))),
        last_contact: match health {
            Some(server) if !server.leader && server.last_contact.0 < i64::MAX => {
                server.last_contact.to_string()
            }
            _ => String::new(),
        },
        release: member
            .tags
            .get("release")
            .or_else(|| member.tags.get("build"))
            .cloned()
            .unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::health::ServiceEntry;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::problems::catalog::InstanceHealth;
    use crate::problems::read_quorum::estimate;
    use crate::problems::{CatalogHealth, Conditions};

    fn result<T: DeserializeOwned>(value: Value) -> ReadResult<T> {
        ReadResult::Seen {
            value: serde_json::from_value(value).unwrap(),
            is_filtered: false,
        }
    }

    /// The facts of three servers with the given statuses.
    fn facts(statuses: [u8; 3], leader: &str) -> Facts {
        let member = |(place, status): (usize, u8)| {
            json!({"Name": format!("n{place}"), "Addr": "10.0.0.1", "Port": 1, "Status": status,
                "Tags": {"role": "consul", "port": place.to_string(), "release": "1.0.0"}})
        };
        let members = result(statuses.into_iter().enumerate().map(member).collect());
        let peers = result(json!(["10.0.0.1:0", "10.0.0.1:1", "10.0.0.1:2"]));
        Facts {
            now: 0,
            node: result(json!({"Config": {"NodeName": "n0", "Datacenter": "dc1"}})),
            leader: result(json!(leader)),
            quorum: estimate(leader.to_owned(), peers, &members),
            members,
            servers: ReadResult::Failed("no leader".into()),
            catalog: CatalogHealth {
                checks: [result(json!([])), result(json!([]))],
                conditions: Conditions::default(),
                services: result(json!(2)),
                suspects: [].into(),
            },
            served_elsewhere: [].into(),
            traffic: None,
            datacenters: None,
            snapshots: None,
            rejections: None,
            releases: None,
            bridge: None,
            entries: Vec::new(),
            enforcement: None,
            site: None,
            roots: ReadResult::Failed("off".into()),
            certificates: Vec::new(),
        }
    }

    fn texts(report: &Report) -> Vec<String> {
        report
            .problems
            .iter()
            .map(|problem| format!("{}: {}", problem.subject, problem.text))
            .collect()
    }

    #[test]
    fn a_healthy_cluster_has_no_problems() {
        let report = judge(&facts([1, 1, 1], "10.0.0.1:2"));
        assert_eq!(
            (texts(&report), report.leader.as_deref()),
            (Vec::new(), Some("n2"))
        );
        assert!(report.hidden.is_empty() && report.services.passing == 2);
    }

    #[test]
    fn servers_of_one_release_are_mixed_if_one_reads_less() {
        let mut facts = facts([1, 1, 1], "10.0.0.1:2");
        facts.members = facts.members.map(|mut members| {
            for (member, reads) in members.iter_mut().zip(["10", "7", "10"]) {
                member.tags.insert("reads".into(), reads.into());
            }
            members
        });
        assert_eq!(
            texts(&judge(&facts)),
            ["upgrade: n1 cannot read all that the newest server can write"]
        );
    }

    #[test]
    fn a_member_that_is_too_old_is_critical() {
        let mut facts = facts([1, 1, 1], "10.0.0.1:2");
        facts.members = facts.members.map(|mut members| {
            members[1].tags.insert("too_old".into(), "1".into());
            members
        });
        let report = judge(&facts);
        assert_eq!(
            texts(&report),
            ["upgrade: the release of n1 is too old for a rolling upgrade to this one"]
        );
        assert!(report.is_critical());
    }

    #[test]
    fn a_lost_quorum_is_told_by_gossip() {
        let report = judge(&facts([1, 4, 4], ""));
        let expect =
            "leader: there is none, because 1 of 3 voters are alive and 2 are needed: writes fail";
        assert!(
            texts(&report).iter().any(|text| text == expect) && report.is_critical(),
            "{report:?}"
        );
        let report = judge(&facts([1, 1, 4], "10.0.0.1:0"));
        assert!(!report.is_critical(), "{report:?}");
        let texts = texts(&report);
        assert_eq!(texts[0], "server n2: down, no response at 10.0.0.1:1");
        assert!(
            texts[1].contains("no further server may fail: 2 of 3"),
            "{texts:?}"
        );
    }

    #[test]
    fn a_failed_check_shows_the_first_line_of_its_output() {
        let mut facts = facts([1, 1, 1], "10.0.0.1:0");
        let check = json!({"Node": "n1", "CheckID": "c", "Name": "http", "Status": "critical",
            "ServiceID": "web-1", "ServiceName": "web", "Output": "\n refused \nmore"});
        facts.catalog.checks[0] = result(json!([check]));
        let entry = json!({
            "Node": {"Node": "n1", "Address": "a"},
            "Service": {"ID": "web-1", "Service": "web", "Port": 1, "Address": ""},
            "Checks": [check],
        });
        let statuses = result::<ServiceEntry>(entry)
            .map(|entry| vec![InstanceHealth::of(&entry, &Conditions::default())]);
        facts.catalog.suspects.insert("web".into(), statuses);
        let report = judge(&facts);
        assert_eq!(
            texts(&report),
            [
                "service web: none of its 1 instances can be called",
                "web-1 on n1: http: refused"
            ]
        );
        assert_eq!((report.services.critical, report.services.passing), (1, 1));
        assert!(report.is_critical());

        facts.served_elsewhere.insert("web".into());
        assert!(!judge(&facts).is_critical(), "its failover is used");

        facts.served_elsewhere.clear();
        if let Some(ReadResult::Seen { is_filtered, .. }) = facts.catalog.suspects.get_mut("web") {
            *is_filtered = true;
        }
        assert!(!judge(&facts).is_critical(), "hidden instances may pass");
    }

    #[test]
    fn the_clock_that_differs_from_most_is_named_even_if_it_is_the_leaders() {
        for (ahead, expect) in [
            (["0", "0", "-300"], "n2: 5 minutes behind most members"),
            (["0", "-300", "-301"], "n0: 5 minutes ahead of most members"),
        ] {
            let mut facts = facts([1, 1, 1], "10.0.0.1:0");
            for (member, ahead) in facts.members.value_mut().unwrap().iter_mut().zip(ahead) {
                member.tags.insert("clock_ahead".into(), ahead.into());
            }
            assert_eq!(texts(&judge(&facts)), [format!("clock of {expect}")]);
        }
    }

    #[test]
    fn what_the_token_may_not_see_is_named() {
        let mut facts = facts([1, 1, 1], "10.0.0.1:0");
        facts.servers = ReadResult::Denied("lacks permission 'operator:read'".into());
        facts.catalog.services = ReadResult::Seen {
            value: 0,
            is_filtered: true,
        };
        let report = judge(&facts);
        let hidden: Vec<_> = report.hidden.iter().map(|hidden| hidden.what).collect();
        assert_eq!(hidden, ["how far the servers are behind", "services"]);
        assert!(!report.is_critical());
    }
}
