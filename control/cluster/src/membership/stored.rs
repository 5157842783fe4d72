//! Remembers the address that this node advertises, so that a new interface of its host, or an
//! upgrade, does not change it.

use std::net::IpAddr;
use std::path::Path;

use callboard_common::private_files;
use callboard_consensus::Raft;
use tracing::warn;

use crate::feed::stored::Stored;

/// The file in the data directory: one address.
const FILE: &str = "advertise-addr";

/// What a node advertised when it last ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FormerAddress {
    /// This address.
    Stored(IpAddr),
    /// It was of a release before 0.7.0, which stored no address and took that of the default
    /// route.
    OfDefaultRoute,
}

impl FormerAddress {
    /// `None` if no node has run in the directory.
    #[must_use]
    pub fn read(data_dir: &Path) -> Option<FormerAddress> {
        // An unreadable directory is reported when the node opens it.
        let text = std::fs::read_to_string(data_dir.join(FILE)).unwrap_or_default();
        if let Ok(address) = text.trim().parse() {
            return Some(FormerAddress::Stored(address));
        }

        let has_run = Raft::has_log(Some(data_dir)) || Stored::read(data_dir).is_some();
        has_run.then_some(FormerAddress::OfDefaultRoute)
    }
}

/// Records the address of this start.
pub(crate) async fn store(data_dir: &Path, address: IpAddr) {
    if FormerAddress::read(data_dir) == Some(FormerAddress::Stored(address)) {
        return;
    }

    let path = data_dir.join(FILE);
    let text = format!("{address}\n").into_bytes();
    if let Err(error) = private_files::replace_aside(&path, text).await {
        warn!(
            path = %path.display(),
            error = &error as &dyn std::error::Error,
            "could not store the address of this node; it may change with a restart"
        );
    }
}
