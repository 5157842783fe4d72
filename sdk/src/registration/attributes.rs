//! The parts of a registration that change at run time: tags, metadata and weights.
//!
//! The guard changes them, and the reconciler sends the latest version.

use std::collections::BTreeMap;

use callboard_proto::api::agent::OWNER_META;
use callboard_proto::api::agent::{ServiceRequest, WeightsRequest};
use callboard_proto::api::valid::InvalidRequest;
use tokio::sync::watch;

use crate::error::Error;

#[derive(Clone, PartialEq)]
pub(super) struct Attributes {
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) weights: Option<WeightsRequest>,
}

impl Attributes {
    fn write_to(self, request: &mut ServiceRequest) {
        request.tags = self.tags;
        request.meta = self.meta;
        request.weights = self.weights;
    }
}

/// Why a change of the attributes is refused.
#[derive(Debug, thiserror::Error)]
enum InvalidChange {
    #[error("the key {OWNER_META} identifies this process and cannot be changed")]
    Owner,
    #[error("with EnableTagOverride, tags are changed in the catalog")]
    OverriddenTags,
    #[error(transparent)]
    Request(#[from] InvalidRequest),
}

/// The attributes that the application wants, and whether the registry has them.
pub(super) struct DesiredAttributes {
    versions: watch::Sender<Versions>,
    tag_override: bool,
}

struct Versions {
    attributes: Attributes,
    latest: u64,
    confirmed: u64,
}

impl DesiredAttributes {
    pub(super) fn of(request: &ServiceRequest) -> Self {
        let attributes = Attributes {
            tags: request.tags.clone(),
            meta: request.meta.clone(),
            weights: request.weights,
        };
        let versions = watch::Sender::new(Versions {
            attributes,
            latest: 1,
            confirmed: 0,
        });
        Self {
            versions,
            tag_override: request.enable_tag_override,
        }
    }

    /// Applies a change, unless the registry would refuse it: then a lost instance could not be
    /// registered again.
    pub(super) fn change(
        &self,
        setting: &'static str,
        change: impl FnOnce(&mut Attributes),
    ) -> Result<(), Error> {
        let mut result = Ok(());
        self.versions.send_if_modified(|versions| {
            let mut new = versions.attributes.clone();
            change(&mut new);
            result = self.check(&versions.attributes, &new);
            let changed = result.is_ok() && new != versions.attributes;
            if changed {
                versions.attributes = new;
                versions.latest += 1;
            }
            changed
        });

        result.map_err(|error| Error::Config {
            setting,
            reason: error.to_string(),
        })
    }

    /// Adds or removes one tag.
    pub(super) fn set_tag(&self, tag: &str, is_wanted: bool) -> Result<(), Error> {
        self.change("tags", |Attributes { tags, .. }| {
            if !is_wanted {
                tags.retain(|other| other != tag);
            } else if !tags.iter().any(|other| other == tag) {
                tags.push(tag.to_owned());
            }
        })
    }

    fn check(&self, old: &Attributes, new: &Attributes) -> Result<(), InvalidChange> {
        if new.meta.get(OWNER_META) != old.meta.get(OWNER_META) {
            return Err(InvalidChange::Owner);
        }
        if self.tag_override && new.tags != old.tags {
            return Err(InvalidChange::OverriddenTags);
        }

        // The registry's own validation applies to whole registrations, so one is made up.
        let mut request = ServiceRequest {
            name: "any".to_owned(),
            ..ServiceRequest::default()
        };
        new.clone().write_to(&mut request);
        request.instance()?;
        Ok(())
    }

    /// Writes the latest attributes into a request, and returns their version.
    pub(super) fn write_to(&self, request: &mut ServiceRequest) -> u64 {
        let versions = self.versions.borrow();
        versions.attributes.clone().write_to(request);
        versions.latest
    }

    /// Has the attributes sent again, although they are unchanged.
    pub(super) fn resend(&self) {
        self.versions.send_modify(|versions| versions.latest += 1);
    }

    /// Records that the registry has accepted a version.
    pub(super) fn confirm(&self, version: u64) {
        self.versions
            .send_modify(|versions| versions.confirmed = version);
    }

    /// Waits until there is a change to send.
    pub(super) async fn unconfirmed(&self) {
        self.wait_for(|versions| versions.confirmed < versions.latest)
            .await;
    }

    /// Waits until the registry has accepted the changes made so far.
    pub(super) async fn confirmed(&self) {
        let latest = self.versions.borrow().latest;
        self.wait_for(|versions| versions.confirmed >= latest).await;
    }

    async fn wait_for(&self, wanted: impl FnMut(&Versions) -> bool) {
        // Cannot fail, because `self` keeps the channel open.
        let _ = self.versions.subscribe().wait_for(wanted).await;
    }
}
