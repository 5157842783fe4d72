//! Encodes the response to a query, or finds it in the cache, and tells whether two are the same.

use std::sync::Arc;

use bytes::Bytes;
use callboard_cluster::acl::{Access, MissingPermission};
use callboard_proto::Index;
use callboard_registry::{Registry, Topic};
use http::StatusCode;
use twox_hash::XxHash3_64;

use crate::query::{Answer, Query};
use crate::request::call::Call;
use crate::response::body::ResponseBody;
use crate::response::cache::{SharedResponse, Sharing, StateVersion};
use crate::response::row_list::RowList;

/// The places in the cache for responses to one query that any caller may share. Few are needed:
/// one for readers, one for writers, who also see the secrets of checks, and one to spare. Further
/// callers share only with those that have equal rights.
const COMMON_PLACES: [&str; 3] = ["common 1", "common 2", "common 3"];

/// The response to a query for one caller.
pub(crate) struct Encoded {
    pub(crate) answer: Answer,
    /// The permission for lack of which rows were left out.
    pub(crate) left_out: Option<MissingPermission>,
    /// Set if the response is in the cache.
    sharing: Option<Arc<Sharing>>,
}

/// Stands for a response while its reader waits, which must not keep the body in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Digest {
    status: StatusCode,
    body: u64,
    left_out: Option<MissingPermission>,
}

impl Encoded {
    /// `None` for a body that is not known as a whole.
    pub(crate) fn digest(&self) -> Option<Digest> {
        let (status, body): (_, &[u8]) = match &self.answer {
            Answer::Json(body) => (StatusCode::OK, body),
            Answer::Absent => (StatusCode::NOT_FOUND, &[]),
            Answer::Ready(response) => match response.body() {
                ResponseBody::Whole(body) => (response.status(), body),
                _ => return None,
            },
        };

        let hash = || XxHash3_64::oneshot(body);
        Some(Digest {
            status,
            body: match &self.sharing {
                Some(sharing) => *sharing.body_hash.get_or_init(hash),
                None => hash(),
            },
            left_out: self.left_out,
        })
    }
}

/// Encodes the response to a query from the `registry` of a datacenter, whose version is `age`. If
/// the query allows it, equal reads share one encoding as far as their permissions agree.
pub(crate) async fn encode(
    call: &Call<'_>,
    query: &Query,
    datacenter: &str,
    age: StateVersion,
    registry: &Registry,
    access: &Access,
) -> Encoded {
    // The cache goes by the index, but the order for `?near` can change while the index stays.
    if query.is_shared && !call.params.has("near") {
        for place in COMMON_PLACES.into_iter().chain(access.fingerprint()) {
            let key = call.read_key(&[datacenter, " ", place]);
            let for_all = |last| {
                // Only the registry of this datacenter tracks which rows have changed.
                let last = Option::filter(last, |_| datacenter.is_empty());
                // Boxed, so that a read from the cache has a small state.
                Box::pin(encode_for_all(call, query, registry, access, last))
            };
            let shared = call.api.answers.get(&key, age, for_all).await;
            if access.agrees_with(&shared.sharing.grounds) {
                return Encoded {
                    // In the cache, an empty body stands for `Absent`. JSON is never empty.
                    answer: if shared.body.is_empty() {
                        Answer::Absent
                    } else {
                        Answer::Json(shared.body)
                    },
                    left_out: shared.left_out,
                    sharing: Some(shared.sharing),
                };
            }
        }
    }

    Encoded {
        answer: encode_anew(call, query, registry, access).await,
        left_out: access.missing(),
        sharing: None,
    }
}

/// Encodes a response that other callers may share. `last` is the one before it, with its index.
async fn encode_for_all(
    call: &Call<'_>,
    query: &Query,
    registry: &Registry,
    access: &Access,
    last: Option<(Index, SharedResponse)>,
) -> SharedResponse {
    // `registry` may be a small copy from another datacenter.
    let catalog_bytes = call.api.cluster.registry().rough_size(&Topic::Services);
    call.api.answers.make_room_for(catalog_bytes);

    let encode = || {
        last.and_then(|(index, last)| update(query, registry, access, index, &last))
            .unwrap_or_else(|| encode_all_rows(query, registry, access, call.pretty()))
    };
    let size = query.size_if_large(registry);
    call.api.long_work.encode(size, encode).await
}

/// Makes a response from the `last` one, which has `index`, and the rows that have changed since.
fn update(
    query: &Query,
    registry: &Registry,
    access: &Access,
    index: Index,
    last: &SharedResponse,
) -> Option<SharedResponse> {
    let rows = last.sharing.rows.as_ref()?;
    // Only a visit of all rows shows that permissions have ceased to leave any out.
    if last.left_out.is_some() {
        return None;
    }

    let access = access.recording_after(&last.sharing.grounds)?;
    let changes = query.encoded_rows(registry, &access, Some(index))?;
    let rows = rows.with(changes);
    Some(shared(rows.body().clone(), Some(rows), access))
}

fn encode_all_rows(
    query: &Query,
    registry: &Registry,
    access: &Access,
    pretty: bool,
) -> SharedResponse {
    let access = access.recording();
    if !pretty && let Some(all) = query.encoded_rows(registry, &access, None) {
        let rows = RowList::default().with(all);
        return shared(rows.body().clone(), Some(rows), access);
    }

    let body = match (query.answer)(registry, &access, pretty) {
        Answer::Json(body) => body,
        Answer::Absent | Answer::Ready(_) => Bytes::new(),
    };
    shared(body, None, access)
}

/// `access` has recorded the permission checks that have shaped the body.
fn shared(body: Bytes, rows: Option<RowList>, access: Access) -> SharedResponse {
    SharedResponse {
        body,
        left_out: access.missing(),
        sharing: Arc::new(Sharing {
            grounds: access.into_grounds(),
            rows,
            ..Sharing::default()
        }),
    }
}

async fn encode_anew(
    call: &Call<'_>,
    query: &Query,
    registry: &Registry,
    access: &Access,
) -> Answer {
    let encode = || (query.answer)(registry, access, call.pretty());
    let size = query.size_if_large(registry);
    call.api.long_work.encode(size, encode).await
}
