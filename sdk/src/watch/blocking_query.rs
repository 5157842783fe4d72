//! The client side of blocking queries: what to request next, given the last response. Pure,
//! without a socket or a clock.
//!
//! An equal index means that nothing changed, a higher one is an update. A lower one means that a
//! server lags or the registry lost data, so nothing is published before the leader has confirmed
//! it. The same applies to a response that removes nearly all endpoints (`mass_removal`). An error
//! changes nothing that is known: the index stays, the next query does not block (another server
//! may serve it), and the waits between attempts grow. Used by `service_loop` and `query_loop`.

use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::api::meta::ReadMeta;
use callboard_proto::api::query::Consistency;

use crate::error::Error;
use crate::retry::Backoff;

/// The longest wait after an outdated response of a server without a leader.
const LEADERLESS_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Settings of a [`BlockingQuery`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct BlockingQuerySettings {
    /// How long a server may wait for a change.
    pub wait: Duration,
    /// Whether any server may respond instead of the leader.
    pub stale: bool,
    /// The wait between attempts after failures.
    pub backoff: Backoff,
    /// The wait after the registry refused the query, since the reason rarely disappears without a
    /// change by an operator.
    pub refused_pause: Duration,
}

/// The parameters of the next request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueryParameters {
    /// Wait until the index is higher than this one; none makes the query return immediately.
    pub index: Option<Index>,
    /// How long to wait.
    pub wait: Option<Duration>,
    /// Which server may respond.
    pub consistency: Consistency,
}

/// The response to a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply {
    /// Rows with the metadata of the headers.
    Rows {
        /// The metadata.
        meta: ReadMeta,
        /// Whether there was no row.
        empty: bool,
        /// Whether the rows remove so many endpoints that the leader must confirm it and the
        /// removal must be checked.
        suspicious: bool,
    },
    /// No response, a 5xx, a 429, or a response that cannot be used, such as one without an index.
    Failed,
    /// A 4xx: the query is invalid or not permitted.
    Refused,
}

impl Reply {
    pub(super) fn from_error(error: &Error) -> Self {
        if error.is_refusal() {
            Reply::Refused
        } else {
            Reply::Failed
        }
    }
}

/// What to do with a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Publish the rows.
    Publish,
    /// The published rows were confirmed.
    Unchanged,
    /// Publish nothing and query the leader immediately: the index went backwards, or nearly all
    /// endpoints were removed.
    Confirm,
    /// The leader confirmed that nearly all endpoints were removed. Either call
    /// [`BlockingQuery::believe`] and publish, or keep the known rows and ask the leader again.
    Doubt,
    /// Publish nothing, and send the query again after this time.
    Retry(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Wait for a change.
    Follow,
    /// Request the current rows: at the start, and after an error.
    Fetch,
    /// Request the current rows from the leader, and publish them regardless of their index.
    Confirm,
}

/// The state of a repeated query.
#[derive(Debug)]
pub(crate) struct BlockingQuery {
    settings: BlockingQuerySettings,
    seen: Index,
    mode: Mode,
    failures: u32,
    // Whether a higher index is newer, or indexes can only be compared for equality.
    ordered: bool,
}

impl BlockingQuery {
    /// Builds a query that has seen no response.
    #[must_use]
    pub(crate) fn new(settings: BlockingQuerySettings) -> Self {
        Self {
            settings,
            seen: Index::ZERO,
            mode: Mode::Fetch,
            failures: 0,
            ordered: true,
        }
    }

    /// Builds a query whose indexes can only be compared for equality, as those of event lists.
    #[must_use]
    pub(crate) fn by_equality(settings: BlockingQuerySettings) -> Self {
        Self {
            ordered: false,
            ..Self::new(settings)
        }
    }

    /// Returns the index of the published rows.
    #[must_use]
    pub(crate) fn seen(&self) -> Index {
        self.seen
    }

    /// Returns the number of failures since the last usable response.
    #[must_use]
    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns the parameters of the next request.
    #[must_use]
    pub(crate) fn question(&self) -> QueryParameters {
        let configured = if self.settings.stale {
            Consistency::Stale
        } else {
            Consistency::Leader
        };

        match self.mode {
            Mode::Follow => QueryParameters {
                index: Some(self.seen),
                wait: Some(self.settings.wait),
                consistency: configured,
            },
            Mode::Fetch => QueryParameters {
                index: None,
                wait: None,
                consistency: configured,
            },
            Mode::Confirm => QueryParameters {
                index: None,
                wait: None,
                consistency: Consistency::Consistent,
            },
        }
    }

    /// Advances the state of a Consul blocking query by one response, and returns what the watch
    /// should do with it: publish it, confirm it with the leader, or retry. This keeps a lagging
    /// server or a loss of data from replacing good results.
    ///
    /// The first case that applies decides:
    ///
    /// 1. [`Step::Retry`]: the query failed, or the response has index 0. Also if a server without
    ///    a leader sends a lower index, or an empty result in place of known rows.
    /// 2. [`Step::Confirm`]: the index went backwards or unusually many endpoints are removed, and
    ///    the request was not yet the one that asks the leader for confirmation.
    /// 3. [`Step::Doubt`]: the leader's response removes unusually many endpoints too.
    /// 4. [`Step::Unchanged`] for the same index, and [`Step::Publish`] for any other. So a lower
    ///    index is accepted once the leader has confirmed it.
    ///
    /// `has_published_rows` says whether the watch currently has a result that is not empty.
    /// `random` is any random number, for jitter.
    pub(crate) fn reply(&mut self, reply: Reply, has_published_rows: bool, random: u32) -> Step {
        let (meta, empty, is_mass_removal) = match reply {
            Reply::Failed => return Step::Retry(self.backoff_after_failure(random)),
            Reply::Refused => return Step::Retry(self.pause_after_refusal(random)),
            Reply::Rows {
                meta,
                empty,
                suspicious,
            } => (meta, empty, suspicious),
        };

        // Treat index 0 as a failure: a query with it would not block, and the watch would spin.
        if meta.index == Index::ZERO {
            return Step::Retry(self.backoff_after_failure(random));
        }

        let went_backwards = self.ordered && meta.index < self.seen;
        if !meta.known_leader {
            // A lagging server without a leader cannot confirm anything. The pause is short,
            // because another server may have a leader at any moment.
            if went_backwards {
                let backoff = self.backoff_after_failure(random);
                return Step::Retry(backoff.min(LEADERLESS_PAUSE_MAX));
            }
            // A server without a leader may have lost its data, so its empty result must not
            // replace a known one.
            if empty && has_published_rows {
                return Step::Retry(self.backoff_after_failure(random));
            }
        }
        self.failures = 0;

        // Only the leader can tell a lagging server from a registry that lost data.
        let is_confirmation = self.mode == Mode::Confirm;
        if (went_backwards || is_mass_removal) && !is_confirmation {
            self.mode = Mode::Confirm;
            return Step::Confirm;
        }
        // The mode stays `Confirm`, so the next query asks the leader again, unless the caller
        // accepts the removal with `believe`.
        if is_mass_removal {
            return Step::Doubt;
        }

        self.mode = Mode::Follow;
        if meta.index == self.seen {
            return Step::Unchanged;
        }
        self.seen = meta.index;
        Step::Publish
    }

    /// Accepts the rows of this index after [`Step::Doubt`].
    pub(crate) fn believe(&mut self, index: Index) {
        self.seen = index;
        self.mode = Mode::Follow;
    }

    /// Records a failure, and returns the wait before the next query.
    fn backoff_after_failure(&mut self, random: u32) -> Duration {
        self.record_failure();
        self.settings.backoff.delay(self.failures, random)
    }

    /// Records a refusal, and returns the wait before the next query, with up to 25 % jitter.
    fn pause_after_refusal(&mut self, random: u32) -> Duration {
        self.record_failure();
        let pause = self.settings.refused_pause;
        pause - pause.mul_f64(0.25 * f64::from(random) / f64::from(u32::MAX))
    }

    fn record_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);

        // The next query does not block, because another server may serve it.
        // A pending confirmation by the leader stays pending.
        if self.mode == Mode::Follow {
            self.mode = Mode::Fetch;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn query() -> BlockingQuery {
        BlockingQuery::new(BlockingQuerySettings {
            wait: Duration::from_secs(60),
            stale: true,
            backoff: Backoff::default(),
            refused_pause: Duration::from_secs(30),
        })
    }

    fn rows(index: u64) -> Reply {
        rows_of(index, true, false)
    }

    fn rows_of(index: u64, known_leader: bool, empty: bool) -> Reply {
        Reply::Rows {
            meta: meta(index, known_leader),
            empty,
            suspicious: false,
        }
    }

    fn meta(index: u64, known_leader: bool) -> ReadMeta {
        ReadMeta {
            index: Index(index),
            known_leader,
            last_contact: Duration::ZERO,
            consistency: None,
        }
    }

    fn loss(index: u64) -> Reply {
        Reply::Rows {
            meta: meta(index, true),
            empty: true,
            suspicious: true,
        }
    }

    fn waits(query: &BlockingQuery) -> Option<u64> {
        query.question().index.map(|index| index.0)
    }

    #[test]
    fn an_index_is_published_once() {
        let mut query = query();
        assert_eq!(waits(&query), None, "the first query does not block");
        assert_eq!(query.reply(rows(7), false, 0), Step::Publish);
        assert_eq!(waits(&query), Some(7));
        assert_eq!(query.question().consistency, Consistency::Stale);
        assert_eq!(query.reply(rows(7), true, 0), Step::Unchanged);
        assert_eq!(query.reply(rows(9), true, 0), Step::Publish);
        assert_eq!(waits(&query), Some(9));
    }

    #[test]
    fn errors_keep_the_index_and_the_next_query_does_not_block() {
        let mut query = query();
        query.reply(rows(7), false, 0);
        assert_eq!(
            query.reply(Reply::Failed, true, 0),
            Step::Retry(Duration::from_millis(100))
        );
        assert_eq!(
            query.reply(Reply::Failed, true, 0),
            Step::Retry(Duration::from_millis(200))
        );
        assert_eq!((waits(&query), query.seen()), (None, Index(7)));
        assert_eq!(query.reply(rows(7), true, 0), Step::Unchanged);
        assert_eq!(
            query.reply(Reply::Failed, true, 0),
            Step::Retry(Duration::from_millis(100))
        );
        assert_eq!(
            query.reply(rows(0), true, 0),
            Step::Retry(Duration::from_millis(200)),
            "0 is an error"
        );
        assert_eq!(
            query.reply(Reply::Refused, true, 0),
            Step::Retry(Duration::from_secs(30))
        );
    }

    #[test]
    fn an_index_that_goes_back_is_confirmed_by_the_leader() {
        let mut query = query();
        query.reply(rows(70), false, 0);
        assert_eq!(query.reply(rows(3), true, 0), Step::Confirm);
        assert_eq!(
            query.question(),
            QueryParameters {
                index: None,
                wait: None,
                consistency: Consistency::Consistent
            }
        );
        assert_eq!(
            query.reply(Reply::Failed, true, 0),
            Step::Retry(Duration::from_millis(100))
        );
        assert_eq!(
            query.question().consistency,
            Consistency::Consistent,
            "an error keeps the confirmation pending"
        );
        assert_eq!(
            query.reply(rows(3), true, 0),
            Step::Publish,
            "the registry did lose data"
        );
        assert_eq!(waits(&query), Some(3));
        assert_eq!(query.reply(rows(2), true, 0), Step::Confirm);
        assert_eq!(
            query.reply(rows(3), true, 0),
            Step::Unchanged,
            "a server lagged"
        );
    }

    #[test]
    fn a_pseudo_index_is_compared_for_equality_only() {
        let mut query = BlockingQuery::by_equality(query().settings);
        assert_eq!(query.reply(rows(70), false, 0), Step::Publish);
        assert_eq!(query.reply(rows(3), true, 0), Step::Publish);
        assert_eq!(query.reply(rows(3), true, 0), Step::Unchanged);
        assert_eq!(waits(&query), Some(3));
    }

    #[test]
    fn a_server_without_a_leader_cannot_remove_all_endpoints() {
        let mut query = query();
        query.reply(rows(7), false, 0);
        assert!(matches!(
            query.reply(rows_of(8, false, true), true, 0),
            Step::Retry(_)
        ));
        assert_eq!(query.seen(), Index(7));
        assert_eq!(
            query.reply(rows_of(8, false, false), true, 0),
            Step::Publish,
            "rows are accepted from any server"
        );
        assert_eq!(
            query.reply(rows_of(9, true, true), true, 0),
            Step::Publish,
            "a server with a leader can remove all endpoints"
        );
    }

    #[test]
    fn a_mass_removal_is_confirmed_by_the_leader_and_then_checked() {
        let mut query = query();
        query.reply(rows(7), false, 0);
        assert_eq!(query.reply(loss(9), true, 0), Step::Confirm);
        assert_eq!(query.question().consistency, Consistency::Consistent);
        assert_eq!(query.reply(loss(9), true, 0), Step::Doubt);
        assert_eq!(
            (query.seen(), waits(&query)),
            (Index(7), None),
            "withheld rows do not advance the index"
        );
        assert_eq!(
            query.reply(rows(10), true, 0),
            Step::Publish,
            "the endpoints are back"
        );
        assert_eq!(query.reply(loss(7), true, 0), Step::Confirm);
        assert_eq!(query.reply(loss(7), true, 0), Step::Doubt);
        query.believe(Index(7));
        assert_eq!((query.seen(), waits(&query)), (Index(7), Some(7)));
    }

    fn any_reply() -> impl Strategy<Value = Reply> {
        prop_oneof![
            6 => (0u64..20, any::<bool>(), any::<bool>()).prop_map(|(index, leader, empty)| rows_of(index, leader, empty)),
            1 => (1u64..20).prop_map(loss),
            1 => Just(Reply::Failed),
            1 => Just(Reply::Refused),
        ]
    }

    proptest! {
        /// A published snapshot is older than the previous one only if the leader confirmed it.
        #[test]
        fn snapshot_never_older(replies in proptest::collection::vec((any_reply(), any::<u32>()), 0..60)) {
            let mut query = query();
            let mut published = Index::ZERO;
            for (reply, random) in replies {
                let asked = query.question();
                let step = query.reply(reply, published > Index::ZERO, random);
                let leader = asked.consistency == Consistency::Consistent && asked.index.is_none();
                prop_assert!(step != Step::Doubt || leader, "only a response of the leader is checked");
                if step == Step::Publish {
                    let Reply::Rows { meta, suspicious: false, .. } = reply else { panic!("suspicious rows are not published") };
                    prop_assert!(meta.index > published || leader);
                    published = meta.index;
                }
                prop_assert_eq!(query.seen(), published);
                prop_assert!(query.question().index.is_none_or(|index| index == published && index > Index::ZERO));
            }
        }

        /// Failures are always followed by a wait, so the request rate is bounded.
        #[test]
        fn failures_wait_at_least_half_the_base(count in 1u32..50, random: u32) {
            let mut query = query();
            for _ in 0..count {
                let Step::Retry(after) = query.reply(Reply::Failed, false, random) else { panic!("an error retries") };
                prop_assert!(after >= Duration::from_millis(49) && after <= Duration::from_secs(15));
            }
        }
    }
}
