//! The routes of the mesh: roots, certificates and intentions. All registries of a process share
//! one CA.

use std::sync::LazyLock;

use callboard_proto::Index;
use callboard_proto::api::intention::IntentionShown;
use callboard_proto::api::query::escape;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::intention::{ANY, Intention};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use serde_json::{Value, json};

use super::request::{Call, Reply};
use super::state::State;
use crate::error::Cause;

const DOMAIN: &str = "00000000-0000-0000-0000-000000000000.consul";
const CA_NAME: &str = "Callboard test CA";
/// The validity that rcgen gives a certificate.
const VALID: [&str; 2] = ["1975-01-01T00:00:00Z", "4096-01-01T00:00:00Z"];

static CA: LazyLock<Result<CertifiedIssuer<'static, KeyPair>, rcgen::Error>> =
    LazyLock::new(|| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, CA_NAME);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate()?)
    });

/// Handles a request; none if it is for another route.
pub(super) fn answer(state: &State, call: &Call<'_>) -> Option<Reply> {
    let (body, index) = match call.path {
        "/v1/agent/connect/ca/roots" | "/v1/connect/ca/roots" => (roots(), 1),
        "/v1/connect/intentions/match" if call.params.get("by") == Some("destination") => (
            intentions(state, call.params.get("name")?),
            state.config_index,
        ),
        _ => (leaf(&call.after("/v1/agent/connect/ca/leaf/")?), 1),
    };
    Some(body.map_or_else(
        |error| Reply::text(500, error.to_string()),
        |body| Reply::json(&body).at(index),
    ))
}

fn roots() -> Result<Value, Cause> {
    let root = json!({
        "ID": "1", "Name": CA_NAME, "SerialNumber": 1, "SigningKeyID": "", "ExternalTrustDomain": "",
        "NotBefore": VALID[0], "NotAfter": VALID[1], "RootCert": CA.as_ref()?.pem(), "IntermediateCerts": null,
        "Active": true, "PrivateKeyType": "ec", "PrivateKeyBits": 256, "CreateIndex": 1, "ModifyIndex": 1,
    });
    Ok(json!({"ActiveRootID": "1", "TrustDomain": DOMAIN, "Roots": [root]}))
}

fn leaf(service: &str) -> Result<Value, Cause> {
    let uri = format!(
        "spiffe://{DOMAIN}/ns/default/dc/dc1/svc/{}",
        escape(service)
    );
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into()?)];
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, CA.as_ref()?)?;
    Ok(json!({
        "SerialNumber": "01", "CertPEM": certificate.pem(), "PrivateKeyPEM": key.serialize_pem(), "Service": service,
        "ServiceURI": uri, "ValidAfter": VALID[0], "ValidBefore": VALID[1], "CreateIndex": 1, "ModifyIndex": 1,
    }))
}

fn intentions(state: &State, service: &str) -> Result<Value, Cause> {
    let mut rows = Vec::new();
    for name in [service, ANY] {
        let Some(stored) = state
            .config
            .get(&("service-intentions".to_owned(), name.to_owned()))
        else {
            continue;
        };
        let ConfigEntry::Intentions(entry) = ConfigEntry::parse(&serde_json::to_vec(stored)?)?
        else {
            continue;
        };
        for intention in Intention::all([&*entry]) {
            let mut row = json!(IntentionShown::new(
                &intention,
                Index(1),
                Index(state.config_index)
            ));
            row["JWT"] = json!(entry.jwt);
            rows.push(row);
        }
    }
    Ok(json!({service: rows}))
}
