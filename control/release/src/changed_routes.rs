//! The routes that a new version is meant to change. Only their failures are judged, and neither
//! their other statuses nor their times.

use callboard_proto::api::traffic::route_matches;

use crate::error::Error;

const ROUTES_MAX: usize = 64;
/// The maximum length of one, in bytes.
const ROUTE_BYTES_MAX: usize = 200;

/// Patterns such as `GET /users/*` and `/v1/**`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedRoutes(pub(crate) Vec<String>);

impl ChangedRoutes {
    /// Checks patterns, and brings them into one form and order.
    ///
    /// # Errors
    /// Names the first one that is no route.
    pub fn parse<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Self, Error> {
        let mut patterns: Vec<_> = texts.into_iter().map(pattern).collect::<Result<_, _>>()?;
        patterns.sort();
        patterns.dedup();

        if patterns.len() > ROUTES_MAX {
            return Err(Error::Invalid(format!(
                "at most {ROUTES_MAX} routes can change; /PATH/** names all below a path"
            )));
        }
        Ok(Self(patterns))
    }

    /// Whether a route of a summary is one of them.
    pub(crate) fn contains(&self, route: &str) -> bool {
        self.0.iter().any(|pattern| route_matches(pattern, route))
    }
}

/// The end of a reason that tells how to accept a change of these routes; empty without any.
pub(crate) fn advice(routes: &[String]) -> String {
    // A reporter chooses the text, and a reader pastes it into a shell.
    let flags: Vec<_> = routes
        .iter()
        .filter(|route| !route.contains('\'') && pattern(route).is_ok())
        .map(|route| format!("-changed-route '{route}'"))
        .collect();
    if flags.is_empty() {
        return String::new();
    }
    format!("; if that is intended, add {}", flags.join(" "))
}

fn pattern(text: &str) -> Result<String, Error> {
    if text.len() > ROUTE_BYTES_MAX {
        return Err(Error::Invalid(format!(
            "a changed route has at most {ROUTE_BYTES_MAX} bytes"
        )));
    }
    let invalid = |rule: &str| Error::Invalid(format!("the changed route {text:?} {rule}"));

    let (method, path) = text.trim().split_once(' ').unwrap_or(("*", text.trim()));
    let path = path.trim_start();
    let is_method = method == "*"
        || method
            .bytes()
            .all(|it| it.is_ascii_alphabetic() || it == b'-');
    let is_foreign = |it: char| it.is_whitespace() || it.is_control() || "?#,".contains(it);
    if !is_method || !path.starts_with('/') || path.contains(is_foreign) {
        return Err(invalid(
            "must be one path without a query, such as /old or 'GET /users/*'",
        ));
    }

    let mut segments = path.strip_suffix("/**").unwrap_or(path).split('/');
    if segments.any(|segment| segment != "*" && segment.contains('*')) {
        return Err(invalid(
            "can have * only as a whole segment, and ** only as the last one",
        ));
    }

    Ok(match method {
        "*" => path.to_owned(),
        method => format!("{} {path}", method.to_ascii_uppercase()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_routes() {
        for (pattern, route, expected) in [
            ("/old", "POST /old", true),
            (" get  /old ", "GET /old", true),
            ("GET /old", "POST /old", false),
            ("/old", "GET /older", false),
            ("/old", "GET /old/*", false),
            ("/old", "GET /*", true),
            ("/users/{id}", "GET /users/*", true),
            ("/users/*", "GET /users/me", true),
            ("/v1/**", "GET /v1/users/*", true),
            ("/v1/**", "GET /v2/users", false),
            ("/shop.v1.Cart/Add", "POST /shop.v1.Cart/Add", true),
            ("/**", "", false),
        ] {
            let changed = ChangedRoutes::parse([pattern]).unwrap();
            assert_eq!(changed.contains(route), expected, "{pattern} {route}");
        }
    }

    #[test]
    fn what_would_match_nothing_is_refused() {
        for text in [
            "",
            "old",
            "GET",
            "/a /b",
            "/a,/b",
            "/a?b=1",
            "/*.js",
            "/**/a",
            "http://web/a",
        ] {
            let error = ChangedRoutes::parse([text]).unwrap_err().to_string();
            assert!(error.contains(&format!("{text:?}")), "{error}");
        }
    }

    #[test]
    fn advice_has_nothing_that_a_shell_would_run() {
        assert_eq!(advice(&["GET /a';reboot;'".to_owned()]), "");
    }
}
