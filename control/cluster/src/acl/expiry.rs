//! Deletes expired tokens.
//!
//! The registry has no clock, so the leader proposes the deletion. Until then the resolver rejects
//! an expired token.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use callboard_proto::text::Text;
use callboard_registry::{AclCommand, AclTopic, Command, Registry, Topic};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{Cluster, LeaderTerm};

/// The pause after a failed deletion.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest sleep, because the system clock may be changed meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The time since 1970.
#[must_use]
pub fn now() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// The expired tokens, and the time until the next one expires.
fn due(registry: &Registry, now: Duration) -> (Vec<Text>, Option<Duration>) {
    let ends = registry
        .acl_tokens()
        .filter_map(|token| Some((token.expires?, &token.accessor)));
    let mut over = Vec::new();
    let mut next = None::<Duration>;
    for (expires, accessor) in ends {
        match expires.checked_sub(now).filter(|left| !left.is_zero()) {
            None => over.push(accessor.clone()),
            Some(left) => next = Some(next.map_or(left, |known| known.min(left))),
        }
    }
    (over, next)
}

/// Deletes expired tokens while this node leads, until `stop` is cancelled. `clock` returns the
/// time since 1970.
pub async fn delete_expired_tokens(
    cluster: Cluster,
    clock: impl Fn() -> Duration,
    stop: CancellationToken,
) {
    cluster
        .while_leader(stop, |term| as_leader(term, &clock))
        .await;
}

async fn as_leader(term: LeaderTerm, clock: impl Fn() -> Duration) {
    loop {
        // Subscribe before reading, so that a token that is created in between is not missed.
        let mut tokens = term.hub().subscribe(&[Topic::Acl(AclTopic::Tokens)]);
        let (accessors, until_next_expiry) = due(&term.registry(), clock());
        let mut pause = until_next_expiry.unwrap_or(SLEEP_MAX).min(SLEEP_MAX);

        if !accessors.is_empty() {
            pause = PAUSE;
            let command = Command::Acl(AclCommand::TokensDelete { accessors });
            match term.propose(command).await {
                // The pause was computed from the state before the deletion, so look again.
                Ok(()) => continue,
                Err(error) => {
                    warn!(
                        error = &error as &dyn std::error::Error,
                        "could not delete expired tokens; retrying"
                    );
                }
            }
        }

        tokio::select! {
            () = tokens.changed() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use callboard_proto::acl::rows::{Sources, TokenRow};

    use super::*;
    use crate::ClusterOptions;
    use crate::acl::{Secret, seed};
    use callboard_registry::Write;

    #[tokio::test]
    async fn the_leader_deletes_expired_tokens() {
        let (cluster, _rpc) = Cluster::start(ClusterOptions::alone().await).await.unwrap();
        cluster
            .subscribe()
            .wait_for(|status| status.ready)
            .await
            .unwrap();
        let put = async |secret: &str, expires: Option<u64>| {
            let token = seed::token(&Secret::new(secret), "", Sources::default(), Duration::ZERO);
            let token = Box::new(TokenRow {
                expires: expires.map(Duration::from_secs),
                ..token
            });
            let accessor = token.accessor.clone();
            let command = AclCommand::TokenPut {
                token,
                write: Write::Create,
            };
            cluster.propose(Command::Acl(command)).await.unwrap();
            accessor
        };
        let ends = put("a", Some(10)).await;
        let later = put("b", Some(1000)).await;
        let stays = put("c", None).await;
        assert_eq!(
            due(&cluster.registry(), Duration::from_secs(9)),
            (vec![], Some(Duration::from_secs(1)))
        );
        let time = Arc::new(AtomicU64::new(9));
        let clock = time.clone();
        let stop = CancellationToken::new();
        let keeper = tokio::spawn(delete_expired_tokens(
            cluster.clone(),
            move || Duration::from_secs(clock.load(Ordering::SeqCst)),
            stop.clone(),
        ));
        let mut tokens = cluster.hub().subscribe(&[Topic::Acl(AclTopic::Tokens)]);
        time.store(10, Ordering::SeqCst);
        // Any change makes the task check again.
        put("d", None).await;
        while cluster.registry().acl_token(&ends).is_some() {
            tokens.changed().await;
        }
        let registry = cluster.registry();
        assert!(registry.acl_token(&later).is_some() && registry.acl_token(&stays).is_some());
        stop.cancel();
        keeper.await.unwrap();
        cluster.shutdown().await;
    }
}
