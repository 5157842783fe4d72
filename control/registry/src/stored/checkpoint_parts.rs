//! The checkpoint formats 6 to 14. Each is the one before it, with one more part at its end.
//!
//! Up to 0.8.0, a node wrote the oldest format that had room for its registry.

/// The format that has only the rows of 0.3.0.
pub(crate) const OLDEST_FORMAT: u8 = 6;

/// A part that follows those rows. Its value is the first format that has it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Part {
    /// Readable secrets of tokens, as pairs of accessor and secret.
    Secrets = 7,
    /// Operators' decisions.
    Decisions = 8,
    /// The row of the primary datacenter.
    Primary = 9,
    /// The facts of the federation.
    Facts = 10,
    /// The releases of services.
    Releases = 11,
    /// The row of a move from Consul.
    Bridge = 12,
    /// What edges share for ACME.
    Acme = 13,
    /// The sites. A registry without one is written in the format before, which servers of 0.8.0
    /// read during an upgrade.
    Sites = 14,
}

impl Part {
    pub(crate) fn is_in(self, format: u8) -> bool {
        format >= self as u8
    }
}
