//! Keeps what hosts authenticate with, and what was revoked, across a restore.

use std::sync::Arc;

use callboard_proto::acl::rows::Sources;
use callboard_proto::text::Text;
use imbl::OrdMap;

use crate::command::{FactKey, Restoring};
use crate::state::{Change, Registry};
use crate::table::{AclTables, folded};

impl Registry {
    /// Gives this restored state the credentials of `present`, the state that it replaces.
    pub(super) fn keep_credentials(
        &mut self,
        present: &Registry,
        how: Restoring,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        // In its own cluster, a snapshot differs from the present only by later changes. One of
        // another cluster may have rows that were never here.
        if how.is_own && !how.revives {
            self.acl = present.acl.clone();
            for denial in present.denials() {
                if let FactKey::Denied(destination, source) = &denial
                    && !self.is_in_effect(&denial)
                {
                    self.deny(destination, source, change)?;
                }
            }
        } else {
            self.acl.add_missing(&present.acl);
        }

        self.keep_authority(present);
        for (edge, rows) in &present.acme {
            self.acme.entry(edge.clone()).or_default().keep(rows);
        }
        Ok(())
    }

    /// The CA stays, unless the snapshot has another one, or a later root of the same.
    fn keep_authority(&mut self, present: &Registry) {
        let serial = self.connect.serial.max(present.connect.serial);
        let stays = match (self.ca_active(), present.ca_active()) {
            (Some(saved), Some(active)) => {
                self.trust_domain() == present.trust_domain() && saved.serial <= active.serial
            }
            (saved, _) => saved.is_none(),
        };
        if stays {
            self.connect = present.connect.clone();
        }
        self.connect.serial = serial;
    }
}

impl AclTables {
    /// Adds the rows of other tables whose ids, names and secrets are free here. A row that needs
    /// one which is left out is left out too.
    fn add_missing(&mut self, other: &AclTables) {
        let names = self.policies.values().map(|row| folded(&row.name));
        let names: Vec<Text> = names.collect();
        add_rows(&mut self.policies, &other.policies, |row| {
            !names.contains(&folded(&row.name))
        });
        let is_linked = |sources: &Sources| {
            let mut policies = sources.policies.iter();
            policies.all(|id| self.policies.contains_key(id))
        };

        let names: Vec<Text> = self.roles.values().map(|row| folded(&row.name)).collect();
        add_rows(&mut self.roles, &other.roles, |row| {
            !names.contains(&folded(&row.name)) && is_linked(&row.sources)
        });

        // A method of the snapshot keeps its own rules, since further ones would grant more.
        add_rows(&mut self.rules, &other.rules, |rule| {
            !self.methods.contains_key(&folded(&rule.auth_method))
        });
        add_rows(&mut self.methods, &other.methods, |_| true);

        for (accessor, token) in &other.tokens {
            let is_free =
                !self.tokens.contains_key(accessor) && !self.by_secret.contains_key(&token.secret);
            let has_roles = token.roles.iter().all(|id| self.roles.contains_key(id));
            if is_free && has_roles && is_linked(&token.sources) {
                self.tokens.insert(accessor.clone(), token.clone());
                self.by_secret.insert(token.secret, accessor.clone());
                let secret = other.secrets.get(accessor).cloned();
                self.secrets.extend(secret.map(|it| (accessor.clone(), it)));
            }
        }

        // With a management token from either side, no client may bootstrap another.
        let bootstrapped = &mut self.changed.bootstrapped;
        *bootstrapped = other.changed.bootstrapped.max(*bootstrapped);
    }
}

fn add_rows<T>(
    table: &mut OrdMap<Text, Arc<T>>,
    other: &OrdMap<Text, Arc<T>>,
    fits: impl Fn(&T) -> bool,
) {
    for (id, row) in other {
        if !table.contains_key(id) && fits(row) {
            table.insert(id.clone(), row.clone());
        }
    }
}
