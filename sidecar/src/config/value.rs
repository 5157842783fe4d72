//! Values of a settings file that are written as text: durations, addresses, and whatever else is
//! read by its `FromStr`.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use callboard_proto::duration::{DurationError, GoDuration};
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::address::ListenAddress;

/// Gives a type the JSON schema of the type as which a file has it.
macro_rules! schema_as {
    ($type:ty $(where $parameter:ident)? => $written:ty) => {
        impl$(<$parameter>)? schemars::JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                <$written>::schema_name()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <$written>::json_schema(generator)
            }
        }
    };
}
pub(super) use schema_as;

schema_as!(Parsed<T> where T => String);
schema_as!(Listen => NumberOrText);
schema_as!(Time => String);

/// The version of the PROXY protocol's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyProtocol {
    /// A line of text.
    V1,
    /// Binary.
    V2,
}

/// A value parsed from text by its `FromStr`.
#[derive(Debug, Clone)]
pub(crate) struct Parsed<T>(pub(crate) T);

impl<T: FromStr> FromStr for Parsed<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        text.parse().map(Parsed)
    }
}

impl<'de, T: FromStr<Err = String>> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map(Parsed)
            .map_err(serde::de::Error::custom)
    }
}

/// A value with a short form `T`, which is a text, and a long form `L`.
#[derive(Debug, Clone, JsonSchema)]
#[schemars(untagged, inline, bound = "L: JsonSchema")]
pub(crate) enum TextOrTable<T, L> {
    /// The short form.
    Text(Parsed<T>),
    /// The long form.
    Table(L),
}

/// A flag has only the short form.
impl<T: FromStr, L> FromStr for TextOrTable<T, L> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        text.parse().map(TextOrTable::Text)
    }
}

impl<'de, T, L> Deserialize<'de> for TextOrTable<T, L>
where
    T: FromStr<Err = String>,
    L: Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Forms(PhantomData))
    }
}

/// Tells the two forms apart by their type, so that an error is about the form that was written.
struct Forms<T, L>(PhantomData<(T, L)>);

impl<'de, T: FromStr<Err = String>, L: Deserialize<'de>> Visitor<'de> for Forms<T, L> {
    type Value = TextOrTable<T, L>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text as its flag takes it, or a table")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Self::Value, E> {
        let parsed = text.parse().map_err(E::custom)?;
        Ok(TextOrTable::Text(Parsed(parsed)))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        L::deserialize(MapAccessDeserializer::new(map)).map(TextOrTable::Table)
    }
}

/// An address to listen on, or a port alone.
#[derive(Debug, Clone)]
pub(crate) struct Listen(pub(crate) ListenAddress);

impl FromStr for Listen {
    type Err = <ListenAddress as FromStr>::Err;

    fn from_str(text: &str) -> Result<Listen, Self::Err> {
        text.parse().map(Listen)
    }
}

impl<'de> Deserialize<'de> for Listen {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        address_text(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// A port or an address as a file has it. A port alone may be written without quotes.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(super) enum NumberOrText {
    Number(u16),
    Text(String),
}

/// Reads the text of an address to listen on. A port may be written as a number.
pub(super) fn address_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    match NumberOrText::deserialize(deserializer) {
        Ok(NumberOrText::Number(port)) => Ok(port.to_string()),
        Ok(NumberOrText::Text(text)) => Ok(text),
        // serde's error would only name the private enum.
        Err(_) => Err(serde::de::Error::custom(
            "expected an address to listen on, such as \"127.0.0.1:9101\", or a port",
        )),
    }
}

/// A duration as text, such as `10s`; never negative.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Time(pub(crate) Duration);

/// Why a text is not a [`Time`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidTime {
    #[error(transparent)]
    Malformed(#[from] DurationError),
    #[error("invalid duration {0:?}: must not be negative")]
    Negative(String),
}

impl Time {
    /// Returns the duration, for use with `map`.
    pub(super) fn duration(self) -> Duration {
        self.0
    }
}

impl FromStr for Time {
    type Err = InvalidTime;

    fn from_str(text: &str) -> Result<Time, InvalidTime> {
        let duration = GoDuration::parse(text)?;
        if duration.0 < 0 {
            return Err(InvalidTime::Negative(text.to_owned()));
        }
        Ok(Time(duration.to_std()))
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}
