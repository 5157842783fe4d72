//! Verifies the signature of a JWT with ring. The providers that come with `jsonwebtoken` would add
//! a second crypto library to the program.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::signature::{Error as BadSignature, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::error::Unspecified;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

/// A node signs no JWT, and derives no public key from a private one.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// Has `jsonwebtoken` verify with ring. Call it before a token is decoded.
pub(super) fn install_provider() {
    // It fails only if the process has a provider already.
    let _ = RING.install_default();
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>, Error> {
    if algorithm.family() != key.family() {
        return Err(ErrorKind::InvalidKeyFormat.into());
    }

    let scheme = match algorithm {
        Algorithm::RS256 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => Scheme::Curve(&signature::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => Scheme::Curve(&signature::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => Scheme::Curve(&signature::ED25519),
        _ => return Err(ErrorKind::InvalidAlgorithm.into()),
    };
    Ok(Box::new(RingVerifier {
        algorithm: *algorithm,
        scheme,
        key: key.clone(),
    }))
}

#[derive(Clone, Copy)]
enum Scheme {
    Rsa(&'static RsaParameters),
    Curve(&'static dyn VerificationAlgorithm),
}

struct RingVerifier {
    algorithm: Algorithm,
    scheme: Scheme,
    key: DecodingKey,
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), BadSignature> {
        let verified = match (self.scheme, self.key.kind()) {
            (Scheme::Rsa(rsa), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                let [n, e] = [n, e].map(|number| without_leading_zeros(number));
                RsaPublicKeyComponents { n, e }.verify(rsa, message, signature)
            }
            (Scheme::Rsa(rsa), DecodingKeyKind::SecretOrDer(key)) => {
                UnparsedPublicKey::new(rsa, key).verify(message, signature)
            }
            (Scheme::Curve(curve), DecodingKeyKind::SecretOrDer(key)) => {
                UnparsedPublicKey::new(curve, key).verify(message, signature)
            }
            (Scheme::Curve(_), DecodingKeyKind::RsaModulusExponent { .. }) => Err(Unspecified),
        };
        verified.map_err(|Unspecified| BadSignature::new())
    }
}

/// Providers written in Java publish the sign byte of a number too, which ring refuses.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use serde::Deserialize;

    use crate::acl::login::{JwtMethod, LoginError, PublicKeys};

    /// Public keys, and a token for each algorithm that PyJWT has signed with one of them.
    #[derive(Deserialize)]
    struct Signed {
        pem: Vec<String>,
        tokens: BTreeMap<String, String>,
    }

    #[test]
    fn every_algorithm_accepts_its_signature_and_refuses_changed_claims() {
        let file = include_bytes!("signed.json");
        let signed: Signed = serde_json::from_slice(file).unwrap();
        let from_pem = PublicKeys::from_pem(&signed.pem);
        let from_key_set = PublicKeys::from_key_set(file).unwrap();
        assert_eq!(signed.tokens.len(), 9);

        // In base64, `AAAA` is three zero bytes.
        let mut set: serde_json::Value = serde_json::from_slice(file).unwrap();
        let mut keys = set["keys"].as_array_mut().unwrap().iter_mut();
        let rsa = keys.find(|key| key["kty"] == "RSA").unwrap();
        for number in ["n", "e"] {
            rsa[number] = format!("AAAA{}", rsa[number].as_str().unwrap()).into();
        }
        let with_zeros = PublicKeys::from_key_set(set.to_string().as_bytes()).unwrap();

        for keys in [from_pem, from_key_set, with_zeros] {
            let verify = |token: &str| JwtMethod::default().verify(&keys, token, Duration::ZERO);
            for (algorithm, token) in &signed.tokens {
                assert!(verify(token).is_ok(), "{algorithm}");

                // The claims `{"exp":60}` become `{"exp":90}`.
                let changed = token.replace(".eyJleHAiOjYwfQ.", ".eyJleHAiOjkwfQ.");
                let is_refused = matches!(verify(&changed), Err(LoginError::UnknownKey));
                assert!(is_refused, "{algorithm}");
            }
        }
    }
}
