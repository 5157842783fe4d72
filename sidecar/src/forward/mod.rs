//! Forwards requests to an instance and responses to the client.
//!
//! `http` forwards a request (`headers` removes hop-by-hop headers, `request_body` and
//! `response_body` stream), `tcp` connects other clients (`tunnel` copies between two `link`s,
//! `flow` observes them), `failure` and `answer` define the sidecar's own error responses, `pause`
//! and `expectation` decide how long a body is waited for. Selection, pooling and retries are the
//! SDK's.

pub(crate) mod answer;
mod expectation;
pub(crate) mod failure;
pub(crate) mod flow;
pub(crate) mod headers;
pub(crate) mod http;
pub(crate) mod link;
mod pause;
pub(crate) mod request_body;
pub(crate) mod response_body;
pub(crate) mod target;
pub(crate) mod tcp;
pub(crate) mod trace;
pub(crate) mod tunnel;
