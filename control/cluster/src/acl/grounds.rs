//! The permission checks that have shaped a response.
//!
//! Each service usually has its own token, and nearly all of these may see the same rows. A caller
//! for which every check has the same result would get the same response, so it can share it.
//! Repeating the checks costs far less than encoding the rows.

use std::sync::Arc;

use callboard_proto::acl::{Level, Resource};

/// The maximum number of checks that are kept. More would take over a millisecond to repeat.
const CHECKS_MAX: usize = 16_384;
/// How many of the latest checks a new one is compared with. Those of a service repeat in each row.
const RECENT: usize = 4;
/// How many checks a response may gain by updates, beyond twice those of its first encoding.
const ADDED_MAX: usize = 64;

/// What a response depends on, of the permissions of its first caller.
#[derive(Debug, Default)]
pub struct Grounds {
    /// That of the first caller. Equal rights need no check.
    pub(super) fingerprint: Option<Box<str>>,
    checks: Vec<Check>,
    /// The number of checks of the first encoding, if the response has been updated since.
    first_count: Option<usize>,
    /// Whether the response depends on more than `checks`, such as the identity of the caller.
    is_personal: bool,
}

#[derive(Debug, Clone)]
struct Check {
    resource: Resource,
    name: Arc<str>,
    level: Level,
    is_allowed: bool,
}

impl Grounds {
    /// The memory that the checks take, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let names: usize = self.checks.iter().map(|check| check.name.len()).sum();
        names + size_of_val(&*self.checks)
    }

    pub(super) fn record(
        &mut self,
        resource: Resource,
        name: &str,
        level: Level,
        is_allowed: bool,
    ) {
        let mut recent = self.checks.iter().rev().take(RECENT);
        let is_known =
            recent.any(|it| it.resource == resource && it.level == level && *it.name == *name);
        if is_known || self.is_personal {
            return;
        }

        if self.checks.len() == CHECKS_MAX {
            self.make_personal();
        } else {
            self.checks.push(Check {
                resource,
                name: name.into(),
                level,
                is_allowed,
            });
        }
    }

    /// The grounds to which an update of the response adds its checks. Those of replaced rows stay,
    /// and other callers must repeat them. So it is `None` once they have become too many.
    pub(super) fn continued(&self) -> Option<Grounds> {
        let first_count = self.first_count.unwrap_or(self.checks.len());
        (self.checks.len() <= 2 * first_count + ADDED_MAX).then(|| Grounds {
            fingerprint: None,
            checks: self.checks.clone(),
            first_count: Some(first_count),
            is_personal: self.is_personal,
        })
    }

    /// Limits the response to callers with equal rights.
    pub(super) fn make_personal(&mut self) {
        self.is_personal = true;
        self.checks = Vec::new();
    }

    /// Whether `may` decides every check as it was decided for the first caller.
    pub(super) fn agree_with(&self, may: impl Fn(Resource, &str, Level) -> bool) -> bool {
        let mut checks = self.checks.iter();
        !self.is_personal && checks.all(|it| may(it.resource, &it.name, it.level) == it.is_allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_nodes(count: usize) -> Grounds {
        let mut grounds = Grounds::default();
        for number in 0..count {
            grounds.record(Resource::Service, "web", Level::Read, true);
            grounds.record(
                Resource::Node,
                &number.to_string(),
                Level::Read,
                number != 7,
            );
        }
        grounds
    }

    #[test]
    fn one_other_result_is_a_disagreement() {
        let grounds = of_nodes(20);
        assert!(grounds.agree_with(|_, name, _| name != "7"));
        assert!(grounds.agree_with(|_, name, level| name != "7" && level == Level::Read));
        assert!(!grounds.agree_with(|_, _, _| true));
        for denied in ["web", "0", "19"] {
            assert!(!grounds.agree_with(|_, name, _| name != "7" && name != denied));
        }
    }

    #[test]
    fn updates_keep_the_earlier_checks_until_they_are_too_many() {
        let mut grounds = of_nodes(20);
        let mut updates = 0;
        while let Some(mut next) = grounds.continued() {
            next.record(Resource::Node, &format!("new{updates}"), Level::Read, true);
            assert!(next.agree_with(|_, name, _| name != "7"));
            assert!(!next.agree_with(|_, name, _| name != "7" && name != "19"));
            grounds = next;
            updates += 1;
        }
        assert!((ADDED_MAX..2 * ADDED_MAX).contains(&updates), "{updates}");
    }

    #[test]
    fn checks_that_were_not_kept_agree_with_no_caller() {
        let grounds = of_nodes(CHECKS_MAX);
        assert!(!grounds.agree_with(|_, name, _| name != "7"));
        assert_eq!(grounds.size(), 0);
    }
}
