//! Whether this server has lost its data, and has begun a cluster beside its former one.
//!
//! Its registry is then empty, and its writes would be lost, so it stops serving until a restart.
//! The former cluster shows that by missing it: in its member list, or in its Raft log.

use callboard_common::responses::quorum::ForeignServer;
use tokio::sync::watch;
use tracing::error;

use super::member_info::MemberInfo;
use super::member_list::{MemberRow, MemberStatus};

/// Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Displacement(watch::Sender<Option<ForeignServer>>);

impl Displacement {
    /// Records a server of the former cluster.
    pub(crate) fn set(&self, server: ForeignServer) {
        if self.0.borrow().is_none() {
            error!(
                address = server.address,
                cluster = server.cluster,
                "this server has lost its data, and its cluster still runs; it stops serving. \
                 Delete its data directory, and start it with retry_join and without bootstrap"
            );
            self.0.send_replace(Some(server));
        }
    }

    /// That server, if this one is displaced.
    pub(crate) fn by(&self) -> Option<ForeignServer> {
        self.0.borrow().clone()
    }

    /// Waits until this server is displaced.
    pub(crate) async fn until_set(&self) {
        // The channel cannot close, because `self` owns a sender.
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }
}

/// Whether another cluster with the members `theirs` is the real one of the server `local`, whose
/// own has the members `ours`. That is so if it misses a server with this name. But a cluster that
/// has replaced a lost one does not give way to the remains of that.
pub(super) fn displaces(theirs: &[MemberRow], ours: &[MemberRow], local: &MemberInfo) -> bool {
    let is_missed = |row: &MemberRow| {
        row.info.folded_name() == local.folded_name()
            && row.info.is_server()
            && row.info.raft_id != local.raft_id
            && row.status == MemberStatus::Failed
    };
    let servers_up = |rows: &[MemberRow]| {
        let servers = rows.iter().filter(|row| row.info.is_server());
        servers
            .filter(|row| row.status == MemberStatus::Alive)
            .count()
    };
    local.is_server() && theirs.iter().any(is_missed) && servers_up(theirs) >= servers_up(ours)
}
