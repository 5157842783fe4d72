//! What two servers tell each other, and whether they may be linked.

use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

use super::directory::{Directory, Record, is_name};
use super::primary::{Claim, Progress};

/// The route of greetings.
pub(super) const PATH: &str = "/link/greeting";
/// The largest greeting, in bytes.
pub(super) const GREETING_MAX: usize = 1024 * 1024;

/// The request and the response, as JSON, so that later releases can add fields.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Greeting {
    pub(super) datacenter: String,
    /// The name of the sender.
    pub(super) node: String,
    pub(super) own: Record,
    pub(super) has_leader: bool,
    pub(super) access_control: bool,
    pub(super) primary: Claim,
    pub(super) others: Directory,
    /// A digest of the sender's name with each of its gossip keys; none with TLS.
    #[serde(default)]
    pub(super) key_proofs: Vec<Text>,
    /// Whether the sender replicates the primary, or why not; none from the primary.
    #[serde(default)]
    pub(super) following: Option<Result<(), String>>,
    /// How far the sender has replicated.
    #[serde(default)]
    pub(super) progress: Option<Progress>,
}

impl Greeting {
    /// Checks that the server that sent `other` may be linked with the server that this greeting
    /// describes. `is_federated` says that `other` has proved to be of the same federation. The two
    /// may then name different primary datacenters, as happens after one was promoted.
    pub(super) fn admits(&self, other: &Greeting, is_federated: bool) -> Result<(), String> {
        let ours = &self.datacenter;
        let theirs = &other.datacenter;
        if !is_name(theirs) {
            return Err(format!(
                "{theirs:?} cannot be the name of a linked datacenter"
            ));
        }
        // Servers of one datacenter greet each other too, so an equal name alone is no conflict.
        if ours == theirs && self.own.is_rival(&other.own) {
            return Err(format!(
                "two clusters are named {ours}; give each its own datacenter"
            ));
        }

        // Both sides must agree on access control, or the side without it would be a way into the
        // other.
        if self.access_control != other.access_control {
            let (on, off) = if self.access_control {
                (ours, theirs)
            } else {
                (theirs, ours)
            };
            return Err(format!("access control is on in {on} and off in {off}"));
        }

        // Tokens come from the primary, so both sides must have the same one.
        let primaries = (&self.primary.datacenter, &other.primary.datacenter);
        if self.access_control && ours != theirs && !is_federated && primaries.0 != primaries.1 {
            return Err(format!(
                "with access control, a link needs one primary_datacenter; {ours} has {}, and \
                 {theirs} has {}",
                primaries.0, primaries.1
            ));
        }
        Ok(())
    }
}
