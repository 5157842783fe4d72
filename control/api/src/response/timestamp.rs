//! Times in the format of Consul's API.

pub(crate) use callboard_common::text::timestamp::rfc3339;

/// The present time in seconds since 1970.
pub(crate) fn now() -> i64 {
    callboard_node::connect::now().unix_timestamp()
}
