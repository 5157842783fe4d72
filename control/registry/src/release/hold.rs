//! Holds back the instances of versions that have no share of the calls.
//!
//! Such an instance has a critical check, which is written within the command that calls for it. So
//! every read shows it and every blocking query wakes, without special handling, and no caller sees
//! a new instance before its check. A version is held back only while a better one is usable.

use std::collections::BTreeSet;
use std::sync::Arc;

use callboard_proto::check::{CheckOwner, RELEASE_HOLD};
use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, Instance, InstanceId, NodeName, ServiceName,
};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use twox_hash::XxHash3_64;

use super::members::{ReleaseMember, Side};
use crate::command::Release;
use crate::row::{CheckRow, InstanceRow, NewCheckRow};
use crate::state::{Change, Registry};
use crate::table::ConfigRow;

type Place = (NodeName, InstanceId);

/// The tables that the steering of releases depends on, as they were before a command.
pub(crate) struct SteeringInputs {
    instances: OrdMap<Place, Arc<InstanceRow>>,
    checks: OrdMap<(NodeName, InstanceId, CheckId), Arc<CheckRow>>,
    config: OrdMap<(EntryKind, Text), ConfigRow>,
}

impl Registry {
    /// Returns none while no release is in effect.
    pub(crate) fn before_steering(&self) -> Option<SteeringInputs> {
        (!self.releases.in_effect.is_empty()).then(|| SteeringInputs {
            instances: self.instances.clone(),
            checks: OrdMap::clone(&self.checks),
            config: OrdMap::clone(&self.config.rows),
        })
    }

    /// Updates the routing of the services that are being released, after a command that may have
    /// changed instances, checks or config entries. A release routes calls by derived config
    /// entries, and by *holds*: critical checks on the instances that must get no calls.
    pub(crate) fn keep_steering(&mut self, before: &SteeringInputs, change: &mut Change<'_>) {
        // The rules of a release are derived from the stored config entries.
        if !before.config.ptr_eq(&self.config.rows) {
            self.update_release_rules(change);
        }

        // Holds depend on which instances exist and are usable. Comparing the tables finds every
        // such change, whichever command has made it.
        let mut changed = self.instances_with_other_health(before);
        let mut moved = Vec::new();
        for item in before.instances.diff(&self.instances) {
            match item {
                DiffItem::Add(_, row) | DiffItem::Remove(_, row) => changed.push(row.clone()),
                DiffItem::Update {
                    old: (_, old),
                    new: (place, new),
                } => {
                    if services_of(old) != services_of(new) {
                        moved.push(place.clone());
                    }
                    changed.extend([old.clone(), new.clone()]);
                }
            }
        }

        // An instance that has changed its service is no member of the former one's release, so
        // `update_holds` would never remove its hold.
        for (node, instance) in moved {
            self.remove_check(&node, &hold_id(&instance), change);
        }
        let services: BTreeSet<ServiceName> =
            changed.iter().flat_map(|row| services_of(row)).collect();
        for service in services {
            if self.releases.in_effect.contains(&service) {
                self.update_holds(&service, change);
            }
        }
    }

    /// The instances of which a check, or one of their node, came, went or changed its status.
    fn instances_with_other_health(&self, before: &SteeringInputs) -> Vec<Arc<InstanceRow>> {
        let mut instances = Vec::new();
        for item in before.checks.diff(&self.checks) {
            let (node, instance, _) = match item {
                DiffItem::Update { old, new } if old.1.status == new.1.status => continue,
                DiffItem::Add(key, _)
                | DiffItem::Remove(key, _)
                | DiffItem::Update { new: (key, _), .. } => key,
            };
            if instance.is_none() {
                instances.extend(self.instances_on(node).cloned());
            } else {
                instances.extend(self.instance(node, instance.as_str()).cloned());
            }
        }
        instances
    }

    /// Decides which instances and proxies of a service must get no calls during its release, and
    /// *holds them back* with a critical check. The others lose that check, and all do if no
    /// release is in effect.
    pub(super) fn update_holds(&mut self, service: &ServiceName, change: &mut Change<'_>) {
        let Some(release) = self
            .release(service.as_str())
            .filter(|release| release.in_effect)
            .cloned()
        else {
            self.lift_holds(service, change);
            return;
        };

        // Some callers use only the instances and others only the proxies, so each kind must keep
        // a usable one.
        let (proxies, instances): (Vec<_>, Vec<_>) = self
            .release_members(&release)
            .into_iter()
            .partition(|member| member.is_proxy);
        for members in [instances, proxies] {
            // A version with a share of the calls has the lowest rank, and fallbacks follow. The
            // lowest rank with a usable member gets the calls. If none is usable, none is held
            // back.
            let best = members
                .iter()
                .filter(|member| member.is_usable && member.is_in_scope)
                .map(|member| rank(member.side, release.percent))
                .min();
            for member in &members {
                // Outside of the service's default subset, only the new version is held back.
                let is_steered = member.is_in_scope || member.side == Side::New;
                let is_outranked =
                    best.is_some_and(|best| rank(member.side, release.percent) > best);
                let node = member.node.name.folded();
                if is_steered && is_outranked {
                    self.write_check(&node, hold(&release, member), change);
                } else {
                    self.remove_check(&node, &hold_id(&member.instance.id), change);
                }
            }
        }
    }

    fn lift_holds(&mut self, service: &ServiceName, change: &mut Change<'_>) {
        let holds: Vec<_> = self
            .service(service)
            .chain(self.mesh_service(service))
            .map(|(node, instance)| (node.name.folded(), hold_id(&instance.id)))
            .collect();
        for (node, id) in holds {
            self.remove_check(&node, &id, change);
        }
    }
}

/// The order in which versions get calls while the new one has this share. The lowest comes first.
fn rank(side: Side, percent: u8) -> u8 {
    match (side, percent) {
        (Side::Old, 0..100) | (Side::New, 1..) => 0,
        (Side::Old, 100..) => 1,
        (Side::Retired, _) => 2,
        (Side::New, 0) => 3,
    }
}

/// The folded names of the service of an instance, and of the one that it is a proxy for.
fn services_of(instance: &Instance) -> Vec<ServiceName> {
    let mut services = vec![instance.service.folded()];
    services.extend(instance.mesh_service().map(|service| service.folded()));
    services
}

fn hold_id(instance: &InstanceId) -> CheckId {
    // The longest ids of instances leave no room for the prefix.
    CheckId::parse(&format!("{RELEASE_HOLD}{instance}")).unwrap_or_else(|_too_long| {
        let hash = XxHash3_64::oneshot(instance.as_str().as_bytes());
        CheckId::parse(&format!("{RELEASE_HOLD}{hash:x}")).expect("the id is short and printable")
    })
}

/// Builds the critical check that keeps callers from an instance while the release of its service
/// gives its version no calls.
fn hold(release: &Release, member: &ReleaseMember) -> NewCheckRow {
    let text: Text = format!(
        "held back by the release of {}, which is {}; see `callboard release status {}`",
        release.plan.label(),
        release.state,
        release.service
    )
    .into();

    let check = Check {
        node: member.node.name.clone(),
        id: hold_id(&member.instance.id),
        name: "Held back by a release".into(),
        status: CheckStatus::Critical,
        notes: text.clone(),
        output: text,
        instance: member.instance.id.clone(),
        // `write_check` fills in the service, its tags and the indexes.
        service: ServiceName::none(),
        service_tags: Default::default(),
        kind: "maintenance".into(),
        definition: None,
        shown_definition: Text::default(),
        owner: CheckOwner::Agent,
        created: Index::ZERO,
        modified: Index::ZERO,
    };

    // An agent removes checks of its node that it does not know, but in every version of Callboard
    // it leaves alone those that are marked as an application's.
    CheckRow::of_application(check).into_new(true)
}
