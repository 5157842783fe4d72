//! What one caller may do in one state of the registry, and the refusal when it may not.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use callboard_proto::Check;
use callboard_proto::acl::rows::{ANONYMOUS, TokenRow};
use callboard_proto::acl::{Authority, Level, Resource};
use callboard_proto::bridge;
use callboard_proto::text::Text;
use parking_lot::Mutex;

use super::grounds::Grounds;

/// The resource that a check belongs to: its service, or its node.
#[must_use]
pub fn of_check(check: &Check) -> (Resource, &str) {
    if check.instance.is_none() {
        (Resource::Node, check.node.as_str())
    } else {
        (Resource::Service, check.service.as_str())
    }
}

/// The permissions of one caller in one state of the registry.
#[derive(Debug, Default)]
pub struct Access {
    /// `None` allows everything: access control is off.
    pub(super) rights: Option<Arc<Rights>>,
    /// The first permission that [`Self::allows`] has denied.
    pub(super) left_out: OnceLock<MissingPermission>,
    /// Whether a move from Consul may still be stored in keys, with its secrets.
    pub(super) has_move_in_keys: bool,
    /// Set while a response is made that other callers may share.
    pub(super) grounds: Option<Box<Mutex<Grounds>>>,
}

/// A permission for lack of which a row is left out, such as `node:read`. It does not have the name
/// of the row, which the caller may not see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingPermission(Resource, Level);

impl fmt::Display for MissingPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0, self.1)
    }
}

/// The rights of one token.
#[derive(Debug)]
pub(super) struct Rights {
    pub(super) accessor: Text,
    pub(super) authority: Authority,
    /// Equal for equal rights, and only for those.
    pub(super) fingerprint: Box<str>,
    /// Whether listing keys needs the permission `key:list`.
    pub(super) key_list_policy: bool,
    pub(super) token: Option<Arc<TokenRow>>,
}

/// A refusal: the caller and the missing permission. Clients match on the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    accessor: Text,
    resource: Resource,
    name: Text,
    level: Level,
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let anonymous = &*self.accessor == ANONYMOUS;
        if anonymous {
            f.write_str("Permission denied: anonymous token")?;
        } else {
            write!(
                f,
                "Permission denied: token with AccessorID '{}'",
                self.accessor
            )?;
        }
        write!(f, " lacks permission '{}:{}'", self.resource, self.level)?;
        if !self.name.is_empty() {
            write!(f, " on {:?}", self.name)?;
        }
        if anonymous {
            let why =
                "The anonymous token is used implicitly when a request does not specify a token.";
            write!(f, ". {why}")?;
        }
        Ok(())
    }
}

impl Access {
    /// The same permissions for another read: nothing is left out yet.
    #[must_use]
    pub fn anew(&self) -> Access {
        Access {
            rights: self.whole_rights().cloned(),
            has_move_in_keys: self.has_move_in_keys,
            ..Access::default()
        }
    }

    /// As [`Self::anew`], and records the checks that follow for [`Self::into_grounds`].
    #[must_use]
    pub fn recording(&self) -> Access {
        Access {
            // Without access control, all callers are equal.
            grounds: self.rights.as_ref().map(|_| Box::default()),
            ..self.anew()
        }
    }

    /// As [`Self::recording`], for a response that keeps parts of one that was made on `earlier`
    /// grounds. `None` if this caller would not get those parts, or they should be made anew.
    #[must_use]
    pub fn recording_after(&self, earlier: &Grounds) -> Option<Access> {
        if !self.agrees_with(earlier) {
            return None;
        }

        let access = self.recording();
        if let Some(grounds) = &access.grounds {
            *grounds.lock() = earlier.continued()?;
        }
        Some(access)
    }

    /// What has been asked of these permissions since [`Self::recording`].
    #[must_use]
    pub fn into_grounds(mut self) -> Grounds {
        let recorded = self.grounds.take().map(|grounds| grounds.into_inner());
        let mut grounds = recorded.unwrap_or_else(|| {
            let mut unknown = Grounds::default();
            unknown.make_personal();
            unknown
        });
        grounds.fingerprint = self.fingerprint().map(Box::from);
        grounds
    }

    /// Whether this caller would get the response that was made on these grounds.
    #[must_use]
    pub fn agrees_with(&self, grounds: &Grounds) -> bool {
        grounds.fingerprint.as_deref() == self.fingerprint()
            || grounds.agree_with(|resource, name, level| self.may(resource, name, level))
    }

    /// The rights, for any use other than [`Self::may`]. Such a use cannot be repeated for another
    /// caller.
    fn whole_rights(&self) -> Option<&Arc<Rights>> {
        if let Some(grounds) = &self.grounds {
            grounds.lock().make_personal();
        }
        self.rights.as_ref()
    }

    /// Allows everything: access control is off.
    #[must_use]
    pub fn unrestricted() -> Access {
        Access::default()
    }

    pub(super) fn of(rights: Arc<Rights>) -> Access {
        Access {
            rights: Some(rights),
            ..Access::default()
        }
    }

    /// Whether a row may be shown. A denial is remembered, see [`Self::left_out`]. Resources
    /// without names use an empty `name`.
    #[must_use]
    pub fn allows(&self, resource: Resource, name: &str, level: Level) -> bool {
        let allowed = self.may(resource, name, level);
        if !allowed {
            self.left_out
                .get_or_init(|| MissingPermission(resource, level));
        }
        allowed
    }

    /// Whether an action on a named resource is allowed.
    #[must_use]
    pub fn may(&self, resource: Resource, name: &str, level: Level) -> bool {
        let is_allowed = self
            .rights
            .as_ref()
            .is_none_or(|rights| rights.authority.allows(resource, name, level))
            && self.passes_guard(resource, || name.starts_with(bridge::PRIVATE));
        if let Some(grounds) = &self.grounds {
            grounds.lock().record(resource, name, level, is_allowed);
        }
        is_allowed
    }

    /// Whether the rights on a resource come from a rule for a prefix, and not for its own name.
    #[must_use]
    pub fn is_by_prefix(&self, resource: Resource, name: &str) -> bool {
        let rights = self.whole_rights();
        rights.is_some_and(|rights| rights.authority.is_by_prefix(resource, name))
    }

    /// Until a stored move has become a row, its keys also need `acl:write`.
    fn passes_guard(&self, resource: Resource, is_guarded: impl FnOnce() -> bool) -> bool {
        !self.has_move_in_keys
            || resource != Resource::Key
            || !is_guarded()
            || self.may(Resource::Acl, "", Level::Write)
    }

    /// Whether an action is allowed on every resource whose name begins with `prefix`.
    #[must_use]
    pub fn may_all_under(&self, resource: Resource, prefix: &str, level: Level) -> bool {
        self.whole_rights()
            .is_none_or(|rights| rights.authority.allows_all_under(resource, prefix, level))
            && self.passes_guard(resource, || {
                prefix.starts_with(bridge::KEYS) || bridge::KEYS.starts_with(prefix)
            })
    }

    /// Checks that an action on a named resource is allowed.
    ///
    /// # Errors
    /// Names the caller and the missing permission.
    pub fn permit(&self, resource: Resource, name: &str, level: Level) -> Result<(), Denial> {
        if self.may(resource, name, level) {
            Ok(())
        } else {
            Err(self.denial(resource, name, level))
        }
    }

    /// Checks that an action is allowed on every resource whose name begins with `prefix`.
    ///
    /// # Errors
    /// Names the caller and the missing permission.
    pub fn permit_all_under(
        &self,
        resource: Resource,
        prefix: &str,
        level: Level,
    ) -> Result<(), Denial> {
        if self.may_all_under(resource, prefix, level) {
            Ok(())
        } else {
            Err(self.denial(resource, prefix, level))
        }
    }

    /// Checks that an action is allowed on at least one resource of these kinds.
    ///
    /// # Errors
    /// Names the caller and the first kind.
    pub fn permit_any(&self, kinds: &[Resource], level: Level) -> Result<(), Denial> {
        let may = |kind: &Resource| {
            self.whole_rights()
                .is_none_or(|rights| rights.authority.allows_any(*kind, level))
        };
        if kinds.iter().any(may) {
            Ok(())
        } else {
            Err(self.denial(kinds[0], "", level))
        }
    }

    fn denial(&self, resource: Resource, name: &str, level: Level) -> Denial {
        let accessor = self
            .whole_rights()
            .map_or_else(|| ANONYMOUS.into(), |rights| rights.accessor.clone());
        Denial {
            accessor,
            resource,
            name: name.into(),
            level,
        }
    }

    /// Whether [`Self::allows`] has denied anything, so that the response is incomplete.
    #[must_use]
    pub fn left_out(&self) -> bool {
        self.missing().is_some()
    }

    /// The first permission that [`Self::allows`] has denied.
    #[must_use]
    pub fn missing(&self) -> Option<MissingPermission> {
        self.left_out.get().copied()
    }

    /// Whether listing keys needs the permission `key:list`, instead of leaving out unreadable
    /// keys.
    #[must_use]
    pub fn needs_key_list(&self) -> bool {
        self.whole_rights()
            .is_some_and(|rights| rights.key_list_policy)
    }

    /// A text that is equal for equal rights, and only for those; `None` if access control is off.
    #[must_use]
    pub fn fingerprint(&self) -> Option<&str> {
        self.whole_rights().map(|rights| &*rights.fingerprint)
    }

    /// The caller's token, if it is stored in the registry.
    #[must_use]
    pub fn token(&self) -> Option<&Arc<TokenRow>> {
        self.whole_rights()?.token.as_ref()
    }

    /// The accessor id by which [`super::Acl::access_of`] finds these permissions again; `None` if
    /// access control is off.
    #[must_use]
    pub fn accessor(&self) -> Option<Text> {
        let rights = self.whole_rights()?;
        Some(
            rights
                .token
                .as_ref()
                .map_or_else(|| ANONYMOUS.into(), |token| token.accessor.clone()),
        )
    }

    /// Whether both hold the same cached rights.
    #[must_use]
    pub fn is_same(&self, other: &Access) -> bool {
        match (self.whole_rights(), other.whole_rights()) {
            (None, None) => true,
            (Some(one), Some(two)) => {
                Arc::ptr_eq(one, two) && self.has_move_in_keys == other.has_move_in_keys
            }
            _ => false,
        }
    }
}

impl Rights {
    pub(super) fn is_expired(&self, now: Duration) -> bool {
        self.token
            .as_ref()
            .and_then(|token| token.expires)
            .is_some_and(|expires| expires <= now)
    }
}
