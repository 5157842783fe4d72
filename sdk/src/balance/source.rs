//! Where the snapshots of a balancer come from.

use std::future::Future;
use std::pin::Pin;

use crate::endpoint::HiddenBy;
use crate::error::Cause;

/// Publishes snapshots to balancers, and knows why there is none yet.
pub(crate) trait SnapshotSource: Send + Sync {
    /// Waits for the first snapshot, as long as calls may wait for it.
    fn first_snapshot(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;

    /// Says why there is no snapshot.
    fn missing(&self) -> Cause;

    /// Returns the permission for lack of which instances are missing in the snapshot.
    fn hidden_by(&self) -> Option<HiddenBy>;

    /// Returns how many instances are missing in the snapshot because they lack its named port.
    fn without_port(&self) -> usize;
}
