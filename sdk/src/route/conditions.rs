//! Evaluates the conditions of [`callboard_proto::enforce`] for a request. Pure.

use std::borrow::Cow;
use std::collections::HashMap;

use callboard_proto::enforce::{Comparison, Condition, Part};
use http::HeaderValue;
use regex::bytes::{Regex, RegexBuilder};

use super::call_view::CallView;

/// Evaluates the conditions that it has compiled.
#[derive(Debug, Default)]
pub(super) struct Evaluator {
    patterns: HashMap<String, Regex>,
    /// Whether patterns may have classes of Unicode. Those that Envoy evaluates too may not.
    has_unicode: bool,
}

impl Evaluator {
    pub(super) fn with_unicode() -> Self {
        Self {
            has_unicode: true,
            ..Self::default()
        }
    }

    /// Compiles the regular expressions of a condition.
    pub(super) fn compile(&mut self, condition: &Condition) -> Result<(), regex::Error> {
        match condition {
            Condition::All(conditions) | Condition::Any(conditions) => {
                for inner in conditions {
                    self.compile(inner)?;
                }
            }
            Condition::Not(inner) => self.compile(inner)?,
            Condition::Text {
                comparison: Comparison::Regex,
                text,
                ..
            } if !self.patterns.contains_key(text) => {
                // A pattern must match the whole value, and the value need not be UTF-8.
                let anchored = format!("^(?:{text})$");
                let pattern = RegexBuilder::new(&anchored)
                    .unicode(self.has_unicode)
                    .build()?;
                self.patterns.insert(text.clone(), pattern);
            }
            Condition::Text { .. } | Condition::Present(_) => {}
        }
        Ok(())
    }

    /// Evaluates a compiled condition for a request whose path is read as `path`.
    pub(super) fn holds(&self, condition: &Condition, call: &CallView<'_>, path: &str) -> bool {
        match condition {
            Condition::All(all) => all.iter().all(|inner| self.holds(inner, call, path)),
            Condition::Any(any) => any.iter().any(|inner| self.holds(inner, call, path)),
            Condition::Not(inner) => !self.holds(inner, call, path),
            Condition::Present(name) => header(call, name).is_some(),
            Condition::Text {
                part,
                comparison,
                text,
                ignore_case,
            } => {
                let value = match part {
                    Part::Path => Some(path.as_bytes().into()),
                    Part::Header(name) => header(call, name),
                };
                value.is_some_and(|value| self.compare(&value, comparison, text, *ignore_case))
            }
        }
    }

    /// Returns whether a path or the value of a header matches the text of a condition.
    fn compare(
        &self,
        value: &[u8],
        comparison: &Comparison,
        text: &str,
        ignore_case: bool,
    ) -> bool {
        let equals_text = |bytes: &[u8]| {
            bytes == text.as_bytes() || (ignore_case && bytes.eq_ignore_ascii_case(text.as_bytes()))
        };

        // `windows` panics for a length of zero.
        let mut windows = value.windows(text.len().max(1));
        match comparison {
            Comparison::Exact => equals_text(value),
            Comparison::Prefix => windows.next().is_some_and(equals_text),
            Comparison::Suffix => windows.next_back().is_some_and(equals_text),
            Comparison::Contains => windows.any(equals_text),
            Comparison::Regex => self.patterns[text].is_match(value),
        }
    }
}

/// Returns the values of a header as one list (RFC 9110 section 5.3). The pseudo-headers of HTTP/2
/// name the parts of the request line.
fn header<'a>(call: &CallView<'a>, name: &str) -> Option<Cow<'a, [u8]>> {
    let text = |text: &'a str| Cow::Borrowed(text.as_bytes());
    match name {
        ":method" => Some(text(call.method.as_str())),
        ":path" => call
            .uri
            .path_and_query()
            .map(|target| text(target.as_str())),
        ":authority" => call
            .uri
            .authority()
            .map(|host| text(host.as_str()))
            .or_else(|| header(call, "host")),
        _ => {
            let values: Vec<&[u8]> = call
                .headers
                .get_all(name)
                .iter()
                .map(HeaderValue::as_bytes)
                .collect();
            (!values.is_empty()).then(|| values.join(&b',').into())
        }
    }
}
