//! The encoding of the messages that nodes send each other: a version byte, then postcard, which
//! does not describe itself.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

const VERSION: u8 = 1;

/// Encodes a message.
pub(crate) fn encode(message: &impl Serialize) -> Result<Vec<u8>, Error> {
    let malformed = |error: postcard::Error| Error::Malformed {
        reason: error.to_string(),
    };
    postcard::to_extend(message, vec![VERSION]).map_err(malformed)
}

/// Decodes a message.
pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    match body.split_first() {
        Some((&VERSION, rest)) => postcard::from_bytes(rest).map_err(|error| Error::Malformed {
            reason: error.to_string(),
        }),
        Some((version, _)) => Err(Error::Malformed {
            reason: format!("version {version}, known is {VERSION}"),
        }),
        None => Err(Error::Malformed {
            reason: "empty".to_owned(),
        }),
    }
}
