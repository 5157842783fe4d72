//! Starts a trace for requests that have no valid one (W3C Trace Context, `traceparent`). Existing
//! ones are passed on, with a span for this process if it exports spans.

use callboard::internal::call::TraceParent;
use callboard::internal::net::find_header;
use http::header::{HeaderMap, HeaderName, HeaderValue};

/// The header that names the trace of a request.
static PARENT: HeaderName = HeaderName::from_static("traceparent");
static STATE: HeaderName = HeaderName::from_static("tracestate");

/// A `traceparent` without ids: the version, the trace id, the parent id and the flags.
const BLANK_PARENT: [u8; 55] = *b"00-00000000000000000000000000000000-0000000000000000-00";
/// The offsets of its 32 digits of the trace id, its 16 digits of the parent id, and the digit with
/// the flag "sampled".
const TRACE_ID_AT: usize = 3;
const PARENT_ID_AT: usize = 36;
const SAMPLED_AT: usize = 54;

/// The value of [`PARENT`].
#[derive(Debug, Clone)]
pub(crate) enum Parent {
    /// The header of the client's request.
    Header(HeaderValue),
    /// A new trace, whose header is added when the request is sent.
    Started([u8; 55]),
}

impl Parent {
    /// Returns the trace of a request. With `sample_percent`, a missing or invalid one is replaced
    /// by a new one, which is marked as sampled with that probability.
    pub(crate) fn of(headers: &mut HeaderMap, sample_percent: Option<u8>) -> Option<Parent> {
        if let Some(header) = find_header(headers, &PARENT)
            && TraceParent::of(headers).is_some()
        {
            return Some(Parent::Header(header.clone()));
        }
        let sample_percent = sample_percent?;

        // The state belongs to the trace that is not continued.
        for name in [&PARENT, &STATE] {
            if find_header(headers, name).is_some() {
                headers.remove(name);
            }
        }

        let mut random = fastrand::Rng::new();
        let mut parent = BLANK_PARENT;
        // The two ids are written in groups of eight digits, at these offsets.
        for start in [TRACE_ID_AT, 11, 19, 27, PARENT_ID_AT, 44] {
            // The first digit of an id is odd, because zero is not a valid id.
            let odd = u64::from(matches!(start, TRACE_ID_AT | PARENT_ID_AT));
            parent[start..start + 8].copy_from_slice(&hex_digits(random.u64(..) | odd));
        }
        let is_sampled = random.u8(..100) < sample_percent;
        parent[SAMPLED_AT] += u8::from(is_sampled);
        Some(Parent::Started(parent))
    }

    /// Prepares the header of a request for the next hop.
    #[inline]
    pub(crate) fn write(&self, headers: &mut HeaderMap, to_http2: bool) {
        if let Parent::Started(parent) = self {
            let parent = HeaderValue::from_bytes(parent)
                .expect("a trace parent is hexadecimal digits and hyphens");
            headers.entry(&PARENT).or_insert(parent);
        }

        // This keeps it out of HTTP/2's table of headers, where it would displace those that repeat.
        if to_http2 && let Some(parent) = headers.get_mut(&PARENT) {
            parent.set_sensitive(true);
        }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        match self {
            Parent::Header(value) => value.as_bytes(),
            Parent::Started(bytes) => bytes,
        }
    }
}

/// Returns the hexadecimal digit for the lower half of each byte, all eight at once. Every request
/// needs them, and `format!` takes many times as long.
fn hex_digits(bytes: u64) -> [u8; 8] {
    const ONES: u64 = 0x0101_0101_0101_0101;
    let values = bytes & (ONES * 15);
    // Adding 6 carries into the upper half exactly for the values 10 to 15.
    let letters = ((values + ONES * 6) >> 4) & ONES;
    (values + ONES * u64::from(b'0') + letters * u64::from(b'a' - b'0' - 10)).to_le_bytes()
}

/// The place of a request in its trace.
#[derive(Debug, Clone)]
pub(crate) struct Span {
    pub(crate) trace: u128,
    /// None for the root of a trace.
    pub(crate) parent: Option<u64>,
    pub(crate) id: u64,
}

impl Span {
    /// Begins a span if the request belongs to a sampled trace, and makes it the parent of what
    /// follows.
    pub(crate) fn begin(trace: &mut Parent, headers: &mut HeaderMap) -> Option<Span> {
        let incoming = TraceParent::parse(trace.as_bytes())?;
        if !incoming.is_sampled() {
            return None;
        }

        // In a trace that this process has started, the parent id names no span.
        let parent = match trace {
            Parent::Header(_) => Some(incoming.parent_id),
            Parent::Started(_) => None,
        };
        let span = Span {
            trace: incoming.trace_id,
            parent,
            id: fastrand::u64(1..),
        };

        // Flags other than "sampled" and "random" are undefined, and must be cleared.
        let outgoing = TraceParent {
            parent_id: span.id,
            flags: incoming.flags & 0b11,
            ..incoming
        };
        let header = HeaderValue::try_from(outgoing.to_string()).ok()?;
        headers.insert(&PARENT, header.clone());
        *trace = Parent::Header(header);
        Some(span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_trace_is_started() {
        let mut headers = HeaderMap::new();
        let text = |parent: Option<Parent>| {
            String::from_utf8(parent.unwrap().as_bytes().to_vec()).unwrap()
        };
        assert!(Parent::of(&mut headers, None).is_none());
        let parent = text(Parent::of(&mut headers, Some(100)));
        assert!(
            parent.starts_with("00-") && parent.ends_with("-01"),
            "{parent}"
        );
        let digits: Vec<&str> = parent.split('-').collect();
        assert_eq!(
            digits.iter().map(|part| part.len()).collect::<Vec<_>>(),
            [2, 32, 16, 2],
            "{parent}"
        );
        assert!(
            digits
                .concat()
                .bytes()
                .all(|digit| digit.is_ascii_hexdigit()),
            "{parent}"
        );
        let other = text(Parent::of(&mut headers, Some(0)));
        assert!(
            other.ends_with("-00") && other[..35] != parent[..35],
            "{other}"
        );
        headers.insert(&PARENT, parent.parse().unwrap());
        assert_eq!(text(Parent::of(&mut headers, Some(0))), parent);
    }

    #[test]
    fn every_digit_is_written() {
        let digits = [0xf7f6_f5f4_0302_0100, 0x0f0e_0d0c_8b8a_8988].map(hex_digits);
        assert_eq!(digits.as_flattened(), b"0123456789abcdef");
    }

    #[test]
    fn only_a_sampled_request_gets_a_span() {
        let mut headers = HeaderMap::new();
        let trace = "0af7651916cd43dd8448eb211c80319c";
        let parent = "b7ad6b7169203331";
        let given = |flags| Parent::Header(format!("00-{trace}-{parent}-{flags}").parse().unwrap());
        assert!(Span::begin(&mut given("00"), &mut headers).is_none());
        let span = Span::begin(&mut given("01"), &mut headers).unwrap();
        assert_eq!(
            format!("{:032x}-{:016x}", span.trace, span.parent.unwrap()),
            format!("{trace}-{parent}")
        );
        assert_eq!(
            headers[&PARENT],
            format!("00-{trace}-{:016x}-01", span.id).as_str()
        );
    }
}
