//! The access control settings that apply on a node: its own and the leader's, whichever allow
//! less.
//!
//! A node without an `acl` section therefore opens nothing that the servers protect.

use callboard_proto::acl::Fallback;
use serde::{Deserialize, Serialize};

/// The settings that every decision depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AccessRules {
    /// Whether access control is on.
    pub enabled: bool,
    /// Whether requests are denied that no rule matches.
    pub denies_by_default: bool,
    /// Whether listing keys needs the permission `key:list`, instead of leaving out unreadable
    /// keys.
    pub key_list_policy: bool,
}

/// What a node knows of the leader's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LeaderRules {
    /// No leader has responded yet.
    #[default]
    Unknown,
    /// This node's own settings apply, because it leads.
    Own,
    /// The leader's settings.
    Are(AccessRules),
}

impl AccessRules {
    /// Access control that denies by default.
    pub(crate) const CLOSED: AccessRules = AccessRules {
        enabled: true,
        denies_by_default: true,
        key_list_policy: false,
    };

    /// The rules that allow only what both allow.
    #[must_use]
    pub(crate) fn and(self, other: AccessRules) -> AccessRules {
        match (self.enabled, other.enabled) {
            (false, _) => other,
            (_, false) => self,
            (true, true) => AccessRules {
                enabled: true,
                denies_by_default: self.denies_by_default || other.denies_by_default,
                key_list_policy: self.key_list_policy || other.key_list_policy,
            },
        }
    }

    /// The default policy, for requests that no rule matches.
    #[must_use]
    pub(crate) fn fallback(self) -> Fallback {
        if self.enabled && self.denies_by_default {
            Fallback::Deny
        } else {
            Fallback::Allow
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_setting_opens_what_the_other_closes() {
        let rules = |enabled, denies_by_default, key_list_policy| AccessRules {
            enabled,
            denies_by_default,
            key_list_policy,
        };
        let all = [false, true].map(|enabled| {
            [false, true].map(|denies| [false, true].map(|list| rules(enabled, denies, list)))
        });
        let all: Vec<AccessRules> = all.into_iter().flatten().flatten().collect();
        for one in &all {
            for other in &all {
                let both = one.and(*other);
                for part in [one, other].into_iter().filter(|part| part.enabled) {
                    assert!(both.enabled, "{one:?} {other:?}");
                    assert!(
                        both.denies_by_default || !part.denies_by_default,
                        "{one:?} {other:?}"
                    );
                    assert!(
                        both.key_list_policy || !part.key_list_policy,
                        "{one:?} {other:?}"
                    );
                }
            }
        }
    }
}
