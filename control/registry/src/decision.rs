//! Operators' decisions: maintenance and weights that outlast the registrations of an instance or a
//! node.
//!
//! A decision takes effect in the rows of the catalog, within the command that registers its
//! subject: as Consul's maintenance check, and as the weights of the instance. So every read shows
//! it, without special handling. An owner compares its definition with [`Registry::registration`].
//! Deregistering the maintenance check by its id ends the maintenance, as Consul's routes expect;
//! no other write does.

use std::sync::Arc;

use callboard_proto::check::{CheckOwner, NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use callboard_proto::instance::Weights;
use callboard_proto::{Check, CheckId, CheckStatus, InstanceId, NodeName, ServiceName};

use crate::command::{DecisionCommand, DecisionVerb, Outcome, Refusal};
use crate::row::{CheckRow, InstanceRow};
use crate::state::{Change, Registry};
use crate::table::DecisionRow;
use crate::topic::Topic;

impl Registry {
    /// Makes or ends a decision. The condition is not met if there is nothing to end.
    pub(crate) fn decide(&mut self, command: DecisionCommand, change: &mut Change<'_>) -> Outcome {
        let place = (command.node.folded(), command.instance);
        match self.row_after(&place, command.verb) {
            Ok(Some(row)) => {
                self.change_decisions(row, change);
                Outcome::ConditionMet(true)
            }
            Ok(None) => Outcome::ConditionMet(false),
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    /// Computes the row of an operator's decisions (maintenance and weights) about an instance or a
    /// node as it is after `verb`, without storing it. `None` if `verb` ends a decision that does
    /// not exist. A `place` without an instance id stands for the node.
    fn row_after(
        &self,
        place: &(NodeName, InstanceId),
        verb: DecisionVerb,
    ) -> Result<Option<DecisionRow>, Refusal> {
        // Making a decision goes through `current`, which fails unless the instance or node is
        // registered. Ending one uses the stored row, so it also works after a deregistration.
        let known = self.decisions.get(place).map(|row| DecisionRow::clone(row));

        Ok(match verb {
            DecisionVerb::Maintain { check, .. } if !is_maintenance_of(&check, place) => {
                return Err(Refusal::UnknownCheck(check.fields.id));
            }
            DecisionVerb::Maintain {
                check,
                forget_after,
            } => Some(DecisionRow {
                maintenance: Some(check.into()),
                forget_after,
                ..self.current(place)?
            }),

            // A node has no weights.
            DecisionVerb::Weigh { .. } if place.1.is_none() => {
                return Err(Refusal::UnknownInstance(place.1.clone()));
            }
            DecisionVerb::Weigh {
                passing,
                warning,
                forget_after,
            } => {
                let row = self.current(place)?;
                Some(DecisionRow {
                    passing: Some(passing),
                    // Without a new warning weight, the one that was decided earlier stays.
                    warning: warning.or(row.warning),
                    forget_after,
                    ..row
                })
            }

            DecisionVerb::EndMaintenance => {
                known
                    .filter(|row| row.maintenance.is_some())
                    .map(|row| DecisionRow {
                        maintenance: None,
                        ..row
                    })
            }
            DecisionVerb::ResetWeights => {
                known
                    .filter(|row| row.passing.is_some())
                    .map(|row| DecisionRow {
                        passing: None,
                        warning: None,
                        ..row
                    })
            }
            // `gone` is the index of the deregistration. If the row has another or none, the
            // instance or node was registered again in the meantime, and its decisions stay.
            DecisionVerb::Expire { gone } => {
                known
                    .filter(|row| row.gone == Some(gone))
                    .map(|row| DecisionRow {
                        maintenance: None,
                        passing: None,
                        warning: None,
                        ..row
                    })
            }
        })
    }

    /// Makes the decisions about what is registered at a place those of another state.
    pub(crate) fn copy_decisions(
        &mut self,
        from: &Registry,
        place: &(NodeName, InstanceId),
        change: &mut Change<'_>,
    ) {
        if let (Ok(own), Ok(wanted)) = (self.current(place), from.current(place)) {
            let registered = own.registered;
            self.change_decisions(
                DecisionRow {
                    registered,
                    ..wanted
                },
                change,
            );
        }
    }

    /// The decisions about what is registered at a place; an empty row if there are none.
    fn current(&self, place: &(NodeName, InstanceId)) -> Result<DecisionRow, Refusal> {
        let node = self
            .nodes
            .get(&place.0)
            .ok_or(Refusal::MissingNode)?
            .name
            .clone();
        let instance = place.1.clone();
        let service = match self.instances.get(place) {
            Some(row) => row.service.clone(),
            None if instance.is_none() => ServiceName::none(),
            None => return Err(Refusal::UnknownInstance(instance)),
        };
        let known = self
            .decisions
            .get(place)
            .filter(|row| row.gone.is_none())
            .map(|row| DecisionRow::clone(row));
        Ok(known.unwrap_or(DecisionRow {
            node,
            instance,
            service,
            ..DecisionRow::default()
        }))
    }

    /// Stores a row, and brings the catalog in line with it.
    fn change_decisions(&mut self, row: DecisionRow, change: &mut Change<'_>) {
        let place = row.key();
        let before = self
            .decisions
            .get(&place)
            .filter(|known| known.gone.is_none())
            .cloned()
            .unwrap_or_default();
        let registered = self.registration_at(&place).cloned();
        self.put_decisions(row.clone(), change);
        if row.gone.is_some() {
            return;
        }

        let weights_changed = (row.passing, row.warning) != (before.passing, before.warning);
        if let Some(registered) = registered.filter(|_| weights_changed) {
            self.publish_instance(&place.0, registered, change);
        }
        match (row.maintenance, &before.maintenance) {
            (Some(check), _) => self.put_maintenance(&place.0, &check, change),
            (None, Some(check)) => drop(self.remove_check(&place.0, &check.id, change)),
            (None, None) => {}
        }
    }

    fn put_decisions(&mut self, row: DecisionRow, change: &mut Change<'_>) {
        let place = row.key();
        if self
            .decisions
            .get(&place)
            .is_some_and(|known| **known == row)
        {
            return;
        }
        change.touch_on(&place.0, Topic::Decisions);
        if row.is_empty() {
            self.decisions.remove(&place);
        } else {
            self.decisions.insert(place, Arc::new(row));
        }
    }

    fn put_maintenance(&mut self, key: &NodeName, check: &CheckRow, change: &mut Change<'_>) {
        self.put_check(key, check.clone().into_new(true), change);
    }

    /// Returns the row that the catalog shows for a registered instance: with the weights that an
    /// operator has set, if any. Also updates the operator's decisions, which may date from an
    /// earlier registration of this id. Call [`Self::restore_maintenance`] after storing the row.
    pub(crate) fn with_decided_weights(
        &mut self,
        place: &(NodeName, InstanceId),
        registered: Arc<InstanceRow>,
        change: &mut Change<'_>,
    ) -> Arc<InstanceRow> {
        let mut weights = registered.weights;
        match self.decisions.get(place).cloned() {
            // The decisions are in effect, even if the instance was gone. If they set weights,
            // their row keeps the instance as registered, so that the weights can be reset.
            Some(row) if row.is_about(&registered) => {
                weights = row.weights(weights);
                let overrides_weights = row.passing.is_some();
                self.put_decisions(
                    DecisionRow {
                        gone: None,
                        registered: overrides_weights.then(|| registered.clone()),
                        ..DecisionRow::clone(&row)
                    },
                    change,
                );
            }
            // The id is taken over by another service, which the decisions are not about. For them,
            // that counts as a deregistration.
            Some(row) if row.gone.is_none() => {
                self.note_gone(&place.0, &place.1, change);
                if let Some(check) = &row.maintenance {
                    self.remove_check(&place.0, &check.id, change);
                }
            }
            Some(_) | None => {}
        }

        // The registered row serves as it is, unless the weights or the index of the change differ.
        if (weights, change.at) == (registered.weights, registered.modified) {
            return registered;
        }
        let mut shown = with_weights(&registered, weights);
        shown.modified = change.at;
        Arc::new(shown)
    }

    /// Records that a node was registered that the catalog did not have.
    pub(crate) fn note_node_returned(&mut self, key: &NodeName, change: &mut Change<'_>) {
        let place = (key.clone(), InstanceId::none());
        if let Some(row) = self.decisions.get(&place) {
            self.put_decisions(
                DecisionRow {
                    gone: None,
                    ..DecisionRow::clone(row)
                },
                change,
            );
            self.restore_maintenance(&place, change);
        }
    }

    /// Writes the maintenance check of an instance or node that was just registered, unless it has
    /// one.
    pub(crate) fn restore_maintenance(
        &mut self,
        place: &(NodeName, InstanceId),
        change: &mut Change<'_>,
    ) {
        let Some(check) = self.decided_check(place).cloned() else {
            return;
        };
        if !self
            .check(&place.0, check.id.as_str())
            .is_some_and(|row| is_maintenance(row))
        {
            self.put_maintenance(&place.0, &check, change);
        }
    }

    /// Records that an instance or node was deregistered.
    pub(crate) fn note_gone(&mut self, key: &NodeName, id: &InstanceId, change: &mut Change<'_>) {
        if let Some(row) = self
            .decisions
            .get(&(key.clone(), id.clone()))
            .filter(|row| row.gone.is_none())
        {
            let row = DecisionRow {
                gone: Some(change.at),
                registered: None,
                ..DecisionRow::clone(row)
            };
            self.put_decisions(row, change);
        }
    }

    /// Ends the maintenance that a check stands for, and removes the check. Returns false if it
    /// stands for no decision.
    pub(crate) fn end_maintenance_of(
        &mut self,
        key: &NodeName,
        id: &CheckId,
        change: &mut Change<'_>,
    ) -> bool {
        let Some(row) = self.decision_behind(key, id) else {
            return false;
        };
        self.change_decisions(
            DecisionRow {
                maintenance: None,
                ..row.clone()
            },
            change,
        );
        true
    }

    /// Whether writing a check would undo an operator's maintenance.
    pub(crate) fn contradicts_decision(&self, key: &NodeName, check: &Check) -> bool {
        self.is_decided(key, &check.id) && !is_maintenance(check)
    }

    pub(crate) fn registration_at(
        &self,
        place: &(NodeName, InstanceId),
    ) -> Option<&Arc<InstanceRow>> {
        self.decisions
            .get(place)
            .and_then(|row| row.registered.as_ref())
            .or_else(|| self.instances.get(place))
    }

    fn decided_check(&self, place: &(NodeName, InstanceId)) -> Option<&Arc<CheckRow>> {
        self.decisions
            .get(place)
            .filter(|row| row.gone.is_none())?
            .maintenance
            .as_ref()
    }

    fn decision_behind(&self, node: &NodeName, id: &CheckId) -> Option<&DecisionRow> {
        let instance = subject_of(id)?;
        self.decision(node, &instance)
            .filter(|row| row.gone.is_none() && row.maintenance.is_some())
    }

    /// Checks that the catalog shows the maintenance and weights that operators have set for each
    /// registered instance or node, and that the decisions about all others are marked as gone.
    pub(crate) fn verify_decisions(&self) -> Result<(), String> {
        for (place, row) in &self.decisions {
            // An instance of another service with the same id does not count as registered.
            let shown = self
                .instances
                .get(place)
                .filter(|instance| row.is_about(instance));
            let is_registered = if place.1.is_none() {
                self.nodes.contains_key(&place.0)
            } else {
                shown.is_some()
            };

            // The maintenance check is in the catalog for as long as its subject is.
            let is_maintained = row.maintenance.as_ref().is_none_or(|check| {
                let is_shown = self
                    .check(&place.0, check.id.as_str())
                    .is_some_and(|row| is_maintenance(row));
                is_maintenance_of(check, place) && (is_shown || !is_registered)
            });

            // The row keeps the registered instance exactly while the catalog shows other weights.
            let is_weighed = match (&row.registered, shown.filter(|_| row.passing.is_some())) {
                (Some(registered), Some(shown)) => {
                    shown.same_as(&with_weights(registered, row.weights(registered.weights)))
                }
                (registered, shown) => registered.is_none() && shown.is_none(),
            };

            let is_placed = *place == row.key() && !row.is_empty();
            if !(is_placed && is_registered == row.gone.is_none() && is_maintained && is_weighed) {
                return Err(format!(
                    "the decisions about {}/{} contradict the catalog",
                    place.0, place.1
                ));
            }
        }
        Ok(())
    }
}

// Reads.
impl Registry {
    /// All decisions, by node and instance.
    pub fn decisions(&self) -> impl Iterator<Item = &Arc<DecisionRow>> {
        self.decisions.values()
    }

    /// The decisions about a node and its instances.
    pub fn decisions_on<'a>(
        &'a self,
        node: &NodeName,
    ) -> impl Iterator<Item = &'a Arc<DecisionRow>> + use<'a> {
        let key = node.folded();
        let rows = self.decisions.range((key.clone(), InstanceId::none())..);
        rows.take_while(move |((node, _), _)| *node == key)
            .map(|(_, row)| row)
    }

    /// The decisions about an instance; those about the node itself when the instance is none.
    #[must_use]
    pub fn decision(&self, node: &NodeName, instance: &InstanceId) -> Option<&DecisionRow> {
        self.decisions
            .get(&(node.folded(), instance.clone()))
            .map(|row| &**row)
    }

    /// An instance as its owner registered it, whatever an operator decided.
    #[must_use]
    pub fn registration(&self, node: &NodeName, id: &InstanceId) -> Option<&Arc<InstanceRow>> {
        self.registration_at(&(node.folded(), id.clone()))
    }

    /// Whether a check stands for an operator's decision, so that deregistering it would end the
    /// decision.
    #[must_use]
    pub fn is_decided(&self, node: &NodeName, id: &CheckId) -> bool {
        self.decision_behind(node, id).is_some()
    }
}

/// The instance that a maintenance check with this id is about; none for the node.
fn subject_of(id: &CheckId) -> Option<InstanceId> {
    match id.as_str() {
        NODE_MAINTENANCE => Some(InstanceId::none()),
        id => InstanceId::parse(id.strip_prefix(SERVICE_MAINTENANCE)?).ok(),
    }
}

/// Whether a check is a maintenance check: it keeps the subject that its id names out of use, and
/// is not run.
fn is_maintenance(check: &Check) -> bool {
    check.status == CheckStatus::Critical
        && check.definition.is_none()
        && check.owner == CheckOwner::Agent
        && subject_of(&check.id).as_ref() == Some(&check.instance)
}

/// Whether a check is the maintenance check of the instance or node at a place.
fn is_maintenance_of(check: &Check, place: &(NodeName, InstanceId)) -> bool {
    is_maintenance(check) && check.instance == place.1 && check.node.folded() == place.0
}

fn with_weights(registered: &InstanceRow, weights: Weights) -> InstanceRow {
    let mut shown = registered.clone();
    shown.weights = weights;
    shown
}
