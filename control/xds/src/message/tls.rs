//! `envoy.extensions.transport_sockets.tls.v3`: TLS between proxies.

use prost::Message;

use super::{ConfigSource, DataSource, StringMatcher};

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
    #[prost(message, optional, tag = "1")]
    pub(crate) tls_params: Option<TlsParameters>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) alpn_protocols: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) tls_certificate_sds_secret_configs: Vec<SecretReference>,
    #[prost(message, optional, tag = "8")]
    pub(crate) combined_validation_context: Option<CombinedValidationContext>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TlsParameters {
    #[prost(int32, tag = "1")]
    pub(crate) tls_minimum_protocol_version: i32,
    #[prost(int32, tag = "2")]
    pub(crate) tls_maximum_protocol_version: i32,
    #[prost(string, repeated, tag = "3")]
    pub(crate) cipher_suites: Vec<String>,
}

/// The name of a [`TlsSecret`], and where Envoy asks for it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SecretReference {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) sds_config: Option<ConfigSource>,
}

/// The accepted names, combined with the roots of a secret.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CombinedValidationContext {
    #[prost(message, optional, tag = "1")]
    pub(crate) default_validation_context: Option<CertificateValidationContext>,
    #[prost(message, optional, tag = "2")]
    pub(crate) validation_context_sds_secret_config: Option<SecretReference>,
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
