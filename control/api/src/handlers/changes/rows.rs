//! `/v1/changes`: the log of the last changes.

use std::sync::Arc;

use bytes::Bytes;
use callboard_cluster::acl::Access;
use callboard_node::change_log::{ChangeLog, ChangeRow, RowFilter, RowKind};
use callboard_proto::api::meta;
use http::{HeaderName, HeaderValue};
use serde::Serialize;

use super::lines::{self, Freshness, line};
use crate::api::Api;
use crate::read::wait::Wait;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response};
use crate::route::schema::*;
use crate::route::{Mark, Route, get};

const SELECT: &[Parameter] = &[
    parameter(
        "kind",
        "Return only changes of this kind: service, instance, node, check, key, leader or registry",
        Value::Texts,
    ),
    parameter("node", "Return only changes on this node", Value::Text),
    parameter(
        "service",
        "Return only changes of this service",
        Value::Text,
    ),
    parameter(
        "check",
        "Return only changes of checks with this id",
        Value::Text,
    ),
    parameter(
        "limit",
        "The maximum number of changes to return, the latest ones",
        Value::Number,
    ),
];

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/changes",
    "List the last changes that this server knows",
    |call| Box::pin(list(call)),
)
.with(&[READ, SELECT])
.returns(schema_of::<Vec<ChangeRow>>())
.marked(Mark::Extension)];

const INDEX: HeaderName = HeaderName::from_static(meta::INDEX);

/// The filters of a request.
struct Selection {
    filter: RowFilter,
    limit: usize,
}

impl Selection {
    fn parse(call: &Call<'_>) -> Result<Selection, Failure> {
        let text = |name: &str| call.params.get(name).unwrap_or("").to_owned();
        let kinds = call
            .params
            .all("kind")
            .filter(|kind| !kind.is_empty())
            .map(RowKind::parse);
        let filter = RowFilter {
            kinds: kinds
                .collect::<Result<_, _>>()
                .map_err(Failure::BadRequest)?,
            node: text("node"),
            service: text("service"),
            check: text("check"),
        };
        let limit = match call.params.filled("limit") {
            None => usize::MAX,
            Some(limit) => limit.parse().map_err(|_not_a_number| {
                Failure::BadRequest("Invalid limit: it must be a number".into())
            })?,
        };
        Ok(Selection { filter, limit })
    }

    fn rows(&self, log: &ChangeLog, access: &Access, after: u64) -> Vec<Arc<ChangeRow>> {
        let mut rows = log.list(&self.filter, after);
        rows.retain(|row| row.is_readable(access));
        rows.drain(..rows.len().saturating_sub(self.limit));
        rows
    }
}

/// Responds with the log of the last changes, or streams it if the client accepts that. With an
/// index, waits until there is a later change.
async fn list(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let selection = Selection::parse(call)?;
    let mut access = call.access()?;
    let log = &call.api.changes;
    if call.accept_changes {
        return lines::open(
            call,
            Rows {
                selection,
                last: None,
            },
        );
    }

    let mut changed = log.subscribe();
    let wait = Wait::begin(call.api, options.wait);
    let mut is_wait_over = false;
    loop {
        let rows = selection.rows(log, &access, 0);
        // The index of this route is the id of the last row, not one of the registry.
        let last = rows.last().map_or(1, |row| row.id);
        if options.index.is_none_or(|index| index.0 != last) || is_wait_over {
            let mut response = call.filtered(&rows, &access);
            response
                .headers_mut()
                .insert(INDEX, HeaderValue::from(last));
            return Ok(response);
        }
        is_wait_over = !wait.until(changed.changed()).await;
        // The token may have changed during the wait.
        access = call.access()?;
    }
}

struct Rows {
    selection: Selection,
    /// The id of the last row that was sent; none before the first line.
    last: Option<u64>,
}

/// A line, in the form of a change stream.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RowLine<'a> {
    index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    all: Option<&'a [Arc<ChangeRow>]>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    set: &'a [Arc<ChangeRow>],
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    freshness: Option<Freshness>,
}

impl lines::LineSource for Rows {
    fn line(
        &mut self,
        api: &Api,
        access: &Access,
        freshness: Freshness,
        needs_keepalive: bool,
    ) -> Option<Bytes> {
        let rows = self
            .selection
            .rows(&api.changes, access, self.last.unwrap_or(0));
        let index = rows.last().map_or(self.last.unwrap_or(1), |row| row.id);
        let is_first = self.last.replace(index).is_none();
        let freshness = (!is_first && rows.is_empty()).then_some(freshness);
        let (all, set) = if is_first {
            (Some(&*rows), &[][..])
        } else {
            (None, &*rows)
        };
        (needs_keepalive || !rows.is_empty()).then(|| {
            line(&RowLine {
                index,
                all,
                set,
                freshness,
            })
        })
    }
}
