//! The OpenAPI document of a node, which lists the operations that a suite must cover.

use serde_json::{Map, Value};

use crate::http::Http;

/// The paths in the document of a node, each with its operations.
///
/// # Panics
/// When the document cannot be read.
#[must_use]
pub fn paths(http: &Http, token: Option<&str>) -> Map<String, Value> {
    let reply = http
        .request_as(token, "GET", "/v1/openapi.json", b"")
        .expect("the request succeeds")
        .ok();
    let Value::Object(paths) = reply.json()["paths"].take() else {
        panic!("the document has no paths")
    };
    paths
}

/// Finds the path template that matches a request: of several, the one with the fewest parameters.
#[must_use]
pub fn template<'a>(paths: &'a Map<String, Value>, path: &str) -> Option<&'a str> {
    let path = path.split('?').next().unwrap_or(path);
    let fitting = paths.keys().filter(|template| fits(template, path));
    fitting
        .max_by_key(|template| {
            template
                .split('/')
                .filter(|part| !part.starts_with('{'))
                .count()
        })
        .map(String::as_str)
}

/// A parameter matches one path segment; at the end of a template it matches the rest, because keys
/// and ids may contain slashes.
fn fits(template: &str, path: &str) -> bool {
    let mut template = template.split('/').peekable();
    let mut path = path.split('/');
    loop {
        match (template.next(), path.next()) {
            (None, None) => return true,
            (Some(open), Some(_)) if open.starts_with('{') => {
                if template.peek().is_none() {
                    return true;
                }
            }
            (Some(part), Some(path)) if part == path => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_template_is_found() {
        let known = [
            "/v1/kv/{key}",
            "/v1/query",
            "/v1/query/{query}",
            "/v1/a/{id}",
            "/v1/a/name/{name}",
            "/v1/b/{id}/c",
        ];
        let paths: Map<String, Value> = known
            .iter()
            .map(|path| ((*path).to_owned(), Value::Null))
            .collect();
        for (path, meant) in [
            ("/v1/kv/a/b?raw", Some("/v1/kv/{key}")),
            ("/v1/kv/?keys", Some("/v1/kv/{key}")),
            ("/v1/query", Some("/v1/query")),
            ("/v1/query/x/execute", Some("/v1/query/{query}")),
            ("/v1/a/name/x", Some("/v1/a/name/{name}")),
            ("/v1/a/x", Some("/v1/a/{id}")),
            ("/v1/b/x/c", Some("/v1/b/{id}/c")),
            ("/v1/b/x/d", None),
            ("/v1/kv", None),
        ] {
            assert_eq!(template(&paths, path), meant, "{path}");
        }
    }
}
