//! `/v1/event/…`: user events. Nodes keep recent ones in memory and never store them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::index::Index;

/// The maximum length of the name, the payload and the filters of an event together, in bytes.
pub const EVENT_BYTES_MAX: usize = 512;
/// The number of events that a node keeps.
pub const EVENTS_MAX: usize = 256;
/// The name prefix of internal events, which are never shown.
pub const INTERNAL_PREFIX: &str = "_rexec";
/// The internal event that asks nodes to run a program.
pub const EXEC: &str = "_rexec";

/// An event, as it is fired and listed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct UserEvent {
    #[serde(rename = "ID")]
    /// A UUID.
    pub id: String,
    /// The name.
    pub name: String,
    /// The payload in base64; null when it is empty.
    pub payload: Option<String>,
    #[serde(default)]
    /// A regular expression for the names of nodes that keep the event; empty for all.
    pub node_filter: String,
    #[serde(default)]
    /// A regular expression for the names of services on a node; empty for all.
    pub service_filter: String,
    #[serde(default)]
    /// A regular expression for the tags of those services; empty for all.
    pub tag_filter: String,
    #[serde(default)]
    /// Always 1.
    pub version: u32,
    #[serde(rename = "LTime", default)]
    /// Its number among the events of a node; 0 in the response to firing it.
    pub ltime: u64,
}

impl UserEvent {
    /// Encodes a payload for a request.
    #[must_use]
    pub fn encode(payload: &[u8]) -> Option<String> {
        (!payload.is_empty()).then(|| STANDARD.encode(payload))
    }

    /// Decodes the payload.
    ///
    /// # Errors
    /// When the server's base64 is invalid.
    pub fn bytes(&self) -> Result<Vec<u8>, base64::DecodeError> {
        self.payload
            .as_deref()
            .map_or(Ok(Vec::new()), |text| STANDARD.decode(text))
    }

    /// The index of a list that ends with this event: the exclusive or of both halves of its id. It
    /// defines no order; readers only compare it for equality.
    #[must_use]
    pub fn list_index(&self) -> Index {
        let digits: String = self.id.chars().filter(|c| *c != '-').collect();
        let bits = u128::from_str_radix(&digits, 16).unwrap_or_default();
        Index((bits >> 64) as u64 ^ bits as u64).on_wire()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value from a real server.
    #[test]
    fn the_list_index_is_the_exclusive_or_of_the_id_halves() {
        let event = UserEvent {
            id: "a7467e24-3b04-9023-be63-267dadbe9ecf".to_owned(),
            ..UserEvent::default()
        };
        assert_eq!(event.list_index(), Index(1_811_951_566_890_602_220));
        assert_eq!(UserEvent::default().list_index(), Index(1));
    }

    #[test]
    fn a_payload_may_contain_any_bytes() {
        let event = UserEvent {
            payload: UserEvent::encode(&[0, 255]),
            ..UserEvent::default()
        };
        assert_eq!(event.bytes(), Ok(vec![0, 255]));
        assert_eq!(UserEvent::encode(b""), None);
    }
}
