//! The binary format of an event in gossip messages. Pure.

use callboard_proto::api::event::UserEvent;
use serde::{Deserialize, Serialize};

/// The first byte of every event, so that later formats can be told apart.
const FORMAT: u8 = 1;

#[derive(Serialize, Deserialize)]
struct EncodedEvent {
    id: [u8; 16],
    name: String,
    payload: Vec<u8>,
    filters: [String; 3],
}

/// The bytes are not an event.
#[derive(Debug, thiserror::Error)]
#[error("invalid event format")]
pub(super) struct Unreadable;

/// Encodes a new event, whose id is a UUID and whose payload is base64.
pub(super) fn encode(event: &UserEvent) -> Result<Vec<u8>, Unreadable> {
    let encoded = EncodedEvent {
        id: uuid::Uuid::try_parse(&event.id)
            .map_err(|_not_a_uuid| Unreadable)?
            .into_bytes(),
        name: event.name.clone(),
        payload: event.bytes().map_err(|_not_base64| Unreadable)?,
        filters: [
            event.node_filter.clone(),
            event.service_filter.clone(),
            event.tag_filter.clone(),
        ],
    };
    postcard::to_extend(&encoded, vec![FORMAT]).map_err(|_not_encodable| Unreadable)
}

/// Decodes an event from another node; the bytes may be anything.
pub(super) fn decode(bytes: &[u8], ltime: u64) -> Result<UserEvent, Unreadable> {
    let Some((&FORMAT, rest)) = bytes.split_first() else {
        return Err(Unreadable);
    };
    let encoded: EncodedEvent = postcard::from_bytes(rest).map_err(|_malformed| Unreadable)?;
    let [node_filter, service_filter, tag_filter] = encoded.filters;
    Ok(UserEvent {
        id: uuid::Uuid::from_bytes(encoded.id).to_string(),
        name: encoded.name,
        payload: UserEvent::encode(&encoded.payload),
        node_filter,
        service_filter,
        tag_filter,
        version: 1,
        ltime,
    })
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::event::EVENT_BYTES_MAX;
    use proptest::prelude::*;

    use super::*;
    use callboard_cluster::{BROADCAST_MAX, Broadcast, TimedBroadcast};

    proptest! {
        #[test]
        fn an_encoded_event_can_be_decoded(id: u128, name: String, payload: Vec<u8>, filters: [String; 3], ltime: u64) {
            let [node_filter, service_filter, tag_filter] = filters;
            let event = UserEvent {
                id: uuid::Uuid::from_u128(id).to_string(), name, payload: UserEvent::encode(&payload), node_filter,
                service_filter, tag_filter, version: 1, ltime,
            };
            prop_assert_eq!(decode(&encode(&event).unwrap(), ltime).unwrap(), event);
        }

        #[test]
        fn no_input_causes_a_panic(bytes: Vec<u8>) {
            let _ = decode(&bytes, 1);
        }
    }

    #[test]
    fn the_largest_event_fits_into_a_gossip_message() {
        let event = UserEvent {
            id: uuid::Uuid::max().to_string(),
            name: "n".to_owned(),
            payload: UserEvent::encode(&[0; EVENT_BYTES_MAX - 1]),
            ..UserEvent::default()
        };
        let broadcast = TimedBroadcast {
            time: u64::MAX,
            content: Broadcast::Event(encode(&event).unwrap()),
        };
        assert!(postcard::to_allocvec(&broadcast).unwrap().len() < BROADCAST_MAX);
    }
}
