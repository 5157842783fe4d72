//! What a read of the registry asks, and its answer: the part that `blocking_query` and `change_stream` share.

use std::sync::Arc;

use bytes::Bytes;
use callboard_cluster::acl::{Access, Denial};
use callboard_proto::Index;
use callboard_registry::{Registry, Topic};

use crate::reply::Response;

/// Receives the rows of an answer, in its order: the identity, a version that changes with the row, and the encoder, which
/// returns `None` if the row does not match the question.
pub(crate) type SeeRow<'a> = dyn FnMut(&[&str], u64, &dyn Fn() -> Option<Bytes>) + 'a;

/// A question that a change stream keeps.
pub(crate) type StreamedQuery = Arc<dyn BlockingQuery + Send + Sync>;

/// A read of the registry.
pub(crate) trait BlockingQuery {
    /// The topics that can change the answer.
    fn topics(&self) -> Vec<Topic>;
    /// The topics that can end the wait in the present state.
    fn wait_topics(&self, _registry: &Registry) -> Vec<Topic> {
        self.topics()
    }
    /// The index of the answer.
    fn index(&self, registry: &Registry) -> Index;
    /// Whether the requested single object does not exist.
    fn is_absent(&self, _registry: &Registry) -> bool {
        false
    }
    /// Equal for equal queries; `None` if sharing the encoded answer is not worth it.
    fn key(&self) -> Option<String> {
        None
    }
    /// Whether a Consul agent would answer it from its cache.
    fn is_cacheable(&self) -> bool {
        false
    }
    /// Checks the permission that any answer needs.
    fn permit(&self, _access: &Access) -> Result<(), Denial> {
        Ok(())
    }
    /// The same question, kept by a change stream; `None` if the route has none.
    fn for_stream(&self) -> Option<StreamedQuery> {
        None
    }
    /// Visits the rows of an answer that is a list, so that a change stream need not compare whole answers; false if it has
    /// no rows. The order and the encoding are those of [`Self::answer`].
    fn rows(&self, _registry: &Registry, _access: &Access, _see: &mut SeeRow<'_>) -> bool {
        false
    }
    /// As [`Self::rows`], but only those that may have changed or left after an index; false if these are not known.
    fn rows_since(&self, _index: Index, _registry: &Registry, _access: &Access, _see: &mut SeeRow<'_>) -> bool {
        false
    }
    /// The encoded answer, without rows that the caller may not see.
    fn answer(&self, registry: &Registry, access: &Access) -> Answer;
}

/// An encoded answer.
pub(crate) enum Answer {
    /// JSON.
    Json(Bytes),
    /// Nothing found: status 404 without a body.
    Absent,
    /// A complete response.
    Ready(Box<Response>),
}
