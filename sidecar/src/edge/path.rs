//! The path of a request, in the form by which it is routed and then served. Pure.
//!
//! A route must see the same path as the service behind it. Otherwise `/public/../admin` would
//! reach what no route names.

use std::borrow::Cow;

use callboard_proto::enforce::normal_path;

/// The path means something else to some servers than to the edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("servers could read the path in different ways")]
pub(crate) struct AmbiguousPath;

/// A path without dot segments, repeated slashes, backslashes and needless escapes.
pub(super) struct NormalPath<'a> {
    pub(super) text: Cow<'a, str>,
    /// The same for a server that decodes `%2F` before it splits the path, or that ends a segment
    /// at a semicolon, as Tomcat does. None if that changes nothing.
    pub(super) lenient: Option<String>,
}

/// Normalizes a path. Fails if some server would find a dot segment or a zero byte in the result.
pub(super) fn normalize(path: &str) -> Result<NormalPath<'_>, AmbiguousPath> {
    let merges_slashes = true;
    let text = normal_path(path, merges_slashes);
    if !text.contains(['%', ';']) {
        return Ok(NormalPath {
            text,
            lenient: None,
        });
    }
    // Servers in C end the path there.
    if text.contains("%00") {
        return Err(AmbiguousPath);
    }

    // The path as the most lenient server would read it.
    let mut decoded = text.to_string();
    for slash in ["%2F", "%2f", "%5C", "%5c"] {
        decoded = decoded.replace(slash, "/");
    }
    let segments = decoded.split('/');
    let segments: Vec<&str> = segments
        .map(|segment| segment.split(';').next().unwrap_or_default())
        .collect();
    if segments.iter().any(|it| matches!(*it, "." | "..")) {
        return Err(AmbiguousPath);
    }

    let lenient = normal_path(&segments.join("/"), merges_slashes).into_owned();
    let lenient = (lenient != text).then_some(lenient);
    Ok(NormalPath { text, lenient })
}

/// Returns what follows the segments of `prefix` in a path; none if it does not begin with them.
pub(super) fn after<'a>(prefix: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(prefix)?;
    (prefix.is_empty() || rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_one_form() {
        for (path, normal, lenient) in [
            ("/a/b", "/a/b", None),
            ("//a///b/", "/a/b/", None),
            ("/a/../../b", "/b", None),
            ("/a/%2e%2E/b", "/b", None),
            ("/a\\..\\b", "/b", None),
            ("/%61pi/%C3%BC", "/api/%C3%BC", None),
            ("/a%2Fb", "/a%2Fb", Some("/a/b")),
            ("/a;v=1/b", "/a;v=1/b", Some("/a/b")),
        ] {
            let found = normalize(path).unwrap();
            assert_eq!((&*found.text, found.lenient.as_deref()), (normal, lenient));
        }
    }

    #[test]
    fn hidden_dot_segments_are_refused() {
        for path in [
            "/a/..%2fb",
            "/a%5c%2e%2e%5Cb",
            "/a/..;x/b",
            "/a/%2e%2e;/b",
            "/a%00",
        ] {
            assert!(normalize(path).is_err(), "{path}");
        }
    }

    #[test]
    fn a_prefix_ends_with_a_segment() {
        assert_eq!(after("/api", "/api"), Some(""));
        assert_eq!(after("/api", "/api/x"), Some("/x"));
        assert_eq!(after("/api", "/apix"), None);
        assert_eq!(after("", "*"), Some("*"));
    }
}
