//! The bodies of `/v1/history/…`, which the API writes and the command line reads.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_proto::text::Text;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a write did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VersionAction {
    /// It stored a value.
    Set,
    /// It deleted the key or entry.
    Delete,
}

/// A version of a key or config entry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VersionShown {
    /// The key, or `kind/name`.
    pub key: Text,
    /// The index of the write.
    pub version: u64,
    /// What the write did.
    pub action: VersionAction,
    /// The time in RFC 3339; null if the write was not recorded.
    pub time: Option<Text>,
    /// The accessor of the writer's token.
    #[serde(rename = "AccessorID")]
    pub accessor: Text,
    /// The description of that token.
    pub description: Text,
    /// The flags of the key.
    pub flags: u64,
    /// The length of the value, in bytes.
    pub size: usize,
    /// What the write changed since the version before it, in one line. Missing for a deletion, and
    /// outside a list of versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<String>,
    /// Whether this is the live value.
    pub current: bool,
    /// Whether this only version created the key or entry, so that a rollback deletes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creation: bool,
    /// The value in base64; null in lists, and for a deletion.
    pub value: Option<String>,
}

impl VersionShown {
    /// Decodes the value.
    ///
    /// # Errors
    /// If it is not base64.
    pub fn bytes(&self) -> Result<Option<Vec<u8>>, base64::DecodeError> {
        self.value
            .as_ref()
            .map(|value| STANDARD.decode(value))
            .transpose()
    }
}

/// The result of a rollback.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RolledBack {
    /// The keys, or the entry, that were written.
    pub keys: Vec<Text>,
    /// The version that was restored, or 0 if a creation was undone; for a tree, the deletion that
    /// was undone.
    pub version: u64,
    /// The number of keys of that deletion that the history does not hold.
    pub missing: usize,
}
