//! Describes a version of a key or a config entry, for `/v1/history/…`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_common::responses::history::{VersionAction, VersionShown};
use callboard_common::text::difference::{Owner, describe};
use callboard_proto::rfc3339;
use callboard_registry::{Subject, Version};

/// A version without its value.
pub(super) fn shown(subject: &Subject, version: &Version, is_newest: bool) -> VersionShown {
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
        time: author
            .map(|author| rfc3339::format_seconds(author.time.as_secs().cast_signed()).into()),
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
pub(super) fn with_change(
    shown: VersionShown,
    subject: &Subject,
    version: &Version,
    before: Option<&Version>,
) -> VersionShown {
    let Some(new) = &version.content else {
        return shown;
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
        ..shown
    }
}

/// Adds the value of the version.
pub(super) fn with_value(shown: VersionShown, version: &Version) -> VersionShown {
    VersionShown {
        value: version
            .content
            .as_ref()
            .map(|content| STANDARD.encode(&content.value)),
        ..shown
    }
}
