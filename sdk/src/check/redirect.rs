//! Where a redirect leads, and with which request.
//!
//! Decides the next URL (RFC 3986, section 5.2), whether method and body are kept (RFC 9110,
//! section 15.4), and which headers are not sent to another host. Pure. Used by the HTTP probe.

use http::{Method, StatusCode, Uri};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// Maximum number of redirects, as in Go's client.
pub(crate) const REDIRECTS_MAX: usize = 10;

/// Returns whether a status is a redirect.
pub(crate) fn is_redirect(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308)
}

/// Returns the method of the next request; none when the request is repeated with its body.
pub(crate) fn method_after(status: StatusCode, method: &Method) -> Option<Method> {
    match status.as_u16() {
        301..=303 if *method == Method::HEAD => Some(Method::HEAD),
        301..=303 => Some(Method::GET),
        _ => None,
    }
}

/// Returns whether a header contains credentials for the first host only.
pub(crate) fn is_secret(header: &str) -> bool {
    const SECRETS: [&str; 4] = ["authorization", "www-authenticate", "cookie", "cookie2"];
    SECRETS
        .iter()
        .any(|secret| secret.eq_ignore_ascii_case(header))
}

/// Resolves a `Location` against the requested URL; none if the result is not a URL.
pub(crate) fn resolve(base: &Uri, location: &str) -> Option<Uri> {
    let location = location.split('#').next().unwrap_or_default();
    let scheme = base.scheme_str()?;
    let authority = base.authority()?;

    let absolute = if has_scheme(location) {
        location.to_owned()
    } else if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else {
        let target = resolve_path_and_query(base, location);
        format!("{scheme}://{authority}{target}")
    };

    let uri = parse(&absolute).ok()?;
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    (is_http && uri.host().is_some()).then_some(uri)
}

/// Resolves a reference that has neither scheme nor authority (RFC 3986, section 5.2.2).
fn resolve_path_and_query(base: &Uri, reference: &str) -> String {
    let (path, mut query) = match reference.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (reference, None),
    };

    let path = if path.is_empty() {
        // Only a reference without a path inherits the query.
        query = query.or(base.query());
        base.path().to_owned()
    } else if path.starts_with('/') {
        without_dots(path)
    } else {
        let (directory, _file) = base.path().rsplit_once('/').unwrap_or_default();
        without_dots(&format!("{directory}/{path}"))
    };

    match query {
        Some(query) => format!("{path}?{query}"),
        None => path,
    }
}

/// Parses a URL after escaping what a request line cannot contain, such as spaces.
pub(crate) fn parse(url: &str) -> Result<Uri, http::uri::InvalidUri> {
    const QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');
    const PATH: &AsciiSet = &QUERY
        .add(b'`')
        .add(b'{')
        .add(b'}')
        .add(b'|')
        .add(b'^')
        .add(b'\\');

    let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    format!(
        "{}{}",
        utf8_percent_encode(path, PATH),
        utf8_percent_encode(query, QUERY)
    )
    .parse()
}

fn has_scheme(location: &str) -> bool {
    let Some((scheme, _)) = location.split_once(':') else {
        return false;
    };
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'))
}

/// Removes `.` and `..` from an absolute path (RFC 3986, section 5.2.4).
fn without_dots(path: &str) -> String {
    let mut segments: Vec<&str> = Vec::new();
    let mut ends_with_dots = false;
    for segment in path.split('/').skip(1) {
        ends_with_dots = matches!(segment, "." | "..");
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            name => segments.push(name),
        }
    }

    // Such a path names a directory, so it ends with a slash.
    if ends_with_dots {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[track_caller]
    fn check(location: &str, expected: &str) {
        let base: Uri = "http://a:81/b/c/d?q".parse().unwrap();
        assert_eq!(
            resolve(&base, location)
                .map(|uri| uri.to_string())
                .unwrap_or_default(),
            expected,
            "{location}"
        );
    }

    #[test]
    fn a_location_is_resolved() {
        // After the examples of RFC 3986, section 5.4.
        check("g", "http://a:81/b/c/g");
        check("./g", "http://a:81/b/c/g");
        check("g/", "http://a:81/b/c/g/");
        check("/g", "http://a:81/g");
        check("//g", "http://g/");
        check("?y", "http://a:81/b/c/d?y");
        check("g?y#s", "http://a:81/b/c/g?y");
        check("", "http://a:81/b/c/d?q");
        check(".", "http://a:81/b/c/");
        check("..", "http://a:81/b/");
        check("../../../g", "http://a:81/g");
        check("https://h/x", "https://h/x");
        check("/x?to=http://y", "http://a:81/x?to=http://y");
        check("mailto:a@b", "");
        check("ftp://a/b", "");
        check("/with space", "http://a:81/with%20space");
    }

    #[test]
    fn the_method_changes_as_the_status_requires() {
        let after = |code, method| method_after(StatusCode::from_u16(code).unwrap(), &method);
        assert_eq!(after(302, Method::POST), Some(Method::GET));
        assert_eq!(after(303, Method::HEAD), Some(Method::HEAD));
        assert_eq!(after(307, Method::POST), None);
    }

    proptest! {
        #[test]
        fn malformed_locations_do_not_panic(location in "[a-z:/.?#@\\[\\] é]{0,40}") {
            let base: Uri = "https://[::1]:8443/x/y".parse().unwrap();
            if let Some(uri) = resolve(&base, &location) {
                prop_assert!(uri.host().is_some());
            }
        }
    }
}
