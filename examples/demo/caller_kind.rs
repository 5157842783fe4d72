//! The two ways in which the demo calls its service. Nearly everything is counted for each of them.

use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize};

/// The kind of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerKind {
    /// The SDK, in this process.
    Sdk,
    /// A plain HTTP client, through the sidecar.
    Sidecar,
}

impl CallerKind {
    pub(crate) const ALL: [Self; 2] = [Self::Sdk, Self::Sidecar];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Sdk => "SDK",
            Self::Sidecar => "sidecar",
        }
    }
}

/// One value for each kind of caller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PerCaller<T> {
    pub(crate) sdk: T,
    pub(crate) sidecar: T,
}

impl PerCaller<u64> {
    pub(crate) fn total(self) -> u64 {
        self.sdk + self.sidecar
    }

    /// Returns by how much the counts have grown.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            sdk: self.sdk.saturating_sub(earlier.sdk),
            sidecar: self.sidecar.saturating_sub(earlier.sidecar),
        }
    }
}

impl<T> Index<CallerKind> for PerCaller<T> {
    type Output = T;

    fn index(&self, kind: CallerKind) -> &T {
        match kind {
            CallerKind::Sdk => &self.sdk,
            CallerKind::Sidecar => &self.sidecar,
        }
    }
}

impl<T> IndexMut<CallerKind> for PerCaller<T> {
    fn index_mut(&mut self, kind: CallerKind) -> &mut T {
        match kind {
            CallerKind::Sdk => &mut self.sdk,
            CallerKind::Sidecar => &mut self.sidecar,
        }
    }
}
