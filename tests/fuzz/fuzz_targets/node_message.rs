//! Any bytes as a message between control nodes, except those of Raft and gossip.
#![no_main]

use callboard_cluster::fuzz::{round_trip, rpc_message};
use callboard_node::dns::{FoundRows, Question};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    rpc_message(input);
    round_trip::<Question>(input);
    round_trip::<FoundRows>(input);
});
