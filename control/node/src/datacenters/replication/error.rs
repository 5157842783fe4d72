//! Why an operator's change of the federation did not happen.

/// The error of following, expelling or admitting a datacenter.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The named datacenter does not fit the change. Nothing was written.
    #[error(transparent)]
    Unfit(#[from] UnfitDatacenter),
    /// The change is valid, but a write or a link failed. The text says which.
    #[error("{0}")]
    Failed(String),
}

/// Why a change cannot apply to the datacenter that it names.
#[derive(Debug, thiserror::Error)]
pub enum UnfitDatacenter {
    /// It has never been linked.
    #[error("no datacenter {0:?} is known; callboard join -wan links a new one")]
    Unknown(String),
    /// It is to expel or admit itself.
    #[error("this is {0}; run the command in another datacenter")]
    Own(String),
    /// It is to be expelled, but is the primary.
    #[error("{0} is the primary; promote another datacenter first")]
    Primary(String),
    /// It is to follow itself.
    #[error("a datacenter cannot follow itself; promote it instead")]
    FollowsItself,
    /// It is to be followed, but is a secondary.
    #[error("{0} is a secondary; promote it first")]
    Secondary(String),
}
