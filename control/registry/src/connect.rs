//! The CA of the mesh: its roots, its settings, and issued serial numbers.
//!
//! The private key of the active root is an ordinary row, so that every control node can sign; it
//! is never shown. When a root is replaced, its key is deleted, and its certificate is kept until
//! the last certificate signed by it has expired. The proposer supplies that time, because the
//! registry has no clock. `callboard_node::connect` signs.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::text::Text;

use crate::command::{CaRoot, CaSettings, ConnectCommand, Hidden, Outcome, ROOTS_MAX, Refusal};
use crate::ensure::ensure;
use crate::state::{Change, Registry};
use crate::topic::Topic;

impl Registry {
    pub(crate) fn connect(&mut self, command: ConnectCommand, change: &mut Change<'_>) -> Outcome {
        match command {
            ConnectCommand::Begin {
                trust_domain,
                root,
                settings,
            } => self.begin_connect(trust_domain, *root, settings, change),
            ConnectCommand::Configure {
                settings,
                root,
                kept_until,
                seen,
            } => self.configure_connect(settings, root, kept_until, seen, change),
            ConnectCommand::Prune { now } => {
                let over = |root: &Arc<CaRoot>| !root.active && root.kept_until <= now;
                if self.connect.roots.iter().any(over) {
                    self.connect.roots.retain(|root| !over(root));
                    self.connect.changed = change.touch(Topic::CaRoots);
                }
                Outcome::Done
            }
            ConnectCommand::NextSerial => {
                self.connect.serial += 1;
                Outcome::Serial {
                    number: self.connect.serial,
                    index: change.touch(Topic::CaSerial),
                }
            }
        }
    }

    /// Creates the mesh with its first root. Of several proposers, only the first succeeds.
    fn begin_connect(
        &mut self,
        trust_domain: Text,
        root: CaRoot,
        settings: CaSettings,
        change: &mut Change<'_>,
    ) -> Outcome {
        if !self.connect.roots.is_empty() {
            return Outcome::ConditionMet(false);
        }

        let at = change.touch(Topic::CaRoots);
        self.connect.trust_domain = trust_domain;
        self.connect.settings = CaSettings {
            created: at,
            modified: at,
            ..settings
        };
        self.add_active_root(root, at);
        self.connect.changed = at;
        Outcome::ConditionMet(true)
    }

    fn add_active_root(&mut self, root: CaRoot, at: Index) {
        self.connect.serial = self.connect.serial.max(root.serial);
        self.connect.roots.push_back(Arc::new(CaRoot {
            active: true,
            created: at,
            modified: at,
            ..root
        }));
    }

    /// Replaces the settings of the mesh's CA and, if one is given, its active root. `seen` is the
    /// index of the CA on which the proposer based them. The former root is kept until
    /// `kept_until`, in seconds since 1970.
    fn configure_connect(
        &mut self,
        settings: CaSettings,
        root: Option<Box<CaRoot>>,
        kept_until: i64,
        seen: Index,
        change: &mut Change<'_>,
    ) -> Outcome {
        // A new root is prepared from the active one, which must still be the same.
        if self.connect.changed != seen || self.connect.roots.is_empty() {
            return Outcome::Conflict;
        }

        let known = &self.connect.settings;
        let same_settings = known.body == settings.body
            && known.force_without_cross_signing == settings.force_without_cross_signing;
        if same_settings && root.is_none() {
            return Outcome::ConditionMet(true);
        }
        if root.is_some() && self.connect.roots.len() >= ROOTS_MAX {
            return Outcome::Refused(Refusal::TooManyRoots);
        }

        let at = change.touch(Topic::CaRoots);
        self.connect.changed = at;
        if !same_settings {
            self.connect.settings = CaSettings {
                created: known.created,
                modified: at,
                ..settings
            };
        }

        if let Some(root) = root {
            // A root that becomes active again replaces its old row.
            let kept = self
                .connect
                .roots
                .iter()
                .filter(|known| known.id != root.id)
                .map(|known| {
                    // The former root still verifies its certificates, but loses its private key.
                    if known.active {
                        Arc::new(CaRoot {
                            active: false,
                            private_key: Hidden::default(),
                            kept_until,
                            modified: at,
                            ..(**known).clone()
                        })
                    } else {
                        known.clone()
                    }
                });
            self.connect.roots = kept.collect();
            self.add_active_root(*root, at);
        }
        Outcome::ConditionMet(true)
    }
}

// Reads.
impl Registry {
    /// The root certificates, oldest first.
    pub fn ca_roots(&self) -> impl Iterator<Item = &Arc<CaRoot>> {
        self.connect.roots.iter()
    }

    /// The active root; none before the mesh exists.
    #[must_use]
    pub fn ca_active(&self) -> Option<&Arc<CaRoot>> {
        self.connect.roots.iter().find(|root| root.active)
    }

    /// The trust domain, a UUID; empty before the mesh exists.
    #[must_use]
    pub fn trust_domain(&self) -> &Text {
        &self.connect.trust_domain
    }

    /// The settings of the CA.
    #[must_use]
    pub fn ca_settings(&self) -> &CaSettings {
        &self.connect.settings
    }

    /// The last issued serial number.
    #[must_use]
    pub fn ca_serial(&self) -> u64 {
        self.connect.serial
    }

    /// The index of the last change of roots or settings.
    #[must_use]
    pub fn ca_index(&self) -> Index {
        self.connect.changed
    }

    /// Checks the invariants of the mesh's CA: if it has roots, exactly one is active and only that
    /// one has a private key, and no row is newer than the table.
    pub(crate) fn verify_connect(&self) -> Result<(), String> {
        let table = &self.connect;
        let active = table.roots.iter().filter(|root| root.active).count();
        let expected = usize::from(!table.roots.is_empty());
        ensure!(active == expected, "{active} roots of the mesh are active");
        ensure!(
            table.roots.is_empty() == table.trust_domain.is_empty(),
            "roots without a trust domain"
        );
        ensure!(
            table.roots.len() <= ROOTS_MAX,
            "{} roots of the mesh",
            table.roots.len()
        );
        ensure!(table.changed <= self.index, "the mesh is past the index");

        for root in &table.roots {
            ensure!(
                root.modified <= table.changed,
                "root {} is newer than its table",
                root.id
            );
            ensure!(
                root.serial <= table.serial,
                "root {} has a serial number of the future",
                root.id
            );
            let only_active_has_key = root.private_key.reveal().is_empty() != root.active;
            ensure!(
                only_active_has_key,
                "root {} has no key and signs, or has one and does not",
                root.id
            );
            let namesakes = table.roots.iter().filter(|other| other.id == root.id);
            ensure!(namesakes.count() == 1, "root {} is there twice", root.id);
        }

        ensure!(
            table.settings.modified <= table.changed,
            "the mesh's settings are newer than it"
        );
        Ok(())
    }
}
