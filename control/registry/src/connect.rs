//! The CA of the mesh: its roots, its settings, and issued serial numbers.
//!
//! The private key of the active root is an ordinary row, so that every control node can sign; it
//! is never shown. When a root is replaced, its key is deleted, and its certificate is kept until
//! the last certificate signed by it has expired. The proposer supplies that time, because the
//! registry has no clock. `callboard_node::connect` signs.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::text::Text;
use imbl::Vector;

use crate::command::{CaRoot, CaSettings, ConnectCommand, Hidden, Outcome, ROOTS_MAX, Refusal};
use crate::state::{Change, Registry};
use crate::topic::Topic;

impl Registry {
    pub(crate) fn connect(&mut self, command: ConnectCommand, change: &mut Change<'_>) -> Outcome {
        match command {
            ConnectCommand::Begin {
                trust_domain,
                root,
                settings,
            } => {
                if !self.connect.roots.is_empty() {
                    return Outcome::ConditionMet(false);
                }
                let at = change.touch(Topic::CaRoots);
                self.connect.trust_domain = trust_domain;
                self.connect.serial = self.connect.serial.max(root.serial);
                self.connect.settings = CaSettings {
                    created: at,
                    modified: at,
                    ..settings
                };
                self.connect.roots.push_back(Arc::new(CaRoot {
                    active: true,
                    created: at,
                    modified: at,
                    ..*root
                }));
                self.connect.changed = at;
                Outcome::ConditionMet(true)
            }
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

    fn configure_connect(
        &mut self,
        settings: CaSettings,
        root: Option<Box<CaRoot>>,
        kept_until: i64,
        seen: Index,
        change: &mut Change<'_>,
    ) -> Outcome {
        if self.connect.changed != seen || self.connect.roots.is_empty() {
            return Outcome::Conflict;
        }
        let known = &self.connect.settings;
        let same = known.body == settings.body
            && known.force_without_cross_signing == settings.force_without_cross_signing;
        if same && root.is_none() {
            return Outcome::ConditionMet(true);
        }
        if root.is_some() && self.connect.roots.len() >= ROOTS_MAX {
            return Outcome::Refused(Refusal::TooManyRoots);
        }
        let at = change.touch(Topic::CaRoots);
        self.connect.changed = at;
        if !same {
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
            let mut roots: Vector<Arc<CaRoot>> = kept.collect();
            self.connect.serial = self.connect.serial.max(root.serial);
            roots.push_back(Arc::new(CaRoot {
                active: true,
                created: at,
                modified: at,
                ..*root
            }));
            self.connect.roots = roots;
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

    /// Exactly the active root has a private key, and no row is newer than the table.
    pub(crate) fn verify_connect(&self) -> Result<(), String> {
        let fact =
            |holds: bool, text: &dyn Fn() -> String| if holds { Ok(()) } else { Err(text()) };
        let table = &self.connect;
        let active = table.roots.iter().filter(|root| root.active).count();
        let expected = usize::from(!table.roots.is_empty());
        fact(active == expected, &|| {
            format!("{active} roots of the mesh are active")
        })?;
        fact(
            table.roots.is_empty() == table.trust_domain.is_empty(),
            &|| "roots without a trust domain".to_owned(),
        )?;
        fact(table.roots.len() <= ROOTS_MAX, &|| {
            format!("{} roots of the mesh", table.roots.len())
        })?;
        fact(table.changed <= self.index, &|| {
            "the mesh is past the index".to_owned()
        })?;
        for root in &table.roots {
            fact(root.modified <= table.changed, &|| {
                format!("root {} is newer than its table", root.id)
            })?;
            fact(root.serial <= table.serial, &|| {
                format!("root {} has a serial number of the future", root.id)
            })?;
            let kept = root.private_key.reveal().is_empty() != root.active;
            fact(kept, &|| {
                format!(
                    "root {} has no key and signs, or has one and does not",
                    root.id
                )
            })?;
            let alone = table
                .roots
                .iter()
                .filter(|other| other.id == root.id)
                .count()
                == 1;
            fact(alone, &|| format!("root {} is there twice", root.id))?;
        }
        fact(table.settings.modified <= table.changed, &|| {
            "the mesh's settings are newer than it".to_owned()
        })
    }
}
