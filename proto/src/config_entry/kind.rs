//! The kinds of config entries.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::text::clip;

/// A kind of entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EntryKind {
    /// Settings of a service, such as its protocol.
    ServiceDefaults,
    /// The instances that a service name resolves to.
    ServiceResolver,
    /// Weighted distribution of calls.
    ServiceSplitter,
    /// Routing of calls by their properties.
    ServiceRouter,
    /// Settings of all proxies; its name is `global`.
    ProxyDefaults,
    /// An ingress gateway.
    IngressGateway,
    /// A terminating gateway.
    TerminatingGateway,
    /// Which services may call a service.
    ServiceIntentions,
    /// Settings of the mesh; its name is `mesh`.
    Mesh,
    /// Services exported to other clusters; its name is `default`.
    ExportedServices,
    /// A gateway of the Kubernetes Gateway API.
    ApiGateway,
    /// Such a gateway with its bound routes.
    BoundApiGateway,
    /// An HTTP route of such a gateway.
    HttpRoute,
    /// A TCP route of such a gateway.
    TcpRoute,
    /// A certificate and key for such gateways.
    InlineCertificate,
    /// A certificate and key in files of the gateway.
    FileSystemCertificate,
    /// A trusted issuer of JSON web tokens.
    JwtProvider,
    /// Request limits of the servers.
    ControlPlaneRequestLimit,
}

impl EntryKind {
    /// All kinds.
    pub const ALL: [EntryKind; 18] = [
        EntryKind::ServiceDefaults,
        EntryKind::ServiceResolver,
        EntryKind::ServiceSplitter,
        EntryKind::ServiceRouter,
        EntryKind::ProxyDefaults,
        EntryKind::IngressGateway,
        EntryKind::TerminatingGateway,
        EntryKind::ServiceIntentions,
        EntryKind::Mesh,
        EntryKind::ExportedServices,
        EntryKind::ApiGateway,
        EntryKind::BoundApiGateway,
        EntryKind::HttpRoute,
        EntryKind::TcpRoute,
        EntryKind::InlineCertificate,
        EntryKind::FileSystemCertificate,
        EntryKind::JwtProvider,
        EntryKind::ControlPlaneRequestLimit,
    ];

    /// The name in requests and responses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            EntryKind::ServiceDefaults => "service-defaults",
            EntryKind::ServiceResolver => "service-resolver",
            EntryKind::ServiceSplitter => "service-splitter",
            EntryKind::ServiceRouter => "service-router",
            EntryKind::ProxyDefaults => "proxy-defaults",
            EntryKind::IngressGateway => "ingress-gateway",
            EntryKind::TerminatingGateway => "terminating-gateway",
            EntryKind::ServiceIntentions => "service-intentions",
            EntryKind::Mesh => "mesh",
            EntryKind::ExportedServices => "exported-services",
            EntryKind::ApiGateway => "api-gateway",
            EntryKind::BoundApiGateway => "bound-api-gateway",
            EntryKind::HttpRoute => "http-route",
            EntryKind::TcpRoute => "tcp-route",
            EntryKind::InlineCertificate => "inline-certificate",
            EntryKind::FileSystemCertificate => "file-system-certificate",
            EntryKind::JwtProvider => "jwt-provider",
            EntryKind::ControlPlaneRequestLimit => "control-plane-request-limit",
        }
    }

    /// The only valid name for this kind, if there is one.
    #[must_use]
    pub fn only_name(self) -> Option<&'static str> {
        match self {
            EntryKind::ProxyDefaults => Some("global"),
            EntryKind::Mesh => Some("mesh"),
            EntryKind::ExportedServices => Some("default"),
            _ => None,
        }
    }
}

impl fmt::Display for EntryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An unknown kind of entry, in the wording that clients match on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid config entry kind: {0}")]
pub struct UnknownKind(pub String);

impl FromStr for EntryKind {
    type Err = UnknownKind;

    fn from_str(text: &str) -> Result<EntryKind, UnknownKind> {
        let found = EntryKind::ALL
            .into_iter()
            .find(|kind| kind.as_str() == text);
        found.ok_or_else(|| UnknownKind(clip(text)))
    }
}
