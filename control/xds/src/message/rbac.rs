//! `envoy.config.rbac.v3`: which callers a proxy accepts.

use std::collections::BTreeMap;

use prost::Message;

use super::{HeaderMatcher, StringMatcher};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RbacRules {
    #[prost(int32, tag = "1")]
    pub(crate) action: i32,
    #[prost(btree_map = "string, message", tag = "2")]
    pub(crate) policies: BTreeMap<String, RbacPolicy>,
}

impl RbacRules {
    pub(crate) const ALLOW: i32 = 0;
    pub(crate) const DENY: i32 = 1;
}

/// Matches a request that any of the permissions and any of the principals match.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RbacPolicy {
    #[prost(message, repeated, tag = "1")]
    pub(crate) permissions: Vec<RbacPermission>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) principals: Vec<RbacPrincipal>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RbacPermission {
    #[prost(message, optional, tag = "1")]
    pub(crate) and_rules: Option<PermissionSet>,
    #[prost(message, optional, tag = "2")]
    pub(crate) or_rules: Option<PermissionSet>,
    #[prost(bool, optional, tag = "3")]
    pub(crate) any: Option<bool>,
    #[prost(message, optional, tag = "4")]
    pub(crate) header: Option<HeaderMatcher>,
    #[prost(message, optional, boxed, tag = "8")]
    pub(crate) not_rule: Option<Box<RbacPermission>>,
    #[prost(message, optional, tag = "10")]
    pub(crate) url_path: Option<PathMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PermissionSet {
    #[prost(message, repeated, tag = "1")]
    pub(crate) rules: Vec<RbacPermission>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PathMatcher {
    #[prost(message, optional, tag = "1")]
    pub(crate) path: Option<StringMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RbacPrincipal {
    #[prost(message, optional, tag = "1")]
    pub(crate) and_ids: Option<PrincipalSet>,
    #[prost(message, optional, tag = "4")]
    pub(crate) authenticated: Option<Authenticated>,
    #[prost(message, optional, boxed, tag = "8")]
    pub(crate) not_id: Option<Box<RbacPrincipal>>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PrincipalSet {
    #[prost(message, repeated, tag = "1")]
    pub(crate) ids: Vec<RbacPrincipal>,
}

/// A caller by the name in its certificate.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Authenticated {
    #[prost(message, optional, tag = "2")]
    pub(crate) principal_name: Option<StringMatcher>,
}

/// The filter for connections.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConnectionRbac {
    #[prost(message, optional, tag = "1")]
    pub(crate) rules: Option<RbacRules>,
    #[prost(string, tag = "3")]
    pub(crate) stat_prefix: String,
}

/// The filter for HTTP requests.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RequestRbac {
    #[prost(message, optional, tag = "1")]
    pub(crate) rules: Option<RbacRules>,
}

super::typed! {
    ConnectionRbac = "extensions.filters.network.rbac.v3.RBAC",
    RequestRbac = "extensions.filters.http.rbac.v3.RBAC",
}
