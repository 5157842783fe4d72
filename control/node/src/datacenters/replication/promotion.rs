//! Changes which datacenter is the primary.

use std::time::{Duration, UNIX_EPOCH};

use callboard_common::responses::datacenters::Promotion;
use callboard_proto::api::query::Consistency;
use callboard_proto::rfc3339;
use callboard_registry::{FactKey, PrimaryRow, Replicate};
use tracing::{info, warn};

use super::error::{ChangeError, UnfitDatacenter};
use super::handle::{Replication, new_federation};
use super::message::Purpose;
use super::secondary::OwnEntries;

/// How long a link that was refused may take to come up.
const LINK_WAIT: Duration = Duration::from_secs(5);

impl Replication {
    /// Makes this datacenter a secondary of `primary`, and waits for the link to it. If that is
    /// another primary than before, this datacenter leaves its federation. No replicated entry
    /// changes yet.
    ///
    /// # Errors
    /// If `primary` is this datacenter, is unknown or is a secondary, if the change cannot be
    /// written, or if the link does not come up.
    pub async fn name_primary(&self, primary: &str) -> Result<(), ChangeError> {
        if primary == self.links.own() {
            return Err(UnfitDatacenter::FollowsItself.into());
        }

        if *primary != *self.links.primary() {
            let link = self
                .links
                .status(primary)
                .ok_or_else(|| UnfitDatacenter::Unknown(primary.to_owned()))?;
            if link.following.is_some() {
                return Err(UnfitDatacenter::Secondary(primary.to_owned()).into());
            }
            self.set_primary(
                self.cluster.registry().primary().cloned(),
                new_federation(primary),
            )
            .await
            .map_err(ChangeError::Failed)?;
        }

        // The command succeeds only once the link is up, so that the operator learns if it is not.
        let mut changes = self.links.subscribe();
        let linked = async {
            while self
                .links
                .status(primary)
                .is_none_or(|link| link.connected.is_none())
                && changes.changed().await.is_ok()
            {}
        };
        tokio::time::timeout(LINK_WAIT, linked)
            .await
            .map_err(|_elapsed| {
                ChangeError::Failed(format!(
                    "{primary} is the primary now, but its link is down"
                ))
            })
    }

    /// Tells the operator what a forced promotion would lose.
    fn loss_by_force(&self, primary: &str) -> String {
        let last = self
            .status()
            .last_success
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let since = last.map_or_else(
            || "the last replication".into(),
            |time| rfc3339::format_seconds(time.as_secs().cast_signed()),
        );
        format!(
            "-force overwrites what {primary} has written since {since} in all datacenters, \
             except deletions of tokens, policies and roles, and denying intentions"
        )
    }

    /// Makes this datacenter the primary. The present one hands over its last entries and becomes a
    /// secondary. With `force`, the promotion also happens if that fails.
    ///
    /// # Errors
    /// If a read or write of the registry fails or, without `force`, there is no handover.
    pub async fn promote(&self, force: bool) -> Result<Promotion, String> {
        // The read only waits until this server has caught up with the leader.
        self.cluster
            .query(Consistency::Leader)
            .await
            .map_err(|error| error.to_string())?;
        if !self.is_secondary() {
            return Ok(Promotion::default());
        }

        // Without a row there is no federation to take over, only a new one to found.
        let Some(present) = self.links.primary_row() else {
            let reason = "this datacenter has never replicated the primary's entries";
            if !force {
                return Err(format!("{reason}; -force begins without them"));
            }
            self.set_primary(None, new_federation(self.links.own()))
                .await?;
            return Ok(promoted(Some(reason.to_owned())));
        };

        // `check` tries the replication without a handover first: once the primary is asked to hand
        // over, it steps down, even if its entries are then refused here.
        let former = FactKey::WasPrimary(present.datacenter.clone());
        let handed_over = async {
            self.check().await?;
            self.plan(Purpose::TakeOver, OwnEntries::Keep).await
        };
        let handed_over = handed_over
            .await
            .map_err(|reason| format!("{} did not hand over: {reason}", present.datacenter));
        let handover_error = handed_over.as_ref().err().cloned();

        let writes = match handed_over {
            Ok(plan) => plan.writes,
            Err(_) if force => {
                // The higher epoch makes the others, the former primary too, follow this one.
                let primary = PrimaryRow {
                    datacenter: self.links.own().into(),
                    epoch: present.epoch + 1,
                    ..present
                };
                vec![Replicate {
                    // `write_over_present_row` fills this in.
                    seen: None,
                    primary,
                    removed: Vec::new(),
                    changed: Vec::new(),
                }]
            }
            Err(reason) => {
                return Err(format!(
                    "{reason}; {}",
                    self.loss_by_force(&present.datacenter)
                ));
            }
        };

        // The old and the new primary are recorded, so that each may replicate without a token.
        self.record_facts([former, FactKey::WasPrimary(self.links.own().into())])
            .await?;
        for write in writes {
            self.write_over_present_row(write).await?;
        }
        Ok(promoted(handover_error))
    }

    /// Writes, whatever the present row of the primary is. Meanwhile the leader may have
    /// replicated, or have heard of this promotion, and either changes the row.
    async fn write_over_present_row(&self, write: Replicate) -> Result<(), String> {
        loop {
            let seen = self.cluster.registry().primary().cloned();
            let attempt = Replicate {
                seen: seen.clone(),
                ..write.clone()
            };
            match self.write(attempt).await {
                Err(_) if self.cluster.registry().primary() != seen.as_ref() => {}
                written => return written,
            }
        }
    }
}

/// Logs a finished promotion.
fn promoted(handover_error: Option<String>) -> Promotion {
    match &handover_error {
        Some(reason) => warn!(reason, "this datacenter is the primary now, by force"),
        None => info!("this datacenter is the primary now"),
    }
    Promotion { handover_error }
}
