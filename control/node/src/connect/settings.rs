//! Validates the CA configuration that an operator writes. Pure.
//!
//! The stored and shown settings contain no secrets: a root and key provided by the operator become
//! a root certificate instead. Keys are accepted in every spelling that Consul accepts
//! (`LeafCertTTL`, `leaf_cert_ttl`); unknown keys are rejected.

use std::fmt;
use std::time::Duration;

use callboard_proto::api::decode::{Ignored, Unknown, from_slice};
use callboard_proto::duration::GoDuration;
use callboard_proto::text::clip;
use callboard_registry::Hidden;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const HOUR: Duration = Duration::from_secs(3600);
const LEAF_TTL: &str = "72h";
const INTERMEDIATE_TTL: &str = "8760h";
const ROTATION_PERIOD: &str = "2160h";
const ROOT_TTL: &str = "87600h";
/// The longest validity of any certificate: a hundred years.
const TTL_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Why a CA configuration is rejected. The text names the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The configuration cannot be parsed.
    #[error("Request decode failed: {0}")]
    Decode(String),
    /// A value is not accepted.
    #[error("{0}")]
    Invalid(String),
}

fn invalid<T>(text: impl Into<String>) -> Result<T, SettingsError> {
    Err(SettingsError::Invalid(text.into()))
}

/// The key types that roots are created with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum KeyKind {
    /// ECDSA over P-256.
    #[default]
    P256,
    /// ECDSA over P-384.
    P384,
}

impl KeyKind {
    pub(super) fn bits(self) -> u32 {
        match self {
            KeyKind::P256 => 256,
            KeyKind::P384 => 384,
        }
    }

    /// Whether an existing root has this key type.
    pub(super) fn matches(self, key_type: &str, bits: u32) -> bool {
        key_type == "ec" && bits == self.bits()
    }
}

/// A root certificate provided by the operator.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct ProvidedRoot {
    /// The private key, PEM.
    pub(super) key: Hidden,
    /// The certificate, PEM; empty to create one for the key.
    pub(super) certificate: String,
}

impl fmt::Debug for ProvidedRoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnRoot")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

/// The settings of the CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaOptions {
    /// The lifetime of a leaf certificate.
    pub leaf_ttl: Duration,
    /// The lifetime of the certificate in which the old root signs the new one.
    pub intermediate_ttl: Duration,
    /// The lifetime of a new root.
    pub root_ttl: Duration,
    pub(super) key: KeyKind,
    shown: StoredSettings,
}

/// The settings as stored and shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct StoredSettings {
    #[serde(rename = "CSRMaxConcurrent", skip_serializing_if = "Value::is_null")]
    csr_max_concurrent: Value,
    #[serde(rename = "CSRMaxPerSecond", skip_serializing_if = "Value::is_null")]
    csr_max_per_second: Value,
    #[serde(rename = "IntermediateCertTTL")]
    intermediate_cert_ttl: String,
    #[serde(rename = "LeafCertTTL")]
    leaf_cert_ttl: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    private_key_bits: Option<u32>,
    #[serde(skip_serializing_if = "String::is_empty")]
    private_key_type: String,
    #[serde(rename = "RootCertTTL")]
    root_cert_ttl: String,
    rotation_period: String,
}

impl Default for StoredSettings {
    fn default() -> StoredSettings {
        StoredSettings {
            csr_max_concurrent: Value::Null,
            csr_max_per_second: Value::Null,
            intermediate_cert_ttl: INTERMEDIATE_TTL.to_owned(),
            leaf_cert_ttl: LEAF_TTL.to_owned(),
            private_key_bits: None,
            private_key_type: String::new(),
            root_cert_ttl: ROOT_TTL.to_owned(),
            rotation_period: ROTATION_PERIOD.to_owned(),
        }
    }
}

impl Default for CaOptions {
    fn default() -> CaOptions {
        CaOptions {
            leaf_ttl: 72 * HOUR,
            intermediate_ttl: 8760 * HOUR,
            root_ttl: 87_600 * HOUR,
            key: KeyKind::P256,
            shown: StoredSettings::default(),
        }
    }
}

impl CaOptions {
    /// The canonical JSON, as stored.
    #[must_use]
    pub fn body(&self) -> String {
        serde_json::to_string(&self.shown)
            .expect("settings are a map with text keys and always encode")
    }

    /// Parses what [`Self::body`] returned; anything else gives the defaults.
    #[must_use]
    pub fn from_body(body: &str) -> CaOptions {
        let shown = serde_json::from_str(body).unwrap_or_default();
        validated(shown).unwrap_or_default()
    }
}

/// A validated change of the CA configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequestedSettings {
    pub(super) options: CaOptions,
    pub(super) own: Option<ProvidedRoot>,
    pub(super) force_without_cross_signing: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Body {
    provider: String,
    config: Config,
    force_without_cross_signing: bool,
    #[serde(rename = "State")]
    _state: Ignored,
    #[serde(rename = "CreateIndex")]
    _create_index: Ignored,
    #[serde(rename = "ModifyIndex")]
    _modify_index: Ignored,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Config {
    private_key: String,
    root_cert: String,
    private_key_type: String,
    private_key_bits: Option<u32>,
    #[serde(rename = "LeafCertTTL")]
    leaf_cert_ttl: Value,
    #[serde(rename = "IntermediateCertTTL")]
    intermediate_cert_ttl: Value,
    #[serde(rename = "RootCertTTL")]
    root_cert_ttl: Value,
    rotation_period: Value,
    #[serde(rename = "CSRMaxPerSecond")]
    csr_max_per_second: Value,
    #[serde(rename = "CSRMaxConcurrent")]
    csr_max_concurrent: Value,
}

/// The setting of a configuration file that names the trust domain. The API cannot change it.
pub const TRUST_DOMAIN: &str = "cluster_id";

/// Checks the settings in a configuration file.
///
/// # Errors
/// Names the field and what is accepted.
pub fn check(config: &Map<String, Value>) -> Result<(), String> {
    let mut config = config.clone();
    config.remove(TRUST_DOMAIN);
    match parse(serde_json::json!({"Config": config}).to_string().as_bytes()) {
        Ok(_) => Ok(()),
        Err(SettingsError::Decode(text) | SettingsError::Invalid(text)) => Err(text),
    }
}

/// Parses and validates the body of a request that sets the CA configuration.
pub(super) fn parse(body: &[u8]) -> Result<RequestedSettings, SettingsError> {
    let decoded: Result<Body, _> = from_slice(body, Unknown::Refuse);
    let Body {
        provider,
        config,
        force_without_cross_signing,
        ..
    } = decoded.map_err(|error| SettingsError::Decode(error.detail()))?;
    if !matches!(provider.as_str(), "" | "consul") {
        let provider = clip(&provider);
        return invalid(format!(
            "Provider {provider:?} is not supported; accepted: \"consul\""
        ));
    }

    let options = validated(StoredSettings {
        csr_max_concurrent: number("CSRMaxConcurrent", config.csr_max_concurrent)?,
        csr_max_per_second: number("CSRMaxPerSecond", config.csr_max_per_second)?,
        intermediate_cert_ttl: duration(
            "IntermediateCertTTL",
            config.intermediate_cert_ttl,
            INTERMEDIATE_TTL,
        )?,
        leaf_cert_ttl: duration("LeafCertTTL", config.leaf_cert_ttl, LEAF_TTL)?,
        private_key_bits: config.private_key_bits.filter(|bits| *bits != 0),
        private_key_type: config.private_key_type,
        root_cert_ttl: duration("RootCertTTL", config.root_cert_ttl, ROOT_TTL)?,
        rotation_period: duration("RotationPeriod", config.rotation_period, ROTATION_PERIOD)?,
    })?;

    // For a key without a certificate, a root is created later.
    let own = match (config.private_key.is_empty(), config.root_cert.is_empty()) {
        (true, true) => None,
        (true, false) => return invalid("RootCert needs its PrivateKey, PKCS #8 in PEM"),
        (false, _) => Some(ProvidedRoot {
            key: Hidden::new(&config.private_key),
            certificate: config.root_cert,
        }),
    };
    Ok(RequestedSettings {
        options,
        own,
        force_without_cross_signing,
    })
}

fn number(field: &str, value: Value) -> Result<Value, SettingsError> {
    match &value {
        Value::Null => Ok(value),
        Value::Number(number) if number.as_f64().is_some_and(|number| number >= 0.0) => Ok(value),
        _ => invalid(format!("{field}: expected a non-negative number")),
    }
}

/// A duration in its original notation: a text, or nanoseconds.
fn duration(field: &str, value: Value, default: &str) -> Result<String, SettingsError> {
    match value {
        Value::Null => Ok(default.to_owned()),
        Value::String(text) if text.is_empty() => Ok(default.to_owned()),
        Value::String(text) => Ok(text),
        Value::Number(number) if number.as_i64().is_some() => {
            Ok(GoDuration(number.as_i64().unwrap_or_default()).to_string())
        }
        _ => invalid(format!("{field}: expected a duration such as \"72h\"")),
    }
}

/// Parses a duration, which must be at least `min` and at most [`TTL_MAX`].
fn lifetime(field: &str, text: &str, min: Duration) -> Result<Duration, SettingsError> {
    let Ok(duration) = GoDuration::parse(text) else {
        let text = clip(text);
        return invalid(format!(
            "{field}: {text:?} is not a duration; expected for example \"72h\""
        ));
    };

    let duration = duration.to_std();
    if duration < min || duration > TTL_MAX {
        let min = min.as_secs() / 3600;
        let max = TTL_MAX.as_secs() / 3600;
        return invalid(format!("{field} is {text}; accepted: {min}h to {max}h"));
    }
    Ok(duration)
}

/// Validates the CA settings, each alone and against each other, and returns their parsed form. The
/// result keeps `shown`, the settings as the API shows them.
fn validated(shown: StoredSettings) -> Result<CaOptions, SettingsError> {
    let leaf_ttl = lifetime("LeafCertTTL", &shown.leaf_cert_ttl, HOUR)?;
    let intermediate_ttl = lifetime("IntermediateCertTTL", &shown.intermediate_cert_ttl, HOUR)?;
    let root_ttl = lifetime("RootCertTTL", &shown.root_cert_ttl, HOUR)?;
    // The period is stored and shown, but has no effect.
    lifetime("RotationPeriod", &shown.rotation_period, Duration::ZERO)?;

    // A certificate must not outlive those that vouch for it.
    if intermediate_ttl < 3 * leaf_ttl {
        return invalid(format!(
            "IntermediateCertTTL must be at least three times LeafCertTTL; they are {} and {}",
            shown.intermediate_cert_ttl, shown.leaf_cert_ttl
        ));
    }
    if root_ttl < intermediate_ttl {
        return invalid("RootCertTTL must not be shorter than IntermediateCertTTL");
    }

    let key = match (shown.private_key_type.as_str(), shown.private_key_bits) {
        ("" | "ec", None | Some(256)) => KeyKind::P256,
        ("" | "ec", Some(384)) => KeyKind::P384,
        ("rsa", _) => {
            return invalid(
                "PrivateKeyType \"rsa\": RSA keys are not generated; provide PrivateKey and \
                 RootCert",
            );
        }
        ("" | "ec", Some(bits)) => {
            return invalid(format!("PrivateKeyBits is {bits}; accepted: 256, 384"));
        }
        (other, _) => {
            let other = clip(other);
            return invalid(format!("PrivateKeyType is {other:?}; accepted: \"ec\""));
        }
    };

    Ok(CaOptions {
        leaf_ttl,
        intermediate_ttl,
        root_ttl,
        key,
        shown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_shown_again_without_secrets() {
        let requested = parse(br#"{"Provider":"consul","Config":{"leaf_cert_ttl":"1h","PrivateKey":"SECRET","rotation_period":3600000000000},"State":null,"CreateIndex":5}"#).unwrap();
        assert_eq!(requested.options.leaf_ttl, HOUR);
        let body = requested.options.body();
        assert_eq!(
            body,
            r#"{"IntermediateCertTTL":"8760h","LeafCertTTL":"1h","RootCertTTL":"87600h","RotationPeriod":"1h0m0s"}"#
        );
        assert_eq!(CaOptions::from_body(&body), requested.options);
        assert!(!format!("{requested:?}").contains("SECRET"));
        assert_eq!(requested.own.unwrap().key.reveal(), "SECRET");
    }

    #[test]
    fn the_invalid_field_is_named() {
        let check = |config: &str, part: &str| {
            let error = parse(format!(r#"{{"Config":{config}}}"#).as_bytes())
                .unwrap_err()
                .to_string();
            assert!(error.contains(part), "{error}");
        };
        check(r#"{"LeafCertTTL":"5m"}"#, "LeafCertTTL is 5m; accepted: 1h");
        check(
            r#"{"LeafCertTTL":"soon"}"#,
            "LeafCertTTL: \"soon\" is not a duration",
        );
        check(
            r#"{"LeafCertTTL":true}"#,
            "LeafCertTTL: expected a duration",
        );
        check(r#"{"IntermediateCertTTL":"100h"}"#, "three times");
        check(r#"{"PrivateKeyType":"rsa","PrivateKeyBits":2048}"#, "rsa");
        check(r#"{"PrivateKeyBits":224}"#, "accepted: 256, 384");
        check(r#"{"RootCert":"x"}"#, "PrivateKey");
        check(r#"{"Nope":1}"#, "Nope");
        assert!(
            parse(br#"{"Provider":"vault"}"#)
                .unwrap_err()
                .to_string()
                .contains("accepted: \"consul\"")
        );
        assert!(
            parse(b"")
                .unwrap_err()
                .to_string()
                .starts_with("Request decode failed: ")
        );
    }
}
