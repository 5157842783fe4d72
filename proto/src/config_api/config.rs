//! `/v1/config…`: config entries in responses.

use serde::{Deserialize, Deserializer, Serialize};

use crate::config_entry::ConfigEntry;
use crate::index::Index;

/// An entry in a response: its content and its indexes.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigShown {
    #[serde(flatten)]
    /// The entry as written.
    pub entry: ConfigEntry,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}

impl<'de> Deserialize<'de> for ConfigShown {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ConfigShown, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        let create_index = Index(value["CreateIndex"].as_u64().unwrap_or_default());
        let modify_index = Index(value["ModifyIndex"].as_u64().unwrap_or_default());
        let entry = ConfigEntry::deserialize(value).map_err(serde::de::Error::custom)?;
        Ok(ConfigShown {
            entry,
            create_index,
            modify_index,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serialized_answer_can_be_parsed() {
        let text = r#"{"Kind":"service-resolver","Name":"web","ConnectTimeout":"5s","CreateIndex":7,"ModifyIndex":9}"#;
        let shown: ConfigShown = serde_json::from_str(text).unwrap();
        assert_eq!(
            (shown.create_index, shown.modify_index),
            (Index(7), Index(9))
        );
        assert_eq!(serde_json::to_string(&shown).unwrap(), text);
    }
}
