//! Connects to endpoints that the registry suddenly no longer lists or no longer hears from, to
//! learn whether they are gone.

use std::sync::Arc;
use std::time::Duration;

use super::mass_removal::{DialCounts, MassRemovalSettings};
use crate::endpoint::Endpoint;
use crate::net::{Dialer, Tasks, is_refusal};
use crate::snapshot::Member;

pub(super) struct RemovalCheck {
    /// None where endpoints cannot be dialed.
    dialer: Option<Dialer>,
    samples: usize,
    timeout: Duration,
}

impl RemovalCheck {
    pub(super) fn new(dialer: Option<Dialer>, settings: &MassRemovalSettings) -> Self {
        Self {
            dialer,
            samples: settings.samples,
            timeout: settings.connect_timeout,
        }
    }

    /// Connects to a random sample of the missing endpoints, at their old address and where
    /// `listed` has them now.
    pub(super) async fn dial(
        &self,
        mut missing: Vec<Arc<Member>>,
        listed: &[Endpoint],
    ) -> DialCounts {
        let mut counts = DialCounts::default();
        let Some(dialer) = &self.dialer else {
            return counts;
        };

        // The samples are dialed at the same time, so a check takes at most one timeout.
        let mut attempts = tokio::task::JoinSet::new();
        for _ in 0..self.samples.min(missing.len()) {
            let member = missing.swap_remove(fastrand::usize(..missing.len()));
            // Of two rows of one instance the later one counts.
            let moved_to = listed
                .iter()
                .rfind(|row| row.identity() == member.endpoint().identity())
                .filter(|row| row.authority() != member.endpoint().authority())
                .cloned();
            attempts.spawn(is_lost(dialer.clone(), member, moved_to, self.timeout));
        }

        while let Some(lost) = attempts.join_next().await {
            match lost {
                Ok(true) => counts.answered += 1,
                _ => counts.failed += 1,
            }
        }
        counts
    }

    /// Connects once, in the background, to a few instances that have turned silent. Without calls,
    /// a caller would miss that the port of one is closed before another program takes it.
    pub(super) fn find_ended<'a>(
        &self,
        silent: impl Iterator<Item = &'a Arc<Member>>,
        tasks: &Tasks,
    ) {
        let Some(dialer) = &self.dialer else {
            return;
        };

        let unproven = silent.filter(|member| !member.endpoint().proves_identity());
        for member in unproven.take(self.samples) {
            tasks.spawn(record_refusal(
                dialer.clone(),
                Arc::clone(member),
                self.timeout,
            ));
        }
    }
}

/// Returns whether an endpoint accepts connections at its old address and not where it is listed
/// now. A connection to the new address is sufficient proof of a move, because the old one may
/// still accept connections for a while.
async fn is_lost(
    dialer: Dialer,
    member: Arc<Member>,
    moved_to: Option<Endpoint>,
    timeout: Duration,
) -> bool {
    let old = accepts(&dialer, member.endpoint(), timeout);
    let Some(moved_to) = &moved_to else {
        return old.await;
    };

    // The first result may decide alone; then the other connection is not awaited.
    let new = accepts(&dialer, moved_to, timeout);
    tokio::pin!(old, new);
    tokio::select! {
        new_accepts = &mut new => !new_accepts && old.await,
        old_accepts = &mut old => old_accepts && !new.await,
    }
}

async fn record_refusal(dialer: Dialer, member: Arc<Member>, timeout: Duration) {
    let endpoint = member.endpoint();
    let knocking = dialer.knock(endpoint.authority(), endpoint.socket());
    if let Ok(Err(error)) = tokio::time::timeout(timeout, knocking).await
        && is_refusal(&error)
    {
        member.record_refusal();
    }
}

async fn accepts(dialer: &Dialer, endpoint: &Endpoint, timeout: Duration) -> bool {
    dialer
        .accepts(endpoint.authority(), endpoint.socket(), timeout)
        .await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::snapshot::Snapshot;

    fn at(port: u16) -> Endpoint {
        Endpoint::new("web-1", "127.0.0.1", port)
    }

    #[tokio::test]
    async fn an_endpoint_is_lost_if_only_its_old_address_accepts_connections() {
        let old = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let new = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let old_port = old.local_addr().unwrap().port();
        let new_port = new.local_addr().unwrap().port();
        let snapshot = Snapshot::empty("web").next([at(old_port)], 1);
        let missing = || {
            snapshot
                .members()
                .iter()
                .map(Arc::clone)
                .collect::<Vec<_>>()
        };
        let settings = MassRemovalSettings {
            connect_timeout: Duration::from_secs(10),
            ..MassRemovalSettings::default()
        };
        let check = RemovalCheck::new(Some(Dialer::Tcp), &settings);
        let lost = async |listed: &[Endpoint]| check.dial(missing(), listed).await.answered;
        assert_eq!(
            (lost(&[at(new_port)]).await, lost(&[]).await),
            (0, 1),
            "it moved; then it is not listed"
        );
        drop(new);
        assert_eq!(
            lost(&[at(new_port)]).await,
            1,
            "the listed address refuses connections"
        );
        drop(old);
        assert_eq!(
            (lost(&[at(new_port)]).await, lost(&[]).await),
            (0, 0),
            "both addresses refuse connections"
        );
    }
}
