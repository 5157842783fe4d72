//! Takes the calls that their callers report out of what their servers report. Pure.
//!
//! A server leaves out marked requests by itself. It cannot recognize raw connections, or the
//! requests of an earlier release, so both sides report those, in periods that do not line up. Each
//! row of a caller is therefore a claim on calls at certain instances. A served row waits until the
//! claims for its time have arrived, and only its unclaimed calls count.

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
type Key = u64;

/// The served rows that wait, and the claims on them.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    waiting: VecDeque<Held>,
    /// By service.
    accounts: HashMap<Key, Account>,
    waiting_size: usize,
    accounts_size: usize,
    has_served_rows: bool,
    swept: Option<Instant>,
}

/// The served rows of one summary.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) summary: TrafficSummary,
    pub(super) arrived: Instant,
    /// When the claims on its calls have arrived.
    pub(super) due: Instant,
    size: usize,
}

/// What both sides have lately reported about one service.
#[derive(Debug, Default)]
struct Account {
    claims: VecDeque<Claim>,
    /// The callers that its servers know by a certificate, and when each was last reported.
    identities: HashMap<Key, Instant>,
    /// The instances that report raw connections from outside the mesh.
    listeners: HashMap<Key, Listener>,
}

/// One row of a caller.
#[derive(Debug)]
struct Claim {
    caller: Key,
    process: Key,
    period: Period,
    is_marked: bool,
    /// The open raw connections; none for HTTP, and for a caller of an earlier release.
    open: Option<u64>,
    /// By instance, the calls that no served row has matched yet.
    credits: HashMap<Key, Credit>,
    /// The same for refusals, and for the instances that did not fit into the summary.
    unlisted: Credit,
}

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
    /// How many of them can be unclaimed; none before its first row is settled.
    unclaimed: Option<u64>,
    reported: Instant,
}

impl Ledger {
    /// Enters the claims of a summary, and takes its served rows. Returns false if they are lost
    /// for lack of memory.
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

        // A summary without served rows waits too, because it ends those of its predecessor.
        if self.has_served_rows {
            served.caller.clone_from(&summary.caller);
            served.process.clone_from(&summary.process);
            served.period_ms = summary.period_ms;
            let size = size(&served);
            self.waiting_size += size;
            self.waiting.push_back(Held {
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
    pub(super) fn next_settled(&mut self, now: Instant) -> Option<Held> {
        if self.waiting.front()?.due > now {
            return None;
        }
        let mut held = self.waiting.pop_front()?;
        self.waiting_size -= held.size;

        let period = Period::of(&held.summary, held.arrived);
        held.summary.served.retain_mut(|row| {
            let account = self.accounts.get_mut(&key(&row.calls.service));
            account.is_none_or(|account| account.settle(row, period))
        });
        Some(held)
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
            let places = last.credits.keys();
            claim.credits = places.map(|place| (*place, Credit::default())).collect();
        }

        let size = claim.size();
        self.claims.push_back(claim);
        size
    }

    /// Notes what the rows of other instances must know about a row that still waits.
    fn announce(&mut self, row: &ServedCalls, now: Instant) {
        if let Some(caller) = &row.caller {
            self.identities.insert(key(caller), now);
        } else if let Some(connections) = row.calls.connections {
            let place = served_place(&row.calls);
            let listener = Listener {
                open: connections.open,
                unclaimed: self.listeners.get(&place).and_then(|last| last.unclaimed),
                reported: now,
            };
            self.listeners.insert(place, listener);
        }
    }

    /// Reduces a row to its unclaimed calls. Returns whether any are left.
    fn settle(&mut self, row: &mut ServedCalls, period: Period) -> bool {
        // A port sees no marks in the connections that it forwards or refuses unread.
        let mut causes = row.calls.failures.iter().map(|failure| &failure.cause);
        let is_raw =
            row.calls.connections.is_some() || causes.any(|cause| cause == FailureCount::PLAINTEXT);
        if let Some(caller) = row.caller.as_deref().map(key) {
            let is_its_claim =
                |claim: &Claim| claim.caller == caller && claim.covers(is_raw, period);
            return !self.claims.iter().any(is_its_claim);
        }

        let calls = &mut row.calls;
        let served = Credit::new(calls.calls, calls.errors, calls.unanswered);
        let place = served_place(calls);
        let left = self.unclaimed_calls(served, place, is_raw, period);
        if let Some(connections) = &mut calls.connections {
            self.keep_unclaimed_connections(connections, served, left, place, period);
        }
        keep_only(calls, served, left);

        let has_connections = calls.connections.unwrap_or_default() != Connections::default();
        left.calls > 0 || left.failed > 0 || has_connections
    }

    /// Matches the plaintext calls that an instance has served with the claims on it.
    fn unclaimed_calls(
        &mut self,
        served: Credit,
        place: Key,
        is_raw: bool,
        period: Period,
    ) -> Credit {
        // The calls of a caller with a certificate are in rows of their own.
        let mut credits = Vec::new();
        for claim in &mut self.claims {
            if claim.covers(is_raw, period) && !self.identities.contains_key(&claim.caller) {
                credits.extend(claim.credits.get_mut(&place));
                credits.push(&mut claim.unlisted);
            }
        }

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

    /// Estimates the unclaimed part of an instance's connections, whose callers count them only by
    /// service. Two bounds apply: each was once opened without a claim, and the service has at
    /// least that many more than its callers report.
    fn keep_unclaimed_connections(
        &mut self,
        connections: &mut Connections,
        opened: Credit,
        unclaimed: Credit,
        place: Key,
        period: Period,
    ) {
        let surplus = self.open_surplus(period);
        let Some(listener) = self.listeners.get_mut(&place) else {
            return;
        };

        let older = connections.open.saturating_sub(opened.calls);
        let earlier = listener.unclaimed.unwrap_or(older);
        let possible = earlier
            .saturating_add(unclaimed.calls)
            .min(connections.open);
        let open = surplus.map_or(possible, |surplus| possible.min(surplus));

        // While connections come and go, the two sides have counted at different moments.
        listener.unclaimed = Some(if opened.calls == 0 { open } else { possible });

        // Without either, the bytes are the last ones of connections that have closed.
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
        let mut by_process = HashMap::<Key, u64>::new();
        for claim in &self.claims {
            let mut places = claim.credits.keys();
            if let Some(open) = claim.open
                && claim.period.overlaps(period)
                && !self.identities.contains_key(&claim.caller)
                && (claim.credits.is_empty() || places.any(|at| self.listeners.contains_key(at)))
            {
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
            credits.insert(place(endpoint), credit);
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

    /// Whether its calls can be in a served row of this period. The requests within a raw
    /// connection are not its caller's calls.
    fn covers(&self, is_row_raw: bool, period: Period) -> bool {
        let is_unmarked_http = !self.is_marked && self.open.is_none();
        (is_row_raw || is_unmarked_http) && self.period.overlaps(period)
    }

    fn size(&self) -> usize {
        ENTRY_SIZE + self.credits.capacity() * size_of::<(Key, Credit)>()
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

/// Reduces a row from the `served` calls to those that are `left`. Which calls these were is not
/// known, so its parts shrink in proportion.
fn keep_only(calls: &mut ServiceCalls, served: Credit, left: Credit) {
    let of_calls = |count: &mut u64| *count = scaled(*count, left.calls, served.calls);
    let of_failed = |count: &mut u64| *count = scaled(*count, left.failed, served.failed);

    calls.calls = left.calls;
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
        of_calls(&mut route.calls);
        of_failed(&mut route.errors);
        of_failed(&mut route.unanswered);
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

/// Takes as much as possible from both numbers.
fn cancel(served: &mut u64, claimed: &mut u64) {
    let both = (*served).min(*claimed);
    *served -= both;
    *claimed -= both;
}

fn served_place(calls: &ServiceCalls) -> Key {
    calls.endpoints.first().map_or(0, place)
}

fn place(endpoint: &EndpointCalls) -> Key {
    pair_key(&endpoint.node, &endpoint.id)
}

fn key(name: &str) -> Key {
    pair_key(name, "")
}

/// The key of an ID below a name, whose case does not count.
fn pair_key(name: &str, id: &str) -> Key {
    let mut hasher = DefaultHasher::new();
    (name.to_ascii_lowercase(), id).hash(&mut hasher);
    hasher.finish()
}
