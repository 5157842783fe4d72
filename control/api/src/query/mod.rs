//! A read of the registry: what it waits for, what it needs and how its response is made.

pub(crate) mod feed;

use bytes::Bytes;
use callboard_cluster::acl::{Access, Denial};
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::text::Text;
use callboard_registry::{Registry, Topic};
use http::StatusCode;
use serde::Serialize;

use crate::response::cache::StateVersion;
use crate::response::reply::{self, Response, encode};
use crate::response::row_list::RowChanges;

/// Receives the rows of a response, in its order: the identity, a version that changes with the
/// row, and the encoder, which returns `None` if the row does not match the query.
pub(crate) type SeeRow<'a> = dyn FnMut(&[&str], u64, &dyn Fn() -> Option<Bytes>) + 'a;

/// The bounds of a function that a query stores.
pub(crate) trait Storable: Send + Sync + 'static {}
impl<T: Send + Sync + 'static> Storable for T {}

type OfState<T> = Option<Box<dyn Fn(&Registry) -> T + Send + Sync>>;
type Encoder = Box<dyn Fn(&Registry, &Access, bool) -> Answer + Send + Sync>;
type Rows = Box<dyn Fn(&Registry, &Access, Option<Index>, &mut SeeRow<'_>) -> bool + Send + Sync>;

/// An encoded response.
pub(crate) enum Answer {
    /// JSON.
    Json(Bytes),
    /// Nothing found: status 404 without a body.
    Absent,
    /// A complete response.
    Ready(Box<Response>),
}

impl Answer {
    pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Answer {
        Answer::Ready(Box::new(reply::text(status, text)))
    }
}

/// A read of the registry.
pub(crate) struct Query {
    /// The topics that can change the response.
    pub(crate) topics: Vec<Topic>,
    /// Encodes the response without the rows that the caller may not see. The flag asks for
    /// indentation.
    pub(crate) answer: Encoder,
    pub(crate) is_shared: bool,
    pub(crate) is_cacheable: bool,
    pub(crate) has_stream: bool,
    /// Whether a higher index ends a wait even if the response is the same.
    pub(crate) is_signal: bool,
    needs: Vec<(Resource, Text, Level)>,
    index: OfState<Option<Index>>,
    is_large: OfState<bool>,
    wait_topics: OfState<Vec<Topic>>,
    rows: Option<Rows>,
    row_key: Option<fn(&[&str]) -> String>,
}

impl Query {
    pub(crate) fn new(
        topics: Vec<Topic>,
        answer: impl Fn(&Registry, &Access, bool) -> Answer + Storable,
    ) -> Query {
        Query {
            topics,
            answer: Box::new(answer),
            is_shared: false,
            is_cacheable: false,
            has_stream: true,
            is_signal: false,
            needs: Vec::new(),
            index: None,
            is_large: None,
            wait_topics: None,
            rows: None,
            row_key: None,
        }
    }

    /// A query that always has a result.
    pub(crate) fn json<T: Serialize>(
        topics: Vec<Topic>,
        show: impl Fn(&Registry, &Access) -> T + Storable,
    ) -> Query {
        Query::new(topics, move |registry, access, pretty| {
            Answer::Json(encode(&show(registry, access), pretty))
        })
    }

    /// A query for one object, with the response for a missing one.
    pub(crate) fn one<T: Serialize>(
        topics: Vec<Topic>,
        find: impl Fn(&Registry, &Access) -> Option<T> + Storable,
        missing: impl Fn() -> Answer + Storable,
    ) -> Query {
        let query = Query::new(topics, move |registry, access, pretty| {
            find(registry, access)
                .map_or_else(&missing, |found| Answer::Json(encode(&found, pretty)))
        });
        query.large_if(|_| false)
    }

    /// Adds a permission that every response needs.
    pub(crate) fn needs(
        mut self,
        resource: Resource,
        name: impl Into<Text>,
        level: Level,
    ) -> Query {
        self.needs.push((resource, name.into(), level));
        self
    }

    /// Replaces the index of the topics, whenever the function returns one.
    pub(crate) fn indexed(self, index: impl Fn(&Registry) -> Option<Index> + Storable) -> Query {
        Query {
            index: Some(Box::new(index)),
            ..self
        }
    }

    /// Ends a wait whenever the index rises, for clients that take this as a signal of changes
    /// which the response does not show.
    pub(crate) fn signal(self) -> Query {
        Query {
            is_signal: true,
            ..self
        }
    }

    /// Tells when the response takes long to make, for a query that reads only a part of its topics.
    pub(crate) fn large_if(self, is_large: impl Fn(&Registry) -> bool + Storable) -> Query {
        Query {
            is_large: Some(Box::new(is_large)),
            ..self
        }
    }

    /// Replaces the topics that wake a blocked read, but not those of its index. They must cover
    /// every change of the response.
    pub(crate) fn woken_by(self, topics: impl Fn(&Registry) -> Vec<Topic> + Storable) -> Query {
        Query {
            wait_topics: Some(Box::new(topics)),
            ..self
        }
    }

    /// Lets a change stream compare rows instead of whole responses; see [`Self::rows`].
    pub(crate) fn with_rows(
        self,
        rows: impl Fn(&Registry, &Access, Option<Index>, &mut SeeRow<'_>) -> bool + Storable,
    ) -> Query {
        Query {
            rows: Some(Box::new(rows)),
            ..self
        }
    }

    /// Lets a shared response be made from the last one and the rows that have changed since. The
    /// function returns a key for the identity of a row, and the response is in the order of these.
    pub(crate) fn ordered_by(self, row_key: fn(&[&str]) -> String) -> Query {
        Query {
            row_key: Some(row_key),
            ..self
        }
    }

    /// Lets equal requests share the encoded response, as far as their permissions agree. The
    /// response must not change without its index.
    pub(crate) fn shared(self) -> Query {
        Query {
            is_shared: true,
            ..self
        }
    }

    /// Marks a query that a Consul agent would serve from its cache.
    pub(crate) fn cacheable(self) -> Query {
        Query {
            is_cacheable: true,
            ..self
        }
    }

    pub(crate) fn without_stream(self) -> Query {
        Query {
            has_stream: false,
            ..self
        }
    }

    pub(crate) fn index(&self, registry: &Registry) -> Index {
        let of_topics = || {
            self.topics
                .iter()
                .map(|topic| registry.index_of(topic))
                .max()
                .unwrap_or_default()
        };
        self.index
            .as_ref()
            .and_then(|index| index(registry))
            .unwrap_or_else(of_topics)
    }

    /// The version of the response in a state.
    pub(crate) fn age(&self, registry: &Registry) -> StateVersion {
        StateVersion {
            restore_generation: registry.restore_generation(),
            index: self.index(registry),
        }
    }

    /// Whether the response may take so long to make that other requests must not wait for it.
    pub(crate) fn is_large(&self, registry: &Registry) -> bool {
        match &self.is_large {
            Some(is_large) => is_large(registry),
            None => self.topics.iter().any(|topic| registry.is_large(topic)),
        }
    }

    /// The expected size of a large response, in bytes.
    pub(crate) fn size_if_large(&self, registry: &Registry) -> Option<usize> {
        let sizes = self.topics.iter().map(|topic| registry.rough_size(topic));
        self.is_large(registry).then(|| sizes.sum())
    }

    pub(crate) fn wait_topics(&self, registry: &Registry) -> Vec<Topic> {
        self.wait_topics
            .as_ref()
            .map_or_else(|| self.topics.clone(), |topics| topics(registry))
    }

    /// `key:list` is needed only where the configuration asks for it.
    pub(crate) fn permit(&self, access: &Access) -> Result<(), Denial> {
        let mut needed = self
            .needs
            .iter()
            .filter(|(.., level)| *level != Level::List || access.needs_key_list());
        needed.try_for_each(|(resource, name, level)| access.permit(*resource, name, *level))
    }

    /// Visits all rows, or those that may have changed or left `since` an index, in the order and
    /// encoding of the response. Returns false if they are not known.
    pub(crate) fn rows(
        &self,
        registry: &Registry,
        access: &Access,
        since: Option<Index>,
        see: &mut SeeRow<'_>,
    ) -> bool {
        self.rows
            .as_ref()
            .is_some_and(|rows| rows(registry, access, since, see))
    }

    /// Encodes the rows that [`Self::rows`] visits. `None` if they or their order are not known.
    pub(crate) fn encoded_rows(
        &self,
        registry: &Registry,
        access: &Access,
        since: Option<Index>,
    ) -> Option<RowChanges> {
        let row_key = self.row_key?;
        let mut rows = RowChanges::new();
        let are_known = self.rows(registry, access, since, &mut |identity, _, encode| {
            rows.insert(row_key(identity), encode());
        });
        are_known.then_some(rows)
    }
}
