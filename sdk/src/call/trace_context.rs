//! W3C Trace Context: the headers that place a request in a trace, and how the calls of a handler
//! inherit them.

use std::fmt;

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::net::find_header;

static PARENT: HeaderName = HeaderName::from_static("traceparent");
static STATE: HeaderName = HeaderName::from_static("tracestate");

/// The value of the header `traceparent`. It is displayed in the format of version 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    /// The ID of the trace; never zero.
    pub trace_id: u128,
    /// The ID of the caller's span; never zero.
    pub parent_id: u64,
    /// The flags, of which the lowest marks a sampled trace.
    pub flags: u8,
}

impl TraceParent {
    /// Parses a header value; none if it is invalid. A later version may have further fields.
    #[must_use]
    pub fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = str::from_utf8(value).ok()?.trim_ascii().split('-');
        let version = parse_hex(fields.next()?, 2)?;
        let trace_id = parse_hex(fields.next()?, 32)?;
        let parent_id = parse_hex(fields.next()?, 16)?.try_into().ok()?;
        let flags = parse_hex(fields.next()?, 2)?.try_into().ok()?;

        // The specification forbids version ff, further fields in version 0, and IDs of zero.
        let has_further_fields = fields.next().is_some();
        if version == 0xff || (version == 0 && has_further_fields) {
            return None;
        }
        if trace_id == 0 || parent_id == 0 {
            return None;
        }

        Some(Self {
            trace_id,
            parent_id,
            flags,
        })
    }

    /// Reads the header of a request; none if it is missing, repeated or invalid.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let mut values = headers.get_all(&PARENT).iter();
        let first = values.next()?;
        if values.next().is_some() {
            return None;
        }
        Self::parse(first.as_bytes())
    }

    /// Returns whether the caller records the trace.
    #[must_use]
    pub fn is_sampled(self) -> bool {
        self.flags & 1 == 1
    }
}

/// Returns the ID of the trace that a request names.
#[inline]
pub(super) fn trace_id(headers: &HeaderMap) -> Option<[u8; 16]> {
    trace_id_in(find_header(headers, &PARENT)?)
}

/// Returns the ID of the trace that the calls of this task inherit.
#[inline]
pub(super) fn inherited_trace_id() -> Option<[u8; 16]> {
    let inherited = INHERITED.try_with(|context| trace_id_in(context.parent.as_ref()?));
    inherited.ok().flatten()
}

fn trace_id_in(parent: &HeaderValue) -> Option<[u8; 16]> {
    Some(
        TraceParent::parse(parent.as_bytes())?
            .trace_id
            .to_be_bytes(),
    )
}

/// Parses a field of exactly this many lowercase hexadecimal digits.
fn parse_hex(field: &str, digits: usize) -> Option<u128> {
    let is_lowercase_hex = field
        .bytes()
        .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if field.len() != digits || !is_lowercase_hex {
        return None;
    }
    u128::from_str_radix(field, 16).ok()
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "00-{:032x}-{:016x}-{:02x}",
            self.trace_id, self.parent_id, self.flags
        )
    }
}

/// The headers `traceparent` and `tracestate` of the request that a task serves. Its calls pass
/// them on.
#[derive(Debug, Clone, Default)]
pub struct TraceContext {
    parent: Option<HeaderValue>,
    state: Vec<HeaderValue>,
}

tokio::task_local! {
    static INHERITED: TraceContext;
}

impl TraceContext {
    /// Reads the context of a request. It is empty without a valid `traceparent`.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Self {
        if TraceParent::of(headers).is_none() {
            return Self::default();
        }
        Self {
            parent: headers.get(&PARENT).cloned(),
            state: headers.get_all(&STATE).iter().cloned().collect(),
        }
    }

    /// Returns the context of the current task; an empty one outside of a handler.
    #[must_use]
    pub fn current() -> Self {
        INHERITED.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs a future whose calls inherit this context. Tasks that it spawns do not.
    pub async fn scope<F: Future>(self, work: F) -> F::Output {
        INHERITED.scope(self, work).await
    }

    /// Writes the context into a request that has none of its own.
    pub(super) fn write(self, headers: &mut HeaderMap) {
        let Some(parent) = self.parent else {
            return;
        };
        if headers.contains_key(&PARENT) {
            return;
        }

        headers.insert(&PARENT, parent);
        for state in self.state {
            headers.append(&STATE, state);
        }
    }
}
