//! Decides whether an update that removes nearly all instances of a service is passed on at once.
//!
//! The registry may have been restored from an old snapshot or changed by mistake, while the
//! instances still serve. By the SDK's default settings, the removed instances stay while some of
//! them accept connections, for a limited time. Critical instances are never kept.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use callboard::internal::net::knock;
use callboard::watch::MassRemovalSettings;

use crate::build::Backend;

/// The time between two checks.
const PAUSE: Duration = Duration::from_secs(1);

/// The instances that an update removes. `listed` has the addresses of all registered ones,
/// critical ones too.
pub(crate) fn missing(before: &[Backend], listed: &HashSet<(IpAddr, u16)>) -> Vec<Backend> {
    before
        .iter()
        .filter(|backend| !listed.contains(&(backend.address, backend.port)))
        .cloned()
        .collect()
}

/// Whether so many instances were removed that the removal must be verified. Added instances offset
/// removed ones, because a replacement is not a loss.
pub(crate) fn is_suspicious(before: &[Backend], after: &[Backend], missing: usize) -> bool {
    let rule = MassRemovalSettings::default();
    let known: HashSet<(IpAddr, u16)> = before
        .iter()
        .map(|backend| (backend.address, backend.port))
        .collect();
    let come = after
        .iter()
        .filter(|backend| !known.contains(&(backend.address, backend.port)))
        .count();
    let lost = missing.saturating_sub(come);
    let is_most = before.len() >= rule.least && lost as f64 > rule.share * before.len() as f64;
    lost > 0 && (lost == before.len() || is_most)
}

/// Returns when none of the instances accepts connections, or after the maximum hold time.
pub(crate) async fn gone(mut instances: Vec<SocketAddr>) {
    let MassRemovalSettings {
        hold,
        samples,
        connect_timeout,
        ..
    } = MassRemovalSettings::default();
    let all = async {
        loop {
            fastrand::shuffle(&mut instances);
            let accepts = instances
                .iter()
                .take(samples)
                .map(|address| accepts(*address, connect_timeout));
            if !futures_util::future::join_all(accepts)
                .await
                .contains(&true)
            {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    // After the hold time, trust the registry.
    let _ = tokio::time::timeout(hold, all).await;
}

async fn accepts(address: SocketAddr, limit: Duration) -> bool {
    matches!(
        tokio::time::timeout(limit, knock(address)).await,
        Ok(Ok(()))
    )
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    fn backends(ports: std::ops::Range<u16>) -> Vec<Backend> {
        ports
            .map(|port| Backend {
                address: [127, 0, 0, 1].into(),
                port,
                weight: 1,
                zone: "".into(),
                is_suspect: false,
            })
            .collect()
    }

    fn lost(before: std::ops::Range<u16>, after: std::ops::Range<u16>) -> usize {
        let before = backends(before);
        let after = backends(after);
        let missing = missing(
            &before,
            &after
                .iter()
                .map(|backend| (backend.address, backend.port))
                .collect(),
        )
        .len();
        if is_suspicious(&before, &after, missing) {
            missing
        } else {
            0
        }
    }

    #[test]
    fn only_the_removal_of_most_instances_is_suspicious() {
        assert_eq!(lost(1..2, 0..0), 1, "all of one");
        assert_eq!(lost(1..3, 1..2), 0, "one of two");
        assert_eq!(lost(1..11, 1..4), 0, "70 %");
        assert_eq!(lost(1..11, 1..3), 8, "more than 70 %");
        assert_eq!(lost(1..11, 21..31), 0, "replaced");
        assert_eq!(lost(0..0, 0..0), 0, "there was none");
        let all = backends(1..4);
        let listed = all
            .iter()
            .map(|backend| (backend.address, backend.port))
            .collect();
        assert!(
            missing(&all, &listed).is_empty(),
            "critical ones are not missing"
        );
    }

    #[tokio::test]
    async fn instances_are_gone_when_none_accepts_connections() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut waits = std::pin::pin!(gone(vec![address]));
        assert!(timeout(PAUSE / 2, &mut waits).await.is_err());

        drop(listener);
        let hold = MassRemovalSettings::default().hold;
        assert!(timeout(hold / 2, waits).await.is_ok());
    }
}
