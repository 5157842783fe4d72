//! Forwards requests to an instance and responses to the client.
//!
//! `http` forwards a request: `target` and `headers` prepare it, `response_body` streams the
//! response within the limit of `idle_timeout`, and `report` records how it ends. `local_reply`
//! builds the sidecar's own error responses. `tcp` connects other clients: `tunnel` copies between
//! two `link`s, and `flow` observes them, also the frames of a `websocket`. Selection, pooling and retries are the SDK's.

pub(crate) mod flow;
mod gzip_body;
pub(crate) mod headers;
pub(crate) mod http;
mod idle_timeout;
pub(crate) mod link;
pub(crate) mod local_reply;
pub(crate) mod report;
pub(crate) mod response_body;
pub(crate) mod target;
pub(crate) mod tcp;
pub(crate) mod tunnel;
mod websocket;
