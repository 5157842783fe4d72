//! `envoy.extensions.transport_sockets.tls.v3`: TLS between proxies.

use prost::Message;

use super::{DataSource, StringMatcher};

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct UpstreamTlsContext {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) common_tls_context: Option<CommonTlsContext>,
    #[prost(string, tag = "2")]
    pub(in crate::xds) sni: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct DownstreamTlsContext {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) common_tls_context: Option<CommonTlsContext>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) require_client_certificate: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct CommonTlsContext {
    #[prost(message, repeated, tag = "2")]
    pub(in crate::xds) tls_certificates: Vec<TlsCertificate>,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) validation_context: Option<CertificateValidationContext>,
    #[prost(string, repeated, tag = "4")]
    pub(in crate::xds) alpn_protocols: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct TlsCertificate {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) certificate_chain: Option<DataSource>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) private_key: Option<DataSource>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct CertificateValidationContext {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) trusted_ca: Option<DataSource>,
    #[prost(message, repeated, tag = "15")]
    pub(in crate::xds) match_typed_subject_alt_names: Vec<SubjectAltNameMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct SubjectAltNameMatcher {
    #[prost(int32, tag = "1")]
    pub(in crate::xds) san_type: i32,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) matcher: Option<StringMatcher>,
}

impl SubjectAltNameMatcher {
    pub(in crate::xds) const URI: i32 = 3;
}

super::typed! {
    UpstreamTlsContext = "extensions.transport_sockets.tls.v3.UpstreamTlsContext",
    DownstreamTlsContext = "extensions.transport_sockets.tls.v3.DownstreamTlsContext",
}
