//! Reads the private key of a CA in the forms that Consul and OpenSSL write. ring itself reads only
//! PKCS #8.

use rcgen::{Error, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use yasna::models::ObjectIdentifier;

const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const P384: &[u64] = &[1, 3, 132, 0, 34];

/// Parses the first `PRIVATE KEY`, `EC PRIVATE KEY` or `RSA PRIVATE KEY` of a PEM text.
///
/// # Errors
/// When there is none, or its algorithm is not supported.
pub fn signing_key(pem: &str) -> Result<KeyPair, Error> {
    // The parser's own message could repeat a part of the key.
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .map_err(|_not_pem| Error::CouldNotParseKeyPair)?;
    let der = key.secret_der();
    match key {
        PrivateKeyDer::Pkcs1(_) => wrapped(der, RSA, None),
        PrivateKeyDer::Sec1(_) => {
            wrapped(der, EC, Some(P256)).or_else(|_| wrapped(der, EC, Some(P384)))
        }
        _ => KeyPair::try_from(der),
    }
}

/// Reads a key as part of a `PrivateKeyInfo` (RFC 5208, section 5).
fn wrapped(key: &[u8], algorithm: &[u64], curve: Option<&[u64]>) -> Result<KeyPair, Error> {
    KeyPair::try_from(yasna::construct_der(|writer| {
        writer.write_sequence(|info| {
            info.next().write_u8(0);
            info.next().write_sequence(|identifier| {
                identifier
                    .next()
                    .write_oid(&ObjectIdentifier::from_slice(algorithm));
                match curve {
                    Some(curve) => identifier
                        .next()
                        .write_oid(&ObjectIdentifier::from_slice(curve)),
                    None => identifier.next().write_null(),
                }
            });
            info.next().write_bytes(key);
        });
    }))
}
