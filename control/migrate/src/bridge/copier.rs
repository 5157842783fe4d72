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
use crate::document::{Change, RegistryContents, Row, RowId};
use crate::error::Error;
use crate::keys::{KEYS_PER_PIECE, Keys};
use crate::ledger::{ABSENT, Entry, Ledger, Marks, Part};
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
    /// What is wrong with each row, until a round looks at it again.
    findings: BTreeMap<RowId, (Finding, String)>,
}

/// What a round has decided about the objects of access control or rules.
#[derive(Default)]
struct ObjectPlan {
    /// The changes for the following side.
    writes: Vec<(Change, Row)>,
    /// The row of each of them, with its marks and its entry in the ledger before the write.
    before: Vec<(RowId, Marks, Option<Entry>)>,
    /// The tokens to delete on the leading side.
    revoked: Vec<(Change, Row)>,
    /// By the id of an object: whether only Callboard has it.
    ownership: BTreeMap<String, bool>,
}

/// A key to write on the following side, with its entry in the ledger before that.
type KeyWrite<'n> = (&'n String, Option<Entry>);

impl<'a> Copier<'a> {
    async fn open(context: &'a Context<'a>, part: Part) -> Result<Self, Error> {
        Ok(Self {
            context,
            part,
            ledger: Ledger::load(context.callboard(), part).await?,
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

    /// Decides about a row whose marks on the two sides are `now`, and notes the decision in the
    /// ledger and the findings. Returns it with the former entry of the ledger, which applies again
    /// if the write is refused.
    fn plan(&mut self, row: &RowId, now: Marks, lock: Lock, scope: Scope) -> (Step, Option<Entry>) {
        let entry = self
            .ledger
            .get(row)
            .or_else(|| self.ledger.inherited(row, now));
        let case = Case {
            leader: self.context.leader(),
            now,
            entry,
            lock,
            overwrites: scope == Scope::Overwrite,
        };
        let step = decide(row, case);
        self.report_step(row, step, case);

        // A row that stays as it is keeps its entry, so that the next round decides the same.
        let next = match step {
            Step::Record => Some(Entry::Synced(now)),
            Step::Write | Step::Replace => Some(Entry::Writing),
            Step::Own => Some(Entry::Own),
            Step::Revoke | Step::Altered | Step::Conflict => entry,
        };
        self.ledger.set(row, next);
        (step, entry)
    }

    /// Tells the operator what was decided for a row. A step that replaces a user's write or
    /// revokes a token is printed once. A difference that remains becomes a finding, which stays in
    /// the report until the row is compared again. Ordinary copying and deleting is not reported.
    fn report_step(&mut self, row: &RowId, step: Step, case: Case) {
        let leader = case.leader;
        let follower = leader.other();
        let how = if case.now[follower] == ABSENT {
            "missing"
        } else {
            "written"
        };
        self.findings.remove(row);

        let finding = match step {
            Step::Record | Step::Write => return,
            Step::Replace => {
                let line =
                    format!("{row}: {how} in {follower}; replacing it with the state in {leader}");
                return self.context.say(&line);
            }
            Step::Revoke => {
                let line = format!("{row}: deleted in Consul; deleting it in Callboard");
                return self.context.say(&line);
            }
            Step::Own => (
                Finding::Note,
                format!("{row}: only in Callboard, and not copied to Consul"),
            ),
            Step::Altered => (
                Finding::Refused,
                format!("{row} in {follower}: stored with other contents"),
            ),
            Step::Conflict => (
                Finding::Conflict,
                format!("{row}: {how} in {follower} while {leader} leads"),
            ),
        };
        self.findings.insert(row.clone(), finding);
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

        // After the reads: rows that a token may not see would look like deletions.
        self.context.verify().await?;
        if consul.has_acl != callboard.has_acl {
            return Err(Error::Denied(
                "access control could be read on one side only".to_owned(),
            ));
        }
        Ok(())
    }

    /// Copies access control or rules (config entries, intentions and queries) from the leading
    /// cluster to the following one, once: reads both sides whole, and writes what differs.
    async fn copy_objects(&mut self, scope: Scope) -> Result<Round, Error> {
        let context = self.context;
        let leader = context.leader();
        let follower = leader.other();
        let mut round = Round::default();

        // The *mark* of a row is the digest of its contents. The plan compares the marks of both
        // sides with those of their last agreement, which the ledger has.
        let mut contents = Default::default();
        self.read_sides(&[follower, leader], &mut contents).await?;
        let plan = self.plan_objects(&contents, leader, scope);

        // A token that was deleted in Consul is deleted in Callboard even while Callboard leads.
        // These revocations come first, and are the only writes to the side that leads.
        let refused = Writer::new(&context.remotes[leader], &contents[leader])
            .apply(&plan.revoked)
            .await?;
        round.wrote(leader, plan.revoked.len(), &refused);

        // The ledger is saved before the writes. After a crash in between, the next bridge knows
        // them as its own, and does not take them for a user's.
        if !plan.writes.is_empty() {
            self.ledger.save(context.callboard()).await?;
            let refused = Writer::new(&context.remotes[follower], &contents[follower])
                .apply(&plan.writes)
                .await?;
            round.written += plan.writes.len() - refused.len();

            // The follower may store a row in another form, so the ledger gets what is read back.
            self.read_sides(&[follower], &mut contents).await?;
            for (row, marks_before, entry) in plan.before {
                let marks_after = contents.each_ref().map(|side| side.mark(&row));
                if let Some(reason) = refused.get(&row) {
                    // A refused write that has changed the row is still the bridge's own.
                    self.refuse(&row, reason);
                    let entry = if marks_after == marks_before {
                        entry
                    } else {
                        Some(Entry::Writing)
                    };
                    self.ledger.set(&row, entry);
                } else {
                    self.record_written(&row, marks_after, leader);
                }
            }
        }

        // Callboard's servers forward writes to Consul while it leads. They need the ids of the
        // objects that only Callboard has, whose writes they must not forward.
        let ownership = plan.ownership;
        context
            .update(|state| {
                state.own.retain(|id| !ownership.contains_key(id));
                let own = ownership
                    .into_iter()
                    .filter(|(id, is_own)| *is_own && !id.is_empty());
                state.own.extend(own.map(|(id, _)| id));
            })
            .await?;

        round.counts = contents.each_ref().map(RegistryContents::count);
        let lost = contents[Side::Consul].lost.union(&contents[leader].lost);
        round
            .findings
            .extend(lost.map(|line| (Finding::Note, line.clone())));
        Ok(round)
    }

    /// Decides about every object that either side has, and forgets the others.
    fn plan_objects(
        &mut self,
        contents: &[RegistryContents; 2],
        leader: Side,
        scope: Scope,
    ) -> ObjectPlan {
        let differences = contents[leader].differences(&contents[leader.other()]);
        self.ledger
            .keep_only(differences.iter().map(|(_, row)| row.id()));
        self.findings.clear();

        let mut plan = ObjectPlan::default();
        for (change, row) in differences {
            let id = row.id();
            let now = contents.each_ref().map(|side| side.mark(&id));
            let (step, entry) = self.plan(&id, now, Lock::Free, scope);

            // A renamed object is two rows with one id, and is Callboard's own only if both are.
            let is_own = step == Step::Own && row.name != ANONYMOUS;
            *plan.ownership.entry(id_in_path(&row)).or_insert(true) &= is_own;

            match step {
                Step::Write | Step::Replace => {
                    plan.writes.push((change, row));
                    plan.before.push((id, now, entry));
                }
                Step::Revoke => plan.revoked.push((Change::Extra, row)),
                Step::Record | Step::Own | Step::Altered | Step::Conflict => {}
            }
        }
        plan
    }

    /// Notes an object as in step, with the marks that were read after its write.
    fn record_written(&mut self, row: &RowId, mut now: Marks, leader: Side) {
        // A registry may store a row in a form of its own, but only a user deletes or creates it
        // again. The next round must see that as a change.
        if now.contains(&ABSENT) {
            now[leader.other()] = now[leader];
        }
        self.ledger.set(row, Some(Entry::Synced(now)));

        // This reports a row that was stored in another form.
        self.plan(row, now, Lock::Free, Scope::Everything);
    }

    /// Reads both sides, and returns the keys to compare.
    async fn read_keys(&mut self, scope: Scope) -> Result<BTreeSet<String>, Error> {
        let context = self.context;
        let [consul, callboard] = &mut self.keys;

        // Only Callboard can name the keys that have changed. Consul's need a scan.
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

        // If a token has lost rights, what was just read cannot be built on.
        if let Err(error) = context.verify().await {
            for keys in &mut self.keys {
                keys.invalidate();
            }
            return Err(error);
        }
        if scope != Scope::Changes {
            self.ledger
                .keep_only(names.iter().map(|name| RowId::key(name)));
            self.findings.clear();
        }
        Ok(names)
    }

    /// Copies keys from the leading cluster to the following one, once. Digests of the values show
    /// which keys differ, and only those are copied.
    async fn copy_keys(&mut self, scope: Scope) -> Result<Round, Error> {
        let context = self.context;
        let leader = context.leader();
        let names = self.read_keys(scope).await?;

        // The bridge *blocks* a key that is locked in Callboard by locking it in Consul too. Its
        // session, the blocker, tells such a lock from that of an application.
        let in_consul = &self.keys[Side::Consul];
        let blocker = if names.iter().any(|name| in_consul.holder(name).is_some()) {
            locks::blocker(context.consul()).await?
        } else {
            None
        };
        let writes = self.plan_keys(&names, leader, blocker.as_deref(), scope);

        // The ledger is saved before the writes. After a crash in between, the next bridge knows
        // them as its own, and does not take them for a user's.
        self.ledger.save(context.callboard()).await?;
        let mut round = Round::default();
        let mut undecided = BTreeSet::new();
        for piece in writes.chunks(KEYS_PER_PIECE) {
            round.written += self.copy_piece(piece, leader, &mut undecided).await?;
        }

        // The changes are forgotten only here, so that a round that fails finds them again.
        self.keys[Side::Consul].changed.clear();
        self.keys[Side::Callboard].changed = undecided;

        // A user may have removed a block. Only a round that has scanned all of Consul's keys can
        // see that, and restore it.
        if scope != Scope::Changes && context.phase() == Phase::Leading(Side::Callboard) {
            locks::repair(context, &self.keys).await?;
        }

        round.counts = self.keys.each_ref().map(|keys| keys.names().len());
        let unreadable = self.keys[leader].lost.iter();
        round
            .findings
            .extend(unreadable.map(|line| (Finding::Refused, line.clone())));
        Ok(round)
    }

    /// Decides about each key, and returns those to write. `blocker` is the session with which the
    /// bridge blocks keys.
    fn plan_keys<'n>(
        &mut self,
        names: &'n BTreeSet<String>,
        leader: Side,
        blocker: Option<&str>,
        scope: Scope,
    ) -> Vec<KeyWrite<'n>> {
        let follower = leader.other();
        let mut writes = Vec::new();
        for name in names {
            let locks = self.keys.each_ref().map(|keys| match keys.holder(name) {
                None => Lock::Free,
                holder if holder == blocker => Lock::Blocked,
                Some(_) => Lock::Held,
            });
            let row = RowId::key(name);
            let now = self.keys.each_ref().map(|keys| keys.mark(name));
            let (step, entry) = self.plan(&row, now, locks[follower], scope);
            if matches!(step, Step::Write | Step::Replace) {
                writes.push((name, entry));
            }

            // A session that was carried over has the same id on both sides, and is one holder.
            let has_two_holders = locks == [Lock::Held; 2]
                && self.keys[leader].holder(name) != self.keys[follower].holder(name);
            if has_two_holders {
                let line = format!("key {name}: locked on both sides; stop one holder");
                self.findings.insert(row, (Finding::Conflict, line));
            }
        }
        writes
    }

    /// Copies or deletes the keys of one piece, and returns how many writes were accepted. Keys
    /// that the next round must look at again are added to `undecided`.
    async fn copy_piece(
        &mut self,
        piece: &[KeyWrite<'_>],
        leader: Side,
        undecided: &mut BTreeSet<String>,
    ) -> Result<usize, Error> {
        let remotes = &self.context.remotes;
        let follower = leader.other();
        let mut names: Vec<&String> = piece.iter().map(|(name, _)| *name).collect();

        let mut present = names.clone();
        present.retain(|name| self.keys[leader].mark(name) != ABSENT);
        let values = self.keys[leader].fetch(&remotes[leader], &present).await?;

        // A key without a value would be deleted. For one that has vanished since the decision,
        // that is for the next round to decide.
        let has_vanished =
            |name: &mut &String| present.contains(name) && !values.contains_key(*name);
        undecided.extend(names.extract_if(.., has_vanished).cloned());

        let refused = self.keys[follower]
            .write(&remotes[follower], &names, &values)
            .await?;
        for (name, entry) in piece.iter().filter(|(name, _)| names.contains(name)) {
            let row = RowId::key(name);
            if let Some(reason) = refused.get(&row) {
                self.refuse(&row, reason);
                self.ledger.set(&row, *entry);
            } else {
                let mark = self.keys[leader].mark(name);
                self.ledger.set(&row, Some(Entry::Synced([mark; 2])));
            }
        }
        Ok(names.len() - refused.len())
    }
}
