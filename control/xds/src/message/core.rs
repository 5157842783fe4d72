//! `envoy.config.core.v3` and `envoy.type`: types shared by the other messages.

use std::time::Duration;

use prost::Message;

use super::{Any, Typed};

/// A length of time.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Span {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(crate) nanos: i32,
}

impl From<Duration> for Span {
    fn from(time: Duration) -> Span {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        Span {
            seconds,
            nanos: time.subsec_nanos().cast_signed(),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Locality {
    #[prost(string, tag = "1")]
    pub(crate) region: String,
    #[prost(string, tag = "2")]
    pub(crate) zone: String,
    #[prost(string, tag = "3")]
    pub(crate) sub_zone: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Address {
    #[prost(message, optional, tag = "1")]
    pub(crate) socket_address: Option<SocketAddress>,
    #[prost(message, optional, tag = "2")]
    pub(crate) pipe: Option<Pipe>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SocketAddress {
    #[prost(string, tag = "2")]
    pub(crate) address: String,
    #[prost(uint32, optional, tag = "3")]
    pub(crate) port_value: Option<u32>,
}

/// A Unix socket.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Pipe {
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    #[prost(uint32, tag = "2")]
    pub(crate) mode: u32,
}

impl Address {
    /// The address of a Unix socket. A listener sets its file mode, unless that is 0.
    pub(crate) fn unix(path: &str, mode: u32) -> Address {
        Address {
            socket_address: None,
            pipe: Some(Pipe {
                path: path.to_owned(),
                mode,
            }),
        }
    }

    /// The address of a port.
    pub(crate) fn of(address: impl ToString, port: u16) -> Address {
        let socket = SocketAddress {
            address: address.to_string(),
            port_value: Some(port.into()),
        };
        Address {
            socket_address: Some(socket),
            pipe: None,
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfigSource {
    #[prost(message, optional, tag = "3")]
    ads: Option<()>,
    #[prost(int32, tag = "6")]
    resource_api_version: i32,
}

impl ConfigSource {
    /// A config source that refers to the current aggregated stream.
    pub(crate) fn same_stream() -> ConfigSource {
        const VERSION_3: i32 = 2;
        ConfigSource {
            ads: Some(()),
            resource_api_version: VERSION_3,
        }
    }
}

/// A named extension with a typed configuration.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TypedExtension {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) typed_config: Option<Any>,
}

impl TypedExtension {
    pub(crate) fn new(name: &str, config: &impl Typed) -> TypedExtension {
        TypedExtension {
            name: name.to_owned(),
            typed_config: Some(config.to_any()),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TransportSocket {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "3")]
    pub(crate) typed_config: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DataSource {
    #[prost(string, optional, tag = "3")]
    pub(crate) inline_string: Option<String>,
}

impl From<&str> for DataSource {
    fn from(text: &str) -> DataSource {
        DataSource {
            inline_string: Some(text.to_owned()),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HeaderValue {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HeaderValueOption {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<HeaderValue>,
    #[prost(int32, tag = "3")]
    pub(crate) append_action: i32,
}

impl HeaderValueOption {
    pub(crate) const APPEND: i32 = 0;
    pub(crate) const OVERWRITE: i32 = 2;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct StringMatcher {
    #[prost(string, optional, tag = "1")]
    pub(crate) exact: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub(crate) prefix: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub(crate) suffix: Option<String>,
    #[prost(message, optional, tag = "5")]
    pub(crate) safe_regex: Option<RegexMatcher>,
    #[prost(string, optional, tag = "7")]
    pub(crate) contains: Option<String>,
    #[prost(bool, tag = "6")]
    pub(crate) ignore_case: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegexMatcher {
    #[prost(message, optional, tag = "1")]
    pub(crate) google_re2: Option<GoogleRe2>,
    #[prost(string, tag = "2")]
    pub(crate) regex: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct GoogleRe2 {
    #[prost(message, optional, tag = "1")]
    pub(crate) max_program_size: Option<u32>,
}

impl From<&str> for RegexMatcher {
    fn from(regex: &str) -> RegexMatcher {
        // Replaces Envoy's limit of 100 instructions, also with a bootstrap file that does not
        // raise it.
        let engine = GoogleRe2 {
            max_program_size: Some(1 << 20),
        };
        RegexMatcher {
            google_re2: Some(engine),
            regex: regex.to_owned(),
        }
    }
}

super::typed! { TypedExtension = "config.core.v3.TypedExtensionConfig" }
