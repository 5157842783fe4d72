//! The TLS versions and cipher suites of the `mesh` entry.

use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use serde_json::Value;

use super::fields::{Fields, elements, is_set};

/// The cipher suites of TLS 1.2 that Envoy supports: the IANA name and Envoy's.
const SUITES: [(&str, &str); 10] = [
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        "ECDHE-ECDSA-AES128-GCM-SHA256",
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        "ECDHE-ECDSA-AES256-GCM-SHA384",
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        "ECDHE-ECDSA-CHACHA20-POLY1305",
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
        "ECDHE-ECDSA-AES128-SHA",
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
        "ECDHE-ECDSA-AES256-SHA",
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "ECDHE-RSA-AES128-GCM-SHA256",
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        "ECDHE-RSA-AES256-GCM-SHA384",
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        "ECDHE-RSA-CHACHA20-POLY1305",
    ),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA", "ECDHE-RSA-AES128-SHA"),
    ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", "ECDHE-RSA-AES256-SHA"),
];

/// A version of TLS, with its number in Envoy's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.0.
    V1_0 = 1,
    /// TLS 1.1.
    V1_1 = 2,
    /// TLS 1.2.
    V1_2 = 3,
    /// TLS 1.3.
    V1_3 = 4,
}

/// What one direction of the mesh may negotiate.
#[derive(Debug, Clone)]
pub struct TlsLimits {
    /// The lowest version.
    pub min: TlsVersion,
    /// The highest version.
    pub max: TlsVersion,
    /// The cipher suites below TLS 1.3, by Envoy's names; empty for its defaults.
    pub suites: Vec<&'static str>,
}

impl Default for TlsLimits {
    fn default() -> TlsLimits {
        TlsLimits {
            min: TlsVersion::V1_2,
            max: TlsVersion::V1_3,
            suites: Vec::new(),
        }
    }
}

/// The block `TLS` of the `mesh` entry.
#[derive(Debug, Clone, Default)]
pub struct MeshTls {
    /// For connections of callers.
    pub incoming: TlsLimits,
    /// For connections to upstreams.
    pub outgoing: TlsLimits,
}

impl MeshTls {
    /// Checks that the TLS settings of an entry can be enforced, if it is the `mesh` entry.
    ///
    /// # Errors
    /// Names the field and the accepted values.
    pub fn validate(entry: &ConfigEntry) -> Result<(), String> {
        match entry {
            ConfigEntry::Opaque(entry) if entry.kind == EntryKind::Mesh => entry
                .fields
                .get("TLS")
                .map_or(Ok(()), |block| MeshTls::read(block).map(drop)),
            _ => Ok(()),
        }
    }

    pub(super) fn read(block: &Value) -> Result<MeshTls, String> {
        let [incoming, outgoing] = only(block, "TLS", ["Incoming", "Outgoing"])?;
        Ok(MeshTls {
            incoming: limits(&incoming, "TLS.Incoming")?,
            outgoing: limits(&outgoing, "TLS.Outgoing")?,
        })
    }
}

/// The values of an object that has no other fields than these.
fn only<const N: usize>(
    block: &Value,
    place: &str,
    names: [&str; N],
) -> Result<[Value; N], String> {
    if !matches!(elements(block), [] | [Value::Object(_)]) {
        return Err(format!("{place} must be an object"));
    }
    let mut fields = Fields::of(block);
    let values = names.map(|name| fields.take(name));
    match fields.rest().next() {
        Some(name) => Err(format!(
            "{place}.{name} is unknown; accepted: {}",
            names.join(", ")
        )),
        None => Ok(values),
    }
}

/// Reads the limits of one direction. `place` is the path of its block, for errors.
fn limits(block: &Value, place: &str) -> Result<TlsLimits, String> {
    let [min, max, suites] = only(
        block,
        place,
        ["TLSMinVersion", "TLSMaxVersion", "CipherSuites"],
    )?;

    let default = TlsLimits::default();
    let min = version(&min, place, "TLSMinVersion")?.unwrap_or(default.min);
    let max = version(&max, place, "TLSMaxVersion")?.unwrap_or(default.max);
    if max < min {
        return Err(format!(
            "{place}.TLSMaxVersion is below TLSMinVersion, which is TLSv1_2 by default"
        ));
    }

    let suites: Vec<_> = elements(&suites)
        .iter()
        .map(|name| envoy_suite(name, place))
        .collect::<Result<_, _>>()?;
    if min == TlsVersion::V1_3 && !suites.is_empty() {
        return Err(format!(
            "{place}.CipherSuites cannot be set with TLSMinVersion TLSv1_3, whose suites are fixed"
        ));
    }
    Ok(TlsLimits { min, max, suites })
}

/// The version in a field; none if the default applies.
fn version(value: &Value, place: &str, field: &str) -> Result<Option<TlsVersion>, String> {
    match value.as_str() {
        Some("TLSv1_0") => Ok(Some(TlsVersion::V1_0)),
        Some("TLSv1_1") => Ok(Some(TlsVersion::V1_1)),
        Some("TLSv1_2") => Ok(Some(TlsVersion::V1_2)),
        Some("TLSv1_3") => Ok(Some(TlsVersion::V1_3)),
        text if text == Some("TLS_AUTO") || !is_set(value) => Ok(None),
        _ => Err(format!(
            "{place}.{field} {value} is invalid; accepted: TLS_AUTO, TLSv1_0, TLSv1_1, TLSv1_2, \
             TLSv1_3"
        )),
    }
}

/// Envoy's name for the cipher suite with an IANA name.
fn envoy_suite(name: &Value, place: &str) -> Result<&'static str, String> {
    match SUITES.iter().find(|(iana, _)| name == iana) {
        Some((_, of_envoy)) => Ok(of_envoy),
        None => Err(format!(
            "{place}.CipherSuites: {name} is invalid; accepted: {}",
            SUITES.map(|(iana, _)| iana).join(", ")
        )),
    }
}
