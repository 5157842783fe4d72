//! `envoy.config.core.v3` and `envoy.type`: what the other messages have in common.

use std::time::Duration;

use prost::Message;

use super::{Any, Typed};

/// A length of time.
#[derive(Clone, Copy, PartialEq, Message)]
pub(in crate::xds) struct Span {
    #[prost(int64, tag = "1")]
    pub(in crate::xds) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(in crate::xds) nanos: i32,
}

impl From<Duration> for Span {
    fn from(time: Duration) -> Span {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        Span { seconds, nanos: time.subsec_nanos().cast_signed() }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Locality {
    #[prost(string, tag = "1")]
    pub(in crate::xds) region: String,
    #[prost(string, tag = "2")]
    pub(in crate::xds) zone: String,
    #[prost(string, tag = "3")]
    pub(in crate::xds) sub_zone: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Address {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) socket_address: Option<SocketAddress>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) pipe: Option<Pipe>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct SocketAddress {
    #[prost(string, tag = "2")]
    pub(in crate::xds) address: String,
    #[prost(uint32, optional, tag = "3")]
    pub(in crate::xds) port_value: Option<u32>,
}

/// A Unix socket.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Pipe {
    #[prost(string, tag = "1")]
    pub(in crate::xds) path: String,
}

impl Address {
    /// The address of a port.
    pub(in crate::xds) fn of(address: impl ToString, port: u16) -> Address {
        let socket = SocketAddress { address: address.to_string(), port_value: Some(port.into()) };
        Address { socket_address: Some(socket), pipe: None }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ConfigSource {
    #[prost(message, optional, tag = "3")]
    ads: Option<()>,
    #[prost(int32, tag = "6")]
    resource_api_version: i32,
}

impl ConfigSource {
    /// The stream on which the resource with this field arrives.
    pub(in crate::xds) fn same_stream() -> ConfigSource {
        const VERSION_3: i32 = 2;
        ConfigSource { ads: Some(()), resource_api_version: VERSION_3 }
    }
}

/// A named part with a configuration of its own type.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct TypedExtension {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) typed_config: Option<Any>,
}

impl TypedExtension {
    pub(in crate::xds) fn new(name: &str, config: &impl Typed) -> TypedExtension {
        TypedExtension { name: name.to_owned(), typed_config: Some(config.to_any()) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct TransportSocket {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) typed_config: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct DataSource {
    #[prost(string, optional, tag = "3")]
    pub(in crate::xds) inline_string: Option<String>,
}

impl From<&str> for DataSource {
    fn from(text: &str) -> DataSource {
        DataSource { inline_string: Some(text.to_owned()) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HeaderValue {
    #[prost(string, tag = "1")]
    pub(in crate::xds) key: String,
    #[prost(string, tag = "2")]
    pub(in crate::xds) value: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HeaderValueOption {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) header: Option<HeaderValue>,
    #[prost(int32, tag = "3")]
    pub(in crate::xds) append_action: i32,
}

impl HeaderValueOption {
    pub(in crate::xds) const APPEND: i32 = 0;
    pub(in crate::xds) const OVERWRITE: i32 = 2;
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct StringMatcher {
    #[prost(string, optional, tag = "1")]
    pub(in crate::xds) exact: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub(in crate::xds) prefix: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub(in crate::xds) suffix: Option<String>,
    #[prost(message, optional, tag = "5")]
    pub(in crate::xds) safe_regex: Option<RegexMatcher>,
    #[prost(string, optional, tag = "7")]
    pub(in crate::xds) contains: Option<String>,
    #[prost(bool, tag = "6")]
    pub(in crate::xds) ignore_case: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RegexMatcher {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) google_re2: Option<()>,
    #[prost(string, tag = "2")]
    pub(in crate::xds) regex: String,
}

impl From<&str> for RegexMatcher {
    fn from(regex: &str) -> RegexMatcher {
        RegexMatcher { google_re2: Some(()), regex: regex.to_owned() }
    }
}
