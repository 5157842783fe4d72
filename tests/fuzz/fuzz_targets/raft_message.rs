//! Any bytes as a Raft message.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| callboard_consensus::fuzz::raft_message(input));
