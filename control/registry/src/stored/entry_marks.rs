//! The names with which releases before [`OLDEST_PEER`](super::OLDEST_PEER) have marked log entries.

/// 0.4.0 and 0.5.0 were never published: 0.3.1 wrote their commands.
pub(crate) const NAMES: [&str; 7] = [
    "0.4.0",
    "0.5.0",
    "0.3.1",
    "0.3.1+wan",
    "0.6.0",
    "0.6.0+releases",
    "0.6.0+bridge",
];
