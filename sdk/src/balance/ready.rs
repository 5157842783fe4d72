//! The first snapshot of a balancer: how calls wait for it, and why there is nothing to call.

use std::sync::{Arc, Weak};

use super::balancer::Balancer;
use super::guard::{NoEndpoint, PickGuard};
use super::request::PickRequest;
use super::source::SnapshotSource;
use crate::endpoint::HiddenBy;
use crate::error::{Cause, Error};

impl Balancer {
    /// Waits until the registry has responded for the first time, for at most
    /// [`crate::ClientBuilder::discover_timeout`]. Returns whether it has; immediately once it has,
    /// and for a balancer that no registry updates. Every adapter does this before its first
    /// call.
    pub async fn ready(&self) -> bool {
        if !self.has_snapshot()
            && let Some(source) = self.source()
        {
            source.first_snapshot().await;
        }
        self.has_snapshot()
    }

    /// Picks as [`Self::pick`] does, after the registry's first response: see [`Self::ready`].
    ///
    /// # Errors
    /// As [`Self::pick`].
    pub async fn pick_ready(&self, request: &PickRequest<'_>) -> Result<PickGuard, NoEndpoint> {
        self.ready().await;
        self.pick(request)
    }

    /// Returns whether a snapshot was published.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.shared.current.load().snapshot.generation() > 0
    }

    /// Sets the source of snapshots for this balancer; only the first call counts.
    pub(crate) fn set_source(&self, source: Weak<dyn SnapshotSource>) {
        // An error only says that a source is set already.
        let _ = self.shared.source.set(source);
    }

    /// Returns whether a registry updates this balancer.
    #[cfg(feature = "tower")]
    pub(crate) fn has_source(&self) -> bool {
        self.source().is_some()
    }

    pub(super) fn source(&self) -> Option<Arc<dyn SnapshotSource>> {
        self.shared.source.get()?.upgrade()
    }

    /// Returns the permission for lack of which instances are missing.
    pub(crate) fn hidden_by(&self) -> Option<HiddenBy> {
        self.source()?.hidden_by()
    }

    /// Returns [`Error::Hidden`] if access control hides instances from this balancer.
    #[must_use]
    pub(crate) fn hidden(&self) -> Option<Error> {
        Some(Error::Hidden {
            permission: self.hidden_by()?.as_str(),
            service: self.snapshot().service().to_string(),
        })
    }

    /// Says why there is no endpoint to call; none when there is one.
    pub(crate) fn explain(&self) -> Option<Cause> {
        let snapshot = self.snapshot();
        if snapshot.generation() == 0 {
            return Some(match self.source() {
                Some(source) => source.missing(),
                None => "no registry was asked for the service".into(),
            });
        }

        // The instances that the token may not see could be healthy, and meet the conditions.
        let exclusion = self.exclusion(&snapshot);
        if (snapshot.eligible_len() == 0 || exclusion.is_some())
            && let Some(hidden) = self.hidden()
        {
            return Some(hidden.into());
        }
        if let Some(exclusion) = exclusion {
            return Some(exclusion.into());
        }

        let listed = snapshot.members().len();
        if listed == 0 {
            return Some("the registry lists no instance of the service".into());
        }
        if snapshot.eligible_len() > 0 {
            return None;
        }

        let mut text = format!("none of its {listed} instances is passing");
        if snapshot.members().iter().any(|member| member.has_ended()) {
            text += "; one has closed its port and the registry has not heard from it since, so \
                     another program may have that port now";
        }
        Some(text.into())
    }
}
