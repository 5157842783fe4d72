//! The internal methods of the types that make calls. Each calls the method of the same name.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use http::{Request, Response};

use crate::balance::{PickGuard, PickRequest};
use crate::call::declared_protocol::{Declared, DeclaredProtocol};
use crate::call::limiter::Limiter;
use crate::call::server_watch::ServerWatch;
use crate::call::{Connector, Deadline, HttpService, ResponseBody, TargetView};
use crate::endpoint::EndpointKey;
use crate::error::CallError;
use crate::net::{Pool, RequestBody, Stream};
use crate::snapshot::Member;

/// What a proxy needs of an [`HttpService`].
pub trait HttpServiceExt<B: RequestBody> {
    /// Returns the protocol that the instances declare to which calls go now.
    fn declared(&self, protocol: &DeclaredProtocol) -> Declared;

    /// Closes the idle connections to endpoints that get no more calls.
    fn close_stale_connections(&self);

    /// Returns the connection pool.
    fn pool(&self) -> &Pool<EndpointKey, B>;

    /// Returns the concurrency limit, if the settings enable it.
    fn limiter(&self) -> Option<&Limiter>;

    /// Sends a request, and reports the endpoint of each attempt when it begins.
    fn send_observed(
        &self,
        request: Request<B>,
        hash: Option<u64>,
        observer: &(dyn Fn(&Arc<Member>) + Sync),
    ) -> impl Future<Output = Result<Response<ResponseBody<B>>, Box<CallError>>>;
}

impl<B: RequestBody> HttpServiceExt<B> for HttpService<B> {
    fn declared(&self, protocol: &DeclaredProtocol) -> Declared {
        self.declared(protocol)
    }

    fn close_stale_connections(&self) {
        self.close_stale_connections();
    }

    fn pool(&self) -> &Pool<EndpointKey, B> {
        self.pool()
    }

    fn limiter(&self) -> Option<&Limiter> {
        self.limiter()
    }

    fn send_observed(
        &self,
        request: Request<B>,
        hash: Option<u64>,
        observer: &(dyn Fn(&Arc<Member>) + Sync),
    ) -> impl Future<Output = Result<Response<ResponseBody<B>>, Box<CallError>>> {
        self.send_observed(request, hash, observer)
    }
}

/// What a proxy needs of a [`ResponseBody`].
pub trait ResponseBodyExt {
    /// Begins to follow the endpoint, for an upgraded connection.
    fn watch_server(&self) -> ServerWatch;
}

impl<B: RequestBody> ResponseBodyExt for ResponseBody<B> {
    fn watch_server(&self) -> ServerWatch {
        self.watch_server()
    }
}

/// What a proxy needs of a [`Connector`].
pub trait ConnectorExt {
    /// Returns the targets; none while the rules are unknown.
    fn known_targets(&self) -> Option<Vec<TargetView>>;

    /// Opens a connection and runs `handshake` on it. If that fails, another endpoint is tried.
    fn connect_with<T, F: Future<Output = io::Result<T>>>(
        &self,
        request: &PickRequest<'_>,
        source: Option<IpAddr>,
        handshake: impl Fn(Stream, Option<Deadline>) -> F,
    ) -> impl Future<Output = Result<(T, PickGuard), Box<CallError>>>;
}

impl ConnectorExt for Connector {
    fn known_targets(&self) -> Option<Vec<TargetView>> {
        self.known_targets()
    }

    fn connect_with<T, F: Future<Output = io::Result<T>>>(
        &self,
        request: &PickRequest<'_>,
        source: Option<IpAddr>,
        handshake: impl Fn(Stream, Option<Deadline>) -> F,
    ) -> impl Future<Output = Result<(T, PickGuard), Box<CallError>>> {
        self.connect_with(request, source, handshake)
    }
}
