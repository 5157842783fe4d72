//! Records what takes rights away, and keeps it in effect when another primary or a snapshot
//! replaces the global entries.

use callboard_proto::Index;
use callboard_proto::acl::rows::MANAGEMENT;
use callboard_proto::config_entry::{
    Action, ConfigEntry, EntryKind, ServiceIntentions, SourceIntention,
};
use callboard_proto::text::Text;

use crate::command::{AclCommand, Command, FactKey, Federate, GlobalKey, Outcome, Refusal};
use crate::state::{Change, Registry};
use crate::table::{ConfigRow, Federation, folded};
use crate::topic::{ChangedTopics, Topic};

const INTENTIONS: EntryKind = EntryKind::ServiceIntentions;

fn denials(row: &ConfigRow) -> Vec<FactKey> {
    let ConfigEntry::Intentions(entry) = &*row.entry else {
        return Vec::new();
    };
    let denied = entry
        .sources
        .iter()
        .filter(|source| source.action == Some(Action::Deny));
    denied
        .map(|source| FactKey::Denied(folded(&entry.name), folded(&source.name)))
        .collect()
}

impl Registry {
    /// What this datacenter knows of its federation.
    #[must_use]
    pub fn federation(&self) -> &Federation {
        &self.federation
    }

    /// Whether the rows agree with a deletion or a denial.
    #[must_use]
    pub fn is_in_effect(&self, fact: &FactKey) -> bool {
        match fact {
            FactKey::Deleted(GlobalKey::Token(id)) => {
                self.acl_token(id).is_none_or(|token| token.local)
            }
            FactKey::Deleted(GlobalKey::Policy(id)) => self.acl_policy(id).is_none(),
            FactKey::Deleted(GlobalKey::Role(id)) => self.acl_role(id).is_none(),
            FactKey::Denied(destination, source) => {
                self.intentions_entry(destination).is_some_and(|entry| {
                    entry.sources.iter().any(|known| {
                        known.action == Some(Action::Deny)
                            && known.name.eq_ignore_ascii_case(source)
                    })
                })
            }
            FactKey::Deleted(_)
            | FactKey::Admitted(_)
            | FactKey::WasPrimary(_)
            | FactKey::Expelled(_) => true,
        }
    }

    /// Every intention that denies.
    pub fn denials(&self) -> impl Iterator<Item = FactKey> {
        self.config.rows.values().flat_map(denials)
    }

    /// The intentions of a service, without those for every destination.
    #[must_use]
    pub fn intentions_entry(&self, destination: &str) -> Option<&ServiceIntentions> {
        if let ConfigEntry::Intentions(entry) = &*self.config(INTENTIONS, destination)?.entry {
            Some(entry)
        } else {
            None
        }
    }

    /// Lists the revocations that a command may make or undo, each with whether it is in effect
    /// before the command. A revocation is a deleted token, policy or role, or an intention that
    /// denies. [`Self::record_facts`] afterwards records those that have changed, as *facts* for
    /// linked datacenters.
    pub(crate) fn facts_at_stake(&self, command: &Command) -> Vec<(FactKey, bool)> {
        // A datacenter that was never linked has no use for facts.
        if !self.federation.is_on() {
            return Vec::new();
        }

        let stored_denials = |name: &str| {
            self.config(INTENTIONS, name)
                .map(denials)
                .unwrap_or_default()
        };
        let facts = match command {
            Command::Acl(command) => self
                .rows_at_stake(command)
                .into_iter()
                .map(FactKey::Deleted)
                .collect(),
            Command::ConfigDelete {
                kind: INTENTIONS,
                name,
                ..
            } => stored_denials(name),
            Command::ConfigSet { body, .. } => {
                // The new entry may drop a denial as well as add one.
                let row = ConfigRow::read(body.clone(), Index::ZERO, Index::ZERO);
                row.map(|row| [stored_denials(row.entry.name()), denials(&row)].concat())
                    .unwrap_or_default()
            }
            // These make no revocation of their own.
            Command::Register(_)
            | Command::DeregisterNode { .. }
            | Command::DeregisterInstance { .. }
            | Command::DeregisterCheck { .. }
            | Command::UpdateCheck { .. }
            | Command::KvSet { .. }
            | Command::KvDelete { .. }
            | Command::KvDeletePrefix { .. }
            | Command::ConfigDelete { .. }
            | Command::Connect(_)
            | Command::SessionCreate(_)
            | Command::SessionDestroy { .. }
            | Command::Txn(_)
            | Command::Query(_)
            | Command::Restore(_)
            | Command::Autopilot(_)
            | Command::SetCoordinates(_)
            | Command::Decide(_)
            | Command::KeepAddresses(_)
            | Command::Replicate(_)
            | Command::Federate(_)
            | Command::Release(_)
            | Command::Bridge(_)
            | Command::Acme(_)
            | Command::Site(_)
            | Command::If(_)
            | Command::Noted(..) => Vec::new(),
        };

        facts
            .into_iter()
            .map(|fact| (fact.clone(), self.is_in_effect(&fact)))
            .collect()
    }

    fn rows_at_stake(&self, command: &AclCommand) -> Vec<GlobalKey> {
        let token = |accessor: &Text| GlobalKey::Token(accessor.clone());
        match command {
            AclCommand::TokensDelete { accessors } => accessors.iter().map(token).collect(),
            AclCommand::TokenPut { token: row, .. } => vec![token(&row.accessor)],
            AclCommand::WithSecrets { secrets, .. } => secrets
                .iter()
                .map(|(accessor, _)| token(accessor))
                .collect(),
            AclCommand::AuthMethodDelete { name } => {
                let logins = self
                    .acl_tokens()
                    .filter(|row| row.auth_method.eq_ignore_ascii_case(name));
                logins.map(|row| token(&row.accessor)).collect()
            }
            AclCommand::PolicyPut { policy, .. } => vec![GlobalKey::Policy(policy.id.clone())],
            AclCommand::PolicyDelete { id } => vec![GlobalKey::Policy(id.clone())],
            AclCommand::RolePut { role, .. } => vec![GlobalKey::Role(role.id.clone())],
            AclCommand::RoleDelete { id } => vec![GlobalKey::Role(id.clone())],
            AclCommand::Seed { .. }
            | AclCommand::Bootstrap { .. }
            | AclCommand::AuthMethodPut { .. }
            | AclCommand::BindingRulePut { .. }
            | AclCommand::BindingRuleDelete { .. } => Vec::new(),
        }
    }

    /// States the revocations that a command has made, and takes back those that it has undone.
    pub(crate) fn record_facts(&mut self, before: Vec<(FactKey, bool)>) {
        let changed = before
            .into_iter()
            .filter(|(fact, held)| self.is_in_effect(fact) != *held);
        self.federation
            .state(changed.map(|(fact, held)| (fact, !held)).collect());
    }

    pub(crate) fn federate(&mut self, command: Federate, change: &mut Change<'_>) -> Outcome {
        change.touch(Topic::Primary);
        match command {
            Federate::State(facts) => self.federation.state(facts),
            Federate::Merge(facts) => self.federation.merge(facts),
            Federate::Followed(id) => self.federation.followed = id,
        }
        self.enforce(change).map_or_else(
            |reason| Outcome::Refused(Refusal::ConfigEntry(reason)),
            |()| Outcome::Done,
        )
    }

    /// The deletions and denials of a federation that these rows contradict.
    #[must_use]
    pub fn contradicted(&self, federation: &Federation) -> Vec<FactKey> {
        federation
            .holding()
            .filter(|fact| !self.is_in_effect(fact))
            .cloned()
            .collect()
    }

    /// Deletes and denies again whatever a revocation names and the rows still allow.
    fn enforce(&mut self, change: &mut Change<'_>) -> Result<(), String> {
        for fact in self.contradicted(&self.federation) {
            match fact {
                FactKey::Deleted(key) => self.remove_global(key, change)?,
                FactKey::Denied(destination, source) => self.deny(&destination, &source, change)?,
                FactKey::Admitted(_) | FactKey::WasPrimary(_) | FactKey::Expelled(_) => {}
            }
        }
        Ok(())
    }

    /// Writes an intention that denies a source, in place of any other for that source.
    pub(crate) fn deny(
        &mut self,
        destination: &str,
        source: &str,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        let new = || ServiceIntentions {
            name: destination.to_owned(),
            ..ServiceIntentions::default()
        };
        let mut entry = self
            .intentions_entry(destination)
            .cloned()
            .unwrap_or_else(new);

        entry
            .sources
            .retain(|known| !known.name.eq_ignore_ascii_case(source));
        entry.sources.push(SourceIntention {
            name: source.to_owned(),
            action: Some(Action::Deny),
            ..SourceIntention::default()
        });
        self.put_intentions(entry, change)
    }

    /// Writes the intentions of a service, whatever is stored.
    pub(crate) fn put_intentions(
        &mut self,
        mut entry: ServiceIntentions,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        entry.normalise();
        let body = ConfigEntry::Intentions(Box::new(entry)).encode();
        match self.set_config(body.into(), None, change) {
            Outcome::Refused(refusal) => Err(refusal.to_string()),
            _ => Ok(()),
        }
    }

    /// Whether a restore of this state over `present` stays in its federation, and so keeps its
    /// primary and its facts.
    #[must_use]
    pub fn stays_federated_over(&self, present: &Registry) -> bool {
        let is_foreign = self
            .primary()
            .zip(present.primary())
            .is_some_and(|(saved, own)| saved.federation != own.federation);
        present.federation.is_on() && !is_foreign
    }

    /// Gives this restored state the primary datacenter and the revocations (*facts*) of `present`,
    /// the state that it replaces, so that a backup brings back no right that was taken away since.
    /// With `revives`, the backup wins, and the revocations that it contradicts are withdrawn. `id`
    /// identifies the restore.
    pub(crate) fn keep_federation(
        &mut self,
        present: &Registry,
        id: Text,
        revives: bool,
    ) -> Result<(), String> {
        // Of a saved fact and a present one, the newer applies.
        if self.stays_federated_over(present) {
            self.primary = present.primary.clone().or(self.primary.take());
            let saved = std::mem::replace(&mut self.federation, present.federation.clone());
            self.federation.merge(saved.facts);
        }

        if !self.federation.is_on() {
            return Ok(());
        }
        self.federation.restored = id;

        // Facts that the restored rows contradict are taken back, so that none is enforced below.
        if revives {
            self.federation.state(
                self.contradicted(&self.federation)
                    .into_iter()
                    .map(|fact| (fact, false))
                    .collect(),
            );
        }

        // A restore must not lock the operators out by deleting every management token.
        let is_managed = |state: &Registry| {
            state
                .acl_tokens()
                .any(|token| token.sources.policies.iter().any(|id| &**id == MANAGEMENT))
        };
        let was_managed = is_managed(self);
        self.enforce(&mut Change {
            at: self.index,
            changed: false,
            touched: &mut ChangedTopics::default(),
        })?;
        if was_managed && !is_managed(self) {
            return Err(
                "all management tokens of the snapshot were deleted since; restore it with -revive"
                    .to_owned(),
            );
        }
        Ok(())
    }
}
