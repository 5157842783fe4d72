//! The header by which a caller tells a server that it reports the call, so that the server does
//! not.
//!
//! Its value is the called service. A proxy that knows nothing of the header passes it on, and the
//! server behind that proxy must still report the call.

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::net::has_header;

static REPORTED: HeaderName = HeaderName::from_static("callboard-reported");

/// Sets the mark of a request, or removes one that was meant for an earlier hop.
#[inline]
pub(super) fn write(headers: &mut HeaderMap, mark: Option<&HeaderValue>) {
    match mark {
        Some(service) => drop(headers.insert(&REPORTED, service.clone())),
        None => drop(remove(headers)),
    }
}

/// Removes the mark of a request. Returns whether it was meant for `service`.
#[inline]
pub(super) fn take(headers: &mut HeaderMap, service: &str) -> bool {
    remove(headers).is_some_and(|mark| names(mark.to_str().unwrap_or_default(), service))
}

#[inline]
fn remove(headers: &mut HeaderMap) -> Option<HeaderValue> {
    if !has_header(headers, &REPORTED) {
        return None;
    }
    headers.remove(&REPORTED)
}

/// Returns whether the name of a caller's watch stands for a service. It may name a datacenter or a
/// port too. A prepared query may lead to any service.
fn names(watched: &str, service: &str) -> bool {
    let Some((name, rest)) = watched.split_at_checked(service.len()) else {
        return is_query(watched);
    };
    let is_whole = rest.is_empty() || rest.starts_with(".service.");
    (is_whole && name.eq_ignore_ascii_case(service)) || is_query(watched)
}

fn is_query(watched: &str) -> bool {
    watched.split('.').skip(1).any(|label| label == "query")
}

#[cfg(test)]
mod tests {
    use callboard_proto::{ports, spill};

    use super::*;

    #[test]
    fn a_mark_counts_only_at_the_called_service() {
        for (watched, is_for_web) in [
            ("web", true),
            ("Web", true),
            (&ports::at_port("web", "admin"), true),
            (&spill::in_datacenter("web", "dc2"), true),
            ("nearest.query", true),
            ("gateway", false),
            ("webhooks", false),
            ("", false),
        ] {
            assert_eq!(names(watched, "web"), is_for_web, "{watched}");
        }
    }
}
