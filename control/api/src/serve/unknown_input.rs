//! Fields and query parameters of a write that neither Consul nor its clients know, and that are
//! probably misspelt.
//!
//! A handler refuses them where ignoring one could widen a deletion. Otherwise the write takes
//! effect, and they are named in the log and in a response header.

use std::sync::LazyLock;

use callboard_proto::api::decode::{self, DecodeError};
use callboard_proto::text::clip;
use http::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quick_cache::sync::Cache;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tracing::warn;

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response};
use crate::route::Route;
use crate::route::schema::{Body, EVERY, READ};

const HEADER: HeaderName = HeaderName::from_static("x-callboard-ignored");
/// The maximum number of names in the header and the log.
const NAMES_MAX: usize = 8;
/// The characters of a name that are escaped, besides those outside ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b',');
/// Parameters that clients add to any request, besides those of reads.
const GENERAL: [&str; 6] = [
    callboard_proto::bridge::PARAMETER,
    "datacenter",
    "ns",
    "partition",
    "relay-factor",
    "token",
];

/// The mistakes that were logged recently, by route. A client repeats its mistake with every
/// request.
static LOGGED: LazyLock<Cache<(&str, String), ()>> = LazyLock::new(|| Cache::new(256));

fn is_known_parameter(of_path: &[Route], name: &str) -> bool {
    let declared = of_path
        .iter()
        .flat_map(|route| route.parameters)
        .copied()
        .flatten();
    declared
        .chain(EVERY)
        .chain(READ)
        .any(|known| known.name == name)
        || GENERAL.contains(&name)
}

impl Call<'_> {
    /// Decodes a body, and notes its unknown fields.
    pub(crate) fn decode<T: DeserializeOwned>(&mut self, body: &[u8]) -> Result<T, DecodeError> {
        let (decoded, unknown) = decode::with_unknown_fields(decode::parse(body)?)?;
        self.unknown.extend(unknown);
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

    /// Notes the unknown fields in a part of a body that is kept as JSON. Its other faults are
    /// found when it is used.
    pub(crate) fn note_unknown_in<T: DeserializeOwned>(
        &mut self,
        field: &str,
        part: Option<&Value>,
    ) {
        if let Some(Ok((_, unknown))) = part.cloned().map(decode::with_unknown_fields::<T>) {
            self.unknown
                .extend(unknown.iter().map(|path| format!("{field}.{path}")));
        }
    }

    /// Notes the parameters that no route of the path declares, and the fields of a body if the
    /// route takes none.
    pub(crate) async fn note_undeclared(
        &mut self,
        of_path: &[Route],
        route: &Route,
    ) -> Result<(), Failure> {
        let unknown = self
            .params
            .names()
            .filter(|name| !is_known_parameter(of_path, name));
        self.unknown
            .extend(unknown.map(|name| format!("?{}", clip(name))));

        // The handler would ignore this body, so a long one must not fail the request here.
        let has_short_body = self
            .body
            .as_ref()
            .is_some_and(|body| !body.is_longer_than(BODY_MAX as u64));
        if matches!(route.body, Body::Empty) && has_short_body {
            let body = self.body(BODY_MAX).await?;
            if let Ok(Value::Object(fields)) = decode::parse(&body) {
                self.unknown.extend(fields.keys().map(|name| clip(name)));
            }
        }
        Ok(())
    }

    /// Refuses the request if its body has an unknown field. The text is Consul's.
    pub(crate) fn refuse_unknown_fields(&mut self, context: &str) -> Result<(), Failure> {
        let Some(path) = self.unknown.iter().find(|name| !self.has_parameter(name)) else {
            return Ok(());
        };
        let text = match path.rsplit_once('.') {
            Some((parent, name)) => format!("{context}: json: unknown field {name:?} in {parent}"),
            None => format!("{context}: json: unknown field {path:?}"),
        };
        self.unknown.clear();
        Err(Failure::BadRequest(text))
    }

    fn has_parameter(&self, noted: &str) -> bool {
        noted
            .strip_prefix('?')
            .is_some_and(|name| self.params.names().any(|given| clip(given) == name))
    }

    /// Refuses the request if it has an unknown field or parameter, which may have been meant to
    /// narrow its `effect`.
    pub(crate) fn refuse_unknown(&self, effect: &str) -> Result<(), Failure> {
        let Some(name) = self.unknown.first() else {
            return Ok(());
        };
        Err(Failure::BadRequest(format!(
            "Unknown field or parameter {name:?}; without it, the request would {effect}"
        )))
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
