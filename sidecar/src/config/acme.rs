//! The settings with which an edge gets its certificates by ACME.

use std::path::PathBuf;

use callboard_proto::api::acme::is_email_address;
use http::Uri;
use serde::Serialize;

use super::edge::EdgeLayer;
use super::shown;
use crate::error::Error;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The CA of an edge, and its account there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct AcmeConfig {
    #[serde(rename = "acme")]
    pub(crate) email: String,
    /// The URL of the CA's directory.
    #[serde(rename = "acme_directory")]
    pub(crate) directory: String,
    /// The CAs that are trusted for that URL, instead of the system's.
    #[serde(rename = "acme_ca_file", serialize_with = "shown::optional_path")]
    pub(crate) ca_file: Option<PathBuf>,
}

impl AcmeConfig {
    /// Returns whether the CA is the one whose rate limits are known.
    pub(crate) fn is_lets_encrypt(&self) -> bool {
        self.directory == LETS_ENCRYPT
    }
}

impl EdgeLayer {
    /// Validates the settings of ACME, and fills in their defaults. Returns none without `acme`.
    pub(super) fn finish_acme(&self) -> Result<Option<AcmeConfig>, Error> {
        let Some(email) = &self.acme else {
            if self.acme_directory.is_some() || self.acme_ca_file.is_some() {
                return Err(Error::usage(
                    "edge: acme_directory and acme_ca_file need acme",
                ));
            }
            return Ok(None);
        };

        if !is_email_address(email) {
            return Err(Error::usage(format!(
                "edge: acme takes an email address such as ops@example.com, not {email:?}"
            )));
        }
        let directory = self.acme_directory.as_deref().unwrap_or(LETS_ENCRYPT);
        if !is_https_url(directory) {
            return Err(Error::usage(format!(
                "edge: acme_directory takes a URL that begins with https://, not {directory:?}"
            )));
        }

        Ok(Some(AcmeConfig {
            email: email.clone(),
            directory: directory.to_owned(),
            ca_file: self.acme_ca_file.clone(),
        }))
    }
}

fn is_https_url(text: &str) -> bool {
    text.parse::<Uri>()
        .is_ok_and(|url| url.scheme_str() == Some("https"))
}
