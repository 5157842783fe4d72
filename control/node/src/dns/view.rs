//! What one DNS query may see.

use std::sync::Arc;

use callboard_cluster::acl::{Access, Acl};
use callboard_registry::Registry;

/// A registry state with the permissions that apply to it.
pub(crate) struct RegistryView {
    pub(super) registry: Arc<Registry>,
    pub(super) access: Access,
    /// Resolves the token of a prepared query; `None` if access control is off.
    pub(super) acl: Option<Arc<Acl>>,
    /// Whether the state differs from the leader's, and must not be served.
    pub(super) diverged: bool,
}

impl RegistryView {
    /// A state, and what a caller may see in it.
    pub(crate) fn new(registry: Arc<Registry>, access: Access, acl: &Arc<Acl>) -> RegistryView {
        RegistryView {
            access,
            acl: acl.is_enabled().then(|| acl.clone()),
            registry,
            diverged: false,
        }
    }
}
