//! Renews the certificate of a running node, which usually may not write its own configuration.
//!
//! A renewal has the key, the issuer and the names of `cert_file`, and ends no earlier. It is kept
//! in the data directory, and applies for as long as that holds. So it contains no secret, and
//! replacing the files still works.

use std::sync::Arc;

use callboard_common::private_files;
use callboard_common::tls::check_renewal;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::context::Tls;
use super::{load, reload_all};

/// Stores a renewal in PEM, and uses it on the interfaces whose certificate it renews. Blocks on
/// the file system.
///
/// # Errors
/// The reason, if it renews none of them or cannot be stored.
pub fn renew(all: &[Arc<Tls>], pem: &[u8]) -> Result<(), String> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|_not_pem| "it is not PEM")?;
    let new = chain.first().ok_or("it contains no certificate in PEM")?;
    let mut refusal = "this node has no cert_file, or no data directory".to_owned();
    for tls in all.iter().filter(|tls| tls.settings.cert_file.is_some()) {
        let (Some(file), Some(old)) = (&tls.settings.renewal_file, tls.own_certificate()) else {
            continue;
        };
        match check_renewal(new, &old)
            .map_err(str::to_owned)
            .and_then(|()| load::verify(&chain, &tls.credentials().0))
        {
            Ok(()) => {
                private_files::replace(file, pem)
                    .map_err(|error| format!("writing {}: {error}", file.display()))?;
                return reload_all(all);
            }
            Err(reason) => refusal = reason,
        }
    }
    Err(refusal)
}
