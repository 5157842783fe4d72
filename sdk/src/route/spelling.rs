//! A path as the client of an edge has spelled it, which signatures and storage keys depend on.
//!
//! The request travels with the normal form. Each step that decides by the path keeps the spelling
//! only if it decides the same about both: the edge's routes, the service's router, its intentions.

use callboard_proto::enforce::normal_path;
use http::{HeaderName, HeaderValue, Request, Uri};

/// Carries the spelling to a port of the mesh. Envoy serves the normal form.
static PATH_HEADER: HeaderName = HeaderName::from_static("callboard-path");

/// Both forms of a target, in the extensions of a request.
#[derive(Debug, Clone)]
pub struct Spelling {
    pub(crate) normal: Uri,
    pub(crate) original: Uri,
}

impl Spelling {
    /// Returns none unless `path` differs from that of `normal`, and only in its escapes and its
    /// repeated slashes. Servers do not agree on dot segments and backslashes.
    #[must_use]
    pub fn new(normal: &Uri, path: &str) -> Option<Self> {
        let merges_slashes = true;
        let is_variant = path != normal.path()
            && !path.contains('\\')
            && !path.split('/').any(is_dot_segment)
            && normal_path(path, merges_slashes) == normal.path();
        if !is_variant {
            return None;
        }

        Some(Self {
            original: with_path(normal, path)?,
            normal: normal.clone(),
        })
    }

    /// Returns the normal form of the target that a URL parser finds, if it takes the first segment
    /// for a host: `new URL("//x/admin", base)` has the path `/admin`.
    #[must_use]
    pub fn without_host(&self) -> Option<Uri> {
        let from_host = self.original.path().strip_prefix("//")?;
        let from_host = from_host.trim_start_matches('/');
        let path = from_host.find('/').map_or("/", |at| &from_host[at..]);

        let merges_slashes = true;
        with_path(&self.original, &normal_path(path, merges_slashes))
    }

    /// Gives a request the form for its next hop. In the mesh, the intentions have yet to decide.
    pub(crate) fn write<B>(&self, request: &mut Request<B>, is_mesh: bool) {
        let sent = if is_mesh {
            &self.normal
        } else {
            &self.original
        };
        if let Some(target) = with_path(request.uri(), sent.path()) {
            *request.uri_mut() = target;
        }

        let headers = request.headers_mut();
        match HeaderValue::from_bytes(self.original.path().as_bytes()) {
            Ok(path) if is_mesh => headers.insert(&PATH_HEADER, path),
            _ => headers.remove(&PATH_HEADER),
        };
    }

    /// Takes the spelling off a request that has arrived at a port of the mesh.
    #[cfg(feature = "tls")]
    pub(crate) fn take<B>(request: &mut Request<B>) -> Option<Self> {
        let path = request.headers_mut().remove(&PATH_HEADER)?;
        Self::new(request.uri(), str::from_utf8(path.as_bytes()).ok()?)
    }
}

fn is_dot_segment(segment: &str) -> bool {
    let decoded = segment.to_ascii_lowercase().replace("%2e", ".");
    matches!(&*decoded, "." | "..")
}

fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_escapes_and_slashes_may_differ() {
        let normal = Uri::from_static("/a/b?q");
        for (path, expected) in [
            ("/a//b", Some("/a//b?q")),
            ("/%61/b", Some("/%61/b?q")),
            ("/a/b", None),
            ("/other", None),
            ("/x/../a/b", None),
            ("/x/%2E./a/b", None),
            ("/a\\b", None),
        ] {
            let original = Spelling::new(&normal, path).map(|it| it.original.to_string());
            assert_eq!(original.as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn two_slashes_at_the_start_begin_a_host() {
        for (normal, path, expected) in [
            ("/x/a?q", "//x/a", Some("/a?q")),
            ("/x/a/b", "///x//%61//b", Some("/a/b")),
            ("/x", "//x", Some("/")),
            ("/x/a", "/x//a", None),
        ] {
            let spelling = Spelling::new(&Uri::from_static(normal), path).unwrap();
            let target = spelling.without_host().map(|it| it.to_string());
            assert_eq!(target.as_deref(), expected, "{path}");
        }
    }
}
