//! Repeats one blocking query, for any kind of response.
//!
//! Owns the timing, as `service_loop` does for services: timeouts beyond the server's wait, waits
//! after failures, and the rate limit. It publishes nothing; the caller decides what an update
//! means. Used by [`super::WatchedValue`], locks, sessions and events. The future may be dropped
//! between two responses; the next call sends the query again.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::api::meta::{self, ReadMeta};
use callboard_proto::api::query::{ReadOptions, escape};
use http::StatusCode;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tracing::debug;
use twox_hash::XxHash3_64;

use super::blocking_query::{BlockingQuery, BlockingQuerySettings, Reply, Step};
use super::line_reader::{LineReader, unusable};
use crate::error::{Error, chain};
use crate::registry::{
    Api, ApiResponse, QueryResponse, RegistryHandle, decode, read_meta, response_meta,
};
use crate::token_bucket::TokenBucket;

/// How long to wait after the registry refused a query: the reason rarely disappears without a
/// change by an operator.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);
/// Stands for the headers of a response that has no index.
const WITHOUT_INDEX: ReadMeta = ReadMeta {
    index: Index::ZERO,
    known_leader: true,
    last_contact: Duration::ZERO,
    consistency: None,
};

/// The result of one query.
#[derive(Debug)]
pub(crate) enum Update<T> {
    /// The value may differ from the last one.
    Changed(T),
    /// The registry confirmed the last value.
    Unchanged,
    /// There was no usable response; the last value stays. The next call waits first.
    Failed(Error),
}

/// Decodes a response; none when it contains no value.
type ReadResponse<T> = Box<dyn Fn(&ApiResponse) -> Result<Option<T>, Error> + Send + Sync>;

/// Decodes lines that have arrived together; none when they leave no value.
type ReadLines<T> = fn(&mut LineReader, &[u8]) -> Result<Option<T>, Error>;

/// A usable response.
struct Fetched<T> {
    /// None if the value does not exist.
    value: Option<T>,
    meta: ReadMeta,
    body_hash: u64,
    is_filtered: bool,
}

/// A blocking query whose responses are values of type `T`.
pub(crate) struct QueryLoop<T> {
    api: Arc<Api>,
    path: String,
    query: BlockingQuery,
    rate: TokenBucket,
    // After a failure: when the next query may be sent.
    resume: Instant,
    has_value: bool,
    // Of the last response that was accepted.
    body_hash: u64,
    is_filtered: bool,
    read: ReadResponse<T>,
    // For config entries: returns the index of a value's last change.
    modified: Option<fn(&T) -> Index>,
    // The pause after a response without an index, if such responses are accepted.
    poll_interval: Option<Duration>,
    // Set if the loop asks for change streams.
    read_lines: Option<ReadLines<T>>,
    stream: Option<Box<LineReader>>,
}

impl QueryLoop<serde_json::Value> {
    /// Builds the loop for one config entry.
    pub(crate) fn config_entry(registry: &RegistryHandle, kind: &str, name: &str) -> Self {
        let path = format!("/v1/config/{}/{}", escape(kind), escape(name));
        Self::indexed_json(registry, path)
    }

    /// Builds the loop for one JSON object that has a `ModifyIndex`.
    pub(crate) fn indexed_json(registry: &RegistryHandle, path: String) -> Self {
        let query = Self::json(registry, path, BlockingQuery::new(query_settings(registry)));
        Self {
            modified: Some(|entry| Index(entry["ModifyIndex"].as_u64().unwrap_or_default())),
            ..query
        }
    }
}

impl<T> QueryLoop<T> {
    /// Builds the loop for a path, which may have a query string. `read` decodes a response.
    pub(crate) fn new(
        registry: &RegistryHandle,
        path: String,
        query: BlockingQuery,
        read: impl Fn(&ApiResponse) -> Result<Option<T>, Error> + Send + Sync + 'static,
    ) -> Self {
        let api = Arc::clone(registry.api());
        let now = Instant::now();
        Self {
            api,
            path,
            query,
            rate: TokenBucket::queries(),
            resume: now,
            has_value: false,
            body_hash: 0,
            is_filtered: false,
            read: Box::new(read),
            modified: None,
            poll_interval: None,
            read_lines: None,
            stream: None,
        }
    }

    /// Builds the loop for a path whose responses are JSON values.
    pub(crate) fn json(registry: &RegistryHandle, path: String, query: BlockingQuery) -> Self
    where
        T: DeserializeOwned,
    {
        Self::new(registry, path, query, |response| {
            from_json(response).map(Some)
        })
    }

    /// Builds the loop for a path whose responses are JSON lists with at most one row.
    pub(crate) fn row(registry: &RegistryHandle, path: String, query: BlockingQuery) -> Self
    where
        T: DeserializeOwned,
    {
        Self::new(registry, path, query, |response| {
            from_json::<Vec<T>>(response).map(|rows| rows.into_iter().next())
        })
    }

    /// For values that can change without their index: every response is an update, and one without
    /// an index is requested again after `pause`.
    pub(crate) fn polling(self, pause: Duration) -> Self {
        Self {
            poll_interval: Some(pause),
            ..self
        }
    }

    /// Waits for changes by a stream, where the server has one. An update may then hold only what
    /// differs from those before it.
    pub(super) fn streamed(self, read_lines: ReadLines<T>) -> Self {
        Self {
            read_lines: Some(read_lines),
            ..self
        }
    }

    /// Counts the last response as a failure, so that it is requested again.
    #[cfg(feature = "tls")]
    pub(crate) fn retry(&mut self) {
        let random = fastrand::u32(..);
        if let Step::Retry(after) = self.query.reply(Reply::Failed, self.has_value, random) {
            self.resume = Instant::now() + after;
        }
    }

    /// Notes that the caller has a value from elsewhere, which the empty response of a server
    /// without a leader must not replace.
    pub(super) fn assume_value(&mut self) {
        self.has_value = true;
    }

    /// Returns whether the last response left out rows that the token may not read.
    pub(super) fn is_filtered(&self) -> bool {
        self.is_filtered
    }

    /// Runs the next round of a blocking query, as for a KV key or a config entry, and returns
    /// whether the value has changed. The value is `None` if it does not exist.
    ///
    /// Waits first for the backoff after a failure and for the rate limit. If the index went
    /// backwards, asks the leader before it returns.
    pub(crate) async fn next(&mut self) -> Update<Option<T>> {
        loop {
            self.api.transport.pause_until(self.resume).await;
            self.resume = Instant::now();
            tokio::time::sleep_until(self.rate.take(Instant::now())).await;

            let response = match (self.send().await, self.poll_interval) {
                // Without an index the next query cannot block, so a pause takes its place.
                (Ok(fetched), Some(pause)) if fetched.meta == WITHOUT_INDEX => {
                    self.resume = Instant::now() + pause;
                    return Update::Changed(fetched.value);
                }
                (response, _) => response,
            };

            let reply = match &response {
                Ok(fetched) => Reply::Rows {
                    meta: fetched.meta,
                    empty: fetched.value.is_none(),
                    // Only watches of services check for mass removals.
                    suspicious: false,
                },
                Err(error) => Reply::from_error(error),
            };
            let step = self.query.reply(reply, self.has_value, fastrand::u32(..));

            match (step, response) {
                (Step::Publish, Ok(fetched)) => return self.accept(fetched),
                // A polled value can change without its index. So can any other, if the registry
                // lost its data and has reached the same index again.
                (Step::Unchanged, Ok(fetched))
                    if self.poll_interval.is_some() || fetched.body_hash != self.body_hash =>
                {
                    return self.accept(fetched);
                }
                (Step::Unchanged, _) => return Update::Unchanged,
                // Loop, and ask the leader. Its response is then accepted.
                (Step::Confirm | Step::Doubt, _) => {}
                (Step::Retry(after), response) => {
                    return Update::Failed(self.record_failure(response.err(), after));
                }
                // Cannot happen: an error always gives `Step::Retry`.
                (Step::Publish, Err(_)) => {}
            }
        }
    }

    fn accept(&mut self, fetched: Fetched<T>) -> Update<Option<T>> {
        self.has_value = fetched.value.is_some();
        self.body_hash = fetched.body_hash;
        self.is_filtered = fetched.is_filtered;
        Update::Changed(fetched.value)
    }

    /// Delays the next query, and returns the error to report. Without `error`, there was a
    /// response that must not replace the known value.
    fn record_failure(&mut self, error: Option<Error>, retry_after: Duration) -> Error {
        self.resume = Instant::now() + retry_after;

        let error = error.unwrap_or_else(|| no_leader(format!("GET {}", self.path)));
        debug!(
            path = self.path,
            error = chain(&error),
            "blocking query failed"
        );
        error
    }

    /// Sends the next query.
    async fn send(&mut self) -> Result<Fetched<T>, Error> {
        let options = read_options(&self.query);

        // After lines that were not accepted, the next query does not wait. That closes the stream,
        // whose later lines would build on them.
        let stream = self.stream.take();
        if let Some(read_lines) = self.read_lines
            && options.index.is_some()
        {
            // Boxed, so that loops without streams have a small state.
            return Box::pin(self.follow(stream, read_lines, &options)).await;
        }

        let fetched = self.read_once(&options).await?;

        // When a config entry is deleted during a blocking query, Consul 1.7 returns it once more,
        // with the new index. A query that does not block shows whether it still exists.
        let may_be_deleted = match (self.modified, &fetched.value, options.index) {
            (Some(modified), Some(entry), Some(seen)) => {
                modified(entry) <= seen && seen < fetched.meta.index
            }
            _ => false,
        };
        if may_be_deleted {
            let without_waiting = ReadOptions {
                index: None,
                wait: None,
                ..options
            };
            return self.read_once(&without_waiting).await;
        }
        Ok(fetched)
    }

    /// Reads the next lines of the open stream, or asks for a new one.
    async fn follow(
        &mut self,
        open: Option<Box<LineReader>>,
        read_lines: ReadLines<T>,
        options: &ReadOptions,
    ) -> Result<Fetched<T>, Error> {
        if let Some(stream) = open
            && let Some(fetched) = self.read_stream(stream, read_lines).await?
        {
            return Ok(fetched);
        }

        let lines = match self.api.follow(&self.path, options).await? {
            QueryResponse::Stream(lines) => lines,
            // A server without change streams has treated the request as a blocking query.
            QueryResponse::Complete(response) => return self.decode(response),
        };
        let doing = self.doing();
        let meta = read_meta(&doing, |name| lines.header(name))?;
        let stream = Box::new(LineReader::new(lines, meta, &doing));
        let first = self.read_stream(stream, read_lines).await?;
        first.ok_or_else(|| unusable(&doing, "the stream ended without a line"))
    }

    /// Waits for lines, and keeps the stream for the next round; `None` if it has ended.
    async fn read_stream(
        &mut self,
        mut stream: Box<LineReader>,
        read_lines: ReadLines<T>,
    ) -> Result<Option<Fetched<T>>, Error> {
        let Some(received) = stream.receive().await? else {
            return Ok(None);
        };
        let value = read_lines(&mut stream, &received)?;

        let fetched = Fetched {
            value,
            meta: stream.meta,
            body_hash: XxHash3_64::oneshot(&received),
            is_filtered: stream.hidden_by.is_some(),
        };
        self.stream = stream.stays_open(&self.api).then_some(stream);
        Ok(Some(fetched))
    }

    async fn read_once(&self, options: &ReadOptions) -> Result<Fetched<T>, Error> {
        let response = self.api.read_for_watch(&self.path, options).await?;
        self.decode(response)
    }

    /// Describes the query in errors.
    fn doing(&self) -> String {
        format!("GET {}", self.path.split('?').next().unwrap_or(&self.path))
    }

    fn decode(&self, response: ApiResponse) -> Result<Fetched<T>, Error> {
        let doing = self.doing();
        let has_index = response.header(meta::INDEX).is_some();
        let is_filtered = response.header(meta::FILTERED_BY_ACLS) == Some("true");

        // A 404 with an index means that there is no value; without an index the query itself is
        // wrong.
        if response.status == StatusCode::NOT_FOUND && has_index {
            return Ok(Fetched {
                value: None,
                meta: response_meta(&doing, &response)?,
                body_hash: 0,
                is_filtered,
            });
        }

        let response = response.success(&doing)?;
        let meta = if self.poll_interval.is_some() && !has_index {
            WITHOUT_INDEX
        } else {
            response_meta(&doing, &response)?
        };
        Ok(Fetched {
            value: (self.read)(&response)?,
            meta,
            body_hash: XxHash3_64::oneshot(&response.body),
            is_filtered,
        })
    }
}

/// Returns the options of the next request.
pub(super) fn read_options(query: &BlockingQuery) -> ReadOptions {
    let next = query.question();
    ReadOptions {
        index: next.index,
        wait: next.wait,
        consistency: next.consistency,
        ..ReadOptions::default()
    }
}

/// The error of a response that must not replace the known value.
pub(super) fn no_leader(doing: String) -> Error {
    Error::Answer {
        doing,
        source: "outdated or empty response from a server without a leader".into(),
    }
}

/// Decodes a complete response as JSON.
pub(crate) fn from_json<T: DeserializeOwned>(response: &ApiResponse) -> Result<T, Error> {
    decode(
        &format!("reading the response of {}", response.server),
        &response.body,
    )
}

/// Returns the settings of blocking queries, as the client is configured.
pub(crate) fn query_settings(registry: &RegistryHandle) -> BlockingQuerySettings {
    let settings = registry.settings();
    BlockingQuerySettings {
        wait: settings.wait,
        stale: settings.stale_reads,
        backoff: settings.backoff,
        refused_pause: REFUSED_PAUSE,
    }
}

/// Returns the settings of queries that only the leader may serve, because a lagging server would
/// mislead the caller.
pub(crate) fn leader_only(registry: &RegistryHandle) -> BlockingQuerySettings {
    BlockingQuerySettings {
        stale: false,
        ..query_settings(registry)
    }
}
