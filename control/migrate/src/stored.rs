//! Reads what the bridge of 0.3.1 has stored in keys: the leading side, and its ledger.

use std::collections::HashMap;

use callboard_cluster::acl::digest;
use callboard_proto::bridge::Side;

use crate::document::RowId;
use crate::error::Error;
use crate::remote::Remote;
use crate::store;

const LEADER: &str = "callboard-bridge/leader";
const LEDGER: &str = "callboard-bridge/rows/";

/// The side that leads; none unless that bridge has begun the move.
pub(crate) async fn leader(callboard: &Remote) -> Result<Option<Side>, Error> {
    store::load(callboard, LEADER).await
}

/// The digests of each row on both sides, by the digest of its name.
#[derive(Debug, Default)]
pub(crate) struct FormerLedger(HashMap<String, [Option<String>; 2]>);

impl FormerLedger {
    pub(crate) async fn load(callboard: &Remote) -> Result<FormerLedger, Error> {
        let parts = store::load_all::<HashMap<_, _>>(callboard, LEDGER).await?;
        Ok(FormerLedger(parts.into_values().flatten().collect()))
    }

    /// Whether Consul and Callboard had the row. The digests are of another form than today's, so
    /// they tell no more.
    pub(crate) fn sides_with(&self, row: &RowId) -> Option<[bool; 2]> {
        if self.0.is_empty() {
            return None;
        }
        let digests = self.0.get(&digest(&row.to_string())[..12])?;
        Some(digests.each_ref().map(Option::is_some))
    }
}
