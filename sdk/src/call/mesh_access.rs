//! How calls reach an instance that is in the mesh, and why some do so in plaintext.
//!
//! `gate` lets plaintext go only to a service in permissive mode. Otherwise the error of the call
//! has the reason and the remedy, which are also logged once.

use std::sync::{Arc, Once};

use super::caller_identity::CallerIdentity;
use crate::endpoint::Endpoint;
use crate::net::Dialer;

/// What the calls of a destination do at an instance that declares mutual TLS.
#[derive(Clone)]
pub(crate) enum MeshAccess {
    /// The settings or the application decide about TLS.
    Configured,
    /// They use the client's certificate, if it has one.
    Follow(Arc<CallerIdentity>),
    Plaintext(PlaintextCall),
}

/// Why a call to an instance in the mesh is in plaintext, with the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PlaintextCall {
    NoFeature,
    NoName,
    NoCertificate,
    NoClient,
    Chosen,
    #[cfg(feature = "reqwest")]
    Reqwest,
    #[cfg(feature = "tower")]
    Tower,
}

/// The explanation of a failed call in plaintext.
#[derive(Debug, thiserror::Error)]
#[error(
    "the instance is in the mesh and requires mutual TLS, unless its service is in permissive \
     mode; {}",
    .0.reason_and_remedy()
)]
pub(super) struct NeedsMutualTls(pub(super) PlaintextCall);

impl MeshAccess {
    /// Returns the dialer for an endpoint and the service in its certificate; none if it is not
    /// called with the client's certificate.
    pub(super) async fn dialer_for<'a>(
        &'a self,
        endpoint: &'a Endpoint,
    ) -> Option<(&'a Dialer, &'a str)> {
        let Self::Follow(identity) = self else {
            return None;
        };
        let service = endpoint.mesh_service.as_deref()?;
        Some((identity.dialer().await?, service))
    }

    /// Returns why instances in the mesh are called in plaintext now; none if they are not.
    pub(super) fn plaintext(&self) -> Option<PlaintextCall> {
        match self {
            Self::Configured => None,
            Self::Plaintext(call) => Some(*call),
            Self::Follow(identity) if identity.dialer.get().is_some() => None,
            Self::Follow(identity) if identity.name.get().is_none() => Some(PlaintextCall::NoName),
            Self::Follow(_) => Some(PlaintextCall::NoCertificate),
        }
    }

    /// Warns if an endpoint is in the mesh and is about to be called in plaintext. The process does
    /// so once for each reason.
    pub(crate) fn warn_of_plaintext(&self, endpoint: &Endpoint) {
        if let Some(service) = endpoint.mesh_service.as_deref()
            && let Some(call) = self.plaintext()
            && let Some(warned) = call.warned()
        {
            warned.call_once(|| {
                tracing::warn!(
                    service,
                    hint = call.reason_and_remedy(),
                    "calling the mesh in plaintext, which fails in strict mode"
                );
            });
        }
    }
}

impl PlaintextCall {
    /// Returns the text for the error of a failed call, and for the hint in the log.
    fn reason_and_remedy(self) -> &'static str {
        match self {
            Self::NoFeature => {
                "this program was built without TLS: enable the feature `tls` of callboard"
            }
            Self::NoName => {
                "this caller has no name and so no certificate: name it with --service, or with \
                 ClientBuilder::caller"
            }
            Self::NoCertificate => {
                "this caller got no certificate from the registry, for a reason that it has \
                 logged: its token needs service:write for its name"
            }
            Self::NoClient => {
                "a balancer of a watch has no certificate: use one of Client::balancer"
            }
            Self::Chosen => {
                "these calls are set to plaintext: remove calls.mesh = false, or replace \
                 Client::plaintext_balancer by Client::balancer"
            }
            #[cfg(feature = "reqwest")]
            Self::Reqwest => {
                "reqwest opens its connections in plaintext: call with Client::service and the \
                 feature `tls`, or through a sidecar"
            }
            #[cfg(feature = "tower")]
            Self::Tower => {
                "BalanceLayer adds no TLS to the services that it makes: call with Client::http or \
                 Client::connect and the feature `tls`, or through a sidecar"
            }
        }
    }

    /// Returns the mark of the warning; none if there is nothing to warn of.
    fn warned(self) -> Option<&'static Once> {
        static NO_FEATURE: Once = Once::new();
        static NO_NAME: Once = Once::new();
        #[cfg(feature = "reqwest")]
        static REQWEST: Once = Once::new();

        match self {
            Self::NoFeature => Some(&NO_FEATURE),
            Self::NoName => Some(&NO_NAME),
            #[cfg(feature = "reqwest")]
            Self::Reqwest => Some(&REQWEST),
            // The attempt to obtain the certificate has its own warning.
            Self::NoCertificate | Self::Chosen => None,
            // The application may add TLS itself.
            Self::NoClient => None,
            #[cfg(feature = "tower")]
            Self::Tower => None,
        }
    }
}
