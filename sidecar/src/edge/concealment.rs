//! Keeps the inside apart from the outside. A client cannot send the headers by which sidecars and
//! SDKs steer each other, and it learns nothing about instances from a response.

use std::borrow::Cow;

use callboard::internal::net::{find_header, is_grpc};
use http::{HeaderMap, HeaderName, Response};

use super::forwarded::is_forwarding_header;
use super::rules::Route;
use crate::forward::local_reply::replace_text;
use crate::forward::response_body::ResponseBody;
use crate::outcome::{ERROR_HEADER, Failure};

/// Returns whether a header is one of ours: load, bounds, attempts, deadlines, refusals, and the
/// identity of a caller. Services behind Envoy follow its headers for the same things.
fn is_internal(name: &str) -> bool {
    name.starts_with("callboard-")
        || name.starts_with("x-callboard-")
        || name.starts_with("x-envoy-")
        || name == "x-forwarded-client-cert"
}

/// Removes the headers that a client may not set. A trusted proxy may set forwarding headers.
pub(super) fn clean_request(headers: &mut HeaderMap, is_from_proxy: bool) {
    let is_grpc = is_grpc(headers);
    remove_where(headers, |name| {
        // CGI and WSGI cannot tell `x_real_ip` from `x-real-ip`. Proxies pass the first on unseen.
        let read_as = if name.contains('_') {
            Cow::Owned(name.replace('_', "-"))
        } else {
            Cow::Borrowed(name)
        };
        let may_forward = is_from_proxy && read_as == name;

        is_internal(&read_as)
            || (!may_forward && is_forwarding_header(&read_as))
            // The deadline of a gRPC call is part of its protocol.
            || (!is_grpc && name == "grpc-timeout")
            // CGI turns it into the variable `HTTP_PROXY`.
            || name == "proxy"
    });
}

/// Some servers merge trailers into the headers. No proxy has a reason to set these there.
pub(super) fn clean_request_trailers(trailers: &mut HeaderMap) {
    clean_request(trailers, false);
}

/// Prepares a response for a client. `route` is none if the edge itself has refused the request.
pub(crate) fn clean_response(response: &mut Response<ResponseBody>, route: Option<&Route>) {
    // The text of a sidecar, this one or that of an instance, names instances and their addresses.
    // It stays in the log.
    if let Some(kind) = find_header(response.headers(), &ERROR_HEADER) {
        let kind = Failure::named(kind.as_bytes()).map_or("error", Failure::name);
        replace_text(response, format_args!("the request has failed: {kind}"));
    }

    remove_internal(response.headers_mut());
    response.body_mut().filter_trailers(remove_internal);
    if let Some(route) = route {
        route.response_headers.apply(response.headers_mut());
    }
}

fn remove_internal(headers: &mut HeaderMap) {
    remove_where(headers, is_internal);
}

fn remove_where(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let unwanted = headers.keys().filter(|name| is_unwanted(name.as_str()));
    let unwanted: Vec<HeaderName> = unwanted.cloned().collect();
    for name in unwanted {
        headers.remove(name);
    }
}
