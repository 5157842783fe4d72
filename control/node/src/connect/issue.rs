//! Leaf certificates of services: issued on first request and renewed before they expire.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_registry::Topic;
use tokio::time::Instant;

use super::authority::Authority;
use super::clock::{covering, now, seconds};
use super::error::Error;
use super::leaf::{Leaf, renewal};
use super::settings::CaOptions;
use super::sign;

impl Authority {
    /// The certificate of a service. With an index, waits for a newer one and returns the present
    /// one when `wait` is over.
    ///
    /// # Errors
    /// Why there is no certificate.
    pub async fn leaf(
        &self,
        service: &str,
        seen: Option<Index>,
        wait: Duration,
    ) -> Result<Arc<Leaf>, Error> {
        let deadline = Instant::now() + wait;
        loop {
            let mut roots = self.shared.cluster.hub().subscribe(&[Topic::CaRoots]);
            let leaf = self.current(service).await?;
            if seen.is_none_or(|seen| leaf.index > seen) {
                return Ok(leaf);
            }

            let left = leaf.renew_at.saturating_sub(now().unix_timestamp()).max(1);
            tokio::select! {
                () = tokio::time::sleep_until(deadline) => return Ok(leaf),
                () = tokio::time::sleep(Duration::from_secs(left.unsigned_abs())) => {}
                () = roots.changed() => {}
                () = self.shared.cluster.clock().stepped_since(leaf.clock_steps) => {}
            }
        }
    }

    /// The certificate of a service, which is issued if there is none, if it is due for renewal, if
    /// another root is active, or if the clock has stepped.
    async fn current(&self, service: &str) -> Result<Arc<Leaf>, Error> {
        // The lock is held to the end, so that concurrent requests get one certificate.
        let slot = self.shared.leaves.slot(service, now().unix_timestamp())?;
        let mut held = slot.lock().await;
        let registry = self.started().await?;
        let root = registry.ca_active().ok_or(Error::Busy)?;
        let now = self.shared.cluster.clock().now();
        let fresh = |leaf: &&Arc<Leaf>| {
            leaf.root == root.id
                && leaf.clock_steps == now.steps
                && seconds(now.shown) < leaf.renew_at
        };
        if let Some(leaf) = held.as_ref().filter(fresh) {
            return Ok(leaf.clone());
        }

        // Datacenters that sign with one root must not repeat each other's serial numbers. So each
        // counts in its own range: 24 bits of the hash of its name stand above a counter of 39
        // bits.
        let (number, index) = self.next_serial().await?;
        let datacenter = &self.shared.options.datacenter;
        let range = registry.primary().map_or(0, |_| {
            twox_hash::XxHash3_64::oneshot(datacenter.as_bytes()) >> 40 << 39
        });
        let number = number + range;

        let ttl = CaOptions::from_body(&registry.ca_settings().body).leaf_ttl;
        let domain = registry.trust_domain();
        let (begin, length) = covering(now, ttl);
        let signed = sign::service(root, domain, datacenter, service, number, length, begin)?;

        // The lifetime is less than the TTL if the root expires before.
        let end = Duration::from_secs(signed.not_after.max(0).unsigned_abs());
        let lifetime = end.saturating_sub(now.shown).min(ttl);
        let leaf = Arc::new(Leaf {
            service: service.into(),
            serial: number,
            chain: signed.chain.into(),
            key: signed.key,
            uri: signed.uri.into(),
            valid_after: signed.not_before,
            valid_before: signed.not_after,
            index,
            root: root.id.clone(),
            renew_at: seconds(now.shown + renewal(lifetime, fastrand::f64())),
            clock_steps: now.steps,
        });
        *held = Some(leaf.clone());
        Ok(leaf)
    }
}
