//! Tells before a restore what it would lose, and which later changes would stay in effect.

use callboard_common::responses::datacenters::RestoreEffect;
use callboard_proto::text::Text;
use callboard_registry::{GlobalKey, GlobalRow, Registry, Restoring};

use super::difference::{Difference, hashes};
use super::facts::describe;
use super::handle::Replication;

impl Replication {
    /// Restores a saved state over a copy of the present one, and compares them. Keys are left out.
    ///
    /// # Errors
    /// The reason for which the restore would be refused.
    pub fn restore_effect(
        &self,
        saved: &Registry,
        how: Restoring,
    ) -> Result<RestoreEffect, String> {
        let present = self.cluster.registry();
        let after = saved
            .clone()
            .restored_over(&present, Text::default(), how)?;
        let mut effect = RestoreEffect {
            is_foreign: !how.holds_for(saved, &present).is_own,
            ..RestoreEffect::default()
        };

        // A secondary gets its entries from the primary again.
        if !self.is_secondary() {
            let rows = present.global_rows();
            effect.lost = Difference::new(after.global_rows(), &hashes(&rows)).erased(&rows);
            let mut others = self.members();
            others.retain(|(name, is_expelled)| !is_expelled && name != self.links.own());
            if !effect.lost.is_empty() {
                effect.kept_in = others.into_iter().map(|(name, _)| name).collect();
            }
        }
        effect.lost.extend(lost_local_rows(&present, &after));

        if !effect.is_foreign {
            effect.still_revoked = later_revocations(saved, &present);
        } else if saved.stays_federated_over(&present) {
            let facts = saved.contradicted(present.federation());
            effect.still_revoked = facts.iter().map(describe).collect();
        }
        Ok(effect)
    }
}

/// The rows that no other datacenter has.
fn lost_local_rows(present: &Registry, after: &Registry) -> Vec<String> {
    let mut lost = Vec::new();
    for token in present.acl_tokens().filter(|token| token.local) {
        if after.acl_token(&token.accessor).is_none() {
            lost.push(format!("token {}", token.accessor));
        }
    }
    for node in present.nodes() {
        for instance in present.instances_on(&node.name) {
            if after.instance(&node.name, instance.id.as_str()).is_none() {
                lost.push(format!("instance {} on {}", instance.id, node.name));
            }
        }
    }
    for session in present.sessions() {
        if after.session(&session.id).is_none() {
            lost.push(format!("session {}", session.id));
        }
    }
    lost
}

/// The deletions, changes and denials of access control since this cluster saved a state.
fn later_revocations(saved: &Registry, present: &Registry) -> Vec<String> {
    let rows = present.global_rows();
    let mut changes = Vec::new();
    for (key, row) in saved.global_rows() {
        let name = match (&key, &row) {
            (GlobalKey::Token(accessor), _) => format!("token {accessor}"),
            (_, GlobalRow::Policy(policy)) => format!("policy {}", policy.name),
            (_, GlobalRow::Role(role)) => format!("role {}", role.name),
            _ => continue,
        };
        match rows.get(&key) {
            None => changes.push(format!("the deletion of {name}")),
            Some(changed) if *changed != row => changes.push(format!("the change of {name}")),
            Some(_) => {}
        }
    }

    let denials = present.denials().filter(|it| !saved.is_in_effect(it));
    changes.extend(denials.map(|denial| describe(&denial)));
    changes
}
