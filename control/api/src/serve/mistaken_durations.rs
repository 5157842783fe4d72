//! Durations of a write that are given as a small number, such as `"TTL": 60`.
//!
//! As in Consul, the number means nanoseconds, so the write takes effect. Each such field is named
//! in a response header and in the log.

use std::sync::LazyLock;

use callboard_proto::api::{decode, loose};
use callboard_proto::text::clip;
use http::{HeaderName, HeaderValue};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use quick_cache::sync::Cache;
use tracing::warn;

use crate::request::call::Call;
use crate::response::reply::Response;
use crate::route::schema::Body;
use crate::route::{Mark, Route};

const HEADER: HeaderName = HeaderName::from_static("x-callboard-warning");
/// How many fields of one request are named.
const NAMED: usize = 16;

/// The mistakes that were logged recently, with the name of the written object. A client repeats
/// its mistake with every registration.
static LOGGED: LazyLock<Cache<(String, String), ()>> = LazyLock::new(|| Cache::new(256));

/// Warns of durations below a millisecond in the body of a write that has succeeded, because they
/// are probably a mistake. The warning goes into a header of the response, and into the log.
pub(super) fn report(call: &Call<'_>, route: &Route, response: &mut Response) {
    let takes_json = matches!(
        route.body,
        Body::Json(_) | Body::Maybe(_) | Body::Object(_) | Body::Objects(_)
    );
    // Heartbeats and summaries are the most frequent writes, and have no durations.
    if !takes_json || route.is(Mark::Routine) || !response.status().is_success() {
        return;
    }

    let (name, mut warnings) = name_and_warnings(&call.received).unwrap_or_default();
    if warnings.is_empty() {
        return;
    }
    warnings.truncate(NAMED);

    let escaped = utf8_percent_encode(&warnings.join(". "), CONTROLS).to_string();
    let value = HeaderValue::from_str(&escaped).expect("an escaped text is printable");
    response.headers_mut().insert(HEADER, value);

    // Every response has the header, but the log gets each mistake only once.
    for warning in warnings {
        let mistake = (name.clone(), warning);
        if LOGGED.get(&mistake).is_none() {
            warn!(
                route = call.route,
                name,
                warning = mistake.1,
                client = call.from.map(tracing::field::display),
                "a write has a duration below a millisecond"
            );
            LOGGED.insert(mistake, ());
        }
    }
}

/// The name of the object that a body describes, and its warnings. `None` for a missing body.
fn name_and_warnings(body: &[u8]) -> Option<(String, Vec<String>)> {
    let value = decode::parse(body).ok()?;
    let name = ["Name", "name", "Node"]
        .into_iter()
        .find_map(|field| value[field].as_str());
    let name = clip(name.unwrap_or_default());
    Some((name, loose::mistaken_durations(&value)))
}
