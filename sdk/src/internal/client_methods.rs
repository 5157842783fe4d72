//! The internal methods of the client and its builder. Each calls the method of the same name.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::traffic::{EdgeState, ProcessExit};
use http::Method;

use crate::call::served::ServedLog;
use crate::client::Client;
use crate::error::Error;
use crate::net::Address;
use crate::registration::Registered;
use crate::registry::ApiResponse;
use crate::watch::declarations::Declarations;
#[cfg(feature = "tls")]
use {
    crate::client::acme::AcmeCache,
    crate::config::ClientBuilder,
    crate::watch::{Value, WatchedValue},
    callboard_proto::Index,
    callboard_proto::api::acme::{RowWrite, RowWritten, StoredAcme},
    callboard_proto::api::query::ReadOptions,
};

/// What the sidecar reports through its [`Client`], and how commands reach other servers.
pub trait ClientExt {
    /// Follows what services declare in `service-defaults`.
    fn declarations(&self) -> Declarations;

    /// Returns a log for the calls that an instance of `service` serves.
    fn served_log<'a>(
        &self,
        service: &str,
        health_paths: impl IntoIterator<Item = &'a str>,
    ) -> Arc<ServedLog>;

    /// Tells the registry the state of an edge with each traffic summary.
    fn report_edge(&self, state: EdgeState);

    /// Reports even without calls, so that the registry misses this process.
    fn report_presence(&self);

    /// Names the instance that [`Self::report_exit`] is about.
    fn report_instance(&self, registered: &Registered);

    /// Says in the last summary how this process or its application has ended.
    fn report_exit(&self, exit: ProcessExit);

    /// Returns the configured servers of the registry.
    fn servers(&self) -> &[Address];

    /// Returns a new client with the same settings, for other servers.
    fn with_servers(&self, servers: Vec<String>) -> Result<Client, Error>;

    /// Sends a request with another token than the client's.
    fn request_as(
        &self,
        token: &str,
        method: Method,
        target: &str,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<ApiResponse, Error>>;
}

impl ClientExt for Client {
    fn declarations(&self) -> Declarations {
        self.declarations()
    }

    fn served_log<'a>(
        &self,
        service: &str,
        health_paths: impl IntoIterator<Item = &'a str>,
    ) -> Arc<ServedLog> {
        self.served_log(service, health_paths)
    }

    fn report_edge(&self, state: EdgeState) {
        self.report_edge(state);
    }

    fn report_presence(&self) {
        self.report_presence();
    }

    fn report_instance(&self, registered: &Registered) {
        self.report_instance(registered);
    }

    fn report_exit(&self, exit: ProcessExit) {
        self.report_exit(exit);
    }

    fn servers(&self) -> &[Address] {
        self.servers()
    }

    fn with_servers(&self, servers: Vec<String>) -> Result<Client, Error> {
        self.with_servers(servers)
    }

    fn request_as(
        &self,
        token: &str,
        method: Method,
        target: &str,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<ApiResponse, Error>> {
        self.request_as(token, method, target, body, timeout)
    }
}

/// What an edge stores in the registry for ACME.
#[cfg(feature = "tls")]
pub trait AcmeExt {
    /// Changes one row, if it still has the index that the write names.
    fn write_acme_row(
        &self,
        edge: &str,
        write: &RowWrite,
    ) -> impl Future<Output = Result<RowWritten, Error>>;

    /// Watches the state.
    fn watch_acme_state(&self, edge: &str) -> Result<WatchedValue<Value<StoredAcme>>, Error>;

    /// Reads the responses to the challenges that the edges of a datacenter expect, and their index.
    fn acme_challenges(
        &self,
        edge: &str,
        options: &ReadOptions,
    ) -> impl Future<Output = Result<(Vec<String>, Index), Error>>;

    /// Opens the cache file, if there is a directory for it, and returns its content.
    fn open_acme_cache(
        &self,
        edge: &str,
    ) -> impl Future<Output = Option<(AcmeCache, Option<StoredAcme>)>>;
}

#[cfg(feature = "tls")]
impl AcmeExt for Client {
    fn write_acme_row(
        &self,
        edge: &str,
        write: &RowWrite,
    ) -> impl Future<Output = Result<RowWritten, Error>> {
        self.write_acme_row(edge, write)
    }

    fn watch_acme_state(&self, edge: &str) -> Result<WatchedValue<Value<StoredAcme>>, Error> {
        self.watch_acme_state(edge)
    }

    fn acme_challenges(
        &self,
        edge: &str,
        options: &ReadOptions,
    ) -> impl Future<Output = Result<(Vec<String>, Index), Error>> {
        self.acme_challenges(edge, options)
    }

    fn open_acme_cache(
        &self,
        edge: &str,
    ) -> impl Future<Output = Option<(AcmeCache, Option<StoredAcme>)>> {
        self.open_acme_cache(edge)
    }
}

/// What a diagnosis of TLS needs of a [`ClientBuilder`].
#[cfg(feature = "tls")]
pub trait ClientBuilderExt {
    /// Returns the certificates that a server presents, in DER and not verified.
    fn presented_certificates(
        &self,
        server: &Address,
    ) -> impl Future<Output = std::io::Result<Vec<Vec<u8>>>>;
}

#[cfg(feature = "tls")]
impl ClientBuilderExt for ClientBuilder {
    fn presented_certificates(
        &self,
        server: &Address,
    ) -> impl Future<Output = std::io::Result<Vec<Vec<u8>>>> {
        self.presented_certificates(server)
    }
}
