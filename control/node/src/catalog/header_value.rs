//! The values of added headers. Envoy reads `%` as the start of a variable, and rejects the routes
//! if it is not one.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};

/// Matches at each `%`: what Envoy expands, what only looks like a variable, or the sign alone.
static PERCENT: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"(?x) % (?:
        (?P<known> (?:
            (?:DOWNSTREAM_(?:REMOTE|DIRECT_REMOTE|LOCAL)|UPSTREAM_(?:REMOTE|LOCAL))_(?:ADDRESS|ADDRESS_WITHOUT_PORT|PORT)
            | (?:DOWN|UP)STREAM_(?:(?:PEER|LOCAL)_(?:URI_SAN|DNS_SAN)|TLS_(?:VERSION|CIPHER|SESSION_ID))
            | (?:DOWN|UP)STREAM_PEER_(?:SUBJECT|ISSUER|CERT|CERT_V_START|CERT_V_END)
            | DOWNSTREAM_PEER_(?:SERIAL|FINGERPRINT_1|FINGERPRINT_256) | DOWNSTREAM_LOCAL_SUBJECT
            | UPSTREAM_(?:HOST|CLUSTER|PROTOCOL|REQUEST_ATTEMPT_COUNT)
            | RESPONSE_(?:CODE|CODE_DETAILS|FLAGS) | (?:REQUEST_|RESPONSE_)?DURATION | BYTES_(?:RECEIVED|SENT)
            | HOSTNAME | PROTOCOL | REQUESTED_SERVER_NAME | (?:CONNECTION|STREAM|TRACE)_ID
            | START_TIME (?:\( (?:%[1-9]?f|%[sYmdHMSzFT]|[A-Za-z0-9\x20.:/=-])+ \))?
            | (?:REQ|RESP) \( :?[A-Za-z0-9_-]+ (?:\?:?[A-Za-z0-9_-]+)? \)
        )? %)
        # Two hexadecimal digits are percent-encoding.
        | (?P<unknown> (?:[G-Z][A-Z]|[A-F][G-Z])[A-Z0-9_]+ (?:\([^)]*\))? (?::[0-9]+)? %)
    )?";
    Regex::new(pattern).expect("the pattern is valid")
});

/// The value with every `%` escaped that does not belong to a supported variable.
#[must_use]
pub fn for_envoy(value: &str) -> Cow<'_, str> {
    PERCENT.replace_all(value, |found: &Captures<'_>| match found.name("known") {
        Some(_) => found[0].to_owned(),
        None => found[0].replace('%', "%%"),
    })
}

/// The first variable in a value that is not supported.
pub(super) fn unknown_variable(value: &str) -> Option<String> {
    PERCENT
        .captures_iter(value)
        .find(|found| found.name("unknown").is_some())
        .map(|found| found[0].to_owned())
}
