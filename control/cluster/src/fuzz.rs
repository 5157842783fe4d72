//! The fuzz targets for the private message formats of this crate. `tests/fuzz` calls them; a panic
//! is a finding.

use std::fmt::Debug;

use callboard_registry::{ChangedTopics, Excerpt, Registry};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::feed::message::{ExcerptRequest, ExcerptResponse};
pub use crate::gossip::fuzz::gossip;
use crate::rpc::{
    CommittedWrite, InitialVoter, LeaderRequest, LeaderResponse, ReadGuarantee, RequestError,
    decode, encode,
};
use crate::write::log_entry;

/// Reads any bytes as a log entry: they are refused, or the commands decode again and can be
/// applied.
pub fn log_entry(entry: &[u8]) {
    let Ok(batch) = log_entry::decode(entry) else {
        return;
    };
    let encoded = log_entry::encode(&batch).expect("decoded commands encode");
    assert!(log_entry::decode(&encoded).is_ok());
    let mut registry = Registry::default();
    for command in batch {
        registry.apply(command, &mut ChangedTopics::default());
    }
}

/// Reads any bytes as each kind of RPC message. An excerpt that decodes can be read as a registry.
pub fn rpc_message(bytes: &[u8]) {
    round_trip::<LeaderRequest>(bytes);
    round_trip::<Result<LeaderResponse, RequestError>>(bytes);
    round_trip::<Result<CommittedWrite, RequestError>>(bytes);
    round_trip::<ReadGuarantee>(bytes);
    round_trip::<Vec<InitialVoter>>(bytes);
    round_trip::<ExcerptRequest>(bytes);
    round_trip::<ExcerptResponse>(bytes);
    if let Some(excerpt) = round_trip::<Excerpt>(bytes) {
        let registry = Registry::from(excerpt);
        let found: usize = registry
            .services()
            .map(|service| registry.members(service).count())
            .sum();
        std::hint::black_box(found);
    }
}

/// Decodes a message and, if that succeeds, encodes and decodes it again.
pub fn round_trip<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) -> Option<T> {
    // Every message begins with its version.
    let message = decode::<T>(&[&encode(&())[..], bytes].concat()).ok()?;
    let encoded = encode(&message);
    let again = decode::<T>(&encoded).expect("an encoded message can be decoded");
    assert_eq!(encode(&again), encoded, "{message:?}");
    Some(message)
}
