//! Any bytes as an entry of the Raft log.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| callboard_cluster::fuzz::log_entry(input));
