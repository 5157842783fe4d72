//! Copies keys, access control, queries and config entries from the leading side to the following one.
//!
//! A row is written only if the follower still has it as the ledger says. Otherwise it is a conflict.

use std::time::{Duration, Instant};

use super::ledger::{Entries, Ledger, Marks, Pairing, marks};
use super::locks::Locks;
use super::report::Round;
use super::side::Side;
use crate::client::Api;
use crate::error::{Failure, Kind};
use crate::migrate::access::match_tokens;
use crate::migrate::document::{Change, RegistryContents, Row, RowKind};
use crate::migrate::read::Reader;
use crate::migrate::write::Writer;
use crate::output::print_note;
use crate::progress::{Progress, Unit};

/// How long the result of a round stands while neither side changes. Refused rows are tried again after that.
const RETRY: Duration = Duration::from_secs(10);
/// The number of writes from which a round shows its progress.
const MANY: usize = 1000;

/// What a round does with rows that were written on the following side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflicts {
    Report,
    Overwrite,
    /// Records them as changes that the follower passes on once it leads.
    Accept,
}

/// The state between rounds.
pub(super) struct Data<'a> {
    apis: &'a [Api; 2],
    pairing: &'a Pairing,
    readers: [Reader<'a>; 2],
    ledger: Ledger,
    /// The last round that wrote nothing, and what it read.
    quiet: Option<([RegistryContents; 2], Round)>,
}

impl<'a> Data<'a> {
    pub(super) async fn open(apis: &'a [Api; 2], pairing: &'a Pairing) -> Result<Self, Failure> {
        let ledger = Ledger::load(&apis[Side::Callboard]).await?;
        Ok(Self { apis, pairing, readers: apis.each_ref().map(|api| Reader::new(api, "")), ledger, quiet: None })
    }

    pub(super) fn leader(&self) -> Side {
        self.ledger.leader.unwrap_or(Side::Consul)
    }

    /// Reverses the direction, after a last round in the old one.
    pub(super) async fn cut_over(&mut self, to: Side) -> Result<(), Failure> {
        if to != self.leader() {
            self.round(Conflicts::Accept).await?;
        }
        self.ledger.set_leader(&self.apis[Side::Callboard], to).await
    }

    async fn read(&mut self) -> Result<[RegistryContents; 2], Failure> {
        self.pairing.verify(self.apis).await?;
        let [from_consul, from_callboard] = &mut self.readers;
        let (consul, callboard) = tokio::join!(from_consul.data(), from_callboard.data());
        let consul = consul.map_err(|failure| Side::Consul.failed(failure))?;
        let mut callboard = callboard.map_err(|failure| Side::Callboard.failed(failure))?;
        from_callboard.access.confirm_secrets(&mut callboard, &consul).await?;
        match_tokens(&consul, &mut callboard);
        self.pairing.verify(self.apis).await?;
        if consul.has_acl != callboard.has_acl {
            return Err(Failure::new(Kind::Denied, "access control could be read on one side only"));
        }
        Ok([consul, callboard])
    }

    /// Brings the following side up to date.
    pub(super) async fn round(&mut self, conflicts: Conflicts) -> Result<Round, Failure> {
        let (apis, leader, follower) = (self.apis, self.leader(), self.leader().other());
        let mut round = Round::new();
        let mut contents = self.read().await?;
        if let Some((seen, last)) = &self.quiet
            && conflicts == Conflicts::Report
            && Instant::now() < last.began + RETRY
            && *seen == contents
        {
            return Ok(Round { began: round.began, ..last.clone() });
        }
        let locks = Locks::open(apis).await?;
        let (changes, mut entries) = self.plan(&contents, &locks, conflicts, &mut round);
        if !changes.is_empty() {
            let mut writer = Writer::new(&apis[follower], &contents[follower]);
            writer.locks = locks.wanted(follower, &contents);
            writer.progress =
                (changes.len() >= MANY).then(|| Progress::new("copying", Some(changes.len() as u64), Unit::Items));
            let refused = writer.apply(&changes).await?;
            round.wrote(follower, changes.len(), &refused);
            contents[follower] = std::mem::take(&mut self.read().await?[follower]);
            for (_, row) in changes.iter().filter(|(_, row)| !refused.contains_key(&row.to_string())) {
                let mut now = marks(row, &contents);
                // A registry may store other rows in a form of its own, but a key that differs was written again.
                if row.noun == RowKind::Key {
                    now[follower] = now[leader].clone();
                }
                entries.set(row, now);
            }
        }
        locks.update(apis, &contents, &mut round).await;
        self.ledger.save(&apis[Side::Callboard], entries).await?;
        self.ledger.set_leader(&apis[Side::Callboard], leader).await?;
        round.counts = contents.each_ref().map(RegistryContents::len);
        round.notes.extend(contents[leader].lost.iter().cloned());
        self.quiet = (round.written == 0 && conflicts == Conflicts::Report).then(|| (contents, round.clone()));
        Ok(round)
    }

    /// The changes to write, and the ledger as it is without them.
    fn plan(
        &self,
        contents: &[RegistryContents; 2],
        locks: &Locks,
        conflicts: Conflicts,
        round: &mut Round,
    ) -> (Vec<(Change, Row)>, Entries) {
        let (leader, follower) = (self.leader(), self.leader().other());
        let (mut changes, mut entries) = (Vec::new(), Entries::default());
        for (change, row) in contents[leader].differences(&contents[follower]) {
            let (now, mut then) = (marks(&row, contents), self.ledger.entries.get(&row));
            // What only Callboard has at the first start is its own, such as the tokens of its servers.
            if change == Change::Same || (change == Change::Extra && self.ledger.leader.is_none()) {
                entries.set(&row, now);
                continue;
            }
            let is_held = row.noun == RowKind::Key && locks.is_held(follower, contents, &row.name);
            let is_conflict = now[follower] != then[follower] || (is_held && now != then);
            let writes = if !is_conflict {
                if now == then && change == Change::Changed {
                    round.refused.insert(format!("{row} in {follower}: stored with other contents"));
                }
                now != then || change == Change::Added
            } else if !is_held && (conflicts == Conflicts::Overwrite || changes_rights(&row, &now, &then, leader)) {
                print_note(format!("conflict: {row}: written in {follower}; replacing it with the state in {leader}"));
                true
            } else if conflicts == Conflicts::Accept {
                then = [now[leader].clone(), now[leader].clone()];
                false
            } else {
                let how = if change == Change::Added { "missing" } else { "written" };
                round.conflicts.insert(format!("{row}: {how} in {follower} while {leader} leads"));
                false
            };
            entries.set(&row, then);
            if writes {
                changes.push((change, row));
            }
        }
        (changes, entries)
    }
}

/// Whether the leader has changed a row that grants rights. A conflict must not hold up a revocation.
fn changes_rights(row: &Row, now: &Marks, then: &Marks, leader: Side) -> bool {
    let grants = row.noun.is_acl() || (row.noun == RowKind::Config && row.name.starts_with("service-intentions/"));
    grants && then[leader].is_some() && now[leader] != then[leader] && now[leader.other()].is_some()
}
