//! Why a release cannot be started or changed.

/// Nothing was written, unless the cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The plan cannot be used.
    #[error("Invalid release: {0}")]
    Invalid(String),
    /// The service has no release.
    #[error("{0} has no release")]
    NotFound(String),
    /// The rules, the instances or the state of the release forbid it.
    #[error("{0}")]
    Conflict(String),
    /// The write may or may not have taken effect.
    #[error(transparent)]
    Cluster(#[from] callboard_cluster::Error),
}
