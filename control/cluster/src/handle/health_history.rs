//! Since when each server has been healthy or unhealthy. Only the leader records it; a new leader
//! starts again.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::rpc::server_info::ServerHealth;

/// The last status of each server and its start, by identity in the Raft log.
#[derive(Debug, Default)]
pub(crate) struct HealthHistory {
    known: Mutex<HashMap<u64, (bool, Duration)>>,
}

impl HealthHistory {
    /// Records the present status of all servers and sets `since` in each row. Servers without a
    /// row are dropped.
    pub(crate) fn record(&self, rows: &mut [ServerHealth], now: Duration) {
        let mut known = self.known.lock();
        let before = std::mem::take(&mut *known);
        for row in rows {
            let same = before
                .get(&row.server.raft_id)
                .filter(|(healthy, _)| *healthy == row.healthy);
            row.since = same.map_or(now, |(_, since)| *since);
            known.insert(row.server.raft_id, (row.healthy, row.since));
        }
    }

    /// Drops everything, because another node leads.
    pub(crate) fn clear(&self) {
        self.known.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::server_info::ServerInfo;

    #[test]
    fn since_changes_with_the_status_only() {
        let history = HealthHistory::default();
        let record = |healthy: &[(u64, bool)], now| {
            let row = |(raft_id, healthy): &(u64, bool)| ServerHealth {
                server: ServerInfo {
                    raft_id: *raft_id,
                    id: String::new(),
                    name: String::new(),
                    address: String::new(),
                    leader: false,
                    voter: true,
                    last_index: 0,
                },
                member: None,
                last_contact: None,
                last_term: 0,
                healthy: *healthy,
                since: Duration::ZERO,
            };
            let mut rows: Vec<_> = healthy.iter().map(row).collect();
            history.record(&mut rows, Duration::from_secs(now));
            rows.iter()
                .map(|row| row.since.as_secs())
                .collect::<Vec<_>>()
        };
        assert_eq!(record(&[(1, true), (2, false)], 10), [10, 10]);
        assert_eq!(record(&[(1, true), (2, true)], 20), [10, 20]);
        assert_eq!(record(&[(2, true)], 30), [20]);
        assert_eq!(
            record(&[(1, true), (2, true)], 40),
            [40, 20],
            "a server that returns starts again"
        );
        history.clear();
        assert_eq!(record(&[(2, true)], 50), [50]);
    }
}
