//! Deletes expired tokens.
//!
//! The registry has no clock, so the leader proposes the deletion. Until then the resolver rejects
//! an expired token. A deletion cannot be undone, so it does not follow a step of the clock.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use callboard_proto::acl::rows::TokenRow;
use callboard_proto::text::Text;
use callboard_registry::{AclCommand, AclTopic, Command, Topic};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::clock::SETTLING;
use crate::ttl_timers::sleep_until;
use crate::{Cluster, LeaderTerm};

/// The pause after a failed deletion.
const PAUSE: Duration = Duration::from_secs(1);

/// The time since 1970.
#[must_use]
pub fn now() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Deletes expired tokens while this node leads, until `stop` is cancelled.
pub async fn delete_expired_tokens(cluster: Cluster, stop: CancellationToken) {
    cluster.while_leader(stop, as_leader).await;
}

async fn as_leader(term: LeaderTerm) {
    let mut deadlines = Deadlines::default();
    loop {
        // Subscribe before reading, so that a token that is created in between is not missed.
        let mut tokens = term.hub().subscribe(&[Topic::Acl(AclTopic::Tokens)]);
        let registry = term.registry();
        let rows = registry.acl_tokens().map(|row| &**row);
        let accessors = deadlines.due(rows, now(), Instant::now());
        drop(registry);

        if accessors.is_empty() {
            tokio::select! {
                () = tokens.changed() => {}
                () = sleep_until(deadlines.next()) => {}
            }
            continue;
        }
        let command = Command::Acl(AclCommand::TokensDelete { accessors });
        if let Err(error) = term.propose(command).await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not delete expired tokens; retrying"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// When this leader looks at each token again, by its accessor and the time at which it expires.
#[derive(Default)]
struct Deadlines(HashMap<(Text, Duration), Deadline>);

#[derive(Clone, Copy)]
struct Deadline {
    at: Instant,
    /// By then the whole lifetime of the token has passed, whichever clock was wrong.
    at_the_latest: Instant,
}

impl Deadlines {
    /// The tokens to delete. `shown` is the time of day.
    fn due<'a>(
        &mut self,
        tokens: impl Iterator<Item = &'a TokenRow>,
        shown: Duration,
        now: Instant,
    ) -> Vec<Text> {
        let known = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for token in tokens {
            let Some(expires) = token.expires else {
                continue;
            };
            let key = (token.accessor.clone(), expires);
            let left = expires.saturating_sub(shown);

            // A token that has expired at first sight may only seem so, by a wrong clock.
            let mut deadline = known.get(&key).copied().unwrap_or_else(|| Deadline {
                at: now + if left.is_zero() { SETTLING } else { left },
                at_the_latest: now + expires.saturating_sub(token.created_at),
            });
            if now >= deadline.at_the_latest || (now >= deadline.at && left.is_zero()) {
                due.push(token.accessor.clone());
            } else if now >= deadline.at {
                deadline.at = now + left;
            }
            self.0.insert(key, deadline);
        }
        due
    }

    fn next(&self) -> Option<Instant> {
        self.0.values().map(|it| it.at.min(it.at_the_latest)).min()
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::acl::rows::Sources;

    use super::*;
    use crate::acl::{Secret, seed};

    const DAY_S: u64 = 86_400;

    /// The second in which a token is deleted that is created at `created_s` for 100 s. The leader
    /// begins at 1,000 s, and its clock is a day ahead in the seconds `wrong`.
    fn deleted_at(created_s: u64, wrong: std::ops::Range<u64>) -> Option<u64> {
        let created = Duration::from_secs(created_s);
        let token = TokenRow {
            expires: Some(created + Duration::from_secs(100)),
            ..seed::token(&Secret::new("s"), "", Sources::default(), created)
        };

        let start = Instant::now();
        let mut deadlines = Deadlines::default();
        (1000..2000).find(|second| {
            let shown_s = second + if wrong.contains(second) { DAY_S } else { 0 };
            let shown = Duration::from_secs(shown_s);
            let now = start + Duration::from_secs(*second);
            !deadlines.due([&token].into_iter(), shown, now).is_empty()
        })
    }

    #[test]
    fn a_wrong_clock_neither_ends_a_token_early_nor_lets_it_outlast_its_lifetime() {
        assert_eq!(deleted_at(950, 0..0), Some(1050));
        assert_eq!(deleted_at(950, 1010..1020), Some(1050));
        assert_eq!(deleted_at(950, 1000..1020), Some(1100));
        assert_eq!(deleted_at(1000 + DAY_S, 1000..1020), Some(1100));
    }
}
