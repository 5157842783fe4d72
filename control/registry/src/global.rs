//! Reads and replaces the global entries: policies, roles, global tokens, config entries,
//! releases and the CA.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::acl::rows::{PolicyRow, RoleRow, TokenRow};
use callboard_proto::text::Text;

use crate::command::{
    CaRoot, CaSettings, GlobalKey, GlobalRow, Hidden, Outcome, PrimaryRow, Refusal, Release,
    Replicate,
};
use crate::state::{Change, Registry};
use crate::table::{ConfigRow, ConnectTable, folded};
use crate::topic::{AclTopic, ChangedTopics, Topic};

impl Registry {
    /// The primary datacenter, if this one shares its global entries with another.
    #[must_use]
    pub fn primary(&self) -> Option<&PrimaryRow> {
        self.primary.as_ref()
    }

    /// The index of the last change of a table with global entries.
    #[must_use]
    pub fn global_index(&self) -> Index {
        let acl = self.acl.changed;
        self.config
            .changed
            .values()
            .copied()
            .chain([acl.tokens, acl.policies, acl.roles])
            .fold(self.connect.changed, Ord::max)
    }

    /// Collects the entries that the primary datacenter replicates to the others: policies, roles,
    /// global tokens, config entries, releases of services and the CA. The result is equal in all
    /// datacenters that are up to date.
    #[must_use]
    pub fn global_rows(&self) -> BTreeMap<GlobalKey, GlobalRow> {
        let mut rows = BTreeMap::new();
        // Each datacenter has its own indexes, so they must not make rows differ.
        let created = Index::ZERO;
        let modified = Index::ZERO;

        for (id, row) in &self.acl.policies {
            rows.insert(
                GlobalKey::Policy(id.clone()),
                GlobalRow::Policy(PolicyRow {
                    created,
                    modified,
                    ..PolicyRow::clone(row)
                }),
            );
        }
        for (id, row) in &self.acl.roles {
            rows.insert(
                GlobalKey::Role(id.clone()),
                GlobalRow::Role(RoleRow {
                    created,
                    modified,
                    ..RoleRow::clone(row)
                }),
            );
        }

        // Local tokens and auth methods belong to one datacenter.
        for (id, row) in self.acl.tokens.iter().filter(|(_, row)| !row.local) {
            let token = Box::new(TokenRow {
                created,
                modified,
                auth_method: Text::default(),
                ..TokenRow::clone(row)
            });
            rows.insert(
                GlobalKey::Token(id.clone()),
                GlobalRow::Token(token, self.acl.secrets.get(id).cloned()),
            );
        }

        for ((kind, name), row) in self.config.rows.iter() {
            rows.insert(
                GlobalKey::Config(*kind, name.clone()),
                GlobalRow::Config(row.body.clone()),
            );
        }
        for release in self.releases() {
            rows.insert(
                GlobalKey::Release(release.service.folded()),
                GlobalRow::Release(Box::new(Release::clone(release))),
            );
        }

        let ConnectTable {
            trust_domain,
            roots,
            settings,
            ..
        } = &self.connect;
        if !roots.is_empty() {
            let roots = roots
                .iter()
                .map(|root| CaRoot {
                    created,
                    modified,
                    ..CaRoot::clone(root)
                })
                .collect();
            rows.insert(
                GlobalKey::Authority,
                GlobalRow::Authority(
                    trust_domain.clone(),
                    roots,
                    CaSettings {
                        created,
                        modified,
                        ..settings.clone()
                    },
                ),
            );
        }
        rows
    }

    pub(crate) fn replicate(&mut self, command: Replicate, change: &mut Change<'_>) -> Outcome {
        if self.primary != command.seen
            || self
                .primary
                .as_ref()
                .is_some_and(|known| known.outranks(&command.primary))
        {
            return Outcome::Conflict;
        }

        // The rows are changed in a copy, so that a refusal leaves no trace.
        let mut next = self.clone();
        let mut touched = ChangedTopics::default();
        if let Err(reason) = next.take_over(
            command,
            &mut Change {
                at: change.at,
                changed: false,
                touched: &mut touched,
            },
        ) {
            return Outcome::Refused(Refusal::ConfigEntry(reason));
        }
        *self = next;
        change.touched.absorb(touched);
        change.touch(Topic::Primary);
        Outcome::Done
    }

    /// Applies the removals and writes that are replicated from the primary datacenter. The rules
    /// between entries hold only after the last change, and are checked then. An error leaves the
    /// state half changed, so call this on a copy.
    fn take_over(
        &mut self,
        Replicate {
            primary,
            removed,
            changed,
            ..
        }: Replicate,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        // The id of a restore is meaningful only under one primary.
        if self
            .primary
            .as_ref()
            .is_none_or(|known| known.datacenter != primary.datacenter)
        {
            self.federation.restored = Text::default();
        }
        self.primary = Some(primary);
        // Raised here already, because the checks below refuse a table that is past the index.
        self.index = change.at;

        for key in removed {
            self.remove_global(key, change)?;
        }
        for row in changed {
            self.put_global(row, change)?;
        }

        // Only the tables that have changed need to be checked.
        if change
            .touched
            .iter()
            .any(|topic| matches!(topic, Topic::Acl(_)))
        {
            self.acl.verify(self.index)?;
        }
        if change
            .touched
            .iter()
            .any(|topic| matches!(topic, Topic::Config(_)))
        {
            self.config.check().map_err(|error| error.0)?;
        }
        self.verify_connect()
    }

    pub(crate) fn remove_global(
        &mut self,
        key: GlobalKey,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        match key {
            GlobalKey::Policy(id) => self
                .acl_delete_policy(&id, change)
                .map_err(|error| error.to_string())?,
            GlobalKey::Role(id) => self
                .acl_delete_role(&id, change)
                .map_err(|error| error.to_string())?,
            GlobalKey::Token(id) => self
                .acl_delete_tokens(&[id], change)
                .map_err(|error| error.to_string())?,
            GlobalKey::Config(kind, name) => {
                self.config.rows.remove(&(kind, name.clone()));
                self.touch_config(kind, name, change);
            }
            GlobalKey::Release(service) => self.forget_releases(&service, change),
            GlobalKey::Authority => {
                self.put_authority(Text::default(), Vec::new(), CaSettings::default(), change);
            }
        }
        Ok(())
    }

    /// Stores an entry that is replicated from the primary datacenter, with indexes of this one.
    /// The caller checks the rules between entries, once all are stored.
    fn put_global(&mut self, row: GlobalRow, change: &mut Change<'_>) -> Result<(), String> {
        let modified = change.at;
        match row {
            GlobalRow::Policy(policy) => self.acl_store_policy(policy, change),
            GlobalRow::Role(role) => {
                // Responses about tokens show the names of their roles, so their readers wake too.
                self.acl_touch(AclTopic::Tokens, change);
                self.acl_touch(AclTopic::Roles, change);
                let created = self
                    .acl
                    .roles
                    .get(&role.id)
                    .map_or(modified, |known| known.created);
                self.acl.roles.insert(
                    role.id.clone(),
                    Arc::new(RoleRow {
                        created,
                        modified,
                        ..role
                    }),
                );
            }
            GlobalRow::Token(token, secret) => self.put_global_token(*token, secret, change),
            // A row that replaces another keeps the index of its creation here.
            GlobalRow::Config(body) => {
                let row = ConfigRow::read(body, modified, modified)?;
                let place = (row.entry.kind(), folded(row.entry.name()));
                let created = self
                    .config
                    .rows
                    .get(&place)
                    .map_or(modified, |known| known.created);
                self.touch_config(place.0, place.1.clone(), change);
                self.config.rows.insert(place, ConfigRow { created, ..row });
            }
            GlobalRow::Release(release) => self.put_release(*release, change),
            GlobalRow::Authority(trust_domain, roots, settings) => {
                self.put_authority(trust_domain, roots, settings, change);
            }
        }
        Ok(())
    }

    /// Stores a token that is replicated from the primary datacenter, in place of any token with
    /// the same accessor or the same secret.
    fn put_global_token(
        &mut self,
        token: TokenRow,
        secret: Option<Hidden>,
        change: &mut Change<'_>,
    ) {
        let modified = self.acl_touch(AclTopic::Tokens, change);
        let acl = &mut self.acl;
        let created = acl
            .tokens
            .get(&token.accessor)
            .map_or(modified, |known| known.created);

        // A secret must lead to one token, and the primary's wins over one of this datacenter.
        let same_secret = acl.by_secret.get(&token.secret).cloned();
        for accessor in same_secret.iter().chain([&token.accessor]) {
            if let Some(old) = acl.tokens.remove(accessor) {
                acl.by_secret.remove(&old.secret);
                acl.secrets.remove(accessor);
            }
        }

        // A replicated token counts as the ACL bootstrap. Otherwise any client could bootstrap a
        // management token here once this datacenter is promoted to primary.
        if acl.changed.bootstrapped == Index::ZERO {
            acl.changed.bootstrapped = modified;
        }

        acl.secrets
            .extend(secret.map(|secret| (token.accessor.clone(), secret)));
        acl.by_secret.insert(token.secret, token.accessor.clone());
        acl.tokens.insert(
            token.accessor.clone(),
            Arc::new(TokenRow {
                created,
                modified,
                ..token
            }),
        );
    }

    /// Replaces the CA. The last serial number never decreases, so that none is issued twice.
    fn put_authority(
        &mut self,
        trust_domain: Text,
        roots: Vec<CaRoot>,
        settings: CaSettings,
        change: &mut Change<'_>,
    ) {
        let at = change.touch(Topic::CaRoots);
        self.connect = ConnectTable {
            trust_domain,
            serial: roots
                .iter()
                .map(|root| root.serial)
                .fold(self.connect.serial, Ord::max),
            roots: roots
                .into_iter()
                .map(|root| {
                    Arc::new(CaRoot {
                        created: at,
                        modified: at,
                        ..root
                    })
                })
                .collect(),
            settings: CaSettings {
                created: at,
                modified: at,
                ..settings
            },
            changed: at,
        };
    }
}
