//! Mutual TLS of an Envoy in the mesh. Listeners and clusters only name the certificate and the
//! roots, which are resources of their own (SDS), so that replacing them closes no connection.

use callboard_common::envoy::TlsLimits;

use super::input::Resource;
use crate::message::{
    CertificateValidationContext, Cluster, CombinedValidationContext, CommonTlsContext,
    ConfigSource, DownstreamTlsContext, SecretReference, StringMatcher, SubjectAltNameMatcher,
    TlsCertificate, TlsParameters, TlsSecret, TransportSocket, Typed, UpstreamTlsContext,
};

/// The names of the secrets. They contain no service, so a proxy cannot ask for the key of another.
const LEAF: &str = "leaf";
const ROOTS: &str = "roots";
const TCP_CALLERS: &str = "tcp_callers";
/// Stands for every datacenter in a SPIFFE id. Intentions name a service wherever it runs.
pub(crate) const ANY_DATACENTER: &str = "*";
/// Matches the SPIFFE id of every service. The same CA signs the certificates of client agents,
/// which are not callers.
const ANY_SERVICE: &str = "spiffe://[^/]+/ns/default/dc/[^/]+/svc/.+";

/// The secrets of a proxy: its certificate with the issuers, its key, and the roots, all in PEM.
pub(crate) fn secrets(chain: &str, key: &str, roots: &str) -> [Resource; 2] {
    let leaf = TlsCertificate {
        certificate_chain: Some(chain.into()),
        private_key: Some(key.into()),
    };
    let roots = CertificateValidationContext {
        trusted_ca: Some(roots.into()),
        ..Default::default()
    };
    let leaf = TlsSecret {
        name: LEAF.to_owned(),
        tls_certificate: Some(leaf),
        validation_context: None,
    };
    let roots = TlsSecret {
        name: ROOTS.to_owned(),
        tls_certificate: None,
        validation_context: Some(roots),
    };
    [Resource::new(LEAF, &leaf), Resource::new(ROOTS, &roots)]
}

/// The roots, with the callers that may complete a handshake for TCP. The RBAC filter judges a
/// caller only at its first byte, so a denied one could read from an application that speaks first.
/// Envoy can list accepted names only.
pub(crate) fn tcp_callers(allowed: Option<Vec<String>>, roots: &str) -> Resource {
    let allowed = allowed.unwrap_or_else(|| vec![ANY_SERVICE.to_owned()]);
    let context = CertificateValidationContext {
        trusted_ca: Some(roots.into()),
        // An empty list would accept every name.
        match_typed_subject_alt_names: allowed
            .into_iter()
            .chain(["none".to_owned()])
            .map(san)
            .collect(),
    };
    let secret = TlsSecret {
        name: TCP_CALLERS.to_owned(),
        tls_certificate: None,
        validation_context: Some(context),
    };
    Resource::new(TCP_CALLERS, &secret)
}

/// A cluster whose instances are called with mutual TLS, and have to be one of `peers`.
pub(crate) fn with_tls(
    cluster: Cluster,
    limits: &TlsLimits,
    peers: &[String],
    sni: &str,
    protocol: &str,
) -> Cluster {
    // Offer only the version that Envoy will speak.
    let alpn = http_versions(protocol)
        .first()
        .map(std::slice::from_ref)
        .unwrap_or_default();
    let context = UpstreamTlsContext {
        common_tls_context: Some(context(limits, ROOTS, peers, alpn)),
        sni: sni.to_owned(),
    };
    Cluster {
        transport_socket: Some(socket(&context)),
        ..cluster
    }
}

/// The socket for callers.
pub(super) fn for_callers(limits: &TlsLimits, protocol: &str) -> TransportSocket {
    let alpn = http_versions(protocol);
    // Envoy adds these names to those of the secret, so TCP must have none here.
    let (roots, peers) = if alpn.is_empty() {
        (TCP_CALLERS, None)
    } else {
        (ROOTS, Some(ANY_SERVICE.to_owned()))
    };
    socket(&DownstreamTlsContext {
        common_tls_context: Some(context(limits, roots, peers.as_slice(), alpn)),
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
fn context(limits: &TlsLimits, roots: &str, peers: &[String], alpn: &[&str]) -> CommonTlsContext {
    let secret = |name: &str| SecretReference {
        name: name.to_owned(),
        sds_config: Some(ConfigSource::same_stream()),
    };

    CommonTlsContext {
        tls_params: Some(TlsParameters {
            tls_minimum_protocol_version: limits.min as i32,
            tls_maximum_protocol_version: limits.max as i32,
            cipher_suites: limits
                .suites
                .iter()
                .map(|suite| (*suite).to_owned())
                .collect(),
        }),
        alpn_protocols: alpn.iter().map(|name| (*name).to_owned()).collect(),
        tls_certificate_sds_secret_configs: vec![secret(LEAF)],
        combined_validation_context: Some(CombinedValidationContext {
            default_validation_context: Some(CertificateValidationContext {
                trusted_ca: None,
                match_typed_subject_alt_names: peers.iter().cloned().map(san).collect(),
            }),
            validation_context_sds_secret_config: Some(secret(roots)),
        }),
    }
}

/// Matches [`ANY_SERVICE`], or a SPIFFE id that may contain [`ANY_DATACENTER`].
pub(super) fn id_matcher(id: String) -> StringMatcher {
    if id == ANY_SERVICE {
        return StringMatcher {
            safe_regex: Some(ANY_SERVICE.into()),
            ..StringMatcher::default()
        };
    }
    let Some((before, after)) = id.split_once(ANY_DATACENTER) else {
        return StringMatcher {
            exact: Some(id),
            ignore_case: true,
            ..StringMatcher::default()
        };
    };
    let pattern = format!("(?i){}[^/]+{}", regex::escape(before), regex::escape(after));
    StringMatcher {
        safe_regex: Some(pattern.as_str().into()),
        ..StringMatcher::default()
    }
}

fn san(id: String) -> SubjectAltNameMatcher {
    SubjectAltNameMatcher {
        san_type: SubjectAltNameMatcher::URI,
        matcher: Some(id_matcher(id)),
    }
}

fn socket(context: &impl Typed) -> TransportSocket {
    TransportSocket {
        name: "envoy.transport_sockets.tls".to_owned(),
        typed_config: Some(context.to_any()),
    }
}
