//! Keeps a copy current from the stream of its origin.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use bytes::BytesMut;
use callboard_cluster::links::{Links, membership_proof, whole_body};
use callboard_proto::api::query::escape;
use http::Request;
use http_body_util::BodyExt as _;
use tokio::time::timeout;
use tracing::warn;

use super::copy::{Content, ServiceCopy};
use super::update::{HEARTBEAT, PATH, PROOF, Update};

/// The pause before a stream is opened again, unless a link changes.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Opens the stream of a copy, and opens it again whenever it ends. The rows stay meanwhile.
pub(super) async fn follow(copy: &ServiceCopy, links: &Links) {
    loop {
        let mut changes = links.subscribe();
        let Err(error) = stream(copy, links).await;
        let error = Some(error.to_string());
        copy.state.send_if_modified(|state| {
            let is_new_failure = state.error.is_none();
            // A link that is down is logged as such, and not for each copy.
            let link = || links.status(&copy.datacenter);
            if is_new_failure && link().is_some_and(|link| link.connected.is_some()) {
                warn!(
                    datacenter = copy.datacenter,
                    service = %copy.service,
                    error,
                    "a copy is not updated"
                );
            }
            state.is_live = false;
            state.error = error;
            is_new_failure
        });

        // The next try follows a change, or else the timeout.
        let _ = timeout(RETRY_PAUSE, changes.changed()).await;
    }
}

/// Applies the updates of one stream, and returns why it has ended.
async fn stream(
    copy: &ServiceCopy,
    links: &Links,
) -> Result<Infallible, Box<dyn std::error::Error + Send + Sync>> {
    let stall_timeout = 3 * HEARTBEAT;
    let stalled = |_| "the stream has stalled";
    let proof = links
        .primary_row()
        .map(|row| membership_proof(&row, links.own()))
        .unwrap_or_default();
    let request = Request::get(format!("{PATH}{}", escape(copy.service.as_str())))
        .header(PROOF, &*proof)
        .body(whole_body(""))?;
    let (head, mut body) = timeout(stall_timeout, links.send(&copy.datacenter, request))
        .await
        .map_err(stalled)??
        .into_parts();

    let mut buffer = BytesMut::new();
    let mut is_first = true;
    while let Some(frame) = timeout(stall_timeout, body.frame())
        .await
        .map_err(stalled)?
    {
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if !head.status.is_success() {
            return Err(String::from_utf8_lossy(&buffer).into());
        }
        while let Some(update) = Update::take(&mut buffer)? {
            apply(copy, update, std::mem::take(&mut is_first));
        }
    }
    Err("the origin has ended the stream".into())
}

/// Applies an update to this server's copy of a service of another datacenter, and marks the copy
/// as live. `is_first` says that the update is the first of its stream.
fn apply(
    copy: &ServiceCopy,
    Update {
        head,
        changed,
        removed,
    }: Update,
    is_first: bool,
) {
    // The first update of a stream has all rows, and replaces the earlier ones.
    let known = copy.state.borrow().content.clone().filter(|_| !is_first);
    let has_changed = known.as_ref().is_none_or(|known| known.head != head)
        || !changed.is_empty()
        || !removed.is_empty();
    let content = has_changed.then(|| {
        let mut rows = known
            .as_ref()
            .map_or_else(BTreeMap::new, |known| known.rows.clone());
        for key in &removed {
            rows.remove(key);
        }
        rows.extend(changed.into_iter().map(|row| (row.key(), row)));
        Content::new(head, rows)
    });

    // An update without a change only confirms the copy, and wakes no reader.
    copy.state.send_if_modified(|state| {
        state.content = content.or(known);
        state.is_live = true;
        state.error = None;
        state.confirmed_at = SystemTime::now();
        has_changed
    });
}
