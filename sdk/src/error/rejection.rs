//! Why a call was refused, and how the other side tells that on the wire.
//!
//! A port of the mesh denies a raw connection by the TLS alert `access_denied`. It answers plaintext
//! in the caller's protocol, as far as the first bytes show it.

use std::error::Error;
use std::io;

use callboard_proto::api::traffic::FailureCount;

use crate::endpoint::Failure;

/// Why a connection or a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The intentions do not allow the caller.
    #[error(
        "{}: `callboard intention create -allow CALLER SERVICE` allows a caller",
        FailureCount::DENIED
    )]
    Denied,
    /// The caller does not use TLS, and the service is in strict mode.
    #[error(
        "{}: the instance accepts only mutual TLS, for which the caller needs a service name and a \
         certificate",
        FailureCount::PLAINTEXT
    )]
    Plaintext,
    /// One side finds the certificate of the other expired, or not valid yet.
    #[error("{}", FailureCount::CERTIFICATE_TIME)]
    CertificateTime,
    /// The certificate of the other side is from an unknown CA, or for another name.
    #[error("{}", FailureCount::CERTIFICATE_UNTRUSTED)]
    CertificateUntrusted,
    /// The caller has used up the rate limit of an instance that does not enforce it itself.
    #[error("the {} of the instance is reached", FailureCount::RATE_LIMITED)]
    RateLimited,
}

/// An error of TLS, with the words that explain it.
#[cfg(feature = "tls")]
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Explained {
    rejection: Rejection,
    text: String,
}

impl Rejection {
    /// The header of a response that refuses a request for being in plaintext, with its value.
    pub const PLAINTEXT_HEADER: (&str, &str) = ("x-callboard-refusal", "plaintext");
    /// How a port begins its response to a connection with HTTP/1 in plaintext.
    pub(crate) const PLAINTEXT_STATUS_LINE: &str = "HTTP/1.1 426 Mutual TLS Required";
    /// The response to other plaintext: the fatal alert `certificate_required`. TLS itself sends
    /// that only encrypted, so an application's own TLS is never mistaken for it.
    pub const PLAINTEXT_ALERT: &[u8] = &[21, 3, 3, 0, 2, 2, 116];

    /// Finds a rejection among an error and its causes.
    #[must_use]
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        std::iter::successors(Some(error), |&error| cause_of(error)).find_map(Self::stated_by)
    }

    fn stated_by(error: &(dyn Error + 'static)) -> Option<Self> {
        #[cfg(feature = "tls")]
        if let Some(explained) = error.downcast_ref::<Explained>() {
            return Some(explained.rejection);
        }
        #[cfg(feature = "tls")]
        if let Some(rustls::Error::InvalidCertificate(_)) = error.downcast_ref() {
            return Some(Self::CertificateUntrusted);
        }
        if let Some(http2) = error.downcast_ref::<h2::Error>() {
            let needs_tls = http2.reason() == Some(h2::Reason::INADEQUATE_SECURITY);
            return needs_tls.then_some(Self::Plaintext);
        }
        error.downcast_ref::<Self>().copied()
    }

    /// Returns the cause in traffic summaries.
    #[must_use]
    pub fn failure(self) -> Failure {
        match self {
            Self::Denied => Failure::Denied,
            Self::Plaintext => Failure::Plaintext,
            Self::RateLimited => Failure::RateLimited,
            Self::CertificateTime => Failure::CertificateTime,
            Self::CertificateUntrusted => Failure::CertificateUntrusted,
        }
    }
}

/// As [`Error::source`], which skips the error within an [`io::Error`].
fn cause_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

/// Adds the reason and the remedy to an error of TLS that is a [`Rejection`]. `is_mesh` says whether
/// the peer follows intentions.
#[cfg(feature = "tls")]
#[cold]
pub(crate) fn explain_tls(error: io::Error, is_mesh: bool) -> io::Error {
    use rustls::{AlertDescription, CertificateError};

    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
        return error;
    };
    let advice = match tls {
        rustls::Error::AlertReceived(AlertDescription::AccessDenied) if is_mesh => {
            return io::Error::new(io::ErrorKind::PermissionDenied, Rejection::Denied);
        }
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => "the clock of this host is behind that of the CA: synchronize both",
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => "the peer has not renewed its certificate, or the clock of this host is ahead",
        rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the certificate of this process was not renewed, or the clock of the peer is wrong"
        }
        _ => return error,
    };

    let explained = Explained {
        rejection: Rejection::CertificateTime,
        text: format!("{tls}; {advice}"),
    };
    io::Error::new(error.kind(), explained)
}
