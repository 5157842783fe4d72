//! `envoy.config.rbac.v3`: which callers a proxy accepts.

use std::collections::BTreeMap;

use prost::Message;

use super::{HeaderMatcher, StringMatcher};

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RbacRules {
    #[prost(int32, tag = "1")]
    pub(in crate::xds) action: i32,
    #[prost(btree_map = "string, message", tag = "2")]
    pub(in crate::xds) policies: BTreeMap<String, RbacPolicy>,
}

impl RbacRules {
    pub(in crate::xds) const ALLOW: i32 = 0;
    pub(in crate::xds) const DENY: i32 = 1;
}

/// Matches a request that any of the permissions and any of the principals match.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RbacPolicy {
    #[prost(message, repeated, tag = "1")]
    pub(in crate::xds) permissions: Vec<RbacPermission>,
    #[prost(message, repeated, tag = "2")]
    pub(in crate::xds) principals: Vec<RbacPrincipal>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RbacPermission {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) and_rules: Option<PermissionSet>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) or_rules: Option<PermissionSet>,
    #[prost(bool, optional, tag = "3")]
    pub(in crate::xds) any: Option<bool>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) header: Option<HeaderMatcher>,
    #[prost(message, optional, boxed, tag = "8")]
    pub(in crate::xds) not_rule: Option<Box<RbacPermission>>,
    #[prost(message, optional, tag = "10")]
    pub(in crate::xds) url_path: Option<PathMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct PermissionSet {
    #[prost(message, repeated, tag = "1")]
    pub(in crate::xds) rules: Vec<RbacPermission>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct PathMatcher {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) path: Option<StringMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RbacPrincipal {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) and_ids: Option<PrincipalSet>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) authenticated: Option<Authenticated>,
    #[prost(message, optional, boxed, tag = "8")]
    pub(in crate::xds) not_id: Option<Box<RbacPrincipal>>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct PrincipalSet {
    #[prost(message, repeated, tag = "1")]
    pub(in crate::xds) ids: Vec<RbacPrincipal>,
}

/// A caller by the name in its certificate.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Authenticated {
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) principal_name: Option<StringMatcher>,
}

/// The filter for connections.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ConnectionRbac {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) rules: Option<RbacRules>,
    #[prost(string, tag = "3")]
    pub(in crate::xds) stat_prefix: String,
}

/// The filter for HTTP requests.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RequestRbac {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) rules: Option<RbacRules>,
}

super::typed! {
    ConnectionRbac = "extensions.filters.network.rbac.v3.RBAC",
    RequestRbac = "extensions.filters.http.rbac.v3.RBAC",
}
