//! The condition of a permission. Where applications differ in how they read a request, a
//! permission that denies also matches the other readings.

use super::path::{is_unreserved, normal_path};
use crate::config_entry::{Action, HeaderPermission, HttpPermission, check_pattern};

/// The longest path or value in a permission, so that the pattern for its spellings fits into every
/// engine.
const TEXT_BYTES_MAX: usize = 4096;

/// A path that some servers split into other segments than it has: at escaped slashes, empty
/// segments or parameters.
const UNUSUAL_PATH: &str = ".*(?://|;|%2[fF]|%5[cC]).*";
/// What such a server may read as one slash.
const SLASH: &str = "(?:(?:;[^/]*)?(?:/|%2[fF]|%5[cC]))+";
/// A path in which such a server finds a dot segment.
const HIDDEN_DOTS: &str = r".*(?:/|%2[fF]|%5[cC])\.\.?(?:(?:/|;|%2[fF]|%5[cC]).*)?";

/// A condition on a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// All of these hold; true if there is none.
    All(Vec<Condition>),
    /// One of these holds; there is at least one.
    Any(Vec<Condition>),
    /// This does not hold.
    Not(Box<Condition>),
    /// The request has the header.
    Present(String),
    /// The request has the part, and its bytes compare to the text.
    Text {
        /// What is compared.
        part: Part,
        /// How it is compared.
        comparison: Comparison,
        /// What it is compared to; not empty.
        text: String,
        /// Whether the case of ASCII letters is ignored; never with a pattern.
        ignore_case: bool,
    },
}

/// A part of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    /// The path, without the query.
    Path,
    /// The values of a header, joined with commas. The name is lower-case, and may be `:method`,
    /// `:authority` or `:path`.
    Header(String),
}

/// How a part of a request is compared to a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// It is the text.
    Exact,
    /// It begins with the text.
    Prefix,
    /// It ends with the text.
    Suffix,
    /// It contains the text.
    Contains,
    /// The text is a regular expression that matches all its bytes.
    Regex,
}

use Comparison::{Contains, Exact, Prefix, Regex, Suffix};
use Condition::{All, Any};

impl Part {
    fn is(&self, comparison: Comparison, text: &str) -> Condition {
        Condition::Text {
            part: self.clone(),
            comparison,
            text: text.to_owned(),
            ignore_case: false,
        }
    }
}

fn not(condition: Condition) -> Condition {
    Condition::Not(Box::new(condition))
}

/// Matches the paths whose meaning no permission can know.
pub(super) fn hidden_dots() -> Condition {
    Part::Path.is(Regex, HIDDEN_DOTS)
}

/// Returns the path of a permission, if it has one.
pub(super) fn path_of(http: &HttpPermission) -> Option<(Comparison, &str)> {
    first_given([
        (Exact, &http.path_exact),
        (Prefix, &http.path_prefix),
        (Regex, &http.path_regex),
    ])
}

fn first_given<const N: usize>(fields: [(Comparison, &String); N]) -> Option<(Comparison, &str)> {
    fields
        .into_iter()
        .find(|(_, text)| !text.is_empty())
        .map(|(comparison, text)| (comparison, text.as_str()))
}

/// Checks that a permission can be evaluated.
///
/// # Errors
/// Says what permissions may contain.
pub fn check_permission(http: &HttpPermission) -> Result<(), String> {
    let reason = || {
        format!(
            "paths and values have at most {TEXT_BYTES_MAX} bytes, and the only pseudo-headers \
             are :authority, :method and :path"
        )
    };
    condition(http, Action::Allow).map(drop).ok_or_else(reason)
}

/// Returns the condition of a permission; none if it cannot be evaluated.
pub(super) fn condition(http: &HttpPermission, action: Action) -> Option<Condition> {
    let mut all = Vec::new();
    if let Some((comparison, text)) = path_of(http) {
        all.push(path(comparison, text, action));
    }
    if !http.methods.is_empty() {
        let part = Part::Header(":method".to_owned());
        let ignore_case = action == Action::Deny;
        let method = |text: &String| Condition::Text {
            part: part.clone(),
            comparison: Exact,
            text: text.clone(),
            ignore_case,
        };
        all.push(Any(http.methods.iter().map(method).collect()));
    }
    for given in &http.header {
        all.push(header(given, action)?);
    }
    let texts = http
        .header
        .iter()
        .flat_map(|header| [&header.exact, &header.prefix, &header.suffix]);
    if texts
        .chain([&http.path_exact, &http.path_prefix])
        .any(|text| text.len() > TEXT_BYTES_MAX)
    {
        return None;
    }
    let mut patterns = http
        .header
        .iter()
        .map(|header| &header.regex)
        .chain([&http.path_regex]);
    patterns
        .all(|pattern| pattern.is_empty() || check_pattern(pattern).is_ok())
        .then_some(All(all))
}

fn path(comparison: Comparison, text: &str, action: Action) -> Condition {
    let normal = match comparison {
        Exact => normal_path(text, false).into_owned(),
        Prefix => {
            // The last segment of a prefix is incomplete: `/.` is the start of `/.git`.
            let mut normal = normal_path(&format!("{text}x"), false).into_owned();
            normal.pop();
            normal
        }
        _ => text.to_owned(),
    };
    match (action, comparison) {
        (Action::Allow, _) => Part::Path.is(comparison, &normal),
        (Action::Deny, Exact) => {
            Part::Path.is(Regex, &format!("{}(?:;[^/]*)?", spellings(&normal)))
        }
        (Action::Deny, Prefix) => Part::Path.is(Regex, &format!("{}.*", spellings(&normal))),
        (Action::Deny, _) => {
            let mut unusual = vec![Part::Path.is(Regex, UNUSUAL_PATH)];
            // Reserved characters have two spellings, and escape sequences two cases.
            if !text.is_ascii()
                || text
                    .replace("(?:", "")
                    .contains([':', '@', '!', '&', '=', '\'', ' ', '%'])
            {
                unusual.push(Part::Path.is(Contains, "%"));
            }
            let start = Part::Path.is(Regex, &format!("{}.*", spellings(literal_start(text))));
            Any(vec![
                Part::Path.is(Regex, text),
                All(vec![Any(unusual), start]),
            ])
        }
    }
}

/// Returns a pattern for the normal paths that a server may read as this one.
fn spellings(path: &str) -> String {
    let spelled = |byte: u8| match byte {
        b'/' => SLASH.to_owned(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ if byte.is_ascii() => format!(r"(?:\x{byte:02X}|(?i:%{byte:02X}))"),
        _ => format!("(?i:%{byte:02X})"),
    };
    percent_encoding::percent_decode_str(path)
        .map(spelled)
        .collect()
}

/// Returns a text with which every match of a pattern begins.
fn literal_start(pattern: &str) -> &str {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let end = pattern
        .find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '/')
        .unwrap_or(pattern.len());
    // The last character may be optional.
    if pattern.contains('|') {
        ""
    } else {
        &pattern[..end.saturating_sub(1)]
    }
}

fn header(given: &HeaderPermission, action: Action) -> Option<Condition> {
    let name = match given.name.to_ascii_lowercase().as_str() {
        "host" | ":authority" => ":authority".to_owned(),
        name @ (":method" | ":path") => name.to_owned(),
        name if name
            .bytes()
            .all(|byte| is_unreserved(byte) || b"!#$%&'*+^`|".contains(&byte)) =>
        {
            name.to_owned()
        }
        _ => return None,
    };
    let HeaderPermission {
        exact,
        prefix,
        suffix,
        contains,
        regex,
        ..
    } = given;
    let fields = [
        (Exact, exact),
        (Prefix, prefix),
        (Suffix, suffix),
        (Contains, contains),
        (Regex, regex),
    ];
    let present = Condition::Present(name.clone());
    let Some((comparison, text)) = first_given(fields) else {
        return Some(if given.invert { not(present) } else { present });
    };
    let ignore_case = given.ignore_case || name == ":authority";
    let part = Part::Header(name);
    let pattern = |text: &str| {
        part.is(
            Regex,
            &format!("{}{text}", if ignore_case { "(?i)" } else { "" }),
        )
    };
    let in_list = |element: &str| pattern(&format!("(?:.*,)?[ \t]*(?:{element})[ \t]*(?:,.*)?"));
    // The value is forbidden by a permission that denies it, or by one that allows all others.
    let matches = match ((action == Action::Deny) != given.invert, comparison) {
        (true, Exact) => in_list(&regex::escape(text)),
        (true, Prefix) => in_list(&format!("{}.*", regex::escape(text))),
        (true, Suffix) => in_list(&format!(".*{}", regex::escape(text))),
        (true, Regex) => in_list(&without_anchors(text)),
        (false, Regex) => pattern(text),
        _ => Condition::Text {
            part,
            comparison,
            text: text.to_owned(),
            ignore_case,
        },
    };
    Some(if given.invert {
        All(vec![present, not(matches)])
    } else {
        matches
    })
}

/// Returns a pattern that also matches in the middle of a text.
fn without_anchors(pattern: &str) -> String {
    use regex_syntax::ast::{
        self,
        AssertionKind::{EndLine, EndText, StartLine, StartText},
        Ast,
    };

    struct Anchors(Vec<std::ops::Range<usize>>);
    impl ast::Visitor for Anchors {
        type Output = Vec<std::ops::Range<usize>>;
        type Err = std::convert::Infallible;

        fn visit_pre(&mut self, ast: &Ast) -> Result<(), Self::Err> {
            if let Ast::Assertion(found) = ast
                && matches!(found.kind, StartLine | EndLine | StartText | EndText)
            {
                self.0.push(found.span.start.offset..found.span.end.offset);
            }
            Ok(())
        }

        fn finish(self) -> Result<Self::Output, Self::Err> {
            Ok(self.0)
        }
    }

    let mut text = pattern.to_owned();
    // An invalid pattern is refused by the caller.
    if let Ok(ast) = ast::parse::Parser::new().parse(pattern) {
        let Ok(anchors) = ast::visit(&ast, Anchors(Vec::new()));
        anchors
            .into_iter()
            .rev()
            .for_each(|anchor| text.replace_range(anchor, "(?:)"));
    }
    text
}
