//! Any bytes as a message of the consensus engine, of each kind: they are refused, or encode to a message that decodes again.
#![no_main]
// The target includes modules of the consensus package and uses a part of each.
#![allow(dead_code)]

#[path = "../../../control/consensus/src/codec.rs"]
mod codec;
#[path = "../../../control/consensus/src/types.rs"]
mod types;

/// The one error that the codec returns.
mod error {
    #[derive(Debug)]
    pub(crate) enum Error {
        Malformed { reason: String },
    }
}

/// Messages do not depend on the runtime.
mod runtime {
    pub(crate) use openraft::impls::TokioRuntime as Runtime;
}

use libfuzzer_sys::fuzz_target;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use types::{Types, Vote};

fuzz_target!(|body: &[u8]| {
    read::<AppendEntriesRequest<Types>>(body);
    read::<AppendEntriesResponse<Types>>(body);
    read::<VoteRequest<Types>>(body);
    read::<VoteResponse<Types>>(body);
    read::<TransferLeaderRequest<Types>>(body);
    read::<TransferLeaderResponse<Types>>(body);
    read::<SnapshotResponse<Types>>(body);
    read::<Vote>(body);
});

fn read<T: Serialize + DeserializeOwned>(body: &[u8]) {
    let message: T = match codec::decode(body) {
        Ok(message) => message,
        Err(error::Error::Malformed { reason }) => return assert!(!reason.is_empty()),
    };
    let encoded = codec::encode(&message).expect("a decoded message encodes");
    let again: T = codec::decode(&encoded).expect("an encoded message decodes");
    assert_eq!(codec::encode(&again).expect("it encodes again"), encoded);
}
