//! Requests to the API server, through `kubectl proxy`.

use callboard_tests::http::{Http, Reply};
use serde_json::Value;

pub(super) fn proxy() -> Http {
    Http::new(([127, 0, 0, 1], 8001).into())
}

pub(super) fn send(method: &str, path: &str, body: &Value) -> Reply {
    proxy()
        .request(method, path, body.to_string().as_bytes())
        .expect("the API server responds")
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
