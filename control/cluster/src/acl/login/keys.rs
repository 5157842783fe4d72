//! The public keys that may have signed a JWT: from PEM texts, or from a key set (RFC 7517).

use jsonwebtoken::DecodingKey;
use serde_json::Value as Json;

/// The maximum number of keys in a key set, because any caller can have a token tried with each.
const SET_MAX: usize = 256;

/// Public keys; the default has none.
#[derive(Default)]
pub struct PublicKeys(Vec<PublicKey>);

struct PublicKey {
    id: Option<String>,
    key: DecodingKey,
}

impl PublicKeys {
    /// Reads a key set. As RFC 7517, section 5, asks, keys that are not understood are left out.
    ///
    /// # Errors
    /// When the text is not a key set.
    pub fn from_key_set(text: &[u8]) -> Result<PublicKeys, String> {
        let set: Json = serde_json::from_slice(text)
            .map_err(|error| format!("the response is not JSON: {error}"))?;
        let listed = set["keys"]
            .as_array()
            .ok_or("the response has no list \"keys\"")?;
        if listed.len() > SET_MAX {
            return Err(format!("the response has more than {SET_MAX} keys"));
        }
        Ok(PublicKeys(listed.iter().filter_map(signing_key).collect()))
    }

    /// The keys of PEM texts, one for each type of key that accepts a text.
    pub(super) fn from_pem(texts: &[String]) -> PublicKeys {
        let readers = [
            DecodingKey::from_rsa_pem,
            DecodingKey::from_ec_pem,
            DecodingKey::from_ed_pem,
        ];
        let keys = texts
            .iter()
            .flat_map(|text| readers.map(|read| read(text.as_bytes())))
            .flatten();
        PublicKeys(keys.map(|key| PublicKey { id: None, key }).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys to try for a JWT that names this key id.
    pub(super) fn matching(&self, id: Option<&str>) -> impl Iterator<Item = &DecodingKey> {
        self.0
            .iter()
            .filter(move |key| id.is_none() || key.id.is_none() || key.id.as_deref() == id)
            .map(|key| &key.key)
    }
}

/// Reads a public key for signatures. A symmetric key is none, since all who fetch it could sign.
fn signing_key(jwk: &Json) -> Option<PublicKey> {
    let text = |name: &str| jwk[name].as_str();
    if text("use").is_some_and(|purpose| purpose != "sig") {
        return None;
    }

    // Some providers pad their base64, against RFC 7515.
    let number = |name: &str| Some(text(name)?.trim_end_matches('='));
    let key = match text("kty")? {
        "RSA" => DecodingKey::from_rsa_components(number("n")?, number("e")?),
        "EC" => DecodingKey::from_ec_components(number("x")?, number("y")?),
        "OKP" => DecodingKey::from_ed_components(number("x")?),
        _ => return None,
    };
    Some(PublicKey {
        id: text("kid").map(str::to_owned),
        key: key.ok()?,
    })
}
