//! Completes the chain of a certificate from other files, as a CA that sells certificates ships
//! them. Pure.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

/// The certificates of CAs among all files.
pub(super) struct Issuers<'a>(Vec<(&'a CertificateDer<'static>, X509Certificate<'a>)>);

impl<'a> Issuers<'a> {
    pub(super) fn among(all: impl Iterator<Item = &'a CertificateDer<'static>>) -> Issuers<'a> {
        // A malformed certificate is reported with its own file.
        let parsed = all.filter_map(|der| Some((der, X509Certificate::from_der(der).ok()?.1)));
        Issuers(
            parsed
                .filter(|(_, it)| it.is_ca() && it.validity().is_valid())
                .collect(),
        )
    }

    /// Appends the intermediate CAs above `leaf`. Clients have the root themselves.
    pub(super) fn complete(
        &self,
        chain: &mut Vec<CertificateDer<'static>>,
        leaf: &X509Certificate<'_>,
    ) {
        let mut last = leaf;
        // Two CAs may have signed each other.
        while let Some((der, issuer)) = self
            .0
            .iter()
            .find(|(der, it)| !is_self_signed(it) && !chain.contains(der) && has_signed(it, last))
        {
            chain.push((*der).clone());
            last = issuer;
        }
    }

    /// Returns whether no file has the issuer of a certificate that probably needs it. Public CAs
    /// never sign with their root, and say in the certificate where their own can be found.
    pub(super) fn lack_issuer_of(&self, leaf: &X509Certificate<'_>) -> bool {
        let mut extensions = leaf.extensions().iter();
        let points_to_issuer = extensions.any(|it| {
            matches!(
                it.parsed_extension(),
                ParsedExtension::AuthorityInfoAccess(_)
            )
        });
        points_to_issuer && !self.0.iter().any(|(_, it)| has_signed(it, leaf))
    }
}

pub(super) fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject() == certificate.issuer()
}

fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.subject() == certificate.issuer()
        && certificate
            .verify_signature(Some(issuer.public_key()))
            .is_ok()
}
