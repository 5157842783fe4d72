//! Reads of ACL tables with blocking queries: all rows, or one row.

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::filter::{Document, Shape};
use callboard_registry::{AclTopic, Registry, Topic};
use http::StatusCode;
use serde::Serialize;

use crate::query::Storable;
use crate::query::{Answer, Query};
use crate::read::row_filter::filter;
use crate::response::reply::Failure;

/// The status and text for a missing row.
pub(crate) type Missing = (StatusCode, &'static str);

/// The rows of a table that match the filter.
pub(crate) fn rows<S: Shape + 'static, T: Serialize>(
    options: &ReadOptions,
    table: AclTopic,
    rows: impl Fn(&Registry, &Access) -> Vec<T> + Storable,
) -> Result<Query, Failure> {
    let filter = filter::<Document<S>>(options)?;
    let query = Query::json(vec![Topic::Acl(table)], move |registry, access| {
        let mut rows = rows(registry, access);
        rows.retain(|row| filter.matches(&Document::of(row)));
        rows
    });
    Ok(query.needs(Resource::Acl, "", Level::Read))
}

/// One row of a table.
pub(crate) fn row<T: Serialize>(
    table: AclTopic,
    row: impl Fn(&Registry) -> Option<T> + Storable,
    (status, text): Missing,
) -> Query {
    Query::one(
        vec![Topic::Acl(table)],
        move |registry, _| row(registry),
        move || Answer::text(status, text),
    )
    .needs(Resource::Acl, "", Level::Read)
}
