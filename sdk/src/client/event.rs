//! User events: `/v1/event/…`. Events are delivered to the nodes that match and are not stored in
//! the registry.

use std::fmt::Write as _;

use bytes::Bytes;
use callboard_proto::api::event::UserEvent;
use callboard_proto::api::query::{ReadOptions, escape};
use http::Method;

use super::handle::Client;
use crate::error::Error;
use crate::registry::{Idempotency, Read, decode};
use crate::watch::{BlockingQuery, EventWatch, QueryLoop, query_settings};

/// Which nodes receive an event: regular expressions, empty for all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventFilter {
    /// Matches the names of nodes.
    pub node: String,
    /// Matches the names of the services on a node.
    pub service: String,
    /// Matches the tags of these services; requires `service`.
    pub tag: String,
}

impl EventFilter {
    /// Sets [`node`](field@Self::node).
    #[must_use]
    pub fn node(mut self, node: impl Into<String>) -> Self {
        self.node = node.into();
        self
    }

    /// Sets [`service`](field@Self::service).
    #[must_use]
    pub fn service(mut self, service: impl Into<String>) -> Self {
        self.service = service.into();
        self
    }

    /// Sets [`tag`](field@Self::tag).
    #[must_use]
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tag = tag.into();
        self
    }
}

/// User events: fired, listed and watched. [`Client::events`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct EventApi<'a> {
    pub(super) client: &'a Client,
}

impl EventApi<'_> {
    /// Fires an event. Name and payload together may have about 500 bytes.
    ///
    /// # Errors
    /// As for every request. After [`Error::Unreachable`] or [`Error::Timeout`] the event may have
    /// been fired.
    pub async fn fire(
        self,
        name: &str,
        payload: impl Into<Bytes>,
        filter: &EventFilter,
    ) -> Result<UserEvent, Error> {
        let api = self.client.api();
        let mut path = format!("/v1/event/fire/{}?", escape(name));
        for (parameter, pattern) in [
            ("node", &filter.node),
            ("service", &filter.service),
            ("tag", &filter.tag),
        ] {
            if !pattern.is_empty() {
                let _ = write!(path, "&{parameter}={}", escape(pattern));
            }
        }
        let target = api.target(path.trim_end_matches('?'), &ReadOptions::default());

        // A request that is sent twice would fire two events.
        let (doing, response) = api
            .call(&Method::PUT, &target, payload.into(), Idempotency::Unsafe)
            .await?;
        decode(&doing, &response.body)
    }

    /// Lists the events that the server remembers, oldest first; only those with the given name,
    /// unless it is empty. Two indexes can only be compared for equality.
    ///
    /// # Errors
    /// As for every request.
    pub async fn list(
        self,
        name: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<UserEvent>>, Error> {
        self.client.api().read(&events_path(name), options).await
    }

    /// Watches the events with a name, or all events if it is empty. Begins after the events that
    /// the server remembers now.
    ///
    /// # Errors
    /// As for every request.
    pub async fn watch(self, name: &str) -> Result<EventWatch, Error> {
        let registry = self.client.registry();
        let query = BlockingQuery::by_equality(query_settings(&registry));
        EventWatch::begin(QueryLoop::json(&registry, events_path(name), query)).await
    }
}

fn events_path(name: &str) -> String {
    if name.is_empty() {
        "/v1/event/list".into()
    } else {
        format!("/v1/event/list?name={}", escape(name))
    }
}
