//! Any bytes as gossip.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| callboard_cluster::fuzz::gossip(input));
