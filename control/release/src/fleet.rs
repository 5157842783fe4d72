//! The instances of the two versions of a service.

use std::collections::HashSet;

use callboard_registry::{Registry, ReleaseMember, Side};

use crate::release::Release;

/// The instances of one version.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) registered: usize,
    /// Those that could be called, whether or not the release holds them back.
    pub(crate) usable: usize,
    /// Node and ID of each.
    pub(crate) instances: Vec<(String, String)>,
    /// Node and ID of each, and of their proxies.
    pub(crate) keys: HashSet<(String, String)>,
}

impl Group {
    fn add(&mut self, member: &ReleaseMember) {
        let key = (member.node.name.to_string(), member.instance.id.to_string());
        if !member.is_proxy {
            self.registered += 1;
            self.usable += usize::from(member.is_usable);
            self.instances.push(key.clone());
        }
        self.keys.insert(key);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Fleet {
    pub(crate) old: Group,
    pub(crate) new: Group,
    /// The number of instances, besides the new ones, that would get calls without the release.
    pub(crate) others: usize,
}

impl Fleet {
    pub(crate) fn read(registry: &Registry, release: &Release) -> Self {
        let mut fleet = Self::default();
        let members = registry.release_members(release);
        for member in members.iter().filter(|member| member.is_in_scope) {
            match member.side {
                Side::Old => fleet.old.add(member),
                Side::New => fleet.new.add(member),
                Side::Retired => {}
            }
            fleet.others += usize::from(member.side != Side::New && !member.is_proxy);
        }
        fleet
    }

    /// Whether there are no two versions to tell apart. A scheduler may also end the difference by
    /// taking the tag from the new instances, as Nomad does with its canaries.
    pub(crate) fn is_uniform(&self) -> bool {
        let has_retired = self.others > self.old.registered;
        self.others == 0 || self.new.registered == 0 && !has_retired
    }
}
