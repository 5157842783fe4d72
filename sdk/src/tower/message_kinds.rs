//! What [`super::BalanceLayer`] knows about the requests and responses of its services.

use std::marker::PhantomData;

use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Body;

use super::held_body::HeldBody;
use crate::balance::PickGuard;
use crate::call::{JudgedBody, ResponseClassifier};
use crate::endpoint::Outcome;
use crate::load::{self, Undelivered};

/// Defines when a call ends, by the type of its response.
pub trait Keep<R> {
    /// The response that the caller receives.
    type Response;

    /// Records the outcome, and attaches the guard so that it is dropped when the call ends.
    fn keep(response: R, picked: PickGuard) -> Self::Response;

    /// Returns why the server did not deliver the request, if its response says so.
    fn undelivered(_response: &R) -> Option<Undelivered> {
        None
    }

    /// Returns the status and the headers, if the response is one of HTTP.
    fn head(_response: &mut R) -> Option<(StatusCode, &mut HeaderMap)> {
        None
    }
}

/// Defines whether a request is copied before it is sent, so that it can go to another endpoint.
pub trait CopyRequest<R> {
    /// Returns the copy, if there is one.
    fn copy(request: &R) -> Option<R>;

    /// Passes the head to `work`, if the request is one of HTTP.
    fn with_head<T>(request: R, work: impl FnOnce(Option<&mut Parts>) -> T) -> (R, T) {
        (request, work(None))
    }
}

/// Requests are those of HTTP, and are copied as `C` defines.
#[derive(Debug, Clone, Copy)]
pub struct HttpRequests<C>(PhantomData<C>);

impl<B, C: CopyRequest<Request<B>>> CopyRequest<Request<B>> for HttpRequests<C> {
    fn copy(request: &Request<B>) -> Option<Request<B>> {
        C::copy(request)
    }

    fn with_head<T>(
        request: Request<B>,
        work: impl FnOnce(Option<&mut Parts>) -> T,
    ) -> (Request<B>, T) {
        let (mut head, body) = request.into_parts();
        let result = work(Some(&mut head));
        (Request::from_parts(head, body), result)
    }
}

/// A request is sent once.
#[derive(Debug, Clone, Copy)]
pub enum Once {}

/// A request is cloned for each attempt.
#[derive(Debug, Clone, Copy)]
pub enum Cloned {}

impl<R> CopyRequest<R> for Once {
    fn copy(_: &R) -> Option<R> {
        None
    }
}

impl<R: Clone> CopyRequest<R> for Cloned {
    fn copy(request: &R) -> Option<R> {
        Some(request.clone())
    }
}

/// The call ends with its response, and every response is a success.
#[derive(Debug, Clone, Copy)]
pub enum Whole {}

/// The call ends with the body of its HTTP response; any 5xx and gRPC's server-side statuses are
/// failures.
#[derive(Debug, Clone, Copy)]
pub enum Bodies {}

impl<R> Keep<R> for Whole {
    type Response = R;

    fn keep(response: R, picked: PickGuard) -> R {
        picked.finish(Outcome::Success);
        response
    }
}

impl<B: Body> Keep<Response<B>> for Bodies {
    type Response = Response<HeldBody<B, PickGuard>>;

    fn keep(mut response: Response<B>, mut picked: PickGuard) -> Self::Response {
        let awaited =
            ResponseClassifier::Http.judge(&response, Self::undelivered(&response), &mut picked);
        load::take_hop_headers(&mut response);
        let judged = JudgedBody::new(Box::new(picked), awaited, response.body());
        response.map(|body| HeldBody::judged(body, judged))
    }

    fn undelivered(response: &Response<B>) -> Option<Undelivered> {
        Undelivered::of(response.status(), response.headers())
    }

    fn head(response: &mut Response<B>) -> Option<(StatusCode, &mut HeaderMap)> {
        Some((response.status(), response.headers_mut()))
    }
}
