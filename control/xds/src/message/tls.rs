//! `envoy.extensions.transport_sockets.tls.v3`: TLS between proxies.

use prost::Message;

use super::{DataSource, StringMatcher};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct UpstreamTlsContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) common_tls_context: Option<CommonTlsContext>,
    #[prost(string, tag = "2")]
    pub(crate) sni: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DownstreamTlsContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) common_tls_context: Option<CommonTlsContext>,
    #[prost(message, optional, tag = "2")]
    pub(crate) require_client_certificate: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommonTlsContext {
    #[prost(message, repeated, tag = "2")]
    pub(crate) tls_certificates: Vec<TlsCertificate>,
    #[prost(message, optional, tag = "3")]
    pub(crate) validation_context: Option<CertificateValidationContext>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) alpn_protocols: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TlsCertificate {
    #[prost(message, optional, tag = "1")]
    pub(crate) certificate_chain: Option<DataSource>,
    #[prost(message, optional, tag = "2")]
    pub(crate) private_key: Option<DataSource>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CertificateValidationContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) trusted_ca: Option<DataSource>,
    #[prost(message, repeated, tag = "15")]
    pub(crate) match_typed_subject_alt_names: Vec<SubjectAltNameMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SubjectAltNameMatcher {
    #[prost(int32, tag = "1")]
    pub(crate) san_type: i32,
    #[prost(message, optional, tag = "2")]
    pub(crate) matcher: Option<StringMatcher>,
}

impl SubjectAltNameMatcher {
    pub(crate) const URI: i32 = 3;
}

/// A certificate with its key, or the trusted roots.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TlsSecret {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) tls_certificate: Option<TlsCertificate>,
    #[prost(message, optional, tag = "4")]
    pub(crate) validation_context: Option<CertificateValidationContext>,
}

super::typed! {
    TlsSecret = "extensions.transport_sockets.tls.v3.Secret",
    UpstreamTlsContext = "extensions.transport_sockets.tls.v3.UpstreamTlsContext",
    DownstreamTlsContext = "extensions.transport_sockets.tls.v3.DownstreamTlsContext",
}
