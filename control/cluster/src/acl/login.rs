//! Logins: verifies a JSON Web Token (RFC 7519) and creates a Callboard token with the rights that
//! binding rules grant.
//!
//! Public keys are part of the auth method's settings; nothing is fetched. Auth methods that would
//! need to fetch keys can be stored, but a login with them is refused with that reason.
//! The token of a [`ServiceAccount`] is verified by Kubernetes.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_proto::acl::rows::{
    AuthMethodRow, BindingRuleRow, NodeIdentityRow, ServiceIdentityRow, Sources, TemplatedRow,
    TokenRow,
};
use callboard_proto::acl::templates::Template;
use callboard_proto::api::acl::LoginRequest;
use callboard_proto::api::decode::{Unknown, from_value};
use callboard_proto::duration::GoDuration;
use callboard_proto::filter::{Field, Fields, Filter, Keyed, Kind, Schema, Value};
use callboard_proto::text::Text;
use callboard_registry::Registry;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use super::{AclSettings, Secret, seed};

/// The maximum number of public keys of one auth method.
const KEYS_MAX: usize = 16;
/// The longest JWT, in bytes.
pub const PROOF_MAX: usize = 16 * 1024;
/// Default distance of a missing expiry or start of a JWT from the other times that it has.
const LEEWAY: Duration = Duration::from_secs(150);
/// Default allowance for clock differences.
const SKEW: Duration = Duration::from_secs(60);
/// The longest description built from a login's metadata.
const META_MAX: usize = 2048;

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

/// Why a login fails.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The JWT is not valid.
    #[error("Permission denied: {0}")]
    Refused(String),
    /// The JWT is valid, but no binding rule matches.
    #[error("Permission denied: no binding rule of the auth method matches this login")]
    NoRule,
    /// This auth method is not supported.
    #[error("{0}")]
    Unsupported(String),
    /// The settings or rules of the auth method are invalid.
    #[error("{0}")]
    Settings(String),
}

/// The settings of an auth method of type `jwt`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields, default)]
struct JwtSettings {
    #[serde(rename = "JWTValidationPubKeys")]
    keys: Vec<String>,
    #[serde(rename = "JWTSupportedAlgs")]
    algorithms: Vec<String>,
    bound_issuer: String,
    bound_audiences: Vec<String>,
    claim_mappings: BTreeMap<String, String>,
    list_claim_mappings: BTreeMap<String, String>,
    expiration_leeway: GoDuration,
    not_before_leeway: GoDuration,
    clock_skew_leeway: GoDuration,
    #[serde(rename = "JWKSURL")]
    jwks_url: String,
    #[serde(rename = "JWKSCACert")]
    _jwks_ca: String,
    #[serde(rename = "OIDCDiscoveryURL")]
    discovery_url: String,
    #[serde(rename = "OIDCDiscoveryCACert")]
    _discovery_ca: String,
}

/// Validates the settings of an auth method of type `jwt`.
///
/// # Errors
/// Names the setting and what is accepted.
pub fn check(config: &Map<String, Json>) -> Result<(), String> {
    let settings = read(config)?;
    if settings.keys.is_empty() && settings.jwks_url.is_empty() && settings.discovery_url.is_empty()
    {
        return Err(
            "one of JWTValidationPubKeys, JWKSURL, OIDCDiscoveryURL must be set".to_owned(),
        );
    }
    if settings.keys.len() > KEYS_MAX {
        return Err(format!(
            "JWTValidationPubKeys: at most {KEYS_MAX} are accepted"
        ));
    }
    for (place, key) in settings.keys.iter().enumerate() {
        if keys(key).is_empty() {
            return Err(format!(
                "JWTValidationPubKeys: number {place} is not an RSA, EC or Ed25519 public key in \
                 PEM"
            ));
        }
    }
    algorithms(&settings).map(|_| ())
}

/// Validates a binding rule.
///
/// # Errors
/// Names the field and what is accepted.
pub fn check_rule(rule: &BindingRuleRow) -> Result<(), String> {
    const KINDS: [&str; 5] = ["service", "node", "role", "policy", "templated-policy"];
    if !KINDS.contains(&&*rule.bind_type) {
        return Err(format!(
            "BindType {:?} is invalid; accepted: {}",
            rule.bind_type,
            KINDS.join(", ")
        ));
    }
    if rule.bind_name.is_empty() {
        return Err("BindName is missing".to_owned());
    }
    if &*rule.bind_type == "templated-policy" && Template::from_name(&rule.bind_name).is_none() {
        return Err(format!(
            "BindName {:?} is not a templated policy",
            rule.bind_name
        ));
    }
    Filter::<Claims>::parse(&rule.selector).map_err(|error| format!("Selector: {error}"))?;
    for text in [&rule.bind_name, &rule.bind_variable] {
        filled(text, |_| Some("x".to_owned())).map_err(|error| format!("BindName: {error}"))?;
    }
    Ok(())
}

/// Names are matched without regard to case, as in every request.
fn read(config: &Map<String, Json>) -> Result<JwtSettings, String> {
    from_value(Json::Object(config.clone()), Unknown::Refuse)
        .map_err(|error| format!("Config: {}", error.detail()))
}

fn algorithms(settings: &JwtSettings) -> Result<Vec<Algorithm>, String> {
    let known = |name: &String| {
        let found = ALGORITHMS
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, algorithm)| *algorithm);
        found.ok_or_else(|| {
            format!(
                "JWTSupportedAlgs: {name:?} is invalid; accepted: {}",
                ALGORITHMS.map(|(name, _)| name).join(", ")
            )
        })
    };
    if settings.algorithms.is_empty() {
        Ok(ALGORITHMS.iter().map(|(_, algorithm)| *algorithm).collect())
    } else {
        settings.algorithms.iter().map(known).collect()
    }
}

/// The verification keys for a PEM text, one per key type that accepts it.
fn keys(pem: &str) -> Vec<DecodingKey> {
    let pem = pem.as_bytes();
    [
        DecodingKey::from_rsa_pem(pem),
        DecodingKey::from_ec_pem(pem),
        DecodingKey::from_ed_pem(pem),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Verifies a bearer token with the keys of an auth method.
///
/// # Errors
/// See [`LoginError`].
pub fn verify(
    method: &AuthMethodRow,
    bearer_token: &str,
    now: Duration,
) -> Result<Claims, LoginError> {
    if &*method.kind != "jwt" {
        let text = format!(
            "auth method type {} is not supported for logins; accepted: jwt, kubernetes",
            method.kind
        );
        return Err(LoginError::Unsupported(text));
    }
    let config: Map<String, Json> = serde_json::from_str(&method.config)
        .map_err(|error| LoginError::Settings(error.to_string()))?;
    let jwt = read(&config).map_err(LoginError::Settings)?;
    if jwt.keys.is_empty() {
        let text = "the auth method has no JWTValidationPubKeys; keys are never fetched from a URL";
        return Err(LoginError::Unsupported(text.to_owned()));
    }
    Ok(claims(&jwt, &verified(&jwt, bearer_token, now)?))
}

/// Creates the token of a login.
///
/// # Errors
/// See [`LoginError`].
pub fn token(
    registry: &Registry,
    settings: &AclSettings,
    method: &AuthMethodRow,
    request: &LoginRequest,
    claims: &Claims,
    secret: &Secret,
    now: Duration,
) -> Result<TokenRow, LoginError> {
    let (sources, roles) = bound(registry, settings, method, claims)?;
    if sources == Sources::default() && roles.is_empty() {
        return Err(LoginError::NoRule);
    }
    let meta = if request.meta.is_empty() {
        String::new()
    } else {
        format!(
            ": {}",
            serde_json::to_string(&request.meta).unwrap_or_default()
        )
    };
    if meta.len() > META_MAX {
        return Err(LoginError::Refused(format!(
            "Meta has more than {META_MAX} bytes"
        )));
    }
    let token = seed::token(
        secret,
        &format!("token created via login{meta}"),
        sources,
        now,
    );
    Ok(seed::digested(TokenRow {
        roles,
        auth_method: method.name.clone(),
        local: &*method.locality != "global",
        expires: (!method.token_ttl_max.is_zero())
            .then(|| now.saturating_add(method.token_ttl_max)),
        ..token
    }))
}

/// The claims of a JWT that one of the keys signed and that is valid for this audience at this
/// time.
fn verified(
    settings: &JwtSettings,
    proof: &str,
    now: Duration,
) -> Result<Map<String, Json>, LoginError> {
    let refused = |text: &str| LoginError::Refused(text.to_owned());
    if proof.len() > PROOF_MAX {
        return Err(LoginError::Refused(format!(
            "BearerToken has more than {PROOF_MAX} bytes"
        )));
    }
    // The cause could repeat a part of the token, which is a secret.
    let header = decode_header(proof)
        .map_err(|_malformed| refused("BearerToken is not a JSON Web Token"))?;
    let allowed = algorithms(settings).map_err(LoginError::Settings)?;
    if !allowed.contains(&header.alg) {
        return Err(refused("the algorithm of BearerToken is not accepted"));
    }
    let mut validation = Validation::new(header.alg);
    validation.required_spec_claims.clear();
    // Times are checked below, with the leeways of this auth method.
    validation.validate_exp = false;
    validation.validate_aud = !settings.bound_audiences.is_empty();
    if !settings.bound_audiences.is_empty() {
        validation.set_audience(&settings.bound_audiences);
        validation.required_spec_claims.insert("aud".to_owned());
    }
    if !settings.bound_issuer.is_empty() {
        validation.set_issuer(&[&settings.bound_issuer]);
        validation.required_spec_claims.insert("iss".to_owned());
    }
    let signed = settings.keys.iter().flat_map(|pem| keys(pem));
    let mut signed =
        signed.filter_map(|key| decode::<Map<String, Json>>(proof, &key, &validation).ok());
    let claims = signed.next().map(|data| data.claims);
    let claims = claims.ok_or_else(|| {
        refused(
            "BearerToken is not signed by a key of the auth method, or has another issuer or \
             audience",
        )
    })?;
    check_times(settings, &claims, now).map_err(refused)?;
    Ok(claims)
}

/// Checks that a JWT is valid now, with an allowance for clock differences. A missing expiry or
/// start is derived from the times that it has.
fn check_times(
    settings: &JwtSettings,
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

/// The claims of a login, under the names that the auth method's mappings give them.
#[derive(Debug, Default)]
pub struct Claims {
    value: Named<String>,
    list: Named<Vec<Text>>,
    service_account: Named<String>,
    pod: Named<String>,
}

/// The owner of a token of Kubernetes.
#[derive(Debug)]
pub struct ServiceAccount {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its id.
    pub uid: String,
    /// The pod that the token was made for.
    pub pod: Option<String>,
}

impl From<ServiceAccount> for Claims {
    fn from(
        ServiceAccount {
            namespace,
            name,
            uid,
            pod,
        }: ServiceAccount,
    ) -> Claims {
        let fields = [("namespace", namespace), ("name", name), ("uid", uid)];
        Claims {
            service_account: Named(
                fields
                    .map(|(field, value)| (field.to_owned(), value))
                    .into(),
            ),
            pod: Named(
                pod.map(|name| ("name".to_owned(), name))
                    .into_iter()
                    .collect(),
            ),
            ..Claims::default()
        }
    }
}

impl Claims {
    /// The value of a variable in a binding rule.
    fn variable(&self, name: &str) -> Option<String> {
        let (group, field) = match name.split_once('.')? {
            ("value", field) => (&self.value, field),
            ("serviceaccount", field) => (&self.service_account, field),
            ("pod", field) => (&self.pod, field),
            _ => return None,
        };
        group.0.get(field).cloned()
    }
}

#[derive(Debug, Default)]
struct Named<T>(BTreeMap<String, T>);

impl Fields for Claims {
    fn schema() -> &'static Schema {
        static SCHEMA: Schema = Schema {
            fields: &[
                Field {
                    name: "value",
                    kind: Kind::Map,
                },
                Field {
                    name: "list",
                    kind: Kind::Map,
                },
                Field {
                    name: "serviceaccount",
                    kind: Kind::Map,
                },
                Field {
                    name: "pod",
                    kind: Kind::Map,
                },
            ],
        };
        &SCHEMA
    }

    fn get(&self, field: usize) -> Value<'_> {
        match field {
            0 => Value::Keyed(&self.value),
            1 => Value::Keyed(&self.list),
            2 => Value::Keyed(&self.service_account),
            _ => Value::Keyed(&self.pod),
        }
    }
}

impl Keyed for Named<String> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn at(&self, key: &str) -> Value<'_> {
        self.0
            .get(key)
            .map_or(Value::Missing, |text| Value::Text(text))
    }
}

impl Keyed for Named<Vec<Text>> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn at(&self, key: &str) -> Value<'_> {
        self.0
            .get(key)
            .map_or(Value::Missing, |list| Value::Many(list))
    }
}

fn claims(settings: &JwtSettings, claims_map: &Map<String, Json>) -> Claims {
    let claims_map = Json::Object(claims_map.clone());
    let find = |claim: &str| {
        if claim.starts_with('/') {
            claims_map.pointer(claim)
        } else {
            claims_map.get(claim)
        }
    };
    let word = |value: &Json| match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        Json::Bool(flag) => Some(flag.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    };
    let words = |value: &Json| match value {
        Json::Array(list) => list.iter().filter_map(word).map(Text::from).collect(),
        value => word(value).map(Text::from).into_iter().collect::<Vec<_>>(),
    };
    let values = settings.claim_mappings.iter();
    let lists = settings.list_claim_mappings.iter();
    Claims {
        value: Named(
            values
                .filter_map(|(claim, name)| Some((name.clone(), word(find(claim)?)?)))
                .collect(),
        ),
        list: Named(
            lists
                .filter_map(|(claim, name)| Some((name.clone(), words(find(claim)?))))
                .collect(),
        ),
        ..Claims::default()
    }
}

/// The rights that the binding rules grant to a login.
fn bound(
    registry: &Registry,
    settings: &AclSettings,
    method: &AuthMethodRow,
    claims: &Claims,
) -> Result<(Sources, Vec<Text>), LoginError> {
    let mut sources = Sources::default();
    let mut roles = Vec::new();
    let rules = registry
        .acl_binding_rules()
        .filter(|rule| rule.auth_method.eq_ignore_ascii_case(&method.name));
    for rule in rules {
        let filter = Filter::<Claims>::parse(&rule.selector);
        if !filter
            .map_err(|error| LoginError::Settings(error.to_string()))?
            .matches(claims)
        {
            continue;
        }
        let value = |name: &str| claims.variable(name);
        let fill = |text: &str| filled(text, value).map_err(LoginError::Settings);
        let name = fill(&rule.bind_name)?;
        match &*rule.bind_type {
            "service" => {
                let service = identity(&name)?;
                sources.services.push(ServiceIdentityRow {
                    service,
                    datacenters: Vec::new(),
                });
            }
            "node" => {
                let node = identity(&name)?;
                sources.nodes.push(NodeIdentityRow {
                    node,
                    datacenter: settings.datacenter.clone(),
                });
            }
            // A missing role or policy grants nothing; it may be created later.
            "role" => roles.extend(registry.acl_role_named(&name).map(|role| role.id.clone())),
            "policy" => sources.policies.extend(
                registry
                    .acl_policy_named(&name)
                    .map(|policy| policy.id.clone()),
            ),
            _ => {
                let variable = fill(&rule.bind_variable)?;
                let takes_name = Template::from_name(&name).is_some_and(Template::takes_name);
                let name_of = if takes_name {
                    identity(&variable)?
                } else {
                    Text::default()
                };
                sources.templated.push(TemplatedRow {
                    template: name.into(),
                    name: name_of,
                    datacenters: Vec::new(),
                });
            }
        }
    }
    Ok((sources, roles))
}

/// Checks that a name built from claims is valid for a service or a node.
fn identity(name: &str) -> Result<Text, LoginError> {
    let name = name.to_ascii_lowercase();
    let plain = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-' || byte == b'_'
    };
    if !name.is_empty() && name.len() <= 256 && name.bytes().all(plain) {
        Ok(name.into())
    } else {
        Err(LoginError::Refused(
            "a binding rule gives this login an invalid service or node name".to_owned(),
        ))
    }
}

/// Replaces each `${…}` by its value.
fn filled(text: &str, value: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find("${") {
        let (before, after) = rest.split_at(at);
        let (name, end) = after[2..]
            .split_once('}')
            .ok_or_else(|| format!("{text:?} has a ${{ without a closing brace"))?;
        out.push_str(before);
        let found = value(name.trim());
        out.push_str(&found.ok_or_else(|| {
            format!(
                "{text:?} refers to {:?}, which this login does not have",
                name.trim()
            )
        })?);
        rest = end;
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests;
