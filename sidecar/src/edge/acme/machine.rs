//! Decides each step towards the certificate of one host. Pure; times are in seconds since 1970.
//!
//! The state is the row of the host. A [`Machine`] lives for one attempt, and holds only what the
//! next can find out again. Whatever the CA must not get twice is stored before it is asked.
//!
//! | The row has | Step | Its way out |
//! | --- | --- | --- |
//! | less than the edge remembers | write that back | |
//! | a certificate that is not due | ask for advice | its time comes, or the CA advises it |
//! | a wait, or the claim of another edge | none | both end |
//! | no order | claim it, see to the account, place an order | a failure sets a wait |
//! | an order | respond to its challenge, finalize it, fetch the certificate | it is given up when it is invalid, keeps failing, or is old |

use std::sync::Arc;

use callboard_proto::api::acme::{
    AccountState, AcmeAccount, Claim, HostState, IssuedCertificate, OpenOrder, PrivateKey, Row,
};
use callboard_proto::api::traffic::OrderFailure;

use super::failure::{Failure, Kind};
use super::known::Known;
use super::schedule::{self, Advice, DAY, HOUR, MINUTE, NEW_HOSTS, NEW_KEYS};
use super::stored;

/// The seconds for which a claim lasts, and those that remain when it is extended.
const CLAIM_S: i64 = 15;
const EXTEND_AT_S: i64 = 10;
/// The seconds that the other edges get to learn of a token, before the CA asks them.
const SPREAD_S: i64 = 2;
/// The pauses between the looks at an order, in seconds. After the last, the attempt has failed.
const LOOK_PAUSES_S: [i64; 10] = [1, 1, 1, 2, 4, 8, 8, 8, 8, 8];

/// What all machines of one process have in common.
#[derive(Debug)]
pub(super) struct Settings {
    /// Names this process in a claim.
    pub(super) holder: String,
    pub(super) email: String,
    /// Whether the CA limits the orders for new hosts as Let's Encrypt does.
    pub(super) paces_new_hosts: bool,
}

/// What a host needs now, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    WriteBack,
    /// A host that keeps failing comes after the others.
    Order {
        refusals: u32,
        retry_at: i64,
    },
    Advice,
}

#[derive(Debug)]
pub(super) enum Step {
    /// Write a row, and tell the result to [`Machine::stored`].
    Store(Row),
    /// Ask the CA, and tell the result to [`Machine::hear`].
    Ask(Request),
    /// Wait for these seconds.
    Pause(i64),
    Done,
}

#[derive(Debug)]
pub(super) enum Request {
    NewKey,
    /// Find the account of a key, or create it.
    Register(PrivateKey),
    SetEmail(AcmeAccount),
    /// An order that names the certificate which it replaces is free of rate limits.
    Place(AcmeAccount, Option<IssuedCertificate>),
    Order(AcmeAccount, OpenOrder, Action),
    Advice(AcmeAccount, IssuedCertificate),
}

/// What is done with an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Look,
    /// Tell the CA that the edges are ready for its challenge.
    Invite,
    Finalize,
    Fetch,
}

#[derive(Debug)]
pub(super) enum Reply {
    Key(PrivateKey),
    /// Its `email` is empty unless it was just set.
    Account(AcmeAccount),
    Placed(OpenOrder),
    Status(Status),
    Issued(IssuedCertificate),
    /// None if the CA gives no advice.
    Advice(Option<Advice>),
}

/// The state of an order at the CA. An invalid one is a [`Failure`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Status {
    /// The CA offers the challenge with this token.
    Challenge(String),
    /// The CA validates the host, or issues the certificate.
    Busy,
    Ready,
    Valid,
}

/// How far an attempt has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    New,
    /// Its order is counted against the limit for new hosts.
    Counted,
    Claimed,
    /// The account has the email address. Edges that disagree about it must not take turns.
    Addressed,
    /// The other edges have had the time to learn of the token.
    Spread,
    Invited,
    Over,
}

pub(super) struct Machine {
    host: String,
    settings: Arc<Settings>,
    phase: Phase,
    /// The phase that begins if the write under way succeeds.
    next_phase: Option<Phase>,
    /// The row that the last reply has changed.
    unwritten: Option<Row>,
    /// What the CA has last said about the order.
    status: Option<Status>,
    looks: usize,
    /// The key of an account that the CA may have closed.
    doubted: Option<PrivateKey>,
    /// A key that the CA refuses for good.
    refused: Option<PrivateKey>,
    /// The chain of the certificate about which the CA is being asked for advice.
    advised: Option<String>,
}

/// Returns what a host needs from this process now.
pub(super) fn need(known: &Known, host: &str, settings: &Settings, now: i64) -> Option<Need> {
    if known.lost(host, now).is_some() {
        return Some(Need::WriteBack);
    }

    let row = known.row(host);
    let mut claims = row.claim.iter().chain(stored::claim_on_all(&known.stored));
    if claims.any(|it| it.holder != settings.holder && schedule::holds(it, now)) {
        return None;
    }

    let account = &known.stored.account;
    if !schedule::needs_certificate(&row, now) {
        let is_time = known
            .ask_at
            .get(host)
            .is_none_or(|at| !(now + 1..=now + DAY).contains(at));
        return (is_time && account.present.is_some()).then_some(Need::Advice);
    }

    let is_held_back =
        is_paced(&row, settings) && !NEW_HOSTS.allows(account.orders_count_until, now);
    (schedule::has_waited(&row, now) && !is_held_back).then_some(Need::Order {
        refusals: row.refusals,
        retry_at: row.retry_at,
    })
}

/// Renewals are free of the limit on orders, so they never wait for new hosts.
fn is_paced(row: &HostState, settings: &Settings) -> bool {
    settings.paces_new_hosts && row.certificate.is_none() && row.order.is_none()
}

impl Machine {
    pub(super) fn new(host: String, settings: Arc<Settings>) -> Machine {
        Machine {
            host,
            settings,
            phase: Phase::New,
            next_phase: None,
            unwritten: None,
            status: None,
            looks: 0,
            doubted: None,
            refused: None,
            advised: None,
        }
    }

    pub(super) fn step(&mut self, known: &Known, now: i64) -> Step {
        if let Some(row) = self.unwritten.take().or_else(|| self.doubt(known)) {
            return Step::Store(row);
        }

        match self.phase {
            Phase::Over => Step::Done,
            Phase::New => self.begin(known, now),
            Phase::Counted => self.claim(known, now),
            _ if !self.has_claim(known) => Step::Done,
            _ => match self.extension(known, now) {
                Some(row) => Step::Store(row),
                None => self.work(known, now),
            },
        }
    }

    /// Takes the result of a write. After one that was lost, the next step follows from the row
    /// that has won.
    pub(super) fn stored(&mut self, is_written: bool) {
        if let Some(phase) = self.next_phase.take().filter(|_| is_written) {
            self.phase = phase;
        }
    }

    /// Returns the write that extends the claim, if it is time for one.
    pub(super) fn extension(&self, known: &Known, now: i64) -> Option<Row> {
        let until = known.row(&self.host).claim.as_ref()?.until;
        (self.has_claim(known) && until <= now + EXTEND_AT_S)
            .then(|| self.claimed(known, now, |_| {}))
    }

    fn begin(&mut self, known: &Known, now: i64) -> Step {
        let row = known.row(&self.host);
        let account = &known.stored.account;
        match need(known, &self.host, &self.settings, now) {
            None => Step::Done,
            Some(Need::WriteBack) => known.lost(&self.host, now).map_or(Step::Done, Step::Store),
            Some(Need::Advice) => {
                let (Some(account), Some(certificate)) = (&account.present, &row.certificate)
                else {
                    return Step::Done;
                };
                self.advised = Some(certificate.chain.clone());
                Step::Ask(Request::Advice(account.clone(), certificate.clone()))
            }
            Some(Need::Order { .. }) if is_paced(&row, &self.settings) => {
                self.next_phase = Some(Phase::Counted);
                Step::Store(Row::Account(AccountState {
                    orders_count_until: NEW_HOSTS.count(account.orders_count_until, now),
                    ..account.clone()
                }))
            }
            Some(Need::Order { .. }) => self.claim(known, now),
        }
    }

    fn claim(&mut self, known: &Known, now: i64) -> Step {
        // Another edge may have come first since the order was counted.
        let row = known.row(&self.host);
        let is_taken = !self.has_claim(known)
            && row
                .claim
                .as_ref()
                .is_some_and(|it| schedule::holds(it, now));
        if is_taken || !schedule::needs_certificate(&row, now) || !schedule::has_waited(&row, now) {
            return Step::Done;
        }

        self.next_phase = Some(Phase::Claimed);
        Step::Store(self.claimed(known, now, |_| {}))
    }

    /// Returns the next step of an attempt that has the claim.
    fn work(&mut self, known: &Known, now: i64) -> Step {
        let state = &known.stored.account;
        let account = match (&state.candidate, &state.present) {
            (Some(key), _) if self.refused.as_ref() != Some(key) => {
                return Step::Ask(Request::Register(key.clone()));
            }
            (None, Some(account)) => account.clone(),
            _ => return Step::Ask(Request::NewKey),
        };
        if self.phase < Phase::Addressed {
            self.phase = Phase::Addressed;
            if account.email != self.settings.email {
                return Step::Ask(Request::SetEmail(account));
            }
        }

        let row = known.row(&self.host);
        let Some(order) = row.order.clone() else {
            // After a failure the CA may count the certificate as replaced already.
            let replaces = row
                .certificate
                .clone()
                .filter(|it| it.is_advised && row.failure.is_none());
            return Step::Ask(Request::Place(account, replaces));
        };

        let action = match self.status.clone() {
            None => Action::Look,
            Some(Status::Challenge(token)) if order.token.as_ref() != Some(&token) => {
                let order = OpenOrder {
                    token: Some(token),
                    ..order
                };
                return Step::Store(self.claimed(known, now, |row| row.order = Some(order)));
            }
            Some(Status::Challenge(_)) if self.phase < Phase::Spread => {
                self.phase = Phase::Spread;
                return Step::Pause(SPREAD_S);
            }
            Some(Status::Challenge(_)) if self.phase < Phase::Invited => {
                self.phase = Phase::Invited;
                Action::Invite
            }
            Some(Status::Challenge(_) | Status::Busy) => return self.pause(known, now),
            Some(Status::Ready) if !order.is_finalized => {
                return Step::Store(
                    self.claimed(known, now, |row| schedule::before_issue(row, now)),
                );
            }
            Some(Status::Ready) => Action::Finalize,
            Some(Status::Valid) => Action::Fetch,
        };
        Step::Ask(Request::Order(account, order, action))
    }

    /// Waits for the CA. A slow order is left in its row, and a later attempt continues it.
    fn pause(&mut self, known: &Known, now: i64) -> Step {
        self.status = None;
        self.looks += 1;
        if let Some(seconds) = LOOK_PAUSES_S.get(self.looks - 1) {
            return Step::Pause(*seconds);
        }

        let detail = "it has not finished the order yet".to_owned();
        let failure = Failure::new(OrderFailure::CaAway, Kind::Unavailable, detail);
        Step::Store(self.end(known, |row| schedule::after_failure(row, &failure, now)))
    }

    /// Takes the result of a request. `random` chooses the time within an advised window.
    pub(super) fn hear(
        &mut self,
        known: &mut Known,
        result: Result<Reply, Failure>,
        random: u32,
        now: i64,
    ) {
        if let Some(chain) = self.advised.take() {
            return self.hear_advice(known, &chain, result, random, now);
        }
        if !self.has_claim(known) {
            self.phase = Phase::Over;
            return;
        }

        let account = &known.stored.account;
        self.unwritten = match result {
            Ok(Reply::Key(key)) => self.with_key(account, key, now),
            Ok(Reply::Account(found)) => with_account(account, found),
            Ok(Reply::Placed(order)) => {
                self.status = None;
                let order = OpenOrder {
                    placed_at: now,
                    ..order
                };
                Some(self.claimed(known, now, |row| row.order = Some(order)))
            }
            Ok(Reply::Status(status)) => {
                self.status = Some(status);
                None
            }
            Ok(Reply::Issued(certificate)) => {
                Some(self.end(known, |row| schedule::after_success(row, certificate, now)))
            }
            Ok(Reply::Advice(_)) => None,
            Err(failure) => self.fail(known, &failure, now),
        };
    }

    fn hear_advice(
        &mut self,
        known: &mut Known,
        chain: &str,
        result: Result<Reply, Failure>,
        random: u32,
        now: i64,
    ) {
        self.phase = Phase::Over;
        let earlier = known.row(&self.host);
        if earlier
            .certificate
            .as_ref()
            .is_none_or(|it| it.chain != chain)
        {
            return;
        }

        let mut row = earlier.as_ref().clone();
        let wait = match result {
            Ok(Reply::Advice(Some(advice))) => {
                schedule::after_advice(&mut row, &advice.window, random, now);
                advice.ask_after
            }
            Ok(_) => 6 * HOUR,
            Err(failure) => HOUR.max(failure.retry_after),
        };

        // Advice that changes the row is asked for again soon, in case that write is lost.
        let is_changed = row != *earlier;
        let wait = if is_changed {
            wait.min(10 * MINUTE)
        } else {
            wait
        };
        known
            .ask_at
            .insert(self.host.clone(), now + wait.clamp(MINUTE, DAY));
        self.unwritten = is_changed.then(|| Row::Host(self.host.clone(), Arc::new(row)));
    }

    fn fail(&mut self, known: &Known, failure: &Failure, now: i64) -> Option<Row> {
        let account = &known.stored.account;
        if failure.kind == Kind::Key {
            // Only the refusal to register a key shows that its account is closed. Other requests
            // get the same error for other reasons too.
            let is_registering = self.phase == Phase::Claimed && self.refused.is_none();
            if is_registering && NEW_KEYS.allows(account.keys_count_until, now) {
                self.refused.clone_from(&account.candidate);
                if self.refused.is_some() {
                    return None;
                }
            }
            self.doubted = account.present.as_ref().map(|it| it.key.clone());
        }
        Some(self.end(known, |row| schedule::after_failure(row, failure, now)))
    }

    /// Returns the write that has the doubted account confirmed before the next order.
    fn doubt(&mut self, known: &Known) -> Option<Row> {
        let account = &known.stored.account;
        let is_open = |key: &PrivateKey| {
            account.candidate.is_none() && account.present.as_ref().is_some_and(|it| it.key == *key)
        };
        self.doubted = self.doubted.take().filter(is_open);
        Some(Row::Account(AccountState {
            candidate: Some(self.doubted.clone()?),
            ..account.clone()
        }))
    }

    /// Stores a key before the CA sees it, so that all attempts lead to one account.
    fn with_key(&self, account: &AccountState, key: PrivateKey, now: i64) -> Option<Row> {
        let is_needed = match &account.candidate {
            Some(candidate) => self.refused.as_ref() == Some(candidate),
            None => account.present.is_none(),
        };
        is_needed.then(|| {
            Row::Account(AccountState {
                candidate: Some(key),
                keys_count_until: NEW_KEYS.count(account.keys_count_until, now),
                ..account.clone()
            })
        })
    }

    fn has_claim(&self, known: &Known) -> bool {
        let row = known.row(&self.host);
        row.claim
            .as_ref()
            .is_some_and(|it| it.holder == self.settings.holder)
    }

    /// Returns the row with a change, and with a fresh claim.
    fn claimed(&self, known: &Known, now: i64, change: impl FnOnce(&mut HostState)) -> Row {
        let mut row = Arc::unwrap_or_clone(known.row(&self.host));
        change(&mut row);
        row.claim = Some(Claim {
            holder: self.settings.holder.clone(),
            until: now + CLAIM_S,
        });
        Row::Host(self.host.clone(), Arc::new(row))
    }

    /// Ends the attempt, and returns the row with its result.
    fn end(&mut self, known: &Known, change: impl FnOnce(&mut HostState)) -> Row {
        self.phase = Phase::Over;
        let mut row = Arc::unwrap_or_clone(known.row(&self.host));
        change(&mut row);
        row.claim = None;
        Row::Host(self.host.clone(), Arc::new(row))
    }
}

/// Stores what the CA says about the account of a key, unless another key has followed meanwhile.
fn with_account(state: &AccountState, mut found: AcmeAccount) -> Option<Row> {
    let present = state.present.as_ref();
    let wanted = state.candidate.as_ref().or(present.map(|it| &it.key));
    if wanted != Some(&found.key) {
        return None;
    }

    if let Some(same) = present.filter(|it| it.url == found.url && found.email.is_empty()) {
        found.email.clone_from(&same.email);
    }
    Some(Row::Account(AccountState {
        present: Some(found),
        candidate: None,
        ..state.clone()
    }))
}
