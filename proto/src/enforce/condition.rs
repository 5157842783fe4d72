//! The condition of a permission. Where applications differ in how they read a request, a
//! permission that denies matches if any reading does, and one that allows only if all do.

use std::ops::Range;

use regex_syntax::ast::{self, Ast};

use super::path::{is_unreserved, normal_path};
use crate::config_entry::{Action, HeaderPermission, HttpPermission, check_pattern};

/// The longest path or value in a permission, so that the pattern for its spellings fits into every
/// engine.
const TEXT_BYTES_MAX: usize = 4096;

/// A path that servers split into segments in different ways, because it has escaped slashes, empty
/// segments or parameters.
const UNUSUAL_PATH: &str = ".*(?://|;|%2[fF]|%5[cC]).*";
/// What such a server may read as one slash.
const SLASH: &str = "(?:(?:;[^/]*)?(?:/|%2[fF]|%5[cC]))+";
/// What a URL parser takes for a host, and so removes from the path: `new URL("//x/admin", base)`
/// has the path `/admin` (WHATWG URL Standard, "relative slash state").
const HOST: &str = "(?:(?:/|%2[fF]|%5[cC]){2,}[^/]*)";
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

/// The conditions under which applications take a request for one to a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathReadings {
    /// Some of them do.
    pub some: Condition,
    /// All of them do.
    pub every: Condition,
}

impl PathReadings {
    /// For an exact path, a prefix or a pattern.
    #[must_use]
    pub fn of(comparison: Comparison, text: &str) -> PathReadings {
        let some = path_condition(comparison, text, Action::Deny);
        let every = path_condition(comparison, text, Action::Allow);
        PathReadings {
            some: Any(vec![some, hidden_dots()]),
            every: All(vec![every, not(hidden_dots())]),
        }
    }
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

/// Matches the paths in which only some servers find a dot segment. No permission can know which
/// resource such a path names.
pub(super) fn hidden_dots() -> Condition {
    Part::Path.is(Regex, HIDDEN_DOTS)
}

/// Returns the path of a permission, if it has one.
pub(super) fn path_of(http: &HttpPermission) -> Option<(Comparison, &str)> {
    first_set([
        (Exact, &http.path_exact),
        (Prefix, &http.path_prefix),
        (Regex, &http.path_regex),
    ])
}

fn first_set<const N: usize>(fields: [(Comparison, &String); N]) -> Option<(Comparison, &str)> {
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
    match condition(http, Action::Allow) {
        Some(_) => Ok(()),
        None => Err(format!(
            "paths and values have at most {TEXT_BYTES_MAX} bytes, and the only pseudo-headers \
             are :authority, :method and :path"
        )),
    }
}

/// Returns the condition of a permission with this action; `None` if it cannot be evaluated.
pub(super) fn condition(http: &HttpPermission, action: Action) -> Option<Condition> {
    let mut conditions = Vec::new();
    if let Some((comparison, text)) = path_of(http) {
        conditions.push(path_condition(comparison, text, action));
    }
    if !http.methods.is_empty() {
        conditions.push(method_condition(&http.methods, action));
    }
    for header in &http.header {
        conditions.push(header_condition(header, action)?);
    }

    if has_oversized_text(http) || has_unsupported_pattern(http) {
        return None;
    }
    Some(All(conditions))
}

fn has_oversized_text(http: &HttpPermission) -> bool {
    http.header
        .iter()
        .flat_map(|header| [&header.exact, &header.prefix, &header.suffix])
        .chain([&http.path_exact, &http.path_prefix])
        .any(|text| text.len() > TEXT_BYTES_MAX)
}

fn has_unsupported_pattern(http: &HttpPermission) -> bool {
    http.header
        .iter()
        .map(|header| &header.regex)
        .chain([&http.path_regex])
        .any(|pattern| !pattern.is_empty() && check_pattern(pattern).is_err())
}

fn method_condition(methods: &[String], action: Action) -> Condition {
    let alternatives = methods.iter().map(|method| Condition::Text {
        part: Part::Header(":method".to_owned()),
        comparison: Exact,
        text: method.clone(),
        // An application may read `get` as `GET`.
        ignore_case: action == Action::Deny,
    });
    Any(alternatives.collect())
}

/// Returns the condition on the path. It allows only the normal form of `text`, but denies every
/// spelling of it. Many routers ignore the case of a path, and a slash at its end.
fn path_condition(comparison: Comparison, text: &str, action: Action) -> Condition {
    // The path of a request is normalized before it is compared.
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

    // The last segment may have parameters, as in `/admin;a=b`.
    let segments = normal.strip_suffix('/').filter(|rest| !rest.is_empty());
    let whole = || format!("(?i){}(?:;[^/]*)?", spellings(segments.unwrap_or(&normal)));

    match (action, comparison) {
        (Action::Allow, Regex) => allowed_path_pattern(text),
        (Action::Allow, _) => Part::Path.is(comparison, &normal),
        (Action::Deny, Exact) => Part::Path.is(Regex, &format!("{}(?:{SLASH})?", whole())),
        (Action::Deny, Prefix) if segments.is_some() => {
            Part::Path.is(Regex, &format!("{}(?:{SLASH}.*)?", whole()))
        }
        (Action::Deny, Prefix) => Part::Path.is(Regex, &format!("(?i){}.*", spellings(&normal))),
        (Action::Deny, _) => denied_path_pattern(text),
    }
}

/// Returns the condition for an allowed pattern. `/admin;.css` matches `.*\.css`, but a server may
/// read it as `/admin`. So a pattern allows no unusual path, unless it is a mere prefix.
fn allowed_path_pattern(pattern: &str) -> Condition {
    let matches = Part::Path.is(Regex, pattern);
    let start = pattern.trim_start_matches('^').trim_end_matches('$');
    let is_prefix = start.strip_suffix(".*").is_some_and(|start| {
        let mut signs = start.chars();
        signs.all(|sign| sign.is_ascii_alphanumeric() || "/_-".contains(sign))
    });

    if is_prefix {
        matches
    } else {
        All(vec![matches, not(Part::Path.is(Regex, UNUSUAL_PATH))])
    }
}

/// Returns the condition for a denied pattern. A pattern cannot be rewritten for other spellings,
/// so every path with an unusual spelling is denied if it begins as the pattern does.
fn denied_path_pattern(pattern: &str) -> Condition {
    let mut unusual = vec![Part::Path.is(Regex, UNUSUAL_PATH)];

    // Reserved characters have two spellings, and escape sequences two cases.
    let has_reserved_character = pattern
        .replace("(?:", "")
        .contains([':', '@', '!', '&', '=', '\'', ' ', '%']);
    if has_reserved_character || !pattern.is_ascii() {
        unusual.push(Part::Path.is(Contains, "%"));
    }

    let same_start = Part::Path.is(
        Regex,
        &format!("(?i){}.*", spellings(literal_start(pattern))),
    );
    Any(vec![
        // Without regard to case, a negated class would match less.
        Part::Path.is(Regex, pattern),
        Part::Path.is(Regex, &format!("(?i)(?:{})/?", without_anchors(pattern))),
        All(vec![Any(unusual), same_start]),
    ])
}

/// Returns a pattern for the normal paths that a server may read as this one.
fn spellings(path: &str) -> String {
    let bytes = percent_encoding::percent_decode_str(path);
    let spelled: String = bytes.map(byte_spellings).collect();

    match path {
        // A URL that ends with its host has this path too.
        "/" => format!("(?:{HOST}|{HOST}?{spelled})"),
        _ => format!("{HOST}?{spelled}"),
    }
}

/// Returns a pattern for one byte of a path, literal or escaped.
fn byte_spellings(byte: u8) -> String {
    match byte {
        b'/' => SLASH.to_owned(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ if byte.is_ascii() => format!(r"(?:\x{byte:02X}|(?i:%{byte:02X}))"),
        _ => format!("(?i:%{byte:02X})"),
    }
}

/// Returns a text with which every match of a pattern begins.
fn literal_start(pattern: &str) -> &str {
    // Alternatives may begin differently.
    if pattern.contains('|') {
        return "";
    }

    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    let end = pattern
        .find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '/')
        .unwrap_or(pattern.len());
    // The last character may be optional.
    &pattern[..end.saturating_sub(1)]
}

/// Returns the condition on a header; `None` if its name is not supported.
fn header_condition(header: &HeaderPermission, action: Action) -> Option<Condition> {
    let name = header_name(&header.name)?;
    let present = Condition::Present(name.clone());
    let Some((comparison, text)) = value_test_of(header) else {
        return Some(if header.invert { not(present) } else { present });
    };

    // Host names have no case.
    let ignore_case = header.ignore_case || name == ":authority";
    let part = Part::Header(name);

    // The value is forbidden by a permission that denies it, or by one that allows all others.
    let is_forbidden = (action == Action::Deny) != header.invert;
    let matches = match value_pattern(comparison, text, is_forbidden) {
        Some(pattern) if ignore_case => part.is(Regex, &format!("(?i){pattern}")),
        Some(pattern) => part.is(Regex, &pattern),
        None => Condition::Text {
            part,
            comparison,
            text: text.to_owned(),
            ignore_case,
        },
    };

    // An inverted test of the value still needs the header.
    Some(if header.invert {
        All(vec![present, not(matches)])
    } else {
        matches
    })
}

/// Returns the name as [`Part::Header`] needs it; `None` for an invalid name or an unsupported
/// pseudo-header.
fn header_name(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase();
    let is_token = name
        .bytes()
        .all(|byte| is_unreserved(byte) || b"!#$%&'*+^`|".contains(&byte));
    match name.as_str() {
        "host" => Some(":authority".to_owned()),
        ":authority" | ":method" | ":path" => Some(name),
        _ if is_token => Some(name),
        _ => None,
    }
}

/// Returns the test of a header's value; `None` if the header only has to be present.
fn value_test_of(header: &HeaderPermission) -> Option<(Comparison, &str)> {
    first_set([
        (Exact, &header.exact),
        (Prefix, &header.prefix),
        (Suffix, &header.suffix),
        (Contains, &header.contains),
        (Regex, &header.regex),
    ])
}

/// Returns the pattern for a test of a header's value; `None` if a plain comparison is enough.
///
/// The values of a repeated header are joined with commas, and an application may read any one of
/// them. So a forbidden value is searched in each element of that list.
fn value_pattern(comparison: Comparison, text: &str, is_forbidden: bool) -> Option<String> {
    if !is_forbidden {
        return (comparison == Regex).then(|| text.to_owned());
    }

    let element = match comparison {
        Exact => regex::escape(text),
        Prefix => format!("{}.*", regex::escape(text)),
        Suffix => format!(".*{}", regex::escape(text)),
        Regex => without_anchors(text),
        // This comparison finds the text in any element already.
        Contains => return None,
    };
    Some(format!("(?:.*,)?[ \t]*(?:{element})[ \t]*(?:,.*)?"))
}

/// Returns a pattern that also matches in the middle of a text.
fn without_anchors(pattern: &str) -> String {
    let mut text = pattern.to_owned();
    // An invalid pattern is refused by the caller.
    let Ok(ast) = ast::parse::Parser::new().parse(pattern) else {
        return text;
    };

    // From the end, so that a replacement does not move the anchors that are still to come.
    let Ok(anchors) = ast::visit(&ast, AnchorFinder(Vec::new()));
    for anchor in anchors.into_iter().rev() {
        text.replace_range(anchor, "(?:)");
    }
    text
}

/// Collects the byte ranges of the anchors in a pattern, such as `^` and `$`.
struct AnchorFinder(Vec<Range<usize>>);

impl ast::Visitor for AnchorFinder {
    type Output = Vec<Range<usize>>;
    type Err = std::convert::Infallible;

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Self::Err> {
        use ast::AssertionKind::{EndLine, EndText, StartLine, StartText};

        if let Ast::Assertion(assertion) = node
            && matches!(assertion.kind, StartLine | EndLine | StartText | EndText)
        {
            self.0
                .push(assertion.span.start.offset..assertion.span.end.offset);
        }
        Ok(())
    }

    fn finish(self) -> Result<Self::Output, Self::Err> {
        Ok(self.0)
    }
}
