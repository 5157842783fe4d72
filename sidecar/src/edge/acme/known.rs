//! The rows of one CA as an edge knows them. Pure.
//!
//! The edge remembers the best that it has seen of each row. So it serves a certificate that the
//! registry has lost, and writes it back instead of ordering another.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::acme::{AccountState, CaState, HostState, Row};

use super::schedule;

#[derive(Default)]
pub(super) struct Known {
    /// What the registry has.
    pub(super) stored: CaState,
    /// The same, with what the registry has lost. The ports and the cache get this.
    pub(super) kept: CaState,
    /// Whether `kept` has changed in a way that matters after a restart.
    pub(super) is_unsaved: bool,
    /// When the CA is next asked for its advice about a host. Each edge asks for itself, so that
    /// advice which changes nothing causes no write.
    pub(super) ask_at: BTreeMap<String, i64>,
    /// The index of the last whole state.
    index: Index,
}

impl Known {
    /// Begins with the content of the cache.
    pub(super) fn new(kept: CaState) -> Known {
        Known {
            kept,
            ..Known::default()
        }
    }

    /// Returns the row of a host in the registry; an empty one if it has none.
    pub(super) fn row(&self, host: &str) -> Arc<HostState> {
        self.stored.hosts.get(host).cloned().unwrap_or_default()
    }

    /// Takes the whole state, as the registry had it at an index.
    pub(super) fn take_state(&mut self, mut state: CaState, index: Index, now: i64) {
        // The response to an own write may be ahead of the watch, unless the registry has begun anew.
        if index >= self.index {
            if self.stored.account.modify_index > index {
                state.account = self.stored.account.clone();
            }
            let newer = self
                .stored
                .hosts
                .iter()
                .filter(|(_, row)| row.modify_index > index);
            state
                .hosts
                .extend(newer.map(|(host, row)| (host.clone(), Arc::clone(row))));
        }
        self.index = index;

        self.kept
            .hosts
            .retain(|_, row| !schedule::is_unused(row, now));
        self.keep_account(&state.account);
        for (host, row) in &state.hosts {
            self.keep_host(host, row, now);
        }
        self.stored = state;
    }

    /// Takes the row with which the registry has responded to a write.
    pub(super) fn take_row(&mut self, row: Row, now: i64) {
        let index = row.modify_index();
        match &row {
            Row::Account(account) => self.keep_account(account),
            Row::Host(host, state) if index != Index::ZERO => self.keep_host(host, state, now),
            Row::Host(..) => {}
        }
        self.stored.put(row, index);
    }

    /// Returns the write that gives the registry what it has lost of a host, or of the account.
    pub(super) fn lost(&self, host: &str, now: i64) -> Option<Row> {
        let stored = &self.stored.account;
        if is_blank(stored) && !is_blank(&self.kept.account) {
            return Some(Row::Account(AccountState {
                modify_index: stored.modify_index,
                ..self.kept.account.clone()
            }));
        }

        let kept = self.kept.hosts.get(host)?;
        let row = match self.stored.hosts.get(host) {
            None if !schedule::is_unused(kept, now) => kept.as_ref().clone(),
            // The order of the stored row was placed for want of this certificate.
            Some(stored) if is_better(kept, stored, now) => HostState {
                issues_count_until: kept.issues_count_until.max(stored.issues_count_until),
                ..kept.as_ref().clone()
            },
            _ => return None,
        };
        let row = HostState {
            claim: None,
            modify_index: self.row(host).modify_index,
            ..row
        };
        Some(Row::Host(host.to_owned(), Arc::new(row)))
    }

    fn keep_account(&mut self, account: &AccountState) {
        if !is_blank(account) {
            self.is_unsaved |= self.kept.account.present != account.present;
            self.kept.account = account.clone();
        }
    }

    fn keep_host(&mut self, host: &str, row: &Arc<HostState>, now: i64) {
        let kept = self.kept.hosts.get(host);
        if kept.is_some_and(|kept| kept == row || is_better(kept, row, now)) {
            return;
        }

        if kept.and_then(|it| chain_of(it)) != chain_of(row) {
            self.ask_at.remove(host);
        }
        self.is_unsaved |=
            kept.is_none_or(|it| it.certificate != row.certificate || it.retry_at != row.retry_at);
        self.kept.hosts.insert(host.to_owned(), Arc::clone(row));
    }
}

fn is_blank(account: &AccountState) -> bool {
    account.present.is_none() && account.candidate.is_none()
}

fn chain_of(row: &HostState) -> Option<&str> {
    Some(&row.certificate.as_ref()?.chain)
}

/// Returns whether a row has a certificate that has not expired, and the other has none that is as
/// new. The newer one wins even if it ends sooner: the key of the other may have leaked.
fn is_better(row: &HostState, other: &HostState, now: i64) -> bool {
    let Some(own) = row.certificate.as_ref().filter(|it| now < it.not_after) else {
        return false;
    };
    let other = other.certificate.as_ref();
    other.is_none_or(|other| other.not_before != 0 && other.not_before < own.not_before)
}
