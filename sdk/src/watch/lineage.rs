//! Tells a deregistration from a loss of data, so that `mass_removal` withholds only the latter.

use callboard_proto::api::meta::LINEAGE;

/// The history to which a complete response belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lineage {
    /// It changes with the server, its restart, a restore, and the caller's permissions.
    Stated(u64),
    /// Consul states none, and neither does a copy of a remote service.
    Unstated,
    /// There was no response yet, or a change stream has started over.
    Broken,
}

impl Lineage {
    pub(super) fn read<'a>(header: impl Fn(&str) -> Option<&'a str>) -> Self {
        header(LINEAGE)
            .and_then(|text| text.parse().ok())
            .map_or(Self::Unstated, Self::Stated)
    }

    /// Returns whether this many endpoints, which the next response lacks, count as deregistered.
    pub(super) fn explains(self, next: Self, missing: usize) -> bool {
        match self {
            Self::Stated(_) => self == next,
            // Instances are deregistered one by one.
            Self::Unstated => self == next && missing == 1,
            Self::Broken => false,
        }
    }
}
