//! Mutual TLS of an Envoy in the mesh. Listeners and clusters only name the certificate and the roots, which are resources
//! of their own (SDS), so that replacing them closes no connection.

use callboard_node::connect::envoy::TlsLimits;

use super::input::Resource;
use crate::message::{
    CertificateValidationContext, Cluster, CombinedValidationContext, CommonTlsContext, ConfigSource,
    DownstreamTlsContext, SecretReference, StringMatcher, SubjectAltNameMatcher, TlsCertificate, TlsParameters,
    TlsSecret, TransportSocket, Typed, UpstreamTlsContext,
};

/// The names of the secrets. They contain no service, so a proxy cannot ask for the key of another.
const LEAF: &str = "leaf";
const ROOTS: &str = "roots";

/// The secrets of a proxy: its certificate with the issuers, its key, and the roots, all in PEM.
pub(crate) fn secrets(chain: &str, key: &str, roots: &str) -> [Resource; 2] {
    let leaf = TlsCertificate { certificate_chain: Some(chain.into()), private_key: Some(key.into()) };
    let roots = CertificateValidationContext { trusted_ca: Some(roots.into()), ..Default::default() };
    let leaf = TlsSecret { name: LEAF.to_owned(), tls_certificate: Some(leaf), validation_context: None };
    let roots = TlsSecret { name: ROOTS.to_owned(), tls_certificate: None, validation_context: Some(roots) };
    [Resource::new(LEAF, &leaf), Resource::new(ROOTS, &roots)]
}

/// A cluster whose instances are called with mutual TLS, and have to be one of `peers`.
pub(crate) fn with_tls(cluster: Cluster, limits: &TlsLimits, peers: &[String], sni: &str, protocol: &str) -> Cluster {
    // Offer only the version that Envoy will speak.
    let alpn = http_versions(protocol).first().map(std::slice::from_ref).unwrap_or_default();
    let context = UpstreamTlsContext { common_tls_context: Some(context(limits, peers, alpn)), sni: sni.to_owned() };
    Cluster { transport_socket: Some(socket(&context)), ..cluster }
}

/// The socket for callers, which accepts every certificate of the mesh.
pub(super) fn for_callers(limits: &TlsLimits, protocol: &str) -> TransportSocket {
    socket(&DownstreamTlsContext {
        common_tls_context: Some(context(limits, &[], http_versions(protocol))),
        require_client_certificate: Some(true),
    })
}

/// The ALPN names for a protocol, by preference.
fn http_versions(protocol: &str) -> &'static [&'static str] {
    match protocol {
        "http" => &["http/1.1", "h2"],
        "http2" | "grpc" => &["h2", "http/1.1"],
        _ => &[],
    }
}

/// The common settings; the peer is one of the services with these SPIFFE ids, or any.
fn context(limits: &TlsLimits, peers: &[String], alpn: &[&str]) -> CommonTlsContext {
    let secret = |name: &str| SecretReference { name: name.to_owned(), sds_config: Some(ConfigSource::same_stream()) };
    let san = |id: &String| SubjectAltNameMatcher {
        san_type: SubjectAltNameMatcher::URI,
        matcher: Some(StringMatcher { exact: Some(id.clone()), ignore_case: true, ..StringMatcher::default() }),
    };
    CommonTlsContext {
        tls_params: Some(TlsParameters {
            tls_minimum_protocol_version: limits.min as i32,
            tls_maximum_protocol_version: limits.max as i32,
            cipher_suites: limits.suites.iter().map(|suite| (*suite).to_owned()).collect(),
        }),
        alpn_protocols: alpn.iter().map(|name| (*name).to_owned()).collect(),
        tls_certificate_sds_secret_configs: vec![secret(LEAF)],
        combined_validation_context: Some(CombinedValidationContext {
            default_validation_context: Some(CertificateValidationContext {
                trusted_ca: None,
                match_typed_subject_alt_names: peers.iter().map(san).collect(),
            }),
            validation_context_sds_secret_config: Some(secret(ROOTS)),
        }),
    }
}

fn socket(context: &impl Typed) -> TransportSocket {
    TransportSocket { name: "envoy.transport_sockets.tls".to_owned(), typed_config: Some(context.to_any()) }
}
