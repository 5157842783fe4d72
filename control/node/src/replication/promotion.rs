//! Changes which datacenter is the primary.

use std::time::{Duration, UNIX_EPOCH};

use callboard_proto::api::query::Consistency;
use callboard_registry::{FactKey, PrimaryRow, Replicate};
use tracing::info;

use super::handle::{Replication, new_federation};
use super::message::Purpose;
use super::secondary::OwnEntries;
use crate::text::timestamp::rfc3339;

/// How long a link that was refused may take to come up.
const LINK_WAIT: Duration = Duration::from_secs(5);

impl Replication {
    /// Leaves the present federation for that of another primary. No entry changes yet.
    ///
    /// # Errors
    /// Says why not.
    pub async fn name_primary(&self, primary: &str) -> Result<(), String> {
        if primary == self.links.own() {
            return Err("a datacenter cannot follow itself; promote it instead".to_owned());
        }
        if *primary != *self.links.primary() {
            let link = self
                .links
                .status(primary)
                .ok_or_else(|| format!("no datacenter {primary:?} is known"))?;
            if link.following.is_some() {
                return Err(format!("{primary} is a secondary; promote it first"));
            }
            self.set_primary(
                self.cluster.registry().primary().cloned(),
                new_federation(primary),
            )
            .await?;
        }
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
            .map_err(|_elapsed| format!("{primary} is the primary now, but its link is down"))
    }

    fn loss_by_force(&self, primary: &str) -> String {
        let last = self
            .status()
            .last_success
            .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let since = last.map_or_else(
            || "the last replication".into(),
            |time| rfc3339(time.as_secs().cast_signed()),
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
    /// Says why not.
    pub async fn promote(&self, force: bool) -> Result<(), String> {
        self.cluster
            .query(Consistency::Leader)
            .await
            .map_err(|error| error.to_string())?;
        if !self.is_secondary() {
            return Ok(());
        }
        let Some(present) = self.links.primary_row() else {
            if !force {
                return Err(
                    "this datacenter has never replicated the primary's entries; -force begins \
                     without them"
                        .to_owned(),
                );
            }
            return self
                .set_primary(None, new_federation(self.links.own()))
                .await;
        };
        let former = FactKey::WasPrimary(present.datacenter.clone());
        let handed_over = async {
            self.check().await?;
            self.plan(Purpose::Succeed, OwnEntries::Keep).await
        };
        let writes = match handed_over.await {
            Ok(plan) => plan.writes,
            Err(_) if force => {
                let primary = PrimaryRow {
                    datacenter: self.links.own().into(),
                    epoch: present.epoch + 1,
                    ..present
                };
                vec![Replicate {
                    seen: None,
                    primary,
                    removed: Vec::new(),
                    changed: Vec::new(),
                }]
            }
            Err(reason) => {
                return Err(format!(
                    "{} did not hand over: {reason}; {}",
                    present.datacenter,
                    self.loss_by_force(&present.datacenter)
                ));
            }
        };
        self.note([former, FactKey::WasPrimary(self.links.own().into())])
            .await?;
        for write in writes {
            // Meanwhile the leader may have replicated, or have heard of this promotion.
            loop {
                let seen = self.cluster.registry().primary().cloned();
                match self
                    .write(Replicate {
                        seen: seen.clone(),
                        ..write.clone()
                    })
                    .await
                {
                    Err(_) if self.cluster.registry().primary() != seen.as_ref() => {}
                    written => break written?,
                }
            }
        }
        info!("this datacenter is the primary now");
        Ok(())
    }
}
