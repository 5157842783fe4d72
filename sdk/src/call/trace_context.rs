//! W3C Trace Context: the headers that place a request in a trace, and how the calls of a handler
//! inherit them.

use std::fmt;

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::net::find_header;
#[cfg(feature = "tower")]
use crate::net::has_header;

static PARENT: HeaderName = HeaderName::from_static("traceparent");
static STATE: HeaderName = HeaderName::from_static("tracestate");

/// The value of each byte as a lowercase hexadecimal digit, or [`NO_DIGIT`].
const DIGIT_VALUES: [u8; 256] = {
    let mut values = [NO_DIGIT; 256];
    let mut value = 0;
    while value < 16 {
        values[b"0123456789abcdef"[value] as usize] = value as u8;
        value += 1;
    }
    values
};
const NO_DIGIT: u8 = u8::MAX;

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
        let mut rest = value.trim_ascii();
        let version = take_hex(&mut rest, 2)?;
        let upper_half = take_field(&mut rest, 16)?;
        let lower_half = take_hex(&mut rest, 16)?;
        let trace_id = (u128::from(upper_half) << 64) | u128::from(lower_half);
        let parent_id = take_field(&mut rest, 16)?;
        let flags = take_field(&mut rest, 2)?.try_into().ok()?;
        let has_further_fields = match rest.first() {
            None => false,
            Some(b'-') if str::from_utf8(rest).is_ok() => true,
            Some(_) => return None,
        };

        // The specification forbids version ff, further fields in version 0, and IDs of zero.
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

/// Takes a hyphen and the field after it from the start of `rest`.
fn take_field(rest: &mut &[u8], digits: usize) -> Option<u64> {
    *rest = rest.strip_prefix(b"-")?;
    take_hex(rest, digits)
}

/// Takes this many lowercase hexadecimal digits, at most 16, from the start of `rest`.
///
/// Every call with a trace passes here. A `match` for each digit takes three times as long as the
/// table, and `from_str_radix` longer still.
fn take_hex(rest: &mut &[u8], digits: usize) -> Option<u64> {
    let mut number = 0;
    let mut all_bits = 0;
    for &byte in rest.split_off(..digits)? {
        let value = DIGIT_VALUES[usize::from(byte)];
        number = (number << 4) | u64::from(value);
        all_bits |= value;
    }
    (all_bits != NO_DIGIT).then_some(number)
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
pub(crate) struct TraceContext {
    parent: Option<HeaderValue>,
    state: Vec<HeaderValue>,
}

tokio::task_local! {
    static INHERITED: TraceContext;
}

impl TraceContext {
    /// Reads the context of a request. It is empty without a valid `traceparent`.
    #[cfg(feature = "tower")]
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        if !has_header(headers, &PARENT) || TraceParent::of(headers).is_none() {
            return Self::default();
        }
        Self {
            parent: headers.get(&PARENT).cloned(),
            state: headers.get_all(&STATE).iter().cloned().collect(),
        }
    }

    /// Returns the context of the current task; an empty one outside of a handler.
    #[must_use]
    pub(crate) fn current() -> Self {
        INHERITED.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs a future whose calls inherit this context. Tasks that it spawns do not.
    #[cfg(feature = "tower")]
    pub(crate) fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        INHERITED.scope(self, work)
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

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0123456789abcdeffedcba9876543210";
    const SPAN: &str = "f00000000000000a";

    fn parse(text: &str) -> Option<TraceParent> {
        TraceParent::parse(text.as_bytes())
    }

    #[test]
    fn valid_headers_are_read() {
        let expected = TraceParent {
            trace_id: 0x0123_4567_89ab_cdef_fedc_ba98_7654_3210,
            parent_id: 0xf000_0000_0000_000a,
            flags: 0x81,
        };

        for text in [
            format!("00-{TRACE}-{SPAN}-81"),
            format!(" 00-{TRACE}-{SPAN}-81\t"),
            format!("01-{TRACE}-{SPAN}-81"),
            format!("01-{TRACE}-{SPAN}-81-further-fields"),
        ] {
            assert_eq!(parse(&text), Some(expected), "{text}");
        }
    }

    #[test]
    fn what_the_specification_forbids_is_invalid() {
        for text in [
            format!("ff-{TRACE}-{SPAN}-01"),
            format!("00-{TRACE}-{SPAN}-01-further"),
            format!("01-{TRACE}-{SPAN}-010"),
            format!("00-{TRACE}0-{SPAN}-01"),
            format!("00-{}-{SPAN}-01", "0".repeat(32)),
            format!("00-{TRACE}-{}-01", "0".repeat(16)),
        ] {
            assert_eq!(parse(&text), None, "{text}");
        }
    }

    #[test]
    fn a_missing_or_wrong_character_is_invalid_at_every_position() {
        let valid = format!("01-{TRACE}-{SPAN}-01");

        for position in 0..valid.len() {
            assert_eq!(parse(&valid[..position]), None, "cut at {position}");

            for wrong in ["", "A", "g", "+", "\u{e9}"] {
                let mut text = valid.clone();
                text.replace_range(position..=position, wrong);
                assert_eq!(parse(&text), None, "{text}");
            }
        }
    }
}
