//! Receives the state of a backup, and puts it in the place of the present one.
//!
//! A state is larger than a log entry, so it arrives in pieces, which are stored here (and in
//! checkpoints) until the last one has arrived. Then it is parsed and replaces everything at once.
//! A new restore discards the pieces of an unfinished one. An invalid state is refused without
//! other changes.

use std::sync::Arc;

use callboard_proto::text::Text;
use imbl::OrdMap;

use crate::command::{Outcome, RESTORE_MAX, Refusal, RestoreCommand, Restoring};
use crate::state::{Change, Registry};
use crate::table::{ConfigRow, RecentKeys, Staged, TableIndexes};
use crate::topic::ChangedTopics;

/// Which of the commands that finish a restore is applied; see [`RestoreCommand`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finish {
    /// The state keeps its own indexes, as stored logs may ask.
    AsSaved,
    /// Its indexes rise above the present ones, and revocations stay in effect.
    Above,
    /// Its indexes rise, and revocations are taken back.
    Reviving,
    /// Its indexes rise, and the living cluster stays.
    Keeping(Restoring),
}

impl Restoring {
    /// Corrects the claim that a state is of this cluster. One that was recovered from older data
    /// has never seen a later snapshot of itself.
    #[must_use]
    pub fn holds_for(self, saved: &Registry, present: &Registry) -> Restoring {
        Restoring {
            is_own: self.is_own && saved.index <= present.index,
            ..self
        }
    }
}

impl Registry {
    /// A copy without the pieces of an unfinished restore, whose space a reader must not keep from
    /// being freed.
    #[must_use]
    pub fn for_readers(&self) -> Registry {
        Registry {
            staged: self.staged.as_ref().map(Staged::without_pieces),
            ..self.clone()
        }
    }

    /// The id of the unfinished restore, and how many of its bytes have arrived.
    #[must_use]
    pub fn restore_progress(&self) -> Option<(Text, u64)> {
        self.staged
            .as_ref()
            .map(|staged| (staged.id.clone(), staged.length))
    }

    /// The state after the restore of this saved one over `present`. `id` identifies the restore.
    ///
    /// # Errors
    /// The reason for which that restore is refused.
    pub fn restored_over(
        mut self,
        present: &Registry,
        id: Text,
        how: Restoring,
    ) -> Result<Registry, String> {
        let how = how.holds_for(&self, present);
        let mut change = Change {
            at: self.index.max(present.index).next(),
            changed: false,
            touched: &mut ChangedTopics::default(),
        };
        self.keep_credentials(present, how, &mut change)?;
        self.keep_processes(present, how.is_own, &mut change);
        self.keep_sites(present, how.is_own, &mut change)?;

        self.rise_above(present);
        self.keep_federation(present, id, how.revives)?;
        self.verify()?;
        Ok(self)
    }

    /// Raises the indexes of this restored state above those of `present`, the state that it
    /// replaces, so that the restore looks like one further change: watchers notice it, no index is
    /// given out twice, and a check-and-set from before fails. Rows that `present` has too, or that
    /// are newer than all of it, keep their index.
    fn rise_above(&mut self, present: &Registry) {
        let at = self.index.max(present.index).next();

        // A read of one key or config entry reports the index of that row, so each row that the
        // restore reverts needs the new index.
        let reverted = self.kv.iter().filter(|(key, entry)| {
            entry.modified <= present.kv_index() && present.kv.get(*key) != Some(*entry)
        });
        for key in reverted.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            Arc::make_mut(&mut self.kv[&key]).modified = at;
        }
        for (key, row) in OrdMap::clone(&self.config.rows) {
            let known = present.config.rows.get(&key);
            let is_same = known
                .is_some_and(|known| (&known.body, known.modified) == (&row.body, row.modified));
            if row.modified <= present.config_index(key.0) && !is_same {
                self.config.rows.insert(
                    key,
                    ConfigRow {
                        modified: at,
                        ..row
                    },
                );
            }
        }

        // A read of a service, or of what edges share, waits on the index of that row.
        for name in self.services.clone().keys() {
            self.services[name].index = at;
        }
        for edge in self.acme.clone().keys() {
            self.acme[edge].modified = at;
        }
        for datacenter in self.sites.clone().keys() {
            self.sites[datacenter].modified = at;
        }

        // Every other read has the index of a table, so all of these rise.
        self.config.touch_all(at);
        self.table_indexes = TableIndexes {
            nodes: at,
            services: at,
            checks: at,
            kv: at,
            sessions: at,
            extinction: at,
        };
        let acl = &mut self.acl.changed;
        [acl.tokens, acl.policies, acl.roles, acl.methods, acl.rules] = [at; 5];
        [
            self.connect.changed,
            self.queries.changed,
            self.coordinates.changed,
        ] = [at; 3];
        // Keys that the restore removes have no tombstones, so every absent key counts as changed.
        self.tombstones.floor = at;
        self.recent_keys = RecentKeys::starting(at);
        self.index = at;
    }

    pub(crate) fn apply_restore(
        &mut self,
        command: RestoreCommand,
        touched: &mut ChangedTopics,
    ) -> Outcome {
        let applied = match command {
            RestoreCommand::Begin { size, .. } if size > RESTORE_MAX => Err(format!(
                "a state of {size} bytes; at most {RESTORE_MAX} are accepted"
            )),
            RestoreCommand::Begin { id, size } => {
                self.staged = Some(Staged::new(id, size));
                Ok(())
            }
            RestoreCommand::Piece { id, offset, bytes } => match &mut self.staged {
                Some(staged) if staged.id == id && staged.takes(offset, &bytes) => {
                    staged.push(bytes, self.spool.as_deref());
                    Ok(())
                }
                _ => Err("another restore began, or a piece is not the next one".to_owned()),
            },
            RestoreCommand::Finish { id } => self.finish_restore(id, Finish::AsSaved, touched),
            RestoreCommand::FinishAbove { id } => self.finish_restore(id, Finish::Above, touched),
            RestoreCommand::FinishReviving { id } => {
                self.finish_restore(id, Finish::Reviving, touched)
            }
            RestoreCommand::FinishKeeping { id, how } => {
                self.finish_restore(id, Finish::Keeping(how), touched)
            }
        };

        match applied {
            Ok(()) => Outcome::Done,
            Err(reason) => Outcome::Refused(Refusal::Restore(reason)),
        }
    }

    /// Replaces the state with the one in the staged pieces. A refusal drops the pieces of this
    /// restore, and changes nothing else.
    fn finish_restore(
        &mut self,
        id: Text,
        finish: Finish,
        touched: &mut ChangedTopics,
    ) -> Result<(), String> {
        let Some(staged) = self.staged.take_if(|staged| staged.id == id) else {
            return Err("another restore began".to_owned());
        };
        if staged.length != staged.size {
            return Err(format!("{} of {} bytes came", staged.length, staged.size));
        }

        let mut restored = self
            .read_sharing(&mut staged.into_reader())
            .map_err(|error| error.to_string())?;
        match finish {
            Finish::AsSaved => {}
            Finish::Above | Finish::Reviving => {
                restored.rise_above(self);
                restored.keep_federation(self, id, finish == Finish::Reviving)?;
            }
            Finish::Keeping(how) => restored = restored.restored_over(self, id, how)?,
        }
        restored.suspend_move(self);

        *self = Registry {
            staged: None,
            ..restored.replacing(self)
        };
        touched.replace();
        Ok(())
    }
}
