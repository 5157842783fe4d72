//! Says what a release cannot steer.

use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_registry::Registry;

use crate::fleet::Fleet;
use crate::release::{Release, ReleaseState};

/// What an operator should know about the effects of a release, as sentences for its report.
/// Returns none for a release without effect.
pub(crate) fn notes(registry: &Registry, release: &Release, fleet: &Fleet) -> Vec<String> {
    let service = release.service.as_str();
    let mut notes = Vec::new();
    if !release.in_effect {
        return notes;
    }

    if release.percent == 0 && fleet.others == 0 && fleet.new.usable > 0 {
        notes.push("The service has no other instance, so the new ones get the calls.".to_owned());
    } else if release.percent == 0 && fleet.old.usable == 0 && fleet.new.usable > 0 {
        notes.push("No old instance is usable, so another version gets the calls.".to_owned());
    }
    if routes_to_subset(registry, service) {
        notes.push(
            "Routes that name a subset are not split, and reach no instance that is held back."
                .to_owned(),
        );
    }

    // The remaining notes are about steps, of which a decided release has none left.
    match release.state {
        ReleaseState::Promoted => {
            notes.push("It holds the other instances back until they are deregistered.".to_owned());
            return notes;
        }
        ReleaseState::Aborted => return notes,
        ReleaseState::Prepared
        | ReleaseState::Running
        | ReleaseState::Paused
        | ReleaseState::Held => {}
    }

    notes.push(
        "From 1 to 99 %, callers by DNS or the health API reach all instances alike.".to_owned(),
    );
    if let Err(error) = registry.check_split(release) {
        notes.push(format!("The calls cannot be split: {}.", error.0));
    }
    if let Some(primary) = registry.primary() {
        notes.push(format!(
            "The split applies in all datacenters, but only calls within {} decide.",
            primary.datacenter
        ));
    }
    if (1..fleet.old.usable).contains(&fleet.new.usable) {
        notes.push(
            "There are fewer new instances than old ones, and in the end they get all calls."
                .to_owned(),
        );
    }
    notes
}

fn routes_to_subset(registry: &Registry, service: &str) -> bool {
    let stored = registry.config(EntryKind::ServiceRouter, service);
    let Some(ConfigEntry::Router(router)) = stored.map(|row| &*row.entry) else {
        return false;
    };
    let mut destinations = router.routes.iter().flat_map(|route| &route.destination);
    destinations.any(|to| !to.service_subset.is_empty())
}
