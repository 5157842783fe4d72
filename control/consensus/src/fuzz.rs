//! The fuzz target for Raft messages. `tests/fuzz` calls it; a panic is a finding.

use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec;
use crate::messages::{AppendResponse, VoteRequest};
use crate::types::{Types, Vote};

/// Reads any bytes as each kind of message: they are refused, or encode to a message that decodes
/// again.
pub fn raft_message(body: &[u8]) {
    read::<AppendEntriesRequest<Types>>(body);
    read::<AppendResponse>(body);
    read::<VoteRequest>(body);
    read::<VoteResponse<Types>>(body);
    read::<TransferLeaderRequest<Types>>(body);
    read::<TransferLeaderResponse<Types>>(body);
    read::<SnapshotResponse<Types>>(body);
    read::<Vote>(body);
}

fn read<T: Serialize + DeserializeOwned>(body: &[u8]) {
    let Ok(message) = codec::decode::<T>(body) else {
        return;
    };
    let encoded = codec::encode(&message).expect("a decoded message encodes");
    let again: T = codec::decode(&encoded).expect("an encoded message decodes");
    assert_eq!(codec::encode(&again).expect("it encodes again"), encoded);
}
