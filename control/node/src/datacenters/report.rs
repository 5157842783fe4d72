//! The state of links, copies and replication at one server, for operators.

use std::time::Duration;

use callboard_cluster::links::LinkStatus;
use callboard_common::responses::datacenters::{
    CopiesReport, DatacenterReport, FollowingReport, LinkReport, LinkState, ReplicationReport,
};

use crate::datacenters::copies::Copies;
use crate::datacenters::replication::Replication;

/// Describes each known datacenter for operators: the local one, then the others by name. The
/// primary is listed even if it was never reached.
#[must_use]
pub fn report(copies: &Copies, replication: &Replication) -> Vec<DatacenterReport> {
    let links = copies.links();
    let name = links.own().to_owned();
    let servers = links.own_servers().len();
    let primary = links.primary();
    let mut all = vec![DatacenterReport {
        name,
        local: true,
        servers,
        ..DatacenterReport::default()
    }];
    all.extend(links.all().into_iter().map(|link| linked(link, copies)));

    // Expelled datacenters have no link, and neither has a primary that was never reached.
    let expelled = replication
        .members()
        .into_iter()
        .filter(|(name, _)| links.is_expelled(name));
    all.extend(expelled.map(|(name, expelled)| DatacenterReport {
        name,
        expelled,
        ..DatacenterReport::default()
    }));
    if all.iter().all(|row| *row.name != *primary) {
        let error = Some("none of its servers has been joined".to_owned());
        let link = LinkReport {
            state: LinkState::Down,
            round_trip_seconds: None,
            last_contact_seconds: None,
            error,
        };
        all.push(DatacenterReport {
            name: primary.to_string(),
            link: Some(link),
            ..DatacenterReport::default()
        });
    }

    // The primary follows no other. This datacenter's replication is shown in the primary's row.
    for row in &mut all {
        row.primary = *row.name == *primary;
        row.following.take_if(|_| row.primary);
        row.replication = (row.primary && !row.local).then(|| replicated(replication));
    }
    all[1..].sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// Describes another datacenter for operators: the state of the link to it, and how fresh this
/// server's copies of its services are.
fn linked(status: LinkStatus, copies: &Copies) -> DatacenterReport {
    let state = match status.connected {
        Some(_) if status.leaderless.is_some() => LinkState::Leaderless,
        Some(_) => LinkState::Up,
        None if status.error.is_some() => LinkState::Down,
        None => LinkState::Connecting,
    };

    let mut copied = CopiesReport::default();
    for copy in copies.of_datacenter(&status.datacenter) {
        let copy = copy.subscribe().borrow().clone();
        copied.services += 1;
        copied.stale += u32::from(!copy.is_live);
        copied.age_seconds = copied.age_seconds.max(copy.age().as_secs_f64());
    }

    let link = LinkReport {
        state,
        round_trip_seconds: status.round_trip.as_ref().map(Duration::as_secs_f64),
        last_contact_seconds: status.last_contact.as_ref().map(Duration::as_secs_f64),
        error: status.error,
    };
    let name = status.datacenter;
    let servers = status.servers.len();
    let following = status.following.map(|result| FollowingReport {
        error: result.err(),
        // "Ahead" compares how much two secondaries have replicated, so it is false at the primary.
        ahead: status.is_ahead && *copies.links().primary() != *copies.links().own(),
    });
    DatacenterReport {
        name,
        servers,
        following,
        link: Some(link),
        copies: Some(copied),
        ..DatacenterReport::default()
    }
}

fn replicated(replication: &Replication) -> ReplicationReport {
    let status = replication.status();
    let (since, error) = status.failure.unzip();
    let lag = since.map(|since| since.elapsed().unwrap_or_default().as_secs_f64());
    ReplicationReport {
        lag_seconds: lag.or(status.last_success.map(|_| 0.0)),
        error,
    }
}
