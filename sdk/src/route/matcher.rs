//! Whether a route matches a call: path, headers, query and method must all match.

use std::borrow::Cow;

use callboard_proto::api::query::Params;
use callboard_proto::config_entry::{HeaderMatch, HttpMatch, PATTERN_BYTES_MAX, QueryMatch};
use http::{HeaderMap, HeaderName, Method, Uri};
use regex::{Regex, RegexBuilder};

use super::call_view::CallView;
use super::change::header_name;
use super::error::RuleError;

#[derive(Debug)]
enum Condition {
    Present,
    Exact(String),
    Prefix(String),
    Suffix(String),
    Contains(String),
    Regex(Regex),
}

impl Condition {
    /// Returns whether a text satisfies the condition. With `ignores_case`, the text of the
    /// condition is lower-case already.
    fn holds(&self, text: &str, ignores_case: bool) -> bool {
        let text = if ignores_case {
            Cow::Owned(text.to_ascii_lowercase())
        } else {
            Cow::Borrowed(text)
        };

        match self {
            Condition::Present => true,
            Condition::Exact(exact) => *text == **exact,
            Condition::Prefix(prefix) => text.starts_with(&**prefix),
            Condition::Suffix(suffix) => text.ends_with(&**suffix),
            Condition::Contains(part) => text.contains(&**part),
            Condition::Regex(regex) => regex.is_match(&text),
        }
    }
}

#[derive(Debug)]
struct OnPath {
    condition: Condition,
    ignores_case: bool,
}

#[derive(Debug)]
struct OnHeader {
    name: HeaderName,
    condition: Condition,
    ignores_case: bool,
    invert: bool,
}

#[derive(Debug)]
struct OnQuery {
    name: String,
    condition: Condition,
}

/// The conditions of a route. The default matches every call.
#[derive(Debug, Default)]
pub(crate) struct Matcher {
    path: Option<OnPath>,
    headers: Vec<OnHeader>,
    query: Vec<OnQuery>,
    methods: Vec<Method>,
}

/// Returns the text of a condition in the form in which [`Condition::holds`] compares it.
fn comparable(text: &str, ignores_case: bool) -> String {
    if ignores_case {
        text.to_ascii_lowercase()
    } else {
        text.to_owned()
    }
}

fn method(name: &str) -> Result<Method, RuleError> {
    Method::from_bytes(name.as_bytes()).map_err(|_invalid| RuleError::malformed("method", name))
}

/// Compiles a pattern that the whole text must match, as in Envoy.
fn whole(pattern: &str) -> Result<Regex, RuleError> {
    RegexBuilder::new(&format!("^(?:{pattern})$"))
        .size_limit(PATTERN_BYTES_MAX)
        .build()
        .map_err(|error| RuleError::Pattern {
            pattern: pattern.to_owned(),
            reason: error.to_string(),
        })
}

impl Matcher {
    /// Compiles the conditions of a config entry.
    ///
    /// # Errors
    /// [`RuleError::Pattern`] and [`RuleError::Malformed`].
    pub(crate) fn new(http: &HttpMatch) -> Result<Self, RuleError> {
        let headers = http.header.iter().map(OnHeader::new);
        let query = http.query_param.iter().map(OnQuery::new);
        let methods = http.methods.iter().map(|name| method(name));
        Ok(Self {
            path: OnPath::new(http)?,
            headers: headers.collect::<Result<_, _>>()?,
            query: query.collect::<Result<_, _>>()?,
            methods: methods.collect::<Result<_, _>>()?,
        })
    }

    /// Returns whether there is a condition on the method.
    #[must_use]
    pub(crate) fn names_methods(&self) -> bool {
        !self.methods.is_empty()
    }

    /// Returns whether the route matches a call.
    #[must_use]
    pub(crate) fn matches(&self, call: &CallView<'_>) -> bool {
        if let Some(path) = &self.path
            && !path.condition.holds(call.uri.path(), path.ignores_case)
        {
            return false;
        }
        if self.names_methods() && !self.methods.contains(call.method) {
            return false;
        }

        // The query comes last, because it has to be parsed.
        let mut headers = self.headers.iter();
        headers.all(|header| header.matches(call.headers)) && self.matches_query(call.uri)
    }

    fn matches_query(&self, uri: &Uri) -> bool {
        if self.query.is_empty() {
            return true;
        }
        // A malformed query has no parameters.
        let Ok(params) = Params::parse(uri.query().unwrap_or_default()) else {
            return false;
        };
        self.query.iter().all(|query| {
            params
                .all(&query.name)
                .any(|value| query.condition.holds(value, false))
        })
    }
}

impl OnPath {
    /// Compiles the condition on the path, if there is one.
    fn new(http: &HttpMatch) -> Result<Option<Self>, RuleError> {
        let mut ignores_case = http.case_insensitive;
        let condition = if !http.path_exact.is_empty() {
            Condition::Exact(comparable(&http.path_exact, ignores_case))
        } else if !http.path_prefix.is_empty() {
            Condition::Prefix(comparable(&http.path_prefix, ignores_case))
        } else if !http.path_regex.is_empty() {
            // As in Envoy, `CaseInsensitive` does not apply to a pattern.
            ignores_case = false;
            Condition::Regex(whole(&http.path_regex)?)
        } else {
            return Ok(None);
        };

        Ok(Some(Self {
            condition,
            ignores_case,
        }))
    }
}

impl OnHeader {
    /// Compiles the first condition that is set. Without any, the header only has to be present.
    fn new(entry: &HeaderMatch) -> Result<Self, RuleError> {
        let name = header_name(&entry.name)?;

        let ignores_case = entry.ignore_case;
        let condition = if !entry.exact.is_empty() {
            Condition::Exact(comparable(&entry.exact, ignores_case))
        } else if !entry.prefix.is_empty() {
            Condition::Prefix(comparable(&entry.prefix, ignores_case))
        } else if !entry.suffix.is_empty() {
            Condition::Suffix(comparable(&entry.suffix, ignores_case))
        } else if !entry.contains.is_empty() {
            Condition::Contains(comparable(&entry.contains, ignores_case))
        } else if !entry.regex.is_empty() {
            Condition::Regex(whole(&entry.regex)?)
        } else {
            Condition::Present
        };

        Ok(Self {
            name,
            condition,
            ignores_case,
            invert: entry.invert,
        })
    }

    /// A repeated header is the list of its values (RFC 9110, section 5.3). As in Envoy, a
    /// condition on the value needs the header to be there, also when it is inverted.
    fn matches(&self, headers: &HeaderMap) -> bool {
        let mut values = headers
            .get_all(&self.name)
            .iter()
            .map(|value| String::from_utf8_lossy(value.as_bytes()));

        // A single value, the usual case, is compared without a copy.
        let text = match (values.next(), values.next()) {
            (None, _) => return self.invert && matches!(self.condition, Condition::Present),
            (Some(only), None) => only,
            (Some(first), Some(second)) => {
                let mut all = format!("{first},{second}");
                for value in values {
                    all.push(',');
                    all.push_str(&value);
                }
                Cow::Owned(all)
            }
        };
        self.condition.holds(&text, self.ignores_case) != self.invert
    }
}

impl OnQuery {
    fn new(entry: &QueryMatch) -> Result<Self, RuleError> {
        let condition = if !entry.exact.is_empty() {
            Condition::Exact(entry.exact.clone())
        } else if !entry.regex.is_empty() {
            Condition::Regex(whole(&entry.regex)?)
        } else {
            Condition::Present
        };
        Ok(Self {
            name: entry.name.clone(),
            condition,
        })
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::{Value, json};

    use super::*;

    fn check(rule: Value, request: http::request::Builder, holds: bool) {
        let entry: HttpMatch = serde_json::from_value(rule.clone()).unwrap();
        let request = request.body(()).unwrap();
        assert_eq!(
            Matcher::new(&entry)
                .unwrap()
                .matches(&CallView::of(&request)),
            holds,
            "{rule} of {request:?}"
        );
    }

    #[test]
    fn paths() {
        let get = |path: &str| Request::get(path);
        check(json!({}), get("/any"), true);
        check(json!({"PathExact": "/a"}), get("/a?x=1"), true);
        check(json!({"PathExact": "/a"}), get("/a/"), false);
        check(json!({"PathExact": "/a"}), get("/A"), false);
        check(
            json!({"PathExact": "/a", "CaseInsensitive": true}),
            get("/A"),
            true,
        );
        check(json!({"PathPrefix": "/a/"}), get("/a/b"), true);
        check(
            json!({"PathPrefix": "/A/", "CaseInsensitive": true}),
            get("/a/b"),
            true,
        );
        check(json!({"PathPrefix": "/a/"}), get("/b/a/"), false);
        check(json!({"PathRegex": "/v[0-9]+"}), get("/v12"), true);
        check(json!({"PathRegex": "/v[0-9]+"}), get("/v12/x"), false);
        check(json!({"PathRegex": "/a|/b"}), get("/bc"), false);
    }

    #[test]
    fn headers() {
        let with = |value: &str| Request::get("/").header("x-who", value);
        let rule =
            |condition: &str, text: Value| json!({"Header": [{"Name": "X-Who", condition: text}]});
        check(rule("Present", json!(true)), with(""), true);
        check(rule("Present", json!(true)), Request::get("/"), false);
        check(rule("Exact", json!("anna")), with("anna"), true);
        check(rule("Exact", json!("anna")), with("Anna"), false);
        check(rule("Prefix", json!("an")), with("anna"), true);
        check(rule("Suffix", json!("na")), with("anna"), true);
        check(rule("Contains", json!("nn")), with("anna"), true);
        check(rule("Regex", json!("a.*a")), with("anna"), true);
        check(rule("Regex", json!("n+")), with("anna"), false);
        check(
            json!({"Header": [{"Name": "x-who", "Exact": "anna", "Invert": true}]}),
            with("bert"),
            true,
        );
        check(
            json!({"Header": [{"Name": "x-who", "Exact": "anna", "Invert": true}]}),
            Request::get("/"),
            false,
        );
        check(
            json!({"Header": [{"Name": "x-who", "Present": true, "Invert": true}]}),
            Request::get("/"),
            true,
        );
        check(
            json!({"Header": [{"Name": "x-who", "Exact": "ANNA", "IgnoreCase": true}]}),
            with("anna"),
            true,
        );
        check(
            json!({"Header": [{"Name": "x-who", "Exact": "a,b"}]}),
            with("a").header("x-who", "b"),
            true,
        );
        let both = json!({"Header": [{"Name": "x-who", "Prefix": "a"}, {"Name": "x-no", "Present": true}]});
        check(both, with("anna"), false);
    }

    #[test]
    fn queries_and_methods() {
        let rule = json!({"QueryParam": [{"Name": "v", "Exact": "a b"}]});
        check(rule.clone(), Request::get("/?v=a%20b"), true);
        check(rule.clone(), Request::get("/?v=x&v=a+b"), true);
        check(rule, Request::get("/"), false);
        check(
            json!({"QueryParam": [{"Name": "v", "Present": true}]}),
            Request::get("/?v"),
            true,
        );
        check(
            json!({"QueryParam": [{"Name": "v", "Regex": "[0-9]+"}]}),
            Request::get("/?v=12x"),
            false,
        );
        check(json!({"Methods": ["GET", "PUT"]}), Request::put("/"), true);
        check(
            json!({"Methods": ["GET", "PUT"]}),
            Request::post("/"),
            false,
        );
    }

    #[test]
    fn an_invalid_pattern_is_named() {
        let entry: HttpMatch = serde_json::from_value(json!({"PathRegex": "("})).unwrap();
        assert!(
            Matcher::new(&entry)
                .unwrap_err()
                .to_string()
                .contains("\"(\"")
        );
    }
}
