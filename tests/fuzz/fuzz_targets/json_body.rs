//! Any bytes as request bodies and query strings: they are refused, or the parsed value is valid.
#![no_main]

use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::catalog::{DeregisterRequest, RegisterRequest};
use callboard_proto::api::check::CheckRequest;
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::query::{Params, ReadOptions};
use callboard_proto::api::session::{SessionRequest, TTL_MIN};
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::duration::GoDuration;
use callboard_proto::{InstanceId, NodeName};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|body: &[u8]| {
    let node = NodeName::parse("n1").expect("the name is valid");
    for unknown in [Unknown::Refuse, Unknown::Ignore] {
        if let Ok(request) = from_slice::<ServiceRequest>(body, unknown) {
            let _ = request.validate(&node);
        }
        if let Ok(request) = from_slice::<CheckRequest>(body, unknown) {
            let _ = request.validate(&node, InstanceId::none(), None, None);
        }
        let _ = from_slice::<RegisterRequest>(body, unknown);
        let _ = from_slice::<DeregisterRequest>(body, unknown);
        if let Ok(request) = from_slice::<SessionRequest>(body, unknown) {
            let _ = request.validate("id", &node, TTL_MIN);
        }
    }
    if let Ok(entry) = ConfigEntry::parse(body) {
        // An accepted entry is accepted again in its stored form.
        let stored = serde_json::to_vec(&entry).expect("an entry encodes as JSON");
        assert_eq!(ConfigEntry::parse(&stored), Ok(entry));
    }
    let Ok(text) = std::str::from_utf8(body) else {
        return;
    };
    if let Ok(params) = Params::parse(text) {
        let _ = ReadOptions::from_params(&params);
    }
    let _ = GoDuration::parse(text);
});
