//! Transactions: several operations at one index, or none of them.
//!
//! They run on a copy, which is cheap with persistent maps, so that each operation sees the effects
//! of the previous ones and a failure leaves no trace. Every failed operation is reported with its
//! position. A read-only transaction is executed by [`Registry::transact`] without the log; one
//! that writes is a command.

use std::sync::Arc;

use callboard_proto::api::check::NewCheck;
use callboard_proto::kv::KvEntry;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, Index, Instance, InstanceId, Node, NodeName};

use crate::command::{
    KvCondition, KvVerb, Missing, NodeUpdate, Outcome, Prune, Registration, RowVerb, TxnFault,
    TxnOp, TxnOutcome, TxnRow,
};
use crate::state::{Change, Registry};
use crate::topic::ChangedTopics;

/// The maximum size of keys and values in the results of a transaction, in bytes.
const RESULTS_MAX: usize = 64 << 20;

impl Registry {
    /// Executes a read-only transaction.
    ///
    /// # Errors
    /// Every failed operation. Nothing is written in any case.
    pub fn transact(&self, ops: &[TxnOp]) -> TxnOutcome {
        let mut touched = ChangedTopics::default();
        let mut change = Change {
            at: self.index.next(),
            changed: false,
            touched: &mut touched,
        };
        self.clone().run(ops, &mut change)
    }

    /// Applies all operations or none.
    pub(crate) fn apply_txn(&mut self, mut ops: Vec<TxnOp>, change: &mut Change<'_>) -> Outcome {
        // The registry has no clock, so the proposer of a lock has checked that no lock delay
        // applies, at index `seen`. If the key has changed since, it must check again.
        for op in &mut ops {
            if let TxnOp::Kv(
                key,
                KvVerb::Set {
                    condition: KvCondition::Acquire { seen, .. },
                    ..
                },
            ) = op
            {
                if self.kv_changed(key) > *seen {
                    return Outcome::Conflict;
                }
                // This turns off the same test in `kv_set`, where a write to the key by an earlier
                // operation of this transaction would look like a conflict.
                *seen = Index(u64::MAX);
            }
        }

        // The operations run on a copy, which replaces the state only if all of them succeed.
        let mut draft = self.clone();
        let mut touched = ChangedTopics::default();
        let mut inner = Change {
            at: change.at,
            changed: false,
            touched: &mut touched,
        };
        let outcome = draft.run(&ops, &mut inner);
        if outcome.is_ok() {
            change.changed |= inner.changed;
            change.touched.absorb(touched);
            *self = draft;
        }
        Outcome::Txn(outcome)
    }

    fn run(&mut self, ops: &[TxnOp], change: &mut Change<'_>) -> TxnOutcome {
        let mut rows = Vec::new();
        let mut faults = Vec::new();
        let mut size = 0;
        // A failure does not end the run, because the response lists every failed operation.
        for (op, operation) in ops.iter().enumerate() {
            let before = rows.len();
            if let Err(what) = self.run_one(operation, &mut rows, change) {
                faults.push(TxnFault { op, what });
            }
            size += rows[before..].iter().map(TxnRow::size).sum::<usize>();
            if size > RESULTS_MAX {
                let what = format!("the results are too large ({size} > {RESULTS_MAX} bytes)");
                return Err(vec![TxnFault { op, what }]);
            }
        }
        if faults.is_empty() {
            Ok(rows)
        } else {
            Err(faults)
        }
    }

    fn run_one(
        &mut self,
        op: &TxnOp,
        rows: &mut Vec<TxnRow>,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        match op {
            TxnOp::Kv(key, verb) => self.run_kv(key, verb, rows, change),
            TxnOp::Node(name, verb) => self.run_node(name, verb, rows, change),
            TxnOp::Instance(node, id, verb) => self.run_instance(node, id, verb, rows, change),
            TxnOp::Check(node, id, verb) => self.run_check(node, id, verb, rows, change),
            TxnOp::SessionDelete(id) => condition_met(self.end_session(id, change)).map(|_| ()),
        }
    }

    /// Runs one operation on a key, and adds its rows to the results. As in Consul, only reads
    /// return the value.
    fn run_kv(
        &mut self,
        key: &Text,
        verb: &KvVerb,
        rows: &mut Vec<TxnRow>,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        let known = self.kv_get(key).cloned();

        let row = match verb {
            KvVerb::Get => known
                .ok_or_else(|| format!("key {key:?} doesn't exist"))
                .map(Some)?,
            KvVerb::GetOrEmpty => {
                Some(known.unwrap_or_else(|| Arc::new(KvEntry::absent(key.clone()))))
            }
            KvVerb::GetTree => {
                rows.extend(self.kv_under(key).map(|entry| TxnRow::Kv(entry.clone())));
                None
            }

            KvVerb::Set {
                value,
                flags,
                condition,
            } => {
                let outcome = self.kv_set(
                    key.clone(),
                    value.clone(),
                    *flags,
                    condition.clone(),
                    change,
                );
                if !condition_met(outcome)? {
                    return Err(unmet_condition(key, condition));
                }
                self.kv_get(key).map(|entry| entry.without_value())
            }

            // The checks change nothing; one that fails makes the whole transaction fail.
            KvVerb::CheckIndex(index) => {
                let known = known.ok_or_else(|| format!("key {key:?} doesn't exist"))?;
                if known.modified != *index {
                    let current = known.modified;
                    return Err(format!(
                        "failed index check for key {key:?}, current modify index {current} != \
                         {index}"
                    ));
                }
                Some(known.without_value())
            }
            KvVerb::CheckSession(session) => {
                let known = known.ok_or_else(|| format!("key {key:?} doesn't exist"))?;
                if known.session != *session {
                    let current = &known.session;
                    let text = format!(
                        "failed session check for key {key:?}, current session {current:?} != \
                         {session:?}"
                    );
                    return Err(text);
                }
                Some(known.without_value())
            }
            KvVerb::CheckNotExists if known.is_some() => return Err(format!("key {key:?} exists")),
            KvVerb::CheckNotExists => None,

            KvVerb::Delete(cas) => {
                if condition_met(self.kv_delete(key, *cas, change))? {
                    None
                } else {
                    return Err(format!("failed to delete key {key:?}, index is stale"));
                }
            }
            KvVerb::DeleteTree => {
                self.kv_delete_prefix(key, change);
                None
            }
        };

        rows.extend(row.map(TxnRow::Kv));
        Ok(())
    }

    fn run_node(
        &mut self,
        name: &NodeName,
        verb: &RowVerb<Node>,
        rows: &mut Vec<TxnRow>,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        let what = || format!("node {:?}", name.as_str());
        let known = self.node(name).map(|row| row.modified);
        verb.check_condition(known, what)?;

        match verb {
            RowVerb::Get => {}
            RowVerb::Set(node, _) => {
                let node = Node::clone(node);
                condition_met(self.register(of_node_only(node, NodeUpdate::Put), change))?;
            }
            RowVerb::Delete(_) => {
                return condition_met(self.deregister_node(name, change)).map(|_| ());
            }
        }

        rows.extend(self.node(name).cloned().map(TxnRow::Node));
        Ok(())
    }

    fn run_instance(
        &mut self,
        node: &NodeName,
        id: &InstanceId,
        verb: &RowVerb<Instance>,
        rows: &mut Vec<TxnRow>,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        let what = || format!("service {:?} on node {:?}", id.as_str(), node.as_str());
        let known = self.instance(node, id.as_str()).map(|row| row.modified);
        verb.check_condition(known, what)?;

        match verb {
            RowVerb::Get => {}
            RowVerb::Set(instance, _) => {
                let instance = Some(Instance::clone(instance).into());
                condition_met(self.register(
                    Registration {
                        instance,
                        ..on_existing(node)
                    },
                    change,
                ))?;
            }
            RowVerb::Delete(_) => {
                let outcome =
                    self.deregister_instance(node, id, Prune::Keep, Missing::Ignore, change);
                return condition_met(outcome).map(|_| ());
            }
        }

        rows.extend(
            self.instance(node, id.as_str())
                .cloned()
                .map(TxnRow::Instance),
        );
        Ok(())
    }

    fn run_check(
        &mut self,
        node: &NodeName,
        id: &CheckId,
        verb: &RowVerb<NewCheck>,
        rows: &mut Vec<TxnRow>,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        let what = || format!("check {:?} on node {:?}", id.as_str(), node.as_str());
        let known = self.check(node, id.as_str()).map(|row| row.modified);
        verb.check_condition(known, what)?;

        match verb {
            RowVerb::Get => {}
            RowVerb::Set(check, _) => {
                let checks = vec![NewCheck::clone(check).into()];
                condition_met(self.register(
                    Registration {
                        checks,
                        ..on_existing(node)
                    },
                    change,
                ))?;
            }
            RowVerb::Delete(_) => {
                return condition_met(self.deregister_check(node, id, Missing::Ignore, change))
                    .map(|_| ());
            }
        }

        rows.extend(self.check(node, id.as_str()).cloned().map(TxnRow::Check));
        Ok(())
    }
}

impl<T> RowVerb<T> {
    /// Checks the condition against the index of the row's last change.
    fn check_condition(
        &self,
        known: Option<Index>,
        what: impl Fn() -> String,
    ) -> Result<(), String> {
        match (self, known) {
            (RowVerb::Get, None) => Err(format!("{} doesn't exist", what())),
            (RowVerb::Set(_, Some(index)), known) if known.unwrap_or_default() != *index => {
                Err(format!("failed to set {}, index is stale", what()))
            }
            (RowVerb::Delete(Some(index)), known) if known != Some(*index) => {
                Err(format!("failed to delete {}, index is stale", what()))
            }
            _ => Ok(()),
        }
    }
}

impl TxnRow {
    fn size(&self) -> usize {
        match self {
            TxnRow::Kv(entry) => entry.key.len() + entry.value.len(),
            // Rows of the catalog are small, and each operation returns at most one.
            TxnRow::Node(_) | TxnRow::Instance(_) | TxnRow::Check(_) => 0,
        }
    }
}

/// Why a write to a key failed, in Consul's words.
fn unmet_condition(key: &Text, condition: &KvCondition) -> String {
    match condition {
        KvCondition::Acquire { .. } => format!("failed to lock key {key:?}, lock is already held"),
        KvCondition::Release(_) => {
            format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
        }
        KvCondition::Always | KvCondition::Cas(_) => {
            format!("failed to set key {key:?}, index is stale")
        }
    }
}

/// Returns whether the condition of a write was met.
fn condition_met(outcome: Outcome) -> Result<bool, String> {
    match outcome {
        Outcome::Refused(refusal) => Err(refusal.to_string()),
        outcome => Ok(outcome != Outcome::ConditionMet(false)),
    }
}

/// A registration on an existing node, which is not changed.
fn on_existing(node: &NodeName) -> Registration {
    of_node_only(
        Node {
            name: node.clone(),
            ..Node::default()
        },
        NodeUpdate::Skip,
    )
}

fn of_node_only(node: Node, node_update: NodeUpdate) -> Registration {
    Registration {
        node,
        node_update,
        instance: None,
        checks: Vec::new(),
        checks_replace: false,
    }
}
