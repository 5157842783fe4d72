//! Keeps a call from being counted twice when both its caller and its server report it. Pure.
//!
//! A server leaves out marked requests by itself. It cannot recognize raw connections, so
//! both sides report those, in periods that do not line up. Each
//! row of a caller is therefore a claim on calls at certain instances. A served row waits until the
//! claims for its time have arrived, and only its unclaimed calls count.
//!
//! For example, instance `web1` reports 100 served calls, and its callers claim 70 calls at `web1`
//! in overlapping periods. The served row is reduced to 30 calls, from outside.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{
    Connections, EndpointCalls, FailureCount, ServedCalls, ServiceCalls, TrafficSummary,
};

use super::rows::size;

/// The maximum memory of the waiting rows and the claims, in bytes.
const SIZE_MAX: usize = 64 << 20;
/// Allows for the time that a summary needs to reach the leader.
const SLACK: Duration = Duration::from_secs(2);
/// The memory of a claim or a served row in its account, in bytes, with the slack of their maps.
const ENTRY_SIZE: usize = 256;

/// The hash of a name. Claims are many, and their names are only compared.
type NameHash = u64;

/// The served rows that wait, and the claims on them.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    waiting: VecDeque<ServedRows>,
    /// By service.
    accounts: HashMap<NameHash, Account>,
    waiting_size: usize,
    accounts_size: usize,
    /// Whether any summary has had a served row. Until then, nothing needs to wait.
    has_served_rows: bool,
    swept: Option<Instant>,
}

/// The served rows of one summary.
#[derive(Debug)]
pub(super) struct ServedRows {
    pub(super) summary: TrafficSummary,
    pub(super) arrived: Instant,
    /// When all claims on its calls should have arrived.
    pub(super) due: Instant,
    size: usize,
}

/// What both sides have lately reported about one service.
#[derive(Debug, Default)]
struct Account {
    claims: VecDeque<Claim>,
    /// The callers that its servers know by a certificate, and when each was last reported.
    identities: HashMap<NameHash, Instant>,
    /// The instances that report raw connections from outside the mesh.
    listeners: HashMap<NameHash, Listener>,
}

/// One row of a caller: calls that its servers may report too.
#[derive(Debug)]
struct Claim {
    caller: NameHash,
    process: NameHash,
    period: Period,
    /// Whether its requests carried the mark by which servers leave them out.
    is_marked: bool,
    /// The open raw connections; none for HTTP.
    open: Option<u64>,
    /// By instance, the calls that no served row has matched yet.
    credits: HashMap<NameHash, Credit>,
    /// The same for refusals, and for the instances that did not fit into the summary.
    unlisted: Credit,
}

/// A number of calls, and of those that failed or got no response.
#[derive(Debug, Clone, Copy, Default)]
struct Credit {
    calls: u64,
    failed: u64,
}

#[derive(Debug, Clone, Copy)]
struct Period {
    from: Instant,
    to: Instant,
}

/// The open plaintext connections of an instance.
#[derive(Debug)]
struct Listener {
    open: u64,
    /// How many of them may be unclaimed at most; none before its first row is settled.
    unclaimed: Option<u64>,
    reported: Instant,
}

impl Ledger {
    /// Enters one process's summary of calls into the ledger, which keeps a call from counting
    /// twice when both its caller and its server report it.
    ///
    /// A *served row* counts calls as their server saw them. Such rows are taken out of `summary`,
    /// and wait here. A *claim* counts calls as their caller saw them, and is later subtracted from
    /// the served rows. Returns false if served rows are lost for lack of memory.
    pub(super) fn enter(
        &mut self,
        summary: &mut TrafficSummary,
        may_read: impl Fn(&str) -> bool,
        interval: Duration,
        now: Instant,
    ) -> bool {
        let mut served = TrafficSummary::default();
        served.served = std::mem::take(&mut summary.served);
        if self.waiting_size + self.accounts_size > SIZE_MAX {
            return served.served.is_empty();
        }

        // A process cannot have called a service that it may not read.
        for calls in &summary.services {
            if may_read(&calls.service) {
                let account = self.accounts.entry(key(&calls.service)).or_default();
                self.accounts_size += account.claim(Claim::new(summary, calls, now));
            }
        }
        for row in &served.served {
            let account = self.accounts.entry(key(&row.calls.service)).or_default();
            account.announce(row, now);
            self.accounts_size += ENTRY_SIZE;
            self.has_served_rows = true;
        }

        // A summary without served rows waits too: once it is due, it removes the served rows of
        // its process's previous summary from the table.
        if self.has_served_rows {
            served.caller.clone_from(&summary.caller);
            served.process.clone_from(&summary.process);
            served.period_ms = summary.period_ms;
            served.last = summary.last;
            let size = size(&served);
            self.waiting_size += size;
            self.waiting.push_back(ServedRows {
                summary: served,
                arrived: now,
                due: now + self.delay(interval),
                size,
            });
        }
        true
    }

    /// How long served rows wait; zero as long as there have been none.
    pub(super) fn delay(&self, interval: Duration) -> Duration {
        if self.has_served_rows {
            interval + SLACK
        } else {
            Duration::ZERO
        }
    }

    /// The oldest summary that is due, with only its unclaimed calls.
    pub(super) fn next_settled(&mut self, now: Instant) -> Option<ServedRows> {
        if self.waiting.front()?.due > now {
            return None;
        }
        let mut waiting = self.waiting.pop_front()?;
        self.waiting_size -= waiting.size;

        let period = Period::of(&waiting.summary, waiting.arrived);
        waiting.summary.served.retain_mut(|row| {
            let account = self.accounts.get_mut(&key(&row.calls.service));
            account.is_none_or(|account| account.settle(row, period))
        });
        Some(waiting)
    }

    /// Forgets what no served row can refer to any more, at most once a second.
    pub(super) fn sweep(&mut self, interval: Duration, now: Instant) {
        if self
            .swept
            .is_some_and(|swept| now < swept + Duration::from_secs(1))
        {
            return;
        }
        self.swept = Some(now);

        // The last row that overlaps a claim ends an interval after it, and then waits.
        let kept = 2 * (interval + SLACK) + SLACK;
        self.accounts_size = 0;
        self.accounts.retain(|_, account| {
            account.claims.retain(|claim| now < claim.period.to + kept);
            account.identities.retain(|_, at| now < *at + kept);
            account.listeners.retain(|_, at| now < at.reported + kept);

            let size = account.size();
            self.accounts_size += size;
            size > 0
        });
    }
}

impl Account {
    /// Adds a claim, and returns its size.
    fn claim(&mut self, mut claim: Claim) -> usize {
        // A row about connections that merely stay open need not name their instances again.
        if claim.open.is_some()
            && claim.credits.is_empty()
            && let Some(last) = self.claims.iter().rfind(|it| it.process == claim.process)
        {
            let instances = last.credits.keys();
            claim.credits = instances.map(|key| (*key, Credit::default())).collect();
        }

        let size = claim.size();
        self.claims.push_back(claim);
        size
    }

    /// Notes the caller or the open connections of a row that still waits. The rows of other
    /// instances need them to be settled.
    fn announce(&mut self, row: &ServedCalls, now: Instant) {
        if let Some(caller) = &row.caller {
            self.identities.insert(key(caller), now);
        } else if let Some(connections) = row.calls.connections {
            let instance_key = serving_instance(&row.calls);
            let listener = Listener {
                open: connections.open,
                unclaimed: self
                    .listeners
                    .get(&instance_key)
                    .and_then(|last| last.unclaimed),
                reported: now,
            };
            self.listeners.insert(instance_key, listener);
        }
    }

    /// Reduces a row to its unclaimed calls. Returns whether any are left.
    fn settle(&mut self, row: &mut ServedCalls, period: Period) -> bool {
        // A server cannot see the marks of requests within a connection that it only forwards, or
        // that it refuses as plaintext. Such a row may repeat the calls of any caller.
        let mut causes = row.calls.failures.iter().map(|failure| &failure.cause);
        let is_raw =
            row.calls.connections.is_some() || causes.any(|cause| cause == FailureCount::PLAINTEXT);

        // A caller with a certificate has a row of its own. If it reports, the row adds nothing.
        if let Some(caller) = row.caller.as_deref().map(key) {
            let is_its_claim =
                |claim: &Claim| claim.caller == caller && claim.covers(is_raw, period);
            return !self.claims.iter().any(is_its_claim);
        }

        // Plaintext calls have no known caller, so they can only be matched by number.
        let calls = &mut row.calls;
        let served = Credit::new(calls.calls, calls.errors, calls.unanswered);
        let instance_key = serving_instance(calls);
        let left = self.unclaimed_calls(served, instance_key, is_raw, period);
        if let Some(connections) = &mut calls.connections {
            self.keep_unclaimed_connections(connections, served, left, instance_key, period);
        }
        keep_only(calls, served, left);

        let has_connections = calls.connections.unwrap_or_default() != Connections::default();
        left.calls > 0 || left.failed > 0 || has_connections
    }

    /// Matches the plaintext calls that an instance has served with the claims on it.
    fn unclaimed_calls(
        &mut self,
        served: Credit,
        instance_key: NameHash,
        is_raw: bool,
        period: Period,
    ) -> Credit {
        // The calls of a caller with a certificate are in rows of their own.
        let mut credits = Vec::new();
        for claim in &mut self.claims {
            if claim.covers(is_raw, period) && !self.identities.contains_key(&claim.caller) {
                credits.extend(claim.credits.get_mut(&instance_key));
                credits.push(&mut claim.unlisted);
            }
        }

        // Failures are matched first. A claimed call is used up once it has matched.
        let mut failed = served.failed;
        for credit in &mut credits {
            cancel(&mut failed, &mut credit.failed);
        }

        // A failure that no caller has seen is an unclaimed call, however many are claimed.
        let surely_unclaimed = failed.min(served.calls);
        let mut others = served.calls - surely_unclaimed;
        for credit in &mut credits {
            cancel(&mut others, &mut credit.calls);
        }

        Credit {
            calls: surely_unclaimed + others,
            failed,
        }
    }

    /// Reduces the connections of an instance to an estimate of those that no caller reports.
    ///
    /// Callers count their open connections by service, not by instance. So the estimate is the
    /// lower of two bounds: the connections that were opened here without a claim, and those that
    /// the whole service has beyond what its callers report.
    fn keep_unclaimed_connections(
        &mut self,
        connections: &mut Connections,
        opened: Credit,
        unclaimed: Credit,
        instance_key: NameHash,
        period: Period,
    ) {
        let surplus = self.open_surplus(period);
        let Some(listener) = self.listeners.get_mut(&instance_key) else {
            return;
        };

        // At the first row of an instance, all connections from before its period may be unclaimed.
        let older = connections.open.saturating_sub(opened.calls);
        let earlier = listener.unclaimed.unwrap_or(older);
        let possible = earlier
            .saturating_add(unclaimed.calls)
            .min(connections.open);
        let open = surplus.map_or(possible, |surplus| possible.min(surplus));

        // While connections come and go, callers and servers have counted at different moments. So
        // the surplus lowers the remembered bound only after a period in which none was opened.
        listener.unclaimed = Some(if opened.calls == 0 { open } else { possible });

        // The bytes shrink to the unclaimed share of the connections. If none is open or was
        // opened, they are the last bytes of closed connections, and count if any was unclaimed.
        let (part, whole) = match connections.open.saturating_add(opened.calls) {
            0 => (earlier.min(1), 1),
            whole => (open.saturating_add(unclaimed.calls), whole),
        };
        connections.open = open;
        connections.sent_bytes = scaled(connections.sent_bytes, part, whole);
        connections.received_bytes = scaled(connections.received_bytes, part, whole);
    }

    /// The open plaintext connections of the service, less those that callers report; none if no
    /// caller reports any.
    fn open_surplus(&self, period: Period) -> Option<u64> {
        let mut by_process = HashMap::<NameHash, u64>::new();
        for claim in &self.claims {
            // Only connections that may lead to an instance that reports plaintext ones count.
            let mut instances = claim.credits.keys();
            if let Some(open) = claim.open
                && claim.period.overlaps(period)
                && !self.identities.contains_key(&claim.caller)
                && (claim.credits.is_empty() || instances.any(|at| self.listeners.contains_key(at)))
            {
                // Several summaries of one process can overlap the period.
                let most = by_process.entry(claim.process).or_default();
                *most = open.max(*most);
            }
        }

        let claimed = by_process.into_values().reduce(u64::saturating_add)?;
        let served = self.listeners.values().map(|listener| listener.open);
        Some(served.fold(0, u64::saturating_add).saturating_sub(claimed))
    }

    fn size(&self) -> usize {
        let claims: usize = self.claims.iter().map(Claim::size).sum();
        claims + (self.identities.len() + self.listeners.len()) * ENTRY_SIZE
    }
}

impl Claim {
    fn new(summary: &TrafficSummary, calls: &ServiceCalls, now: Instant) -> Self {
        let mut unlisted = Credit::new(calls.calls, calls.errors, calls.unanswered);
        let mut credits = HashMap::with_capacity(calls.endpoints.len());
        for endpoint in &calls.endpoints {
            let credit = Credit::new(endpoint.calls, endpoint.errors, endpoint.unanswered);
            unlisted.subtract(credit);
            credits.insert(instance_key(endpoint), credit);
        }

        // These calls have reached no server.
        for row in &calls.failures {
            if row.cause == FailureCount::NO_INSTANCE {
                unlisted.subtract(Credit::new(row.calls, row.calls, 0));
            }
        }

        Self {
            caller: key(&summary.caller),
            process: pair_key(&summary.caller, &summary.process),
            period: Period::of(summary, now),
            is_marked: calls.marked,
            open: calls.connections.map(|connections| connections.open),
            credits,
            unlisted,
        }
    }

    /// Whether a served row of this period can contain its calls. A row of raw connections can
    /// contain those of any claim. A row of HTTP requests lacks the marked ones, and a caller that
    /// reports a raw connection has not counted the requests within it.
    fn covers(&self, is_row_raw: bool, period: Period) -> bool {
        let is_unmarked_http = !self.is_marked && self.open.is_none();
        (is_row_raw || is_unmarked_http) && self.period.overlaps(period)
    }

    fn size(&self) -> usize {
        ENTRY_SIZE + self.credits.capacity() * size_of::<(NameHash, Credit)>()
    }
}

impl Credit {
    fn new(calls: u64, errors: u64, unanswered: u64) -> Self {
        Self {
            calls,
            failed: errors.saturating_add(unanswered),
        }
    }

    fn subtract(&mut self, other: Self) {
        self.calls = self.calls.saturating_sub(other.calls);
        self.failed = self.failed.saturating_sub(other.failed);
    }
}

impl Period {
    fn of(summary: &TrafficSummary, arrived: Instant) -> Self {
        let length = Duration::from_millis(summary.period_ms.into());
        Self {
            from: arrived.checked_sub(length).unwrap_or(arrived),
            to: arrived,
        }
    }

    fn overlaps(self, other: Self) -> bool {
        self.from <= other.to + SLACK && other.from <= self.to + SLACK
    }
}

/// Reduces a server's counts of calls from all that it `served` to those that are `left` after the
/// calls that callers have reported too. Which calls are left is not known, so the counts by
/// duration, endpoint, cause and route shrink in proportion.
fn keep_only(calls: &mut ServiceCalls, served: Credit, left: Credit) {
    let of_calls = |count: &mut u64| *count = scaled(*count, left.calls, served.calls);
    let of_failed = |count: &mut u64| *count = scaled(*count, left.failed, served.failed);

    calls.calls = left.calls;
    // The claims are on the calls that have begun.
    calls.ended.take_if(|_| left.calls < served.calls);
    // The errors take the rest, so that rounding does not change the number of failures.
    of_failed(&mut calls.unanswered);
    calls.errors = left.failed.saturating_sub(calls.unanswered);
    for count in &mut calls.durations {
        of_calls(count);
    }

    for endpoint in &mut calls.endpoints {
        of_calls(&mut endpoint.calls);
        of_failed(&mut endpoint.errors);
        of_failed(&mut endpoint.unanswered);
    }
    for row in &mut calls.failures {
        of_failed(&mut row.calls);
    }
    calls.failures.retain(|row| row.calls > 0);

    for route in &mut calls.routes {
        for count in [
            &mut route.calls,
            &mut route.forbidden,
            &mut route.not_found,
            &mut route.invalid,
            &mut route.redirected,
        ] {
            of_calls(count);
        }
        for (_, count) in route.latencies.iter_mut().chain(&mut route.bad_latencies) {
            *count = scaled((*count).into(), left.calls, served.calls) as u32;
        }
        of_failed(&mut route.errors);
        of_failed(&mut route.unanswered);
        of_failed(&mut route.cancelled);
        route.usual.take_if(|_| left.calls < served.calls);
        for count in &mut route.durations {
            of_calls(count);
        }
    }
    if left.failed == 0 {
        calls.samples.retain(|sample| sample.cause.is_none());
    }
}

/// `count * part / whole`, rounded; `count` itself if `part` is the whole.
fn scaled(count: u64, part: u64, whole: u64) -> u64 {
    if part >= whole {
        return count;
    }
    (count as f64 * part as f64 / whole as f64).round() as u64
}

/// Subtracts the smaller number from both.
fn cancel(served: &mut u64, claimed: &mut u64) {
    let both = (*served).min(*claimed);
    *served -= both;
    *claimed -= both;
}

/// The instance that has reported a served row, which is its only endpoint.
fn serving_instance(calls: &ServiceCalls) -> NameHash {
    calls.endpoints.first().map_or(0, instance_key)
}

fn instance_key(endpoint: &EndpointCalls) -> NameHash {
    pair_key(&endpoint.node, &endpoint.id)
}

fn key(name: &str) -> NameHash {
    pair_key(name, "")
}

/// The key of an ID below a name, whose case does not count.
fn pair_key(name: &str, id: &str) -> NameHash {
    let mut hasher = DefaultHasher::new();
    (name.to_ascii_lowercase(), id).hash(&mut hasher);
    hasher.finish()
}
