//! The route of a call: its method, and its path without the values that would make every call a
//! route of its own.

use std::fmt;

/// The maximum length of a cause or a route, in bytes.
pub const FAILURE_TEXT_MAX: usize = 80;
/// The maximum number of segments of a path that a route has. One `*` stands for the others.
const SEGMENTS_MAX: usize = 6;
/// A longer segment is taken for a value.
const NAME_BYTES: usize = 48;
/// A longer method is taken for a value.
const METHOD_BYTES: usize = 16;
/// Stands for a value.
const VALUE: &[u8] = b"*";

/// A method and a path with `*` for each value, such as `GET /users/*`, in printable ASCII. Every
/// call makes one, so it does not allocate. The default is the empty route of a raw connection.
#[derive(Debug, Clone, Copy)]
pub struct CallRoute {
    bytes: [u8; FAILURE_TEXT_MAX],
    len: u8,
    is_exact: bool,
}

impl CallRoute {
    /// Builds the route of an HTTP request. `path` has no query.
    #[must_use]
    pub fn new(method: &str, path: &str) -> Self {
        let mut route = Self::of_method(method);
        let segments = path.strip_prefix('/').unwrap_or(path).as_bytes();

        for (position, segment) in segments.split(|byte| *byte == b'/').enumerate() {
            let shown = if is_name(segment) { segment } else { VALUE };
            route.push(b"/");

            // Room stays for the `/*` that ends a route that is cut.
            if position == SEGMENTS_MAX || shown.len() + 2 > route.room() {
                route.push(VALUE);
                break;
            }
            route.push(shown);
        }
        route
    }

    /// Builds the route of a gRPC request, whose path names a method and has no values. A path that
    /// is too long loses its beginning.
    #[must_use]
    pub fn grpc(method: &str, path: &str) -> Self {
        let is_identifier = |text: &str| {
            text.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"._".contains(&byte))
        };
        let names = path.strip_prefix('/').and_then(|rest| rest.split_once('/'));
        if !names.is_some_and(|(service, name)| is_identifier(service) && is_identifier(name)) {
            return Self::new(method, path);
        }

        let mut route = Self::of_method(method);
        let mut path = path.as_bytes();
        if path.len() > route.room() {
            route.push(b"/*");
            path = &path[path.len() - route.room()..];
        }
        route.push(path);
        route.exact()
    }

    /// Declares that every remaining segment is a name, as in the pattern of a router.
    #[must_use]
    pub fn exact(mut self) -> Self {
        self.is_exact = true;
        self
    }

    /// Returns whether every segment but `*` is known to be a name.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Returns whether a request for `path` with the same method has this route too.
    #[must_use]
    pub fn has_path(&self, path: &str) -> bool {
        let own = self.to_string();
        let Some((method, _)) = own.split_once(' ') else {
            return false;
        };

        // The pattern of a router also has `*` for values that look like names.
        let other = Self::new(method, path);
        other == *self || self.is_exact && route_matches(&own, &other.to_string())
    }

    /// Returns whether this is the route of a call without a request.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Replaces further values by `*`. `is_value` is asked about the method, and then about each
    /// segment in order.
    #[must_use]
    pub fn without_values(&self, mut is_value: impl FnMut(&[u8]) -> bool) -> Self {
        let mut route = Self::default();
        let mut parts = self.as_bytes().split(|byte| *byte == b'/');
        if let Some(method) = parts.next().and_then(|part| part.strip_suffix(b" ")) {
            route.push(if is_value(method) { VALUE } else { method });
            route.push(b" ");
        }

        for segment in parts {
            // An empty segment stays, so that no route grows.
            let is_replaced = is_value(segment) && !segment.is_empty();
            route.push(b"/");
            route.push(if is_replaced { VALUE } else { segment });
        }
        route
    }

    fn of_method(method: &str) -> Self {
        let method = method.as_bytes();
        let is_usual = (1..=METHOD_BYTES).contains(&method.len())
            && method
                .iter()
                .all(|byte| byte.is_ascii_uppercase() || *byte == b'-');

        let mut route = Self::default();
        route.push(if is_usual { method } else { VALUE });
        route.push(b" ");
        route
    }

    /// Returns its text.
    #[inline]
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len.into()]
    }

    fn room(&self) -> usize {
        FAILURE_TEXT_MAX - usize::from(self.len)
    }

    #[inline]
    fn push(&mut self, part: &[u8]) {
        let free = &mut self.bytes[self.len.into()..];
        let len = part.len().min(free.len());
        free[..len].copy_from_slice(&part[..len]);
        self.len += len as u8;
    }
}

impl Default for CallRoute {
    #[inline]
    fn default() -> Self {
        Self {
            bytes: [0; FAILURE_TEXT_MAX],
            len: 0,
            is_exact: false,
        }
    }
}

impl PartialEq for CallRoute {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for CallRoute {}

impl fmt::Display for CallRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(self.as_bytes()))
    }
}

/// Returns whether the text of a route fits a pattern such as `GET /users/*` or `/v1/**`.
#[must_use]
pub fn route_matches(pattern: &str, route: &str) -> bool {
    let Some((method, path)) = route.split_once(' ') else {
        return false;
    };
    let (wanted_method, wanted_path) = pattern.split_once(' ').unwrap_or((method, pattern));
    if wanted_method != method {
        return false;
    }

    let mut segments = path.split('/');
    for wanted in wanted_path.split('/') {
        if wanted == "**" {
            return true;
        }
        // A summary also has `*` for a name that its process has seen too rarely.
        let is_match = |segment| segment == wanted || segment == "*" || wanted == "*";
        if !segments.next().is_some_and(is_match) {
            return false;
        }
    }
    segments.next().is_none()
}

/// Returns whether a segment looks like a name, not like a value such as an id or a token.
fn is_name(segment: &[u8]) -> bool {
    if segment.len() > NAME_BYTES || segment.first().is_some_and(u8::is_ascii_digit) {
        return false;
    }

    let mut digits = 0;
    let mut capitals = 0;
    for byte in segment {
        match byte {
            b'0'..=b'9' => digits += 1,
            b'A'..=b'Z' => capitals += 1,
            b'a'..=b'z' | b'.' | b'_' | b'-' | b':' => {}
            _ => return false,
        }
    }

    // Versions have up to two digits, as in `v1beta1`. A random token has more capitals than
    // `getUserById`.
    let is_token = segment.len() >= 12 && capitals * 3 > segment.len();
    digits <= 2 && !is_token
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_has_names_and_no_values() {
        for (path, shown) in [
            ("/", "GET /"),
            ("/api/v1/users/7/orders", "GET /api/v1/users/*/orders"),
            ("/users/ada@example.com", "GET /users/*"),
            ("/users/ada%40example.com/", "GET /users/*/"),
            ("/f81d4fae-7dec-11d0/x", "GET /*/x"),
            ("/blobs/da39a3ee5e6b4b0d", "GET /blobs/*"),
            ("/reset/kXbQpLmZtRaYvWsE", "GET /reset/*"),
            ("/cart;jsessionid=abc", "GET /*"),
            ("/rpc/getUserById", "GET /rpc/getUserById"),
            ("/a/b/c/d/e/f/g/h", "GET /a/b/c/d/e/f/*"),
            (&format!("/a{}", "é".repeat(90)), "GET /*"),
        ] {
            assert_eq!(CallRoute::new("GET", path).to_string(), shown);
        }
        assert_eq!(CallRoute::default().to_string(), "");
    }

    #[test]
    fn a_grpc_method_is_whole() {
        let route = CallRoute::grpc("POST", "/s3.v2beta10.Store/GetSHA256");
        assert_eq!(route.to_string(), "POST /s3.v2beta10.Store/GetSHA256");

        let long = format!("/{}Store/Get", "package.".repeat(20));
        let shown = CallRoute::grpc("POST", &long).to_string();
        assert!(shown.starts_with("POST /*") && shown.ends_with(".Store/Get"));
    }

    #[test]
    fn any_request_has_a_short_and_printable_route() {
        let long_method = "M".repeat(200);
        for method in ["GET", "", "gét /", &long_method] {
            for piece in ["a", "/", "/name", "/é\n", "/abcdefghijklmnopqrstuvwxyz"] {
                for times in 0..100 {
                    let path = format!("/a/{}", piece.repeat(times));
                    for build in [CallRoute::new, CallRoute::grpc] {
                        let shown = build(method, &path).to_string();
                        assert!(shown.len() <= FAILURE_TEXT_MAX, "{shown}");
                        assert!(shown.bytes().all(|byte| matches!(byte, b' '..=b'~')));
                    }
                }
            }
        }
    }
}
