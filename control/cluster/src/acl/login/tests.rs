//! Logins with keys that the tests create: only signed claims count.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use callboard_proto::Index;
use callboard_proto::acl::rows::{AuthMethodRow, BindingRuleRow, TokenRow};
use callboard_proto::api::acl::LoginRequest;
use callboard_proto::text::Text;
use callboard_registry::{AclCommand, ChangedTopics, Command, Outcome, Registry, Write};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value as Json, json};

use super::*;
use crate::acl::{AclSettings, Secret};

const NOW: Duration = Duration::from_secs(1_800_000_000);

/// The encoding of a P-256 key (RFC 5480) up to its point.
const SPKI: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];

struct Signer {
    pair: EcdsaKeyPair,
    pem: String,
}

impl Signer {
    fn new() -> Signer {
        let random = SystemRandom::new();
        let made = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, made.as_ref(), &random)
                .unwrap();
        let body = STANDARD.encode([&SPKI[..], pair.public_key().as_ref()].concat());
        let pem = format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n");
        Signer { pair, pem }
    }

    fn proof(&self, change: impl Fn(&mut Json)) -> String {
        let mut claims = json!({
            "iss": "us",
            "aud": "callboard",
            "exp": NOW.as_secs() + 60,
            "sub": "Web",
            "groups": ["dev", "ops"],
        });
        change(&mut claims);
        encode("ES256", &claims, |message| {
            self.pair.sign(&SystemRandom::new(), message).unwrap()
        })
    }
}

fn encode<S: AsRef<[u8]>>(algorithm: &str, claims: &Json, sign: impl Fn(&[u8]) -> S) -> String {
    let header = json!({"alg": algorithm});
    let message = [&header, claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = URL_SAFE_NO_PAD.encode(sign(message.as_bytes()));
    format!("{message}.{signature}")
}

fn check(config: &Json) -> Result<(), String> {
    JwtMethod::read(&config.to_string())?.check()
}

/// Stores the rules without validation, as an earlier release may have.
fn world(signer: &Signer, rules: &[(&str, &str, &str)]) -> (Registry, AuthMethodRow) {
    let config = json!({
        "JWTValidationPubKeys": [signer.pem], "BoundIssuer": "us", "BoundAudiences": ["callboard"],
        "ClaimMappings": {"sub": "name"}, "ListClaimMappings": {"groups": "groups"},
    });
    assert_eq!(check(&config), Ok(()));
    let method = AuthMethodRow {
        name: "m".into(),
        kind: "jwt".into(),
        display_name: Text::default(),
        description: Text::default(),
        token_ttl_max: Duration::from_secs(300),
        locality: Text::default(),
        config: config.to_string().into(),
        created: Index::ZERO,
        modified: Index::ZERO,
    };
    let mut registry = Registry::default();
    let mut write = |command| {
        assert_eq!(
            registry.apply(Command::Acl(command), &mut ChangedTopics::default()),
            Outcome::Done
        );
    };
    write(AclCommand::AuthMethodPut {
        method: Box::new(method.clone()),
        write: Write::Create,
    });
    for (place, (kind, name, selector)) in rules.iter().enumerate() {
        let rule = BindingRuleRow {
            id: format!("r{place}").into(),
            description: Text::default(),
            auth_method: "m".into(),
            selector: (*selector).into(),
            bind_type: (*kind).into(),
            bind_name: (*name).into(),
            bind_variable: Text::default(),
            created: Index::ZERO,
            modified: Index::ZERO,
        };
        write(AclCommand::BindingRulePut {
            rule: Box::new(rule),
            write: Write::Create,
        });
    }
    (registry, method)
}

fn log_in(
    signer: &Signer,
    rules: &[(&str, &str, &str)],
    proof: &str,
) -> Result<TokenRow, LoginError> {
    let (registry, method) = world(signer, rules);
    let settings = AclSettings {
        datacenter: "dc1".into(),
        ..AclSettings::default()
    };
    let request = LoginRequest {
        bearer_token: proof.to_owned(),
        ..LoginRequest::default()
    };
    let jwt = JwtMethod::read(&method.config).unwrap();
    token(
        &registry,
        &settings,
        &method,
        &request,
        &jwt.verify(&jwt.own_keys()?, proof, NOW)?,
        &Secret::new("s"),
        NOW,
    )
}

const ANY: &[(&str, &str, &str)] = &[("service", "${value.name}", "")];

#[test]
fn signed_claims_become_permissions() {
    let signer = Signer::new();
    let rules = &[
        (
            "service",
            "${value.name}-api",
            "value.name == Web and \"ops\" in list.groups",
        ),
        ("node", "n-${value.name}", "value.name == Other"),
        ("role", "missing", ""),
    ];
    let token = log_in(&signer, rules, &signer.proof(|_| {})).unwrap();
    assert_eq!(token.sources.services[0].service.as_ref(), "web-api");
    assert!(token.sources.nodes.is_empty() && token.roles.is_empty() && token.local);
    assert_eq!(
        (&*token.auth_method, token.expires),
        ("m", Some(NOW + Duration::from_secs(300)))
    );
}

#[test]
fn a_token_that_is_not_signed_or_not_valid_now_is_refused() {
    let signer = Signer::new();
    let check = |proof: &str, part: &str| {
        let error = log_in(&signer, ANY, proof).unwrap_err().to_string();
        assert!(
            error.starts_with("Permission denied: ") && error.contains(part),
            "{error}"
        );
    };
    check("not a token", "not a JSON Web Token");
    check(&Signer::new().proof(|_| {}), "not signed by a key");
    check(
        &signer.proof(|claims| claims["iss"] = json!("them")),
        "another issuer",
    );
    check(
        &signer.proof(|claims| claims["aud"] = json!("else")),
        "another audience",
    );
    check(
        &signer.proof(|claims| claims["exp"] = json!(NOW.as_secs() - 61)),
        "has expired",
    );
    check(
        &signer.proof(|claims| claims["exp"] = json!(null)),
        "no expiry",
    );
    check(
        &signer.proof(|claims| claims["nbf"] = json!(NOW.as_secs() + 61)),
        "not valid yet",
    );
    check(
        &signer.proof(|claims| claims["sub"] = json!("a b")),
        "invalid service or node name",
    );
    // The public key, misused as an HMAC secret.
    let key = hmac::Key::new(hmac::HMAC_SHA256, signer.pem.as_bytes());
    check(
        &encode("HS256", &json!({"exp": 9e9}), |message| {
            hmac::sign(&key, message)
        }),
        "algorithm",
    );
    let accepted = |change: fn(&mut Json)| log_in(&signer, ANY, &signer.proof(change)).is_ok();
    assert!(
        accepted(|claims| claims["exp"] = json!(NOW.as_secs() - 59)),
        "a minute for clock differences"
    );
    // Without an expiry, it is derived from the other times.
    assert!(accepted(|claims| {
        claims["exp"] = json!(null);
        claims["iat"] = json!(NOW.as_secs() - 209);
    }));
    assert!(!accepted(|claims| {
        claims["exp"] = json!(null);
        claims["iat"] = json!(NOW.as_secs() - 211);
    }));
}

#[test]
fn a_login_that_matches_no_rule_is_refused() {
    let signer = Signer::new();
    let rules = &[("service", "x", "value.name == Other")];
    assert!(matches!(
        log_in(&signer, rules, &signer.proof(|_| {})),
        Err(LoginError::NoRule)
    ));
}

#[test]
fn the_unusable_setting_is_named() {
    let wrong = |config: Json, part: &str| {
        let error = check(&config).unwrap_err();
        assert!(error.contains(part), "{error}");
    };
    wrong(json!({}), "must be set");
    wrong(
        json!({"JWTValidationPubKeys": ["x"]}),
        "number 0 is not an RSA",
    );
    wrong(
        json!({"JWKSURL": "https://x", "JWTSupportedAlgs": ["HS256"]}),
        "JWTSupportedAlgs",
    );
    wrong(
        json!({"JWKSURL": "https://x", "Wings": 2}),
        "unknown field \"Wings\"",
    );
    wrong(
        json!({"JWKSURL": "https://x", "JWKSCACert": "text"}),
        "JWKSCACert is not a certificate",
    );
    wrong(
        json!({"JWKSURL": "https://x", "OIDCDiscoveryURL": "https://y"}),
        "exactly one",
    );
    assert_eq!(
        check(&json!({"jwks_url": "https://x", "boundAudiences": ["a"]})),
        Ok(())
    );
}

#[test]
fn without_bound_audiences_only_a_token_without_an_audience_logs_in() {
    let signer = Signer::new();
    let keys = PublicKeys::from_pem(std::slice::from_ref(&signer.pem));
    let verify = |audience: Json| {
        let proof = signer.proof(|claims| claims["aud"] = audience.clone());
        JwtMethod::default().verify(&keys, &proof, NOW)
    };

    for audience in [json!("vault"), json!(["vault"]), json!(7)] {
        let refusal = verify(audience).unwrap_err().to_string();
        assert!(refusal.contains("BoundAudiences"), "{refusal}");
    }
    for none in [json!(null), json!([])] {
        verify(none).unwrap();
    }
}

#[test]
fn a_mistyped_rule_is_refused_and_a_stored_one_admits_nobody() {
    let signer = Signer::new();
    let proof = signer.proof(|_| {});
    for (name, selector, reason) in [
        ("x", "value.nmae != Web", "has value.name, list.groups"),
        ("x", "not (value.name == A or value.x == B)", "\"value.x\""),
        ("x", "nmae not in value", "\"value.nmae\""),
        ("x", "ops not in list.grups", "\"list.grups\""),
        ("x", "list.groups != ops", "is a list"),
        ("x", "list.groups not matches ops", "is a list"),
        ("x", "value.groups is empty", "\"value.groups\""),
        ("x", "serviceaccount.name != Web", "not a variable"),
        ("x", "pod is empty", "not a variable"),
        ("${value.nmae}", "", "BindName: \"value.nmae\""),
        ("${list.groups}", "", "is a list"),
        ("$value.name", "", "is invalid"),
    ] {
        let rules = &[("service", name, selector)];
        let (registry, method) = world(&signer, rules);
        let rule = registry.acl_binding_rule("r0").unwrap();
        let refusal = check_rule(rule, Some(&method)).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");

        let error = log_in(&signer, rules, &proof).unwrap_err().to_string();
        assert!(error.ends_with(&format!("rule r0 is invalid: {refusal}")));

        let beside_another = log_in(&signer, &[rules[0], ANY[0]], &proof).unwrap();
        assert_eq!(beside_another.sources.services.len(), 1);
    }
}

#[test]
fn rules_with_known_variables_are_accepted() {
    let rules = &[
        ("service", "${ value.name }-Api", "name in value"),
        (
            "node",
            "n",
            "list.groups is not empty and list is not empty",
        ),
        ("policy", "builtin/global-read-only", "value.name matches W"),
        ("templated-policy", "builtin/dns", "ops in list.groups"),
    ];
    let (registry, method) = world(&Signer::new(), rules);
    for rule in registry.acl_binding_rules() {
        assert_eq!(check_rule(rule, Some(&method)), Ok(()));
    }
}

#[test]
fn a_key_set_gives_only_its_public_keys_for_signatures() {
    let keys = |key: Json| PublicKeys::from_key_set(json!({"keys": [key]}).to_string().as_bytes());
    for (key, is_used) in [
        (json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"}), true),
        (json!({"kty": "EC", "x": "AQAB", "y": "AQAB"}), true),
        (json!({"kty": "OKP", "x": "AQAB", "use": "sig"}), true),
        (json!({"kty": "OKP", "x": "AQAB", "use": "enc"}), false),
        (json!({"kty": "oct", "k": "AQAB"}), false),
        (json!({"kty": "RSA", "n": "!", "e": "AQAB"}), false),
        (json!(7), false),
    ] {
        assert_eq!(!keys(key.clone()).unwrap().is_empty(), is_used, "{key}");
    }
    for text in ["<html>", "{}", "[]"] {
        assert!(PublicKeys::from_key_set(text.as_bytes()).is_err(), "{text}");
    }
}
