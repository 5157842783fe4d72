//! Declares a table of the settings file, so that each of its settings is written once.
//!
//! A field is the key, and its doc comment goes into the schema and the reference. Its `#[arg]`
//! makes it a flag and a variable too. Its type says how two sources are merged.

use std::collections::BTreeMap;

use serde_json::Value;

/// Declares a table in which every setting may be missing.
///
/// The settings in `added` are those for which `Config` and its parts have no field. The code that
/// needs one reads it from `ExtendedConfig::written`. `/config` shows it, and a change of it needs
/// a restart.
macro_rules! table {
    (
        $(#[$attribute:meta])*
        $vis:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_vis:vis $field:ident: $type:ty,)*
        }
        $(added {
            $($(#[$added_attribute:meta])* $added_vis:vis $added:ident: $added_type:ty,)*
        })?
    ) => {
        #[derive(Debug, Clone, Default, serde::Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        $(#[$attribute])*
        $vis struct $name {
            $($(#[$field_attribute])* $field_vis $field: $type,)*
            $($($(#[$added_attribute])* $added_vis $added: $added_type,)*)?
        }

        impl $crate::config::table::Setting for $name {
            fn merge(self, lower: Self) -> Self {
                Self {
                    $($field: self.$field.merge(lower.$field),)*
                    $($($added: self.$added.merge(lower.$added),)*)?
                }
            }

            fn added(&self) -> Vec<$crate::config::table::Added> {
                use $crate::config::table::Added;
                let mut all = Vec::new();
                $(all.extend(Added::within(stringify!($field), &self.$field));)*
                $($(all.extend(Added::if_set(stringify!($added), &self.$added));)*)?
                all
            }
        }
    };
}
pub(super) use table;

/// The value of a key, or a whole table, from one source such as the flags or the file.
pub(super) trait Setting {
    /// Returns this value if it is set, or else that of a source with lower precedence.
    fn merge(self, lower: Self) -> Self;

    /// Returns the added settings within a table that are set.
    fn added(&self) -> Vec<Added> {
        Vec::new()
    }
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

/// The value of a setting for which `Config` has no field.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Added {
    /// Its tables from the outermost, and its key.
    pub(super) path: Vec<&'static str>,
    pub(super) value: Value,
}

impl Added {
    pub(super) fn if_set<T>(key: &'static str, value: &T) -> Option<Added>
    where
        T: serde::Serialize + Default,
    {
        let value = serde_json::json!(value);
        let path = vec![key];
        (value != serde_json::json!(T::default())).then_some(Added { path, value })
    }

    /// Returns the added settings of the table at `key`.
    pub(super) fn within(key: &'static str, table: &impl Setting) -> Vec<Added> {
        let mut all = table.added();
        for added in &mut all {
            added.path.insert(0, key);
        }
        all
    }

    /// Its name in messages.
    pub(super) fn name(&self) -> String {
        self.path.join(".")
    }

    /// Writes it into the JSON of all settings.
    pub(super) fn show_in(self, settings: &mut Value) {
        let place = self
            .path
            .iter()
            .fold(settings, |table, key| &mut table[key]);
        *place = self.value;
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::config::value::Time;

    table! {
        #[derive(clap::Args)]
        struct Inner {
            #[arg(long)]
            names: Option<Vec<String>>,
        }
        added {
            #[arg(long)]
            pause: Option<Time>,
            #[serde(default)]
            #[arg(long)]
            quiet: bool,
        }
    }

    table! {
        #[derive(Parser)]
        struct Outer {
            #[command(flatten)]
            inner: Inner,
        }
    }

    #[test]
    fn an_added_setting_is_a_key_and_a_flag_and_is_merged_and_shown() {
        let flags = Outer::parse_from(["test", "--pause", "2s"]);
        let file: Outer = toml::from_str("inner = { names = ['a'], pause = '1s' }").unwrap();
        let merged = flags.merge(file);
        assert_eq!(merged.inner.names, Some(vec!["a".to_owned()]));

        let [pause] = merged.added().try_into().unwrap();
        assert_eq!(pause.name(), "inner.pause");
        let mut shown = json!({"threads": 1});
        pause.show_in(&mut shown);
        assert_eq!(shown, json!({"threads": 1, "inner": {"pause": "2s"}}));
    }
}
