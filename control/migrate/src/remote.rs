//! Requests to one cluster, over all of its known agents. They wait while the cluster is busy or
//! elects a leader.

use std::time::{Duration, Instant};

use bytes::Bytes;
use callboard::Client;
use callboard::http::{Address, ApiResponse};
use callboard::internal::ClientExt as _;
use callboard_common::target::Target;
use callboard_proto::api::meta::INDEX;
use callboard_proto::api::txn::TxnShown;
use callboard_proto::bridge::{PARAMETER, Side};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::sleep;

use crate::error::{Error, Outage};

/// The time limit of one attempt, apart from the wait of a blocking query.
const TIMEOUT: Duration = Duration::from_secs(15);
/// For how long a request is repeated while the cluster asks to wait.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
/// How often a read without a response is repeated.
const REPEATS: u32 = 2;

/// The API of a cluster.
#[derive(Clone)]
pub struct Remote {
    pub(crate) client: Client,
    datacenter: Option<String>,
    is_stale: bool,
    /// Whether Callboard is to respond itself during a move.
    is_unforwarded: bool,
    token: Option<String>,
}

impl std::fmt::Debug for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Remote")
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

impl Remote {
    /// `is_stale` lets any server respond to reads.
    #[must_use]
    pub fn new(client: Client, datacenter: Option<String>, is_stale: bool) -> Self {
        Self {
            client,
            datacenter,
            is_stale,
            is_unforwarded: false,
            token: None,
        }
    }

    pub(crate) fn unforwarded(&self) -> Self {
        Self {
            is_unforwarded: true,
            ..self.clone()
        }
    }

    pub(crate) fn with_token(&self, secret: &str) -> Self {
        Self {
            token: Some(secret.to_owned()),
            ..self.clone()
        }
    }

    /// The same cluster at other addresses.
    pub(crate) fn at(&self, urls: &[String]) -> Result<Self, Error> {
        Ok(Self {
            client: self.client.with_servers(urls.to_vec())?,
            ..self.clone()
        })
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        let scheme = |address: &Address| if address.is_https() { "https" } else { "http" };
        let url = |address: &Address| {
            format!(
                "{}://{}{}",
                scheme(address),
                address.authority(),
                address.path()
            )
        };
        self.client.servers().iter().map(url).collect()
    }

    /// A target with the parameters of all requests.
    pub(crate) fn complete(&self, target: Target) -> Target {
        let target = target.maybe("dc", self.datacenter.as_deref());
        if self.is_unforwarded {
            target.parameter(PARAMETER, Side::Callboard)
        } else {
            target
        }
    }

    /// Sends a request, and repeats it while that is safe and may help. `is_read` says that it
    /// changes nothing, and `wait` for how long the server may hold it.
    async fn exchange(
        &self,
        method: Method,
        target: Target,
        body: Bytes,
        is_read: bool,
        wait: Duration,
    ) -> Result<ApiResponse, Error> {
        let target = self
            .complete(target)
            .flag("stale", is_read && self.is_stale);
        let began = Instant::now();
        let mut failures = 0;

        loop {
            // A server adds up to a sixteenth to the wait of a blocking query.
            let limit = TIMEOUT + wait + wait / 16;
            let result = match &self.token {
                Some(token) => {
                    self.client
                        .request_as(token, method.clone(), target.as_str(), body.clone(), limit)
                        .await
                }
                None => {
                    self.client
                        .raw()
                        .request_within(method.clone(), target.as_str(), body.clone(), limit)
                        .await
                }
            };

            // A write is repeated only if it surely was not carried out. A blocking query without a
            // response is left to its caller.
            let repeats = match &result {
                Ok(response) if response.status.is_success() => false,
                Ok(response) => {
                    Outage::of(response.status, &String::from_utf8_lossy(&response.body))
                        .is_some_and(|outage| is_read || outage == Outage::Busy)
                }
                Err(_) => is_read && wait.is_zero() && failures < REPEATS,
            };
            if !repeats || began.elapsed() > RETRY_PERIOD {
                return Ok(result?);
            }

            failures += 1;
            sleep(callboard::call::Backoff::default().delay(failures.min(5), fastrand::u32(..)))
                .await;
        }
    }

    /// Returns the response with any status.
    pub(crate) async fn ask(
        &self,
        method: Method,
        target: Target,
        body: impl Into<Bytes>,
    ) -> Result<ApiResponse, Error> {
        let reads = method.is_safe();
        Box::pin(self.exchange(method, target, body.into(), reads, Duration::ZERO)).await
    }

    /// Sends a blocking query; with index 0 it returns at once.
    pub(crate) async fn wait(
        &self,
        target: Target,
        index: u64,
        wait: Duration,
    ) -> Result<ApiResponse, Error> {
        if index == 0 {
            return self.ask(Method::GET, target, "").await;
        }
        let target = target
            .parameter("index", index)
            .parameter("wait", format!("{}s", wait.as_secs()));
        Box::pin(self.exchange(Method::GET, target, Bytes::new(), true, wait)).await
    }

    /// Sends a write that may take as long as `wait`.
    pub(crate) async fn put_within(
        &self,
        target: Target,
        body: &Value,
        wait: Duration,
    ) -> Result<ApiResponse, Error> {
        Box::pin(self.exchange(Method::PUT, target, body.to_string().into(), false, wait)).await
    }

    /// Runs a transaction that only reads keys. The operations that fail are part of the result.
    pub(crate) async fn look_up(&self, operations: &Value) -> Result<TxnShown, Error> {
        let body = operations.to_string().into();
        let response = Box::pin(self.exchange(
            Method::PUT,
            Target::new("/v1/txn"),
            body,
            true,
            Duration::ZERO,
        ))
        .await?;
        let doing = "reading keys";
        decode(
            doing,
            &if response.status == StatusCode::CONFLICT {
                response
            } else {
                response.success(doing)?
            },
        )
    }

    pub(crate) async fn transact(
        &self,
        doing: &str,
        operations: impl IntoIterator<Item = Value>,
    ) -> Result<(), Error> {
        self.put_json(doing, Target::new("/v1/txn"), &Value::from_iter(operations))
            .await
            .map(drop)
    }

    /// Any status but 2xx is an error.
    pub(crate) async fn send(
        &self,
        doing: &str,
        method: Method,
        target: Target,
        body: impl Into<Bytes>,
    ) -> Result<ApiResponse, Error> {
        Ok(self.ask(method, target, body).await?.success(doing)?)
    }

    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        doing: &str,
        target: Target,
    ) -> Result<T, Error> {
        decode(doing, &self.send(doing, Method::GET, target, "").await?)
    }

    pub(crate) async fn put(
        &self,
        doing: &str,
        target: Target,
        body: impl Into<Bytes>,
    ) -> Result<ApiResponse, Error> {
        self.send(doing, Method::PUT, target, body).await
    }

    pub(crate) async fn put_json(
        &self,
        doing: &str,
        target: Target,
        body: &Value,
    ) -> Result<ApiResponse, Error> {
        self.put(doing, target, body.to_string()).await
    }

    pub(crate) async fn delete(&self, doing: &str, target: Target) -> Result<ApiResponse, Error> {
        self.send(doing, Method::DELETE, target, "").await
    }

    pub(crate) async fn is_callboard(&self) -> Result<bool, Error> {
        Ok(self
            .ask(Method::OPTIONS, Target::new("/v1/openapi.json"), "")
            .await?
            .status
            .is_success())
    }
}

pub(crate) fn decode<T: DeserializeOwned>(doing: &str, response: &ApiResponse) -> Result<T, Error> {
    serde_json::from_slice(&response.body)
        .map_err(|error| Error::failed(format!("{doing}: unexpected response: {error}")))
}

pub(crate) fn index_of(response: &ApiResponse) -> Option<u64> {
    response.header(INDEX)?.parse().ok()
}

/// The contents of a response; `None` for status 404.
pub(crate) fn found<T: DeserializeOwned>(
    doing: &str,
    response: ApiResponse,
) -> Result<Option<T>, Error> {
    if response.status == StatusCode::NOT_FOUND {
        Ok(None)
    } else {
        decode(doing, &response.success(doing)?)
    }
}

/// Whether a response says that the cluster has no such list: its version lacks the kind, or its
/// mesh is off. No status tells that.
pub(crate) fn response_lacks_list(response: &ApiResponse) -> bool {
    let says = |part| String::from_utf8_lossy(&response.body).contains(part);
    !response.status.is_success()
        && (says("invalid config entry kind") || says("Connect must be enabled"))
}
