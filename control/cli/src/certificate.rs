//! The names and the expiry of a certificate, for reports.

use callboard::config::ClientBuilder;
use callboard::http::Address;
use time::OffsetDateTime;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer as _, X509Certificate};

const DAY: i64 = 86_400;
/// A certificate should be replaced when less than this is left, or less than a third of its lifetime.
const SOON: i64 = 30 * DAY;

/// A certificate. Times are in seconds since 1970.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Certificate {
    /// The subject.
    pub(crate) subject: String,
    /// DNS names and IP addresses.
    pub(crate) names: Vec<String>,
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
}

/// Whether a certificate is valid at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Validity {
    Valid,
    NotYet,
    EndsSoon,
    Ended,
}

impl Certificate {
    /// Reads a certificate in DER; none if it is malformed.
    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.map(|found| found.value.general_names.iter().filter_map(name).collect()).unwrap_or_default();
        Some(Self {
            subject: parsed.subject().to_string(),
            names,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
        })
    }

    /// Reads a certificate in PEM; none if it is malformed.
    pub(crate) fn from_pem(text: &str) -> Option<Self> {
        let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
        Self::from_der(&pem.contents)
    }

    /// Whether it is valid at `now`.
    pub(crate) fn validity(&self, now: i64) -> Validity {
        let soon = SOON.min((self.not_after - self.not_before) / 3);
        match self.not_after - now {
            _ if now < self.not_before => Validity::NotYet,
            ..=0 => Validity::Ended,
            left if left < soon => Validity::EndsSoon,
            _ => Validity::Valid,
        }
    }

    /// Formats the expiry date and its distance from now.
    pub(crate) fn end(&self, now: i64) -> String {
        let day = OffsetDateTime::from_unix_timestamp(self.not_after).map(|end| end.date().to_string());
        let day = day.unwrap_or_default();
        let distance = match (self.not_after - now).abs() {
            seconds if seconds >= 2 * DAY => format!("{} days", seconds / DAY),
            seconds => format!("{} hours", seconds / 3600),
        };
        if self.not_after > now { format!("{day}, in {distance}") } else { format!("{day}, {distance} ago") }
    }
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => Some(std::net::IpAddr::from(<[u8; 4]>::try_from(*bytes).ok()?).to_string()),
            16 => Some(std::net::IpAddr::from(<[u8; 16]>::try_from(*bytes).ok()?).to_string()),
            _ => None,
        },
        _ => None,
    }
}

/// Reads the certificate that a server presents, without trusting it.
///
/// # Errors
/// The reason, if there is no TLS connection.
pub(crate) async fn presented(settings: &ClientBuilder, server: &Address) -> Result<Certificate, String> {
    let handshake = settings.presented_certificates(server);
    let chain = tokio::time::timeout(std::time::Duration::from_secs(5), handshake).await;
    let chain = chain.map_err(|_| "no response within 5s".to_owned())?.map_err(|error| error.to_string())?;
    let own = chain.first().and_then(|der| Certificate::from_der(der));
    own.ok_or_else(|| "the server presents no readable certificate".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_ends_soon_by_its_lifetime() {
        let of = |not_after| Certificate { subject: String::new(), names: Vec::new(), not_before: 0, not_after };
        let check = |lifetime, now, expect| assert_eq!(of(lifetime).validity(now), expect, "{lifetime} at {now}");
        check(365 * DAY, 300 * DAY, Validity::Valid);
        check(365 * DAY, 340 * DAY, Validity::EndsSoon);
        check(365 * DAY, 365 * DAY, Validity::Ended);
        check(3 * DAY, DAY, Validity::Valid);
        check(3 * DAY, 2 * DAY + 1, Validity::EndsSoon);
        check(3 * DAY, -1, Validity::NotYet);
        assert_eq!(of(10 * DAY).end(0), "1970-01-11, in 10 days");
        assert_eq!(of(DAY).end(2 * DAY), "1970-01-02, 24 hours ago");
    }
}
