//! Writes and reads the rows of releases.

use std::sync::Arc;

use callboard_proto::ServiceName;
use callboard_proto::config_entry::EntryKind;

use crate::command::{Outcome, Release, ReleaseCommand};
use crate::state::{Change, Registry};

/// How many releases of a service are kept, so that a client that follows one still finds its end
/// after the next has begun.
const KEPT: usize = 5;

impl Registry {
    pub(crate) fn apply_release(
        &mut self,
        command: ReleaseCommand,
        change: &mut Change<'_>,
    ) -> Outcome {
        let revision_of = |service: &ServiceName| {
            self.release(service.as_str())
                .map_or(0, |release| release.revision)
        };
        match command {
            ReleaseCommand::Put(release)
                if release.revision == revision_of(&release.service) + 1 =>
            {
                self.put_release(*release, change);
            }
            ReleaseCommand::Forget { service, revision } if revision == revision_of(&service) => {
                self.forget_releases(&service.folded(), change);
            }
            ReleaseCommand::Put(_) | ReleaseCommand::Forget { .. } => {
                return Outcome::ConditionMet(false);
            }
        }
        Outcome::ConditionMet(true)
    }

    pub(crate) fn put_release(&mut self, release: Release, change: &mut Change<'_>) {
        let service = release.service.folded();
        if release.in_effect {
            self.releases.in_effect.insert(service.clone());
        } else {
            self.releases.in_effect.remove(&service);
        }

        let rows = self.releases.rows.entry(service.clone()).or_default();
        // After a restore in the primary datacenter, an earlier release can be the last one again.
        rows.retain(|row| row.id < release.id);
        if let Some(replaced) = rows.last_mut().filter(|row| row.in_effect) {
            Arc::make_mut(replaced).in_effect = false;
        }
        rows.push(Arc::new(release));
        rows.drain(..rows.len().saturating_sub(KEPT));

        self.steer(&service, change);
    }

    pub(crate) fn forget_releases(&mut self, service: &ServiceName, change: &mut Change<'_>) {
        if self.releases.rows.remove(service).is_some() {
            self.releases.in_effect.remove(service);
            self.steer(service, change);
        }
    }

    /// Brings rules and instances in line with the changed release of a service.
    fn steer(&mut self, service: &ServiceName, change: &mut Change<'_>) {
        // A release is replicated and watched with the resolvers, even if no rule changes with it.
        self.touch_config(
            EntryKind::ServiceResolver,
            service.folded().shared(),
            change,
        );
        self.update_release_rules(change);
        self.update_holds(service, change);
    }

    /// Adds the rows of a checkpoint, whose checks already hold the right instances back.
    pub(crate) fn restore_releases(&mut self, releases: Vec<Arc<Release>>) {
        for release in releases {
            let service = release.service.folded();
            if release.in_effect {
                self.releases.in_effect.insert(service.clone());
            }
            self.releases.rows.entry(service).or_default().push(release);
        }
        self.releases.rules = self.release_rules();
    }

    /// The last release of a service.
    #[must_use]
    pub fn release(&self, service: &str) -> Option<&Arc<Release>> {
        self.releases_of(service).last()
    }

    /// The last few releases of a service, oldest first.
    #[must_use]
    pub fn releases_of(&self, service: &str) -> &[Arc<Release>] {
        let name = ServiceName::parse(service).ok();
        name.and_then(|name| self.releases.rows.get(&name.folded()))
            .map_or(&[], Vec::as_slice)
    }

    /// The last release of each service.
    pub fn releases(&self) -> impl Iterator<Item = &Arc<Release>> {
        self.releases.rows.values().filter_map(|rows| rows.last())
    }
}
