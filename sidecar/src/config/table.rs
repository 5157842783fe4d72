//! Declares a table of the settings file, so that each of its settings is written once.
//!
//! A field is the key, and its doc comment goes into the schema and the reference. Its `#[arg]`
//! makes it a flag and a variable too. Its type says how two sources are merged.

use std::collections::BTreeMap;

/// Declares a table in which every setting may be missing.
macro_rules! table {
    (
        $(#[$attribute:meta])*
        $vis:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_vis:vis $field:ident: $type:ty,)*
        }
    ) => {
        #[derive(Debug, Clone, Default, serde::Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        $(#[$attribute])*
        $vis struct $name {
            $($(#[$field_attribute])* $field_vis $field: $type,)*
        }

        impl $crate::config::table::Setting for $name {
            fn merge(self, lower: Self) -> Self {
                Self {
                    $($field: self.$field.merge(lower.$field),)*
                }
            }
        }
    };
}
pub(super) use table;

/// The value of a key, or a whole table, from one source such as the flags or the file.
pub(super) trait Setting {
    /// Returns this value if it is set, or else that of a source with lower precedence.
    fn merge(self, lower: Self) -> Self;
}

impl<T> Setting for Option<T> {
    fn merge(self, lower: Self) -> Self {
        self.or(lower)
    }
}

/// A flag without a value can only turn a setting on.
impl Setting for bool {
    fn merge(self, lower: Self) -> Self {
        self || lower
    }
}

/// Lists replace each other, and are not joined.
impl<T> Setting for Vec<T> {
    fn merge(self, lower: Self) -> Self {
        if self.is_empty() { lower } else { self }
    }
}

impl<T> Setting for BTreeMap<String, T> {
    fn merge(self, lower: Self) -> Self {
        if self.is_empty() { lower } else { self }
    }
}
