//! Reads of ACL tables with blocking queries: all rows, or one row. Used by all ACL handlers except those for tokens.

use bytes::Bytes;
use callboard_cluster::acl::{Access, Denial};
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::filter::{Document, Shape};
use callboard_registry::{AclTopic, Registry, Topic};
use http::StatusCode;
use serde::Serialize;

use crate::blocking_query::read;
use crate::question::{Answer, BlockingQuery};
use crate::reply::{self, Failure, Response, encode};
use crate::request::Call;
use crate::row_filter::filter;

/// The response for a missing row.
pub(crate) fn missing(status: StatusCode, text: &'static str) -> Answer {
    Answer::Ready(Box::new(reply::text(status, text)))
}

/// The status and text for a missing row.
pub(crate) type Missing = (StatusCode, &'static str);

struct Shown<F> {
    table: AclTopic,
    /// The encoded response; `None` if the requested row does not exist.
    find: F,
    missing: Option<Missing>,
}

impl<F: Fn(&Registry) -> Option<Bytes>> BlockingQuery for Shown<F> {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Acl(self.table)]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.acl_index(self.table)
    }

    fn is_absent(&self, registry: &Registry) -> bool {
        self.missing.is_some() && (self.find)(registry).is_none()
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        access.permit(Resource::Acl, "", Level::Read)
    }

    fn answer(&self, registry: &Registry, _access: &Access) -> Answer {
        match ((self.find)(registry), self.missing) {
            (Some(body), _) => Answer::Json(body),
            (None, Some((status, text))) => missing(status, text),
            (None, None) => Answer::Absent,
        }
    }
}

/// Responds with the rows of a table that match the filter.
pub(crate) async fn rows<S: Shape, T: Serialize>(
    call: &Call<'_>,
    table: AclTopic,
    rows: impl Fn(&Registry) -> Vec<T> + Send + Sync,
) -> Result<Response, Failure> {
    call.acl_enabled()?;
    let options = call.read_options()?;
    let filter = filter::<Document<S>>(&options)?;
    let pretty = call.pretty();
    let find = move |registry: &Registry| {
        let mut rows = rows(registry);
        rows.retain(|row| filter.matches(&Document::of(row)));
        Some(encode(&rows, pretty))
    };
    read(call, &options, &Shown { table, find, missing: None }).await
}

/// Responds with one row of a table.
pub(crate) async fn row<T: Serialize>(
    call: &Call<'_>,
    table: AclTopic,
    row: impl Fn(&Registry) -> Option<T> + Send + Sync,
    missing: Missing,
) -> Result<Response, Failure> {
    call.acl_enabled()?;
    let pretty = call.pretty();
    let find = move |registry: &Registry| row(registry).map(|row| encode(&row, pretty));
    read(call, &call.read_options()?, &Shown { table, find, missing: Some(missing) }).await
}
