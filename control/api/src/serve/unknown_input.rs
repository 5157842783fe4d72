//! Fields and query parameters of a write that neither Consul nor its clients know, and that are
//! probably misspelt.
//!
//! Such a name may have been meant as a condition, or to narrow a deletion, so the write is refused.
//! The exception is a route that [tolerates](Route::tolerates_unknown) them: its write takes effect,
//! and they are named in the log and in a response header.

use std::sync::LazyLock;

use callboard_proto::api::decode::{self, DecodeError};
use callboard_proto::api::query::parse_bool;
use callboard_proto::text::clip;
use http::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quick_cache::sync::Cache;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;
use tracing::warn;

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response};
use crate::route::schema::{self, Body, EVERY, Parameter, READ};
use crate::route::{Mark, Route};

const HEADER: HeaderName = HeaderName::from_static("x-callboard-ignored");
/// The maximum number of names in the header and the log.
const NAMES_MAX: usize = 8;
/// The characters of a name that are escaped, besides those outside ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b',');
/// Parameters that clients add to any request, besides those of reads. None of them narrows a write.
const GENERAL: [&str; 16] = [
    callboard_proto::bridge::PARAMETER,
    "authmethod-ns",
    "connect",
    "datacenter",
    "global",
    "hash",
    "leader",
    "local-only",
    "merge-central-config",
    "near",
    "ns",
    "partition",
    "relay-factor",
    "sameness-group",
    "sg",
    "token",
];

/// The mistakes that were logged recently, by route. A client repeats its mistake with every
/// request.
static LOGGED: LazyLock<Cache<(&str, String), ()>> = LazyLock::new(|| Cache::new(256));

fn declared(of_path: &[Route]) -> impl Iterator<Item = &'static Parameter> {
    of_path
        .iter()
        .flat_map(|route| route.parameters)
        .copied()
        .flatten()
}

fn is_known_parameter(of_path: &[Route], name: &str) -> bool {
    declared(of_path)
        .chain(EVERY)
        .chain(READ)
        .any(|known| known.name == name)
        || GENERAL.contains(&name)
}

impl Call<'_> {
    /// Decodes a body, and refuses or notes its unknown fields.
    pub(crate) fn decode<T: DeserializeOwned>(&mut self, body: &[u8]) -> Result<T, DecodeError> {
        let (decoded, unknown) = decode::with_unknown_fields(decode::parse(body)?)?;
        self.check_fields(unknown)?;
        Ok(decoded)
    }

    /// As [`Self::decode`] for a body that may be missing.
    pub(crate) fn decode_or_default<T: DeserializeOwned + Default>(
        &mut self,
        body: &[u8],
    ) -> Result<T, DecodeError> {
        if body.is_empty() {
            return Ok(T::default());
        }
        self.decode(body)
    }

    /// Refuses or notes the unknown fields in a part of a body that is kept as JSON. Its other
    /// faults are found when it is used.
    pub(crate) fn check_fields_in<T: DeserializeOwned>(
        &mut self,
        field: &str,
        part: Option<&Value>,
    ) -> Result<(), DecodeError> {
        let Some(Ok((_, unknown))) = part.cloned().map(decode::with_unknown_fields::<T>) else {
            return Ok(());
        };
        let paths = unknown.iter().map(|path| format!("{field}.{path}"));
        self.check_fields(paths.collect())
    }

    /// The text of the refusal is Consul's.
    fn check_fields(&mut self, unknown: Vec<String>) -> Result<(), DecodeError> {
        let Some(path) = unknown.first().filter(|_| self.refuses_unknown) else {
            self.unknown.extend(unknown);
            return Ok(());
        };
        Err(DecodeError::custom(match path.rsplit_once('.') {
            Some((parent, name)) => format!("json: unknown field {name:?} in {parent}"),
            None => format!("json: unknown field {path:?}"),
        }))
    }

    /// Refuses a write with a parameter that no route of its path declares, unless the route
    /// tolerates that.
    pub(crate) fn refuse_undeclared(
        &self,
        of_path: &[Route],
        route: &Route,
    ) -> Result<(), Failure> {
        if route.tolerates_unknown() {
            return Ok(());
        }
        let mut names = self.params.names();
        match names.find(|name| !is_known_parameter(of_path, name)) {
            Some(name) => Err(Failure::BadRequest(format!(
                "Unknown parameter {:?}; nothing was changed",
                clip(name)
            ))),
            None => Ok(()),
        }
    }

    /// Refuses or notes the parameters of a write that no route of the path declares, and the
    /// fields of a body if the route takes none.
    pub(crate) async fn check_undeclared(
        &mut self,
        of_path: &[Route],
        route: &Route,
    ) -> Result<(), Failure> {
        self.refuses_unknown = !route.tolerates_unknown();
        self.refuse_undeclared(of_path, route)?;
        let unknown = self
            .params
            .names()
            .filter(|name| !is_known_parameter(of_path, name));
        self.unknown
            .extend(unknown.map(|name| format!("?{}", clip(name))));

        // A flag is set by its presence, so `?recurse=false` would delete a whole tree.
        let flags = declared(of_path).filter(|known| matches!(known.value, schema::Value::Flag));
        for Parameter { name, .. } in flags {
            if self.params.get(name).and_then(parse_bool) == Some(false) {
                self.params.remove(name);
            }
        }

        // The handler would ignore this body, so a long one must not fail the request here.
        let has_short_body = self
            .body
            .as_ref()
            .is_some_and(|body| !body.is_longer_than(BODY_MAX as u64));
        if matches!(route.body, Body::Empty)
            && has_short_body
            && let Ok(Value::Object(fields)) = decode::parse(&self.body(BODY_MAX).await?)
        {
            // With PUT, some clients of Consul repeat the argument of the path in a body.
            self.refuses_unknown &= route.method == "DELETE" || route.is(Mark::Extension);
            self.check_fields(fields.keys().map(|name| clip(name)).collect())?;
        }
        Ok(())
    }

    /// Names what was ignored in the response and, if the write succeeded, in the log.
    pub(crate) fn report_unknown(&self, response: &mut Response) {
        if self.unknown.is_empty() {
            return;
        }

        let names = self
            .unknown
            .iter()
            .take(NAMES_MAX)
            .map(|name| utf8_percent_encode(name, ESCAPED).to_string());
        let more = (self.unknown.len() > NAMES_MAX).then(|| "...".to_owned());
        let names = names.chain(more).collect::<Vec<_>>().join(", ");
        response.headers_mut().insert(
            HEADER,
            HeaderValue::from_str(&names).expect("escaped names are printable"),
        );

        let mistake = (self.route, names);
        if response.status().is_success() && LOGGED.get(&mistake).is_none() {
            let client = self.from.map(tracing::field::display);
            warn!(
                route = self.route,
                names = mistake.1,
                client,
                "ignored unknown fields or parameters of a write"
            );
            LOGGED.insert(mistake, ());
        }
    }
}
