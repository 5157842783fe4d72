//! A parsed request to the registry, and the reply.

use callboard_proto::api::agent::NODE_PARAM;
use callboard_proto::api::query::{Params, ReadOptions};
use http::Method;
use serde::Serialize;
use tokio::time::Instant;

use super::state::NODE;

/// A parsed request.
pub(super) struct Call<'a> {
    pub(super) method: &'a Method,
    /// The path, not yet percent-decoded.
    pub(super) path: &'a str,
    pub(super) params: &'a Params<'a>,
    pub(super) options: &'a ReadOptions,
    pub(super) body: &'a [u8],
    pub(super) now: Instant,
}

/// The reply to a request.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
    /// None unless the request is a read that can block.
    pub(super) index: Option<u64>,
    /// Whether the requested value does not exist. Changes of other values must not end such a
    /// blocking query.
    pub(super) absent: bool,
    /// Whether indexes can only be compared for equality.
    pub(super) has_pseudo_index: bool,
}

impl Reply {
    pub(super) fn text(status: u16, text: impl Into<String>) -> Self {
        Self {
            status,
            body: text.into().into_bytes(),
            index: None,
            absent: false,
            has_pseudo_index: false,
        }
    }

    pub(super) fn json(value: &impl Serialize) -> Self {
        match serde_json::to_vec(value) {
            Ok(body) => Self {
                body,
                ..Self::text(200, "")
            },
            Err(error) => Self::text(500, error.to_string()),
        }
    }

    /// Sets the index, which lets a read block. The API never reports the index 0.
    pub(super) fn with_index(self, index: u64) -> Self {
        Self {
            index: Some(index.max(1)),
            ..self
        }
    }

    pub(super) fn absent(self) -> Self {
        Self {
            absent: true,
            ..self
        }
    }
}

impl Call<'_> {
    /// Returns the unescaped rest of the path after a prefix.
    pub(super) fn path_after(&self, prefix: &str) -> Option<String> {
        let rest = self.path.strip_prefix(prefix)?;
        Some(
            percent_encoding::percent_decode_str(rest)
                .decode_utf8_lossy()
                .into_owned(),
        )
    }

    pub(super) fn node(&self) -> &str {
        self.params.filled(NODE_PARAM).unwrap_or(NODE)
    }

    /// Returns the key in `State::rows` of an instance on the request's node.
    pub(super) fn instance_key(&self, id: &str) -> (String, String) {
        (id.to_owned(), self.node().to_owned())
    }
}
