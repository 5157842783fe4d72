//! Copies one part of the data from the leading side to the following one.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::acl::rows::ANONYMOUS;
use callboard_proto::bridge::{Phase, Side};
use futures_util::future::join_all;
use tokio::sync::Mutex;

use super::context::Context;
use super::decide::{Case, Lock, Step, decide};
use super::locks;
use super::report::{Finding, Round};
use crate::access::{AccessReader, match_tokens};
use crate::document::{Change, RegistryContents, RowId};
use crate::error::Error;
use crate::keys::{Keys, PIECE};
use crate::ledger::{ABSENT, Entry, Ledger, Marks, Part};
use crate::row::Form;
use crate::rules::RulesReader;
use crate::write::{Writer, id_in_path};

/// What a round covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The changes that are cheap to find. Those of Consul's keys are not.
    Changes,
    Everything,
    /// Everything; writes on the following side are discarded.
    Overwrite,
}

/// The copiers of access control, rules and keys.
pub(super) struct Copiers<'a>([Mutex<Copier<'a>>; 3]);

impl<'a> Copiers<'a> {
    pub(super) async fn open(context: &'a Context<'a>) -> Result<Self, Error> {
        let open = async |part| Copier::open(context, part).await.map(Mutex::new);
        Ok(Self([
            open(Part::Access).await?,
            open(Part::Rules).await?,
            open(Part::Keys).await?,
        ]))
    }

    pub(super) async fn round(&self, part: Part, scope: Scope) -> Result<(), Error> {
        self.0[part as usize].lock().await.round(scope).await
    }

    pub(super) async fn rounds(&self, scope: Scope) -> Result<(), Error> {
        join_all([Part::Access, Part::Rules, Part::Keys].map(|part| self.round(part, scope)))
            .await
            .into_iter()
            .collect()
    }

    /// Keeps other rounds from running. The keys are first, because their round takes longest.
    pub(super) async fn pause(&self) -> [tokio::sync::MutexGuard<'_, Copier<'a>>; 3] {
        let [access, rules, keys] = &self.0;
        [keys.lock().await, rules.lock().await, access.lock().await]
    }
}

/// The state between rounds, which a failure does not discard.
pub(super) struct Copier<'a> {
    context: &'a Context<'a>,
    part: Part,
    ledger: Ledger,
    access: [AccessReader<'a>; 2],
    rules: [RulesReader<'a>; 2],
    pub(super) keys: [Keys; 2],
    findings: BTreeMap<RowId, (Finding, String)>,
}

impl<'a> Copier<'a> {
    async fn open(context: &'a Context<'a>, part: Part) -> Result<Self, Error> {
        Ok(Self {
            context,
            part,
            ledger: Ledger::load(context.callboard(), part, Form::Row).await?,
            access: context.remotes.each_ref().map(AccessReader::new),
            rules: context.remotes.each_ref().map(RulesReader::new),
            keys: Default::default(),
            findings: BTreeMap::new(),
        })
    }

    /// Brings the following side up to date.
    pub(super) async fn round(&mut self, scope: Scope) -> Result<(), Error> {
        self.context
            .report
            .send_modify(|report| report.begin(self.part));
        let mut round = match self.part {
            Part::Keys => Box::pin(self.copy_keys(scope)).await?,
            _ => Box::pin(self.copy_objects(scope)).await?,
        };
        self.ledger.save(self.context.callboard()).await?;
        round.findings.extend(self.findings.values().cloned());
        self.context
            .report
            .send_modify(|report| report.advance(self.part, round));
        Ok(())
    }

    /// Lets the side that leads next win all conflicts.
    pub(super) async fn yield_conflicts(&mut self) -> Result<(), Error> {
        for (row, _) in self
            .findings
            .iter()
            .filter(|(_, (finding, _))| *finding == Finding::Conflict)
        {
            self.ledger.set(row, Some(Entry::Writing));
        }
        self.ledger.save(self.context.callboard()).await
    }

    /// Decides about a row, and notes that in the ledger and the findings. Returns the step and the
    /// former entry.
    fn plan(&mut self, row: &RowId, now: Marks, lock: Lock, scope: Scope) -> (Step, Option<Entry>) {
        let leader = self.context.leader();
        let follower = leader.other();
        let entry = self
            .ledger
            .get(row)
            .or_else(|| self.ledger.inherited(row, now));
        let step = decide(
            row,
            Case {
                leader,
                now,
                entry,
                lock,
                overwrites: scope == Scope::Overwrite,
            },
        );
        self.findings.remove(row);
        let mut find = |finding, line| _ = self.findings.insert(row.clone(), (finding, line));
        let how = if now[follower] == ABSENT {
            "missing"
        } else {
            "written"
        };
        match step {
            Step::Record | Step::Write => {}
            Step::Replace => {
                self.context.say(&format!(
                    "{row}: {how} in {follower}; replacing it with the state in {leader}"
                ));
            }
            Step::Revoke => self.context.say(&format!(
                "{row}: deleted in Consul; deleting it in Callboard"
            )),
            Step::Own => find(
                Finding::Note,
                format!("{row}: only in Callboard, and not copied to Consul"),
            ),
            Step::Altered => find(
                Finding::Refused,
                format!("{row} in {follower}: stored with other contents"),
            ),
            Step::Conflict => find(
                Finding::Conflict,
                format!("{row}: {how} in {follower} while {leader} leads"),
            ),
        }
        let next = match step {
            Step::Record => Some(Entry::Synced(now)),
            Step::Write | Step::Replace => Some(Entry::Writing),
            Step::Own => Some(Entry::Own),
            Step::Revoke | Step::Altered | Step::Conflict => entry,
        };
        self.ledger.set(row, next);
        (step, entry)
    }

    fn refuse(&mut self, row: &RowId, reason: &str) {
        let line = format!("{row} in {}: {reason}", self.context.leader().other());
        self.findings.insert(row.clone(), (Finding::Refused, line));
    }

    async fn read(
        &mut self,
        side: Side,
        contents: &mut [RegistryContents; 2],
    ) -> Result<(), Error> {
        contents[side] = RegistryContents::default();
        if self.part == Part::Rules {
            return self.rules[side].read(&mut contents[side]).await;
        }
        self.access[side].read(&mut contents[side]).await
    }

    /// Reads these sides, in a form in which both can be compared.
    async fn read_sides(
        &mut self,
        sides: &[Side],
        contents: &mut [RegistryContents; 2],
    ) -> Result<(), Error> {
        for side in sides {
            self.read(*side, contents).await?;
        }
        let [consul, callboard] = contents;
        self.access[Side::Callboard]
            .confirm_secrets(callboard, consul)
            .await?;
        match_tokens(consul, callboard);
        self.context.verify().await?;
        if consul.has_acl != callboard.has_acl {
            return Err(Error::Denied(
                "access control could be read on one side only".to_owned(),
            ));
        }
        Ok(())
    }

    async fn copy_objects(&mut self, scope: Scope) -> Result<Round, Error> {
        let context = self.context;
        let leader = context.leader();
        let follower = leader.other();
        let mut contents = Default::default();
        self.read_sides(&[follower, leader], &mut contents).await?;
        let differences = contents[leader].differences(&contents[follower]);
        self.ledger
            .keep_only(differences.iter().map(|(_, row)| row.id()));
        self.findings.clear();
        let mut writes = Vec::new();
        let mut before = Vec::new();
        let mut revoked = Vec::new();
        let mut ownership = BTreeMap::new();
        for (change, row) in differences {
            let id = row.id();
            let now = contents.each_ref().map(|side| side.mark(&id));
            let (step, entry) = self.plan(&id, now, Lock::Free, scope);
            // A renamed object is two rows with one id.
            *ownership.entry(id_in_path(&row)).or_insert(true) &=
                step == Step::Own && row.name != ANONYMOUS;
            match step {
                Step::Write | Step::Replace => {
                    writes.push((change, row));
                    before.push((id, now, entry));
                }
                Step::Revoke => revoked.push((Change::Extra, row)),
                _ => {}
            }
        }
        let mut round = Round::default();
        let refused = Writer::new(&context.remotes[leader], &contents[leader])
            .apply(&revoked)
            .await?;
        round.wrote(leader, revoked.len(), &refused);
        if !writes.is_empty() {
            self.ledger.save(context.callboard()).await?;
            let refused = Writer::new(&context.remotes[follower], &contents[follower])
                .apply(&writes)
                .await?;
            round.written += writes.len() - refused.len();
            self.read_sides(&[follower], &mut contents).await?;
            for (row, then, entry) in before {
                let mut now = contents.each_ref().map(|side| side.mark(&row));
                if let Some(reason) = refused.get(&row) {
                    self.refuse(&row, reason);
                    self.ledger.set(
                        &row,
                        if now == then {
                            entry
                        } else {
                            Some(Entry::Writing)
                        },
                    );
                    continue;
                }
                // A registry may store a row in a form of its own, but only a user deletes or
                // creates it again.
                if now.contains(&ABSENT) {
                    now[follower] = now[leader];
                }
                self.ledger.set(&row, Some(Entry::Synced(now)));
                self.plan(&row, now, Lock::Free, Scope::Everything);
            }
        }
        context
            .update(|state| {
                state.own.retain(|id| !ownership.contains_key(id));
                state.own.extend(
                    ownership
                        .into_iter()
                        .filter(|(id, is_own)| *is_own && !id.is_empty())
                        .map(|(id, _)| id),
                );
            })
            .await?;
        round.counts = contents.each_ref().map(RegistryContents::count);
        round.findings.extend(
            contents[Side::Consul]
                .lost
                .union(&contents[leader].lost)
                .map(|line| (Finding::Note, line.clone())),
        );
        Ok(round)
    }

    /// Reads both sides, and returns the keys to compare.
    async fn read_keys(&mut self, scope: Scope) -> Result<BTreeSet<String>, Error> {
        let context = self.context;
        let [consul, callboard] = &mut self.keys;
        callboard.catch_up(context.callboard()).await?;
        let names: BTreeSet<String> = if scope == Scope::Changes {
            consul.refresh(context.consul(), &callboard.changed).await?;
            callboard.changed.union(&consul.changed).cloned().collect()
        } else {
            consul.scan(context.consul(), "").await?;
            consul.names().chain(callboard.names()).cloned().collect()
        };
        if scope == Scope::Changes && names.is_empty() {
            return Ok(names);
        }
        context
            .verify()
            .await
            .inspect_err(|_| self.keys.iter_mut().for_each(Keys::doubt))?;
        if scope != Scope::Changes {
            self.ledger
                .keep_only(names.iter().map(|name| RowId::key(name)));
            self.findings.clear();
        }
        Ok(names)
    }

    async fn copy_keys(&mut self, scope: Scope) -> Result<Round, Error> {
        let context = self.context;
        let leader = context.leader();
        let follower = leader.other();
        let names = self.read_keys(scope).await?;
        let has_locks = names
            .iter()
            .any(|name| self.keys[Side::Consul].holder(name).is_some());
        let blocker = if has_locks {
            locks::blocker(context.consul()).await?
        } else {
            None
        };
        let mut writes = Vec::new();
        for name in &names {
            let lock = |side: Side| match self.keys[side].holder(name) {
                None => Lock::Free,
                holder if holder == blocker.as_deref() => Lock::Blocked,
                Some(_) => Lock::Held,
            };
            let locks = Side::BOTH.map(lock);
            let row = RowId::key(name);
            let now = self.keys.each_ref().map(|keys| keys.mark(name));
            if let (Step::Write | Step::Replace, entry) =
                self.plan(&row, now, locks[follower], scope)
            {
                writes.push((name, entry));
            }
            if locks == [Lock::Held; 2]
                && self.keys[leader].holder(name) != self.keys[follower].holder(name)
            {
                self.findings.insert(
                    row,
                    (
                        Finding::Conflict,
                        format!("key {name}: locked on both sides; stop one holder"),
                    ),
                );
            }
        }
        self.ledger.save(context.callboard()).await?;
        let mut round = Round::default();
        let mut again = BTreeSet::new();
        for piece in writes.chunks(PIECE) {
            let mut names: Vec<&String> = piece.iter().map(|(name, _)| *name).collect();
            let present = Vec::from_iter(
                names
                    .iter()
                    .copied()
                    .filter(|name| self.keys[leader].mark(name) != ABSENT),
            );
            let values = self.keys[leader]
                .fetch(&context.remotes[leader], &present)
                .await?;
            // Whether a key that has just vanished is deleted is for the next round to decide.
            again.extend(
                names
                    .extract_if(.., |name| {
                        present.contains(name) && !values.contains_key(*name)
                    })
                    .cloned(),
            );
            let refused = self.keys[follower]
                .write(&context.remotes[follower], &names, &values)
                .await?;
            round.written += names.len() - refused.len();
            for (name, entry) in piece.iter().filter(|(name, _)| names.contains(name)) {
                let row = RowId::key(name);
                if let Some(reason) = refused.get(&row) {
                    self.refuse(&row, reason);
                    self.ledger.set(&row, *entry);
                } else {
                    self.ledger
                        .set(&row, Some(Entry::Synced([self.keys[leader].mark(name); 2])));
                }
            }
        }
        self.keys[Side::Consul].changed.clear();
        self.keys[Side::Callboard].changed = again;
        if scope != Scope::Changes && context.phase() == Phase::Leading(Side::Callboard) {
            locks::repair(context, &self.keys).await?;
        }
        round.counts = self.keys.each_ref().map(|keys| keys.names().len());
        round.findings.extend(
            self.keys[leader]
                .lost
                .iter()
                .map(|line| (Finding::Refused, line.clone())),
        );
        Ok(round)
    }
}
