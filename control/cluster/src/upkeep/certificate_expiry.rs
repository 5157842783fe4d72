//! Tells the other members when a certificate of this node expires. Gossip reaches them even
//! afterwards.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::handle::Cluster;
use crate::tls::{Tls, first_to_expire};

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until stopped.
pub async fn state_expiry(all: Vec<Arc<Tls>>, cluster: Cluster, stop: CancellationToken) {
    loop {
        let validity = first_to_expire(&all)
            .map(|certificate| (certificate.not_before, certificate.not_after));
        cluster
            .gossip
            .announce(|stated| stated.certificate = validity)
            .await;
        if stop
            .run_until_cancelled(tokio::time::sleep(INTERVAL))
            .await
            .is_none()
        {
            return;
        }
    }
}
