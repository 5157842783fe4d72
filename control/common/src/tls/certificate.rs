//! The names and the expiry of a certificate, for reports and renewals.

use time::OffsetDateTime;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer as _, X509Certificate};

const DAY: i64 = 86_400;
/// A certificate should be replaced when less than this is left, or less than a third of its
/// lifetime.
const SOON: i64 = 30 * DAY;

/// A certificate. Times are in seconds since 1970.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Certificate {
    /// The subject.
    pub subject: String,
    /// DNS names and IP addresses.
    pub names: Vec<String>,
    /// The issuer and the public key, which a renewal keeps.
    pub origin: (String, Vec<u8>),
    /// The beginning of its validity.
    pub not_before: i64,
    /// The end of its validity.
    pub not_after: i64,
}

/// Whether a certificate is valid at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Validity {
    /// Valid for long enough.
    Valid,
    /// Valid only later.
    NotYet,
    /// Due for renewal.
    EndsSoon,
    /// Expired.
    Ended,
}

impl Certificate {
    /// Reads a certificate in DER; none if it is malformed.
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names
            .map(|found| found.value.general_names.iter().filter_map(name).collect())
            .unwrap_or_default();
        Some(Self {
            subject: parsed.subject().to_string(),
            names,
            origin: (
                parsed.issuer().to_string(),
                parsed.public_key().raw.to_vec(),
            ),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
        })
    }

    /// Reads a certificate in PEM; none if it is malformed.
    pub fn from_pem(text: &str) -> Option<Self> {
        let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
        Self::from_der(&pem.contents)
    }

    /// Whether it is valid at `now`.
    pub fn validity(&self, now: i64) -> Validity {
        if now < self.not_before {
            Validity::NotYet
        } else if now >= self.not_after {
            Validity::Ended
        } else if now > self.due() {
            Validity::EndsSoon
        } else {
            Validity::Valid
        }
    }

    /// The time after which it [ends soon](Validity::EndsSoon).
    pub fn due(&self) -> i64 {
        self.not_after - SOON.min((self.not_after - self.not_before) / 3)
    }

    /// Formats the expiry date and its distance from now.
    pub fn end(&self, now: i64) -> String {
        let day =
            OffsetDateTime::from_unix_timestamp(self.not_after).map(|end| end.date().to_string());
        let day = day.unwrap_or_default();
        let distance = match (self.not_after - now).abs() {
            seconds if seconds >= 2 * DAY => format!("{} days", seconds / DAY),
            seconds => format!("{} hours", seconds / 3600),
        };
        if self.not_after > now {
            format!("{day}, in {distance}")
        } else {
            format!("{day}, {distance} ago")
        }
    }
}

/// Returns why a certificate does not renew another one.
pub fn check_renewal(new: &[u8], old: &[u8]) -> Result<(), &'static str> {
    let (new, old) = Certificate::from_der(new)
        .zip(Certificate::from_der(old))
        .ok_or("it is malformed")?;
    if new.origin != old.origin {
        return Err("its key or its issuer is not that of the node's certificate");
    }
    if !old.names.iter().all(|name| new.names.contains(name)) {
        return Err("it lacks a name or an address of the node's certificate");
    }
    if new.not_after < old.not_after {
        Err("the node's certificate is valid for longer")
    } else {
        Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_ends_soon_by_its_lifetime() {
        let of = |not_after| Certificate {
            not_after,
            ..Certificate::default()
        };
        let check = |lifetime, now, expect| {
            assert_eq!(of(lifetime).validity(now), expect, "{lifetime} at {now}");
        };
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
