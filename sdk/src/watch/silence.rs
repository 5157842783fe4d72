//! Corrects what Consul reports of an instance whose heartbeats are missing. Pure.
//!
//! Unlike Callboard's registry, Consul lets a check expire that has said no before, and it removes
//! even the last instance of a service for its silence. Used by `service_loop`.

use std::collections::HashSet;

use crate::endpoint::{Endpoint, Health, Silence};
use crate::snapshot::{Member, Snapshot};

/// Takes the excuse of silence from the rows whose checks were failing in the snapshot `old`.
pub(super) fn keep_failures(old: &Snapshot, rows: &mut [Endpoint]) {
    for row in rows.iter_mut().filter(|row| row.is_silent()) {
        let Some(before) = old.find(row.id(), row.node()) else {
            continue;
        };
        let before = before.endpoint();
        let is_excused = before.is_silent() || before.is_busy || before.is_in_maintenance;
        if before.health() == Health::Critical && !is_excused {
            row.silence = None;
        }
    }
}

/// Returns the instances of `old` that the full list `rows` lacks only for their silence, and for
/// which it has no healthy instance with the same tags.
pub(super) fn last_resorts(old: &Snapshot, rows: &[Endpoint]) -> Vec<Endpoint> {
    let mut expiring = old.members().iter().filter(|it| may_expire(it)).peekable();
    if expiring.peek().is_none() {
        return Vec::new();
    }

    let listed: HashSet<(&str, &str)> = rows.iter().map(Endpoint::identity).collect();
    expiring
        .map(|member| member.endpoint())
        .filter(|silent| !listed.contains(&silent.identity()))
        .filter(|silent| !rows.iter().any(|row| stands_in(row, silent)))
        .cloned()
        .collect()
}

/// The agent of a node removes its instances. So while the node is silent, only an operator can.
fn may_expire(member: &Member) -> bool {
    member.endpoint().silence == Some(Silence::Heartbeats)
        && member.is_long_silent()
        && !member.stats().liveness.has_refused()
}

fn stands_in(row: &Endpoint, silent: &Endpoint) -> bool {
    row.weight_effective() > 0 && silent.tags().iter().all(|tag| row.tags().contains(tag))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::endpoint::{Clock, Ejection};

    /// Returns whether a silent primary stays when it is removed at this second.
    fn stays(silence: Silence, second: u64, tag_of_peer: &str) -> bool {
        let row = |id, tag: &str| Endpoint::new(id, "::1", 1).tagged(vec![tag.to_owned()]);
        let mut silent = row("a", "primary").with_health(Health::Critical);
        silent.silence = Some(silence);

        let clock = Clock::manual();
        let old = Snapshot::empty_with("db", Ejection::default(), clock.clone()).next([silent], 1);
        clock.advance(Duration::from_secs(second));
        !last_resorts(&old, &[row("b", tag_of_peer)]).is_empty()
    }

    #[test]
    fn only_a_removal_that_consul_makes_by_itself_is_undone() {
        assert!(stays(Silence::Heartbeats, 60, "replica"));
        assert!(!stays(Silence::Heartbeats, 60, "primary"));
        assert!(!stays(Silence::Heartbeats, 20, "replica"));
        assert!(!stays(Silence::Node, 60, "replica"));
    }
}
