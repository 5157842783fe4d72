//! A query of the registry and its response: the part that `blocking_query` and `change_stream` share.

use std::sync::Arc;

use bytes::Bytes;
use callboard_cluster::acl::{Access, Denial};
use callboard_proto::Index;
use callboard_registry::{Registry, Topic};

use crate::reply::Response;

/// Receives the rows of a response, in its order: the identity, a version that changes with the row, and the encoder,
/// which returns `None` if the row does not match the query.
pub(crate) type SeeRow<'a> = dyn FnMut(&[&str], u64, &dyn Fn() -> Option<Bytes>) + 'a;

/// A query that a change stream keeps.
pub(crate) type StreamedQuery = Arc<dyn BlockingQuery + Send + Sync>;

/// A read of the registry.
pub(crate) trait BlockingQuery {
    /// The topics that can change the response.
    fn topics(&self) -> Vec<Topic>;
    /// The topics that can end the wait in the present state.
    fn wait_topics(&self, _registry: &Registry) -> Vec<Topic> {
        self.topics()
    }
    /// The index of the response.
    fn index(&self, registry: &Registry) -> Index;
    /// Whether the requested single object does not exist.
    fn is_absent(&self, _registry: &Registry) -> bool {
        false
    }
    /// Equal for equal queries; `None` if sharing the encoded response is not worth it.
    fn key(&self) -> Option<String> {
        None
    }
    /// Whether a Consul agent would serve the query from its cache.
    fn is_cacheable(&self) -> bool {
        false
    }
    /// Checks the permission that every response needs.
    fn permit(&self, _access: &Access) -> Result<(), Denial> {
        Ok(())
    }
    /// An owned copy of the query for a change stream; `None` if the route has no stream.
    fn for_stream(&self) -> Option<StreamedQuery> {
        None
    }
    /// Visits the rows of a response that is a list, so that a change stream need not compare whole responses; false if
    /// it has no rows. The order and the encoding are those of [`Self::answer`].
    fn rows(&self, _registry: &Registry, _access: &Access, _see: &mut SeeRow<'_>) -> bool {
        false
    }
    /// As [`Self::rows`], but only those that may have changed or left after an index; false if these are not known.
    fn rows_since(&self, _index: Index, _registry: &Registry, _access: &Access, _see: &mut SeeRow<'_>) -> bool {
        false
    }
    /// The encoded response, without rows that the caller may not see.
    fn answer(&self, registry: &Registry, access: &Access) -> Answer;
}

/// An encoded response.
pub(crate) enum Answer {
    /// JSON.
    Json(Bytes),
    /// Nothing found: status 404 without a body.
    Absent,
    /// A complete response.
    Ready(Box<Response>),
}
