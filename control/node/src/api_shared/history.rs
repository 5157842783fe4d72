//! The bodies of `/v1/history/…`, which the API writes and the command line reads.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_proto::text::Text;
use callboard_registry::{Subject, Version};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::difference::{Owner, describe};
use crate::text::timestamp::rfc3339;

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
    /// A version without its value.
    #[must_use]
    pub fn of(subject: &Subject, version: &Version, is_newest: bool) -> VersionShown {
        let author = version.author.as_deref();
        let content = version.content.as_ref();
        VersionShown {
            key: subject.name().clone(),
            version: version.index.0,
            action: if content.is_some() {
                VersionAction::Set
            } else {
                VersionAction::Delete
            },
            time: author.map(|author| rfc3339(author.time.as_secs().cast_signed())),
            accessor: author
                .map(|author| author.accessor.clone())
                .unwrap_or_default(),
            description: author
                .map(|author| author.description.clone())
                .unwrap_or_default(),
            flags: content.map_or(0, |content| content.flags),
            size: content.map_or(0, |content| content.value.len()),
            change: None,
            current: is_newest && content.is_some(),
            creation: false,
            value: None,
        }
    }

    /// Adds what the version has changed since the one `before` it.
    #[must_use]
    pub fn with_change(
        self,
        subject: &Subject,
        version: &Version,
        before: Option<&Version>,
    ) -> VersionShown {
        let Some(new) = &version.content else {
            return self;
        };
        let old = before.and_then(|before| before.content.as_ref());
        let owner = if subject.entry().is_some() {
            Owner::Entry
        } else {
            Owner::Key
        };

        let mut change = describe(old.map(|old| &*old.value), &new.value, owner);
        if let Some(old) = old.filter(|old| old.flags != new.flags) {
            change += &format!(", flags {} → {}", old.flags, new.flags);
        }
        VersionShown {
            change: Some(change),
            ..self
        }
    }

    /// Adds the value of the version.
    #[must_use]
    pub fn with_value(self, version: &Version) -> VersionShown {
        VersionShown {
            value: version
                .content
                .as_ref()
                .map(|content| STANDARD.encode(&content.value)),
            ..self
        }
    }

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
