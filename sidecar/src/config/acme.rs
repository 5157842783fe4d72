//! The settings with which an edge gets its certificates by ACME.

use std::path::PathBuf;

use callboard_proto::api::acme::is_email_address;
use http::Uri;

use super::edge::EdgeLayer;
use super::extended::ExtendedConfig;
use crate::error::Error;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The CA of an edge, and its account there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AcmeConfig {
    pub(crate) email: String,
    /// The URL of the CA's directory.
    pub(crate) directory: String,
    /// The CAs that are trusted for that URL, instead of the system's.
    pub(crate) ca_file: Option<PathBuf>,
}

impl ExtendedConfig {
    /// Returns none unless this is an edge that uses ACME.
    pub(crate) fn acme(&self) -> Option<AcmeConfig> {
        let edge = self.written.edge.as_ref()?;
        let directory = edge.acme_directory.as_deref().unwrap_or(LETS_ENCRYPT);
        Some(AcmeConfig {
            email: edge.acme.clone()?,
            directory: directory.to_owned(),
            ca_file: edge.acme_ca_file.clone(),
        })
    }
}

impl EdgeLayer {
    pub(super) fn check_acme(&self) -> Result<(), Error> {
        let Some(email) = &self.acme else {
            if self.acme_directory.is_some() || self.acme_ca_file.is_some() {
                return Err(Error::usage(
                    "edge: acme_directory and acme_ca_file need acme",
                ));
            }
            return Ok(());
        };

        if !is_email_address(email) {
            return Err(Error::usage(format!(
                "edge: acme takes an email address such as ops@example.com, not {email:?}"
            )));
        }
        match &self.acme_directory {
            Some(url) if !is_https_url(url) => Err(Error::usage(format!(
                "edge: acme_directory takes a URL that begins with https://, not {url:?}"
            ))),
            _ => Ok(()),
        }
    }
}

fn is_https_url(text: &str) -> bool {
    text.parse::<Uri>()
        .is_ok_and(|url| url.scheme_str() == Some("https"))
}
