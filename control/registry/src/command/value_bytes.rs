//! Copies the value of a key in one piece. In postcard these are the same bytes as a list of
//! numbers, serde's default.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize as _, Deserializer, Serializer};

pub(crate) fn serialize<S: Serializer>(value: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(value)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[u8]>, D::Error> {
    Bytes::deserialize(from).map(|value| value[..].into())
}
