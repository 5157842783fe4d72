//! The protobuf messages of xDS that this node sends and reads, with the fields that it uses.
//!
//! Names and numbers are those of Envoy's API, version 3; unknown fields are skipped. A field of a
//! `oneof` is declared as an optional one, which has the same encoding. Wrapper types such as
//! `UInt32Value` are optional numbers.
//!
//! The messages are declared here because generated bindings compile all of Envoy's API, of which
//! this server uses a small part, and generating only that part would make the build depend on
//! Envoy's `.proto` files and a compiler for them.

mod cluster;
mod core;
mod discovery;
mod endpoint;
mod listener;
mod rbac;
mod route;
mod tls;

use bytes::Bytes;
use prost::Message;

pub(crate) use self::cluster::*;
pub(crate) use self::core::*;
pub(crate) use self::discovery::*;
pub(crate) use self::endpoint::*;
pub(crate) use self::listener::*;
pub(crate) use self::rbac::*;
pub(crate) use self::route::*;
pub(crate) use self::tls::*;

/// A message that can be the value of an [`Any`].
pub(crate) trait Typed: Message + Sized {
    /// The URL of its type.
    const URL: &str;

    /// The encoded message with its type.
    fn to_any(&self) -> Any {
        Any {
            type_url: Self::URL.to_owned(),
            value: self.encode_to_vec().into(),
        }
    }
}

macro_rules! typed {
    ($($message:ident = $name:literal),* $(,)?) => {
        $(impl crate::message::Typed for $message {
            const URL: &str = concat!("type.googleapis.com/envoy.", $name);
        })*
    };
}
use typed;

/// Any message, encoded.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Any {
    #[prost(string, tag = "1")]
    pub(crate) type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}
