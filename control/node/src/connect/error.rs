//! Why a certificate request failed.

use super::settings::SettingsError;
use super::sign::SignError;

/// Why there is no certificate. Clients see the text.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The service mesh is disabled.
    #[error("Connect must be enabled in order to use this endpoint")]
    Disabled,
    /// This datacenter is a secondary without roots.
    #[error("the roots of the mesh have not arrived from the primary datacenter yet")]
    NotReplicated,
    /// The CA configuration is invalid. Nothing was changed.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// Signing failed. Nothing was changed.
    #[error(transparent)]
    Sign(#[from] SignError),
    /// Other nodes kept changing the CA at the same time. Nothing was changed.
    #[error("the CA is being changed by another request; try again")]
    Busy,
    /// The limit on services with certificates on this node is reached.
    #[error("this node already holds certificates for {max} services, which is the limit")]
    TooManyLeaves {
        /// The limit.
        max: usize,
    },
    /// The registry could not be written or read.
    #[error(transparent)]
    Cluster(#[from] callboard_cluster::Error),
}
