//! The routes of the mesh: roots, certificates and intentions. All registries of a process share
//! one CA.

use std::sync::LazyLock;

use callboard_proto::Index;
use callboard_proto::api::intention::IntentionShown;
use callboard_proto::api::query::escape;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::intention::{End, Intention};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use serde_json::{Value, json};

use super::request::{Call, Reply};
use super::state::State;
use crate::error::Cause;

const DOMAIN: &str = "00000000-0000-0000-0000-000000000000.consul";
const CA_NAME: &str = "Callboard test CA";
// The validity that rcgen gives a certificate.
const NOT_BEFORE: &str = "1975-01-01T00:00:00Z";
const NOT_AFTER: &str = "4096-01-01T00:00:00Z";
/// The index of roots and certificates, which never change here.
const CA_INDEX: u64 = 1;

static CA: LazyLock<Result<CertifiedIssuer<'static, KeyPair>, rcgen::Error>> =
    LazyLock::new(|| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, CA_NAME);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )
    });

/// Handles a request; none if it is for another route.
pub(super) fn handle(state: &State, call: &Call<'_>) -> Option<Reply> {
    let (body, index) = match call.path {
        "/v1/agent/connect/ca/roots" | "/v1/connect/ca/roots" => (roots(), CA_INDEX),
        "/v1/connect/intentions/match" => {
            let end = match call.params.get("by")? {
                "source" => End::Source,
                _ => End::Destination,
            };
            let matched = intentions(state, end, call.params.get("name")?);
            (matched, state.config_index)
        }
        _ => (
            leaf(&call.path_after("/v1/agent/connect/ca/leaf/")?),
            CA_INDEX,
        ),
    };

    Some(match body {
        Ok(body) => Reply::json(&body).with_index(index),
        Err(error) => Reply::text(500, error.to_string()),
    })
}

fn roots() -> Result<Value, Cause> {
    let root = json!({
        "ID": "1",
        "Name": CA_NAME,
        "SerialNumber": 1,
        "SigningKeyID": "",
        "ExternalTrustDomain": "",
        "NotBefore": NOT_BEFORE,
        "NotAfter": NOT_AFTER,
        "RootCert": CA.as_ref()?.pem(),
        "IntermediateCerts": null,
        "Active": true,
        "PrivateKeyType": "ec",
        "PrivateKeyBits": 256,
        "CreateIndex": CA_INDEX,
        "ModifyIndex": CA_INDEX,
    });
    Ok(json!({"ActiveRootID": "1", "TrustDomain": DOMAIN, "Roots": [root]}))
}

/// Issues a new certificate for a service.
fn leaf(service: &str) -> Result<Value, Cause> {
    let uri = format!(
        "spiffe://{DOMAIN}/ns/default/dc/dc1/svc/{}",
        escape(service)
    );
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into()?)];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.signed_by(&key, CA.as_ref()?)?;

    Ok(json!({
        "SerialNumber": "01",
        "CertPEM": certificate.pem(),
        "PrivateKeyPEM": key.serialize_pem(),
        "Service": service,
        "ServiceURI": uri,
        "ValidAfter": NOT_BEFORE,
        "ValidBefore": NOT_AFTER,
        "CreateIndex": CA_INDEX,
        "ModifyIndex": CA_INDEX,
    }))
}

/// Lists the intentions whose destination is a service or `*`.
fn intentions(state: &State, end: End, service: &str) -> Result<Value, Cause> {
    let mut rows = Vec::new();
    let entries = state.config.iter();
    for (_, stored) in entries.filter(|((kind, _), _)| kind == "service-intentions") {
        let ConfigEntry::Intentions(entry) = ConfigEntry::parse(&serde_json::to_vec(stored)?)?
        else {
            continue;
        };

        for intention in Intention::all([&*entry]).filter(|it| it.concerns(end, service)) {
            let mut row = json!(IntentionShown::new(
                &intention,
                Index(1),
                Index(state.config_index)
            ));
            // A requirement of the whole entry reaches clients with each of its rows.
            row["JWT"] = json!(entry.jwt);
            rows.push(row);
        }
    }
    Ok(json!({service: rows}))
}
