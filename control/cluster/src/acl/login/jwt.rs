//! Auth methods of type `jwt`: their settings, and the verification of a JSON Web Token (RFC 7519).

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_common::tls::Certificate;
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::duration::GoDuration;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use super::claims::{Claims, mapped};
use super::error::LoginError;
use super::keys::PublicKeys;
use super::signature;

/// The maximum number of public keys of one auth method.
const KEYS_MAX: usize = 16;
/// The longest JWT, in bytes.
pub const PROOF_MAX: usize = 16 * 1024;
/// Default distance of a missing expiry or start of a JWT from the other times that it has.
const LEEWAY: Duration = Duration::from_secs(150);
/// Default allowance for clock differences.
const SKEW: Duration = Duration::from_secs(60);

/// Algorithms with public keys (RFC 7518, RFC 8037). With an HMAC algorithm, anyone who knows the
/// public key could sign.
const ALGORITHMS: [(&str, Algorithm); 9] = [
    ("RS256", Algorithm::RS256),
    ("RS384", Algorithm::RS384),
    ("RS512", Algorithm::RS512),
    ("PS256", Algorithm::PS256),
    ("PS384", Algorithm::PS384),
    ("PS512", Algorithm::PS512),
    ("ES256", Algorithm::ES256),
    ("ES384", Algorithm::ES384),
    ("EdDSA", Algorithm::EdDSA),
];

/// The settings of an auth method of type `jwt`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields, default)]
pub struct JwtMethod {
    #[serde(rename = "JWTValidationPubKeys")]
    keys: Vec<String>,
    #[serde(rename = "JWTSupportedAlgs")]
    algorithms: Vec<String>,
    bound_issuer: String,
    bound_audiences: Vec<String>,
    pub(super) claim_mappings: BTreeMap<String, String>,
    pub(super) list_claim_mappings: BTreeMap<String, String>,
    expiration_leeway: GoDuration,
    not_before_leeway: GoDuration,
    clock_skew_leeway: GoDuration,
    #[serde(rename = "JWKSURL")]
    jwks_url: String,
    #[serde(rename = "JWKSCACert")]
    jwks_ca: String,
    #[serde(rename = "OIDCDiscoveryURL")]
    discovery_url: String,
    #[serde(rename = "OIDCDiscoveryCACert")]
    discovery_ca: String,
}

/// Where the keys of an auth method are published.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct JwksUrl {
    /// The URL of the key set.
    pub url: String,
    /// The CAs of its server, in PEM; without them, those of the system apply.
    pub ca: Option<String>,
}

impl JwtMethod {
    /// Reads the `Config` of an auth method. Names are matched without regard to case, as in every
    /// request.
    ///
    /// # Errors
    /// Names an unknown key, or a value of the wrong type.
    pub fn read(config: &str) -> Result<JwtMethod, String> {
        from_slice(config.as_bytes(), Unknown::Refuse)
            .map_err(|error| format!("Config: {}", error.detail()))
    }

    /// Validates the settings of a JWT auth method before they are written. Settings that an
    /// earlier Callboard release has stored may fail this check.
    ///
    /// # Errors
    /// Names the setting and what is accepted.
    pub fn check(&self) -> Result<(), String> {
        let sources = [
            !self.keys.is_empty(),
            !self.jwks_url.is_empty(),
            !self.discovery_url.is_empty(),
        ];
        if sources.into_iter().filter(|is_set| *is_set).count() != 1 {
            return Err(
                "exactly one of JWTValidationPubKeys, JWKSURL, OIDCDiscoveryURL must be set"
                    .to_owned(),
            );
        }

        if self.keys.len() > KEYS_MAX {
            return Err(format!(
                "JWTValidationPubKeys: at most {KEYS_MAX} are accepted"
            ));
        }
        for (place, key) in self.keys.iter().enumerate() {
            if PublicKeys::from_pem(std::slice::from_ref(key)).is_empty() {
                return Err(format!(
                    "JWTValidationPubKeys: number {place} is not an RSA, EC or Ed25519 public key \
                     in PEM"
                ));
            }
        }

        for (name, ca) in [
            ("JWKSCACert", &self.jwks_ca),
            ("OIDCDiscoveryCACert", &self.discovery_ca),
        ] {
            if !ca.is_empty() && Certificate::from_pem(ca).is_none() {
                return Err(format!("{name} is not a certificate in PEM"));
            }
        }

        // Parsing the signing algorithms fails on an unknown name; the list is not needed here.
        self.algorithms().map(drop)
    }

    /// Where the keys have to be fetched; `None` if the settings contain them.
    #[must_use]
    pub fn jwks_url(&self) -> Option<JwksUrl> {
        // Earlier releases stored methods with both, and trusted only the contained keys.
        (self.keys.is_empty() && !self.jwks_url.is_empty()).then(|| JwksUrl {
            url: self.jwks_url.clone(),
            ca: Some(self.jwks_ca.clone()).filter(|ca| !ca.is_empty()),
        })
    }

    /// The keys that the settings contain.
    ///
    /// # Errors
    /// When there are none.
    pub fn own_keys(&self) -> Result<PublicKeys, LoginError> {
        if self.keys.is_empty() {
            return Err(LoginError::Unsupported(
                "OIDCDiscoveryURL is not supported for logins; set JWKSURL to the jwks_uri of the \
                 provider, and BoundIssuer to its issuer"
                    .to_owned(),
            ));
        }
        Ok(PublicKeys::from_pem(&self.keys))
    }

    /// Verifies the JWT of a login, `proof`, and returns its claims. One of `keys` must have signed
    /// it, and it must be valid at `now` for the issuer and audience of this auth method.
    ///
    /// # Errors
    /// See [`LoginError`].
    pub fn verify(
        &self,
        keys: &PublicKeys,
        proof: &str,
        now: Duration,
    ) -> Result<Claims, LoginError> {
        let refused = |text: &str| LoginError::Refused(text.to_owned());
        if proof.len() > PROOF_MAX {
            return Err(LoginError::Refused(format!(
                "BearerToken has more than {PROOF_MAX} bytes"
            )));
        }
        // The cause could repeat a part of the token, which is a secret.
        let header = decode_header(proof)
            .map_err(|_malformed| refused("BearerToken is not a JSON Web Token"))?;

        // The caller chooses the header, so only the settings may decide which algorithms count.
        let allowed = self.algorithms().map_err(LoginError::Settings)?;
        if !allowed.contains(&header.alg) {
            return Err(refused("the algorithm of BearerToken is not accepted"));
        }

        signature::install_provider();
        let validation = self.validation(header.alg);
        for key in keys.matching(header.kid.as_deref()) {
            let error = match decode::<Map<String, Json>>(proof, key, &validation) {
                Ok(signed) => {
                    self.check_unbound_audience(&signed.claims)
                        .map_err(refused)?;
                    check_times(self, &signed.claims, now).map_err(refused)?;
                    let lists = &self.list_claim_mappings;
                    return Ok(mapped(signed.claims, &self.claim_mappings, lists));
                }
                Err(error) => error,
            };

            // `decode` validates the claims only after the signature. So an error about a claim
            // means that this key has signed the token, and no other key needs to be tried.
            match error.kind() {
                ErrorKind::InvalidIssuer => return Err(refused("BearerToken has another issuer")),
                ErrorKind::InvalidAudience => {
                    return Err(refused("BearerToken has another audience"));
                }
                ErrorKind::MissingRequiredClaim(name) => {
                    return Err(refused(&format!("BearerToken has no claim {name}")));
                }
                // Another key may have signed it.
                _ => {}
            }
        }
        Err(LoginError::UnknownKey)
    }

    /// A token that names its audience is for that one only (RFC 7519, section 4.1.3).
    fn check_unbound_audience(&self, claims: &Map<String, Json>) -> Result<(), &'static str> {
        let has_audience = match claims.get("aud") {
            None | Some(Json::Null) => false,
            Some(Json::Array(names)) => !names.is_empty(),
            Some(_) => true,
        };
        if has_audience && self.bound_audiences.is_empty() {
            return Err(
                "BearerToken has an audience (claim aud), and the auth method accepts none; add \
                 that audience to its BoundAudiences",
            );
        }
        Ok(())
    }

    fn validation(&self, algorithm: Algorithm) -> Validation {
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        // Times are checked separately, with the leeways of this auth method.
        validation.validate_exp = false;

        validation.validate_aud = !self.bound_audiences.is_empty();
        if !self.bound_audiences.is_empty() {
            validation.set_audience(&self.bound_audiences);
            validation.required_spec_claims.insert("aud".to_owned());
        }
        if !self.bound_issuer.is_empty() {
            validation.set_issuer(&[&self.bound_issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        validation
    }

    fn algorithms(&self) -> Result<Vec<Algorithm>, String> {
        if self.algorithms.is_empty() {
            return Ok(ALGORITHMS.iter().map(|(_, algorithm)| *algorithm).collect());
        }
        self.algorithms.iter().map(|name| algorithm(name)).collect()
    }
}

fn algorithm(name: &str) -> Result<Algorithm, String> {
    let found = ALGORITHMS.iter().find(|(known, _)| *known == name);
    found.map(|(_, algorithm)| *algorithm).ok_or_else(|| {
        format!(
            "JWTSupportedAlgs: {name:?} is invalid; accepted: {}",
            ALGORITHMS.map(|(name, _)| name).join(", ")
        )
    })
}

/// Checks that a JWT is valid now, with an allowance for clock differences. A missing expiry or
/// start is derived from the times that it has.
fn check_times(
    settings: &JwtMethod,
    claims: &Map<String, Json>,
    now: Duration,
) -> Result<(), &'static str> {
    let time = |name: &str| match claims.get(name).and_then(Json::as_f64) {
        None => Ok(None),
        Some(seconds) => Duration::try_from_secs_f64(seconds)
            .map(Some)
            .map_err(|_out_of_range| "BearerToken has an invalid time"),
    };
    // Zero stands for the default, a negative value for none.
    let leeway = |given: GoDuration, default: Duration| match given.0 {
        0 => default,
        _ => given.to_std(),
    };

    let issued = time("iat")?;
    let start = time("nbf")?;
    let end = time("exp")?;
    let latest = issued.max(start);
    let end =
        end.or_else(|| Some(latest?.saturating_add(leeway(settings.expiration_leeway, LEEWAY))));
    let end = end.ok_or("BearerToken has no expiry (claim exp)")?;
    let start = start
        .or(issued)
        .unwrap_or_else(|| end.saturating_sub(leeway(settings.not_before_leeway, LEEWAY)));

    let skew = leeway(settings.clock_skew_leeway, SKEW);
    if now >= end.saturating_add(skew) {
        return Err("BearerToken has expired");
    }
    if start > now.saturating_add(skew) {
        return Err("BearerToken is not valid yet");
    }
    Ok(())
}
