//! The `LoadBalancer` field of a `service-resolver`: the policy and the sources of its hash.
//!
//! The settings are validated here; the client implements the policy.

use serde::{Deserialize, Serialize};

use super::rules::{InvalidEntry, Validator, is_default};
use crate::duration::{GoDuration, as_nanos};
use crate::json::null_as_empty;

/// The names of the accepted policies. Without one the client chooses.
pub const POLICIES: [&str; 5] = {
    let [a, b, c, d, e] = Algorithm::ALL;
    [a.name(), b.name(), c.name(), d.name(), e.name()]
};

/// A value of `Policy`. These are Consul's five, which Envoy knows too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Algorithm {
    /// `random`: random endpoints, by weight.
    Random,
    /// `round_robin`: all endpoints in turn, by weight.
    RoundRobin,
    /// `least_request`: the endpoint with the fewest requests in flight.
    LeastRequest,
    /// `ring_hash`: Envoy's ring.
    RingHash,
    /// `maglev`.
    Maglev,
}

impl Algorithm {
    const ALL: [Self; 5] = [
        Self::Random,
        Self::RoundRobin,
        Self::LeastRequest,
        Self::RingHash,
        Self::Maglev,
    ];

    /// Returns the algorithm that has a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns its name in a config entry.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Random => "random",
            Self::RoundRobin => "round_robin",
            Self::LeastRequest => "least_request",
            Self::RingHash => "ring_hash",
            Self::Maglev => "maglev",
        }
    }

    /// Returns whether it chooses by the hash of a call.
    #[must_use]
    pub fn hashes(self) -> bool {
        match self {
            Self::RingHash | Self::Maglev => true,
            Self::Random | Self::RoundRobin | Self::LeastRequest => false,
        }
    }
}

/// The load balancing settings of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LoadBalancer {
    #[serde(skip_serializing_if = "is_default")]
    /// One of [`POLICIES`], or empty.
    pub policy: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Details of `ring_hash`.
    pub ring_hash_config: Option<RingHashConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Details of `least_request`.
    pub least_request_config: Option<LeastRequestConfig>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// The sources of the hash, in order; their hashes are combined.
    pub hash_policies: Vec<HashPolicy>,
}

/// The size of the ring.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RingHashConfig {
    #[serde(skip_serializing_if = "is_default")]
    /// The minimum number of points; 0 for the default.
    pub minimum_ring_size: u64,
    #[serde(skip_serializing_if = "is_default")]
    /// The maximum number of points; 0 for the default.
    pub maximum_ring_size: u64,
}

/// Details of least request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LeastRequestConfig {
    #[serde(skip_serializing_if = "is_default")]
    /// The number of random instances compared; 0 for the default.
    pub choice_count: u32,
}

/// One source of the hash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HashPolicy {
    #[serde(skip_serializing_if = "is_default")]
    /// `header`, `cookie` or `query_parameter`; empty with [`Self::source_ip`].
    pub field: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The name of the header, cookie or parameter.
    pub field_value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// For `cookie`: the cookie that is set when the request has none.
    pub cookie_config: Option<CookieConfig>,
    #[serde(rename = "SourceIP", skip_serializing_if = "is_default")]
    /// Whether to hash the address of the caller.
    pub source_ip: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether to stop after this source if it produced a hash.
    pub terminal: bool,
}

/// A cookie that keeps a caller at the same instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CookieConfig {
    #[serde(skip_serializing_if = "is_default")]
    /// Whether it is a session cookie.
    pub session: bool,
    #[serde(
        rename = "TTL",
        skip_serializing_if = "is_default",
        serialize_with = "as_nanos"
    )]
    /// Its lifetime otherwise.
    pub ttl: GoDuration,
    #[serde(skip_serializing_if = "is_default")]
    /// Its path.
    pub path: String,
}

impl CookieConfig {
    /// Returns the path for `Set-Cookie`. Without one, a browser would send the cookie only below
    /// the page at which it has entered the site.
    #[must_use]
    pub fn path_or_root(&self) -> &str {
        if self.path.is_empty() {
            "/"
        } else {
            &self.path
        }
    }
}

impl LoadBalancer {
    /// Returns the algorithm of `policy`; `None` if that is empty or unknown.
    #[must_use]
    pub fn algorithm(&self) -> Option<Algorithm> {
        Algorithm::named(&self.policy)
    }

    /// Validates the `LoadBalancer` field of a `service-resolver` entry. The policy must be known,
    /// or empty to let the client choose. Settings for another policy are refused, because they
    /// would have no effect.
    pub(super) fn validate(&self) -> Result<(), InvalidEntry> {
        let validator = Validator::at("LoadBalancer");
        let policy = self.policy.as_str();
        let algorithm = self.algorithm();
        if !policy.is_empty() && algorithm.is_none() {
            return validator.fail(format!(
                "unsupported Policy {policy:?}; one of {} is expected",
                POLICIES.join(", ")
            ));
        }

        if let Some(ring) = &self.ring_hash_config {
            validator.require(
                algorithm == Some(Algorithm::RingHash),
                "RingHashConfig is for the Policy ring_hash only",
            )?;
            ring.validate(&validator)?;
        }

        validator.require(
            self.least_request_config.is_none() || algorithm == Some(Algorithm::LeastRequest),
            "LeastRequestConfig is for the Policy least_request only",
        )?;

        validator.require(
            self.hash_policies.is_empty() || algorithm.is_some_and(Algorithm::hashes),
            "HashPolicies are for the Policies ring_hash and maglev only",
        )?;
        for (index, hash_policy) in self.hash_policies.iter().enumerate() {
            hash_policy.validate(&format!("HashPolicies[{index}]"))?;
        }
        Ok(())
    }
}

impl RingHashConfig {
    fn validate(&self, validator: &Validator<'_>) -> Result<(), InvalidEntry> {
        const SIZE_MAX: u64 = 8 << 20;

        // A maximum of 0 stands for the default.
        validator.require(
            self.maximum_ring_size == 0 || self.minimum_ring_size <= self.maximum_ring_size,
            "RingHashConfig.MinimumRingSize must not be above MaximumRingSize",
        )?;
        validator.require(
            self.minimum_ring_size <= SIZE_MAX && self.maximum_ring_size <= SIZE_MAX,
            "RingHashConfig: a ring has at most 8388608 points",
        )
    }
}

impl HashPolicy {
    /// Validates one input of the hash by which `ring_hash` and `maglev` choose an instance. It is
    /// either the caller's IP address, or one header, cookie or query parameter of the request.
    /// `field_path` is the prefix of error messages.
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);
        if self.source_ip {
            let is_only_source = self.field.is_empty()
                && self.field_value.is_empty()
                && self.cookie_config.is_none();
            return validator.require(
                is_only_source,
                "SourceIP excludes Field, FieldValue and CookieConfig",
            );
        }

        // In Consul's naming, `Field` is the kind of input and `FieldValue` is its name, such as
        // `header` and `x-user-id`.
        match self.field.as_str() {
            "header" | "cookie" | "query_parameter" => {}
            "" => return validator.fail("Field or SourceIP is missing"),
            other => {
                return validator.fail(format!(
                    "Field {other:?} is none of header, cookie, query_parameter"
                ));
            }
        }
        validator.require(!self.field_value.is_empty(), "FieldValue is missing")?;

        if let Some(cookie) = &self.cookie_config {
            validator.require(
                self.field == "cookie",
                "CookieConfig is for the Field cookie only",
            )?;
            validator.require_not_negative("CookieConfig.TTL", cookie.ttl)?;
            // A session cookie is by definition one without an expiry time.
            validator.require(
                !cookie.session || cookie.ttl.0 == 0,
                "CookieConfig: Session and TTL exclude each other",
            )?;
        }
        Ok(())
    }
}
