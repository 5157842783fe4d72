//! `/v1/changes/topics`: which topics changed, for a client that then reads what it shows.

use bytes::Bytes;
use callboard_cluster::acl::Access;
use callboard_node::change_log::{Position, Subjects};
use callboard_proto::Index;
use callboard_proto::text::Text;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use super::lines::{self, Freshness, GATHER, line};
use crate::api::Api;
use crate::read::headers::stamp;
use crate::read::wait::Wait;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Mark, Route, get};

pub(crate) const ROUTES: &[Route] =
    &[
        get("/v1/changes/topics", "Tell which topics changed", |call| {
            Box::pin(topics(call))
        })
        .with(&[READ])
        .returns(schema_of::<ChangedTopics>())
        .marked(Mark::Extension),
    ];

/// Which topics changed.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct ChangedTopics {
    /// The index of the registry that the changes lead to.
    index: Index,
    /// Each topic with the name of what changed; without a name, it stands for all of its kind.
    #[serde(skip_serializing_if = "Subjects::is_empty")]
    #[schemars(with = "Vec<Vec<String>>")]
    topics: Subjects,
    #[serde(flatten)]
    freshness: Freshness,
}

/// Tells which topics changed after `?index=`, and waits if none has yet, so that a client knows
/// what to read again. A client that accepts a change stream gets one instead.
async fn topics(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let index = options.index.filter(|index| *index > Index::ZERO);
    let access = call.access()?;
    let api = call.api;
    let log = &call.api.changes;
    if call.accept_changes {
        let rights = access.fingerprint().map(Text::from);
        return lines::open(
            call,
            Topics {
                index,
                position: None,
                rights,
            },
        );
    }

    let mut changed = log.subscribe();
    let begun = Instant::now();
    let wait = Wait::begin(api, options.wait);
    let mut changes = log.since_index(index, &access);
    if index.is_some() {
        while changes.subjects.is_empty() && wait.until(changed.changed()).await {
            // A fast series of changes arrives as one response.
            tokio::time::sleep_until(begun + GATHER).await;
            changes = log.since(changes.position, &call.access()?);
        }
    }

    let view = call.view(&options).await?;
    let freshness = Freshness::of(api).await?;
    let answer = ChangedTopics {
        index: changes.index,
        topics: changes.subjects,
        freshness,
    };
    let mut response = json(&answer, call.pretty());
    stamp(&mut response, answer.index, &view, &options);
    Ok(response)
}

struct Topics {
    /// The last index that the client knows.
    index: Option<Index>,
    /// The position of the last line that was sent; `None` before the first one.
    position: Option<Position>,
    /// The permissions that the lines were written for.
    rights: Option<Text>,
}

impl lines::LineSource for Topics {
    fn line(
        &mut self,
        api: &Api,
        access: &Access,
        freshness: Freshness,
        needs_keepalive: bool,
    ) -> Option<Bytes> {
        let mut changes = match self.position {
            Some(position) => api.changes.since(position, access),
            None => api.changes.since_index(self.index, access),
        };
        self.position = Some(changes.position);
        if access.fingerprint() != self.rights.as_deref() {
            self.rights = access.fingerprint().map(Text::from);
            changes.subjects = Subjects::all();
        }
        let is_due = needs_keepalive || !changes.subjects.is_empty();
        is_due.then(|| {
            line(&ChangedTopics {
                index: changes.index,
                topics: changes.subjects,
                freshness,
            })
        })
    }
}
