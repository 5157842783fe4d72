//! Requests to the registry's HTTP API: targets with the client's settings, and decoded responses.

use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::agent::{NODE_ADDRESS_PARAM, NODE_PARAM};
use callboard_proto::api::meta::ReadMeta;
use callboard_proto::api::query::{ReadOptions, escape};
use callboard_proto::index::{WAIT_DEFAULT, WAIT_MAX};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::api_request::{ApiResponse, Idempotency, path};
use super::line_stream::QueryResponse;
use super::transport::Transport;
use crate::error::Error;

/// A value that was read, with the metadata of the response.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Read<T> {
    /// The value.
    pub value: T,
    /// The response headers. A blocking query continues from their index.
    pub meta: ReadMeta,
}

/// The client settings that apply to every request.
#[derive(Debug, Clone)]
pub(crate) struct ApiSettings {
    pub(crate) request_timeout: Duration,
    pub(crate) datacenter: Option<String>,
    /// Name and address of the node on which this process registers.
    pub(crate) node: Option<(String, String)>,
}

/// Sends requests with the client's settings.
pub(crate) struct Api {
    pub(crate) transport: Transport,
    pub(crate) request_timeout: Duration,
    datacenter: Option<String>,
    // `&node=…&node-address=…`, or empty.
    node_query: String,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").finish_non_exhaustive()
    }
}

impl Api {
    pub(crate) fn new(transport: Transport, settings: &ApiSettings) -> Self {
        let node_query = match &settings.node {
            Some((name, address)) => format!(
                "&{NODE_PARAM}={}&{NODE_ADDRESS_PARAM}={}",
                escape(name),
                escape(address)
            ),
            None => String::new(),
        };

        Self {
            transport,
            request_timeout: settings.request_timeout,
            datacenter: settings.datacenter.clone(),
            node_query,
        }
    }

    /// Builds the target of a read; `path` may already have a query.
    pub(crate) fn target(&self, path: &str, options: &ReadOptions) -> String {
        let mut query = String::new();
        options.write_to(&mut query);
        if let (None, Some(datacenter)) = (&options.datacenter, &self.datacenter) {
            let _ = write!(query, "&dc={}", escape(datacenter));
        }
        join(path, &query)
    }

    /// Builds the target of an agent route, which names this process's node.
    pub(crate) fn agent_target(&self, path: &str) -> String {
        join(path, &self.node_query)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Error> {
        let (doing, response) = self
            .call(&Method::GET, target, Bytes::new(), Idempotency::Safe)
            .await?;
        decode(&doing, &response.body)
    }

    /// Reads a value with the metadata that a blocking query needs.
    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        path: &str,
        options: &ReadOptions,
    ) -> Result<Read<T>, Error> {
        let response = self.read_raw(path, options).await?;
        let doing = doing(&Method::GET, path);
        let response = response.success(&doing)?;
        Ok(Read {
            meta: response_meta(&doing, &response)?,
            value: decode(&doing, &response.body)?,
        })
    }

    /// Sends a read, which is a blocking query if the options have an index. Returns the response
    /// with any status, such as 404.
    pub(crate) async fn read_raw(
        &self,
        path: &str,
        options: &ReadOptions,
    ) -> Result<ApiResponse, Error> {
        if options.index.is_none() {
            let target = self.target(path, options);
            let no_body = Bytes::new();
            let timeout = self.request_timeout;
            return self
                .transport
                .send(&Method::GET, &target, &no_body, Idempotency::Safe, timeout)
                .await;
        }

        // While other queries wait for a connection, the turn shortens the wait of this one.
        let turn = self.transport.turn().await;
        let requested_wait = options.wait.unwrap_or(WAIT_DEFAULT);
        let wait = turn.limit(requested_wait.min(WAIT_MAX));
        let target = if wait == requested_wait {
            self.target(path, options)
        } else {
            let shortened = ReadOptions {
                wait: Some(wait),
                ..options.clone()
            };
            self.target(path, &shortened)
        };

        let timeout = self.blocking_timeout(wait);
        self.transport.wait(&target, timeout).await
    }

    /// Sends a read of a watch as [`Self::read_raw`]. One that does not block uses the connection
    /// of the blocking queries too.
    pub(crate) async fn read_for_watch(
        &self,
        path: &str,
        options: &ReadOptions,
    ) -> Result<ApiResponse, Error> {
        if options.index.is_some() {
            return self.read_raw(path, options).await;
        }

        let target = self.target(path, options);
        self.transport
            .send_with_watches(&Method::GET, &target, &Bytes::new(), self.request_timeout)
            .await
    }

    /// Returns the time within which a server responds to a blocking query with this wait.
    pub(crate) fn blocking_timeout(&self, wait: Duration) -> Duration {
        // Servers add up to a sixteenth to the wait, so that not all clients return at the same
        // time.
        wait + wait / 16 + self.request_timeout
    }

    /// Sends a blocking query, to which the server may respond with a change stream.
    pub(crate) async fn follow(
        &self,
        path: &str,
        options: &ReadOptions,
    ) -> Result<QueryResponse, Error> {
        let wait = options.wait.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX);
        // A server without streams responds when the wait is over.
        let timeout = self.blocking_timeout(wait);

        if let Some(followed) = self
            .transport
            .follow(&self.target(path, options), timeout)
            .await
        {
            return Ok(followed);
        }
        self.read_for_watch(path, options)
            .await
            .map(QueryResponse::Complete)
    }

    /// Sends an idempotent write and ignores the response body.
    pub(crate) async fn put(&self, target: &str, body: Bytes) -> Result<(), Error> {
        self.call(&Method::PUT, target, body, Idempotency::Safe)
            .await
            .map(drop)
    }

    pub(crate) async fn put_json(&self, target: &str, body: &impl Serialize) -> Result<(), Error> {
        self.put(target, encode(&doing(&Method::PUT, target), body)?)
            .await
    }

    /// Sends a request and expects a 2xx status. Returns the response with a description of the
    /// request for errors.
    pub(crate) async fn call(
        &self,
        method: &Method,
        target: &str,
        body: Bytes,
        idempotency: Idempotency,
    ) -> Result<(String, ApiResponse), Error> {
        let response = self
            .transport
            .send(method, target, &body, idempotency, self.request_timeout)
            .await?;
        let doing = doing(method, target);
        let response = response.success(&doing)?;
        Ok((doing, response))
    }
}

/// Appends parameters, each beginning with `&`, to a path that may already have a query.
fn join(path: &str, query: &str) -> String {
    match query.strip_prefix('&') {
        Some(rest) if !path.contains('?') => format!("{path}?{rest}"),
        _ => format!("{path}{query}"),
    }
}

fn doing(method: &Method, target: &str) -> String {
    format!("{method} {}", path(target))
}

/// Reads the metadata of a response from its headers.
pub(crate) fn response_meta(doing: &str, response: &ApiResponse) -> Result<ReadMeta, Error> {
    read_meta(doing, |name| response.header(name))
}

/// Reads the metadata of a response with a function that looks up its headers.
pub(crate) fn read_meta<'a>(
    doing: &str,
    header: impl Fn(&str) -> Option<&'a str>,
) -> Result<ReadMeta, Error> {
    ReadMeta::from_headers(header).map_err(|error| Error::Answer {
        doing: doing.to_owned(),
        source: error.into(),
    })
}

pub(crate) fn decode<T: DeserializeOwned>(doing: &str, body: &[u8]) -> Result<T, Error> {
    parse_json(body).map_err(|error| Error::Answer {
        doing: doing.to_owned(),
        source: error.into(),
    })
}

/// Parses the body of a response. Go writes null also where the whole body is an empty list or map.
pub(crate) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(body).or_else(|error| {
        if body.trim_ascii() != b"null" {
            return Err(error);
        }
        serde_json::from_slice(b"[]").or_else(|_not_a_list| serde_json::from_slice(b"{}"))
    })
}

pub(crate) fn encode(doing: &str, body: &impl Serialize) -> Result<Bytes, Error> {
    let bytes = serde_json::to_vec(body);
    bytes.map(Bytes::from).map_err(|error| Error::Answer {
        doing: doing.to_owned(),
        source: error.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_joined() {
        for (path, query, target) in [
            ("/a", "", "/a"),
            ("/a", "&b=c", "/a?b=c"),
            ("/a?x", "&b=c", "/a?x&b=c"),
            ("/a?x", "", "/a?x"),
        ] {
            assert_eq!(join(path, query), target);
        }
    }
}
