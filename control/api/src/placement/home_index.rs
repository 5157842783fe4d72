//! Translates the `?cas` of a write for the cluster that owns its subject, because each cluster has
//! its own indexes.

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::query::escape;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::text::Text;
use callboard_registry::Registry;
use serde::Deserialize;

use crate::guard::input::index;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::Failure;

/// An index that no row has.
const NEVER: Index = Index(u64::MAX);

/// The `?cas` to send instead of the caller's, if that needs a translation: the owner's index if the
/// condition holds here and both rows are equal, and otherwise an index that never matches. `read`
/// fetches a path from the owner.
pub(super) async fn index_of_home<F: Future<Output = Result<Bytes, Failure>>>(
    call: &mut Call<'_>,
    read: impl FnOnce(String) -> F,
) -> Result<Option<Index>, Failure> {
    let cas = call.params.filled("cas").map(|text| index("cas", text));
    let seen = match cas.transpose()? {
        // 0 means "does not exist" in every cluster.
        None | Some(Index::ZERO) => return Ok(None),
        Some(seen) => seen,
    };

    let theirs = if call.route.starts_with("/v1/acl/") {
        of_access_row(call, seen, read).await?
    } else {
        of_entry(call, seen, read).await?
    };
    Ok(Some(theirs.unwrap_or(NEVER)))
}

/// What a policy, a role and a token have in common.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AccessRow {
    hash: Text,
    modify_index: Index,
}

async fn of_access_row<F: Future<Output = Result<Bytes, Failure>>>(
    call: &Call<'_>,
    seen: Index,
    read: impl FnOnce(String) -> F,
) -> Result<Option<Index>, Failure> {
    let own = access_row(&call.api.cluster.registry(), call.route, call.rest);
    let Some((hash, _)) = own.filter(|(_, modified)| *modified == seen) else {
        return Ok(None);
    };

    let body = read(format!("{}{}", call.route, escape(call.rest))).await?;
    // The owner responds with a text if it does not have the row.
    let theirs = serde_json::from_slice::<AccessRow>(&body).ok();
    Ok(theirs
        .filter(|theirs| theirs.hash == hash)
        .map(|theirs| theirs.modify_index))
}

/// The hash and the index of the row that a route names.
fn access_row(registry: &Registry, route: &str, id: &str) -> Option<(Text, Index)> {
    match route {
        "/v1/acl/policy/" => registry
            .acl_policy(id)
            .map(|row| (row.hash.clone(), row.modified)),
        "/v1/acl/role/" => registry
            .acl_role(id)
            .map(|row| (row.hash.clone(), row.modified)),
        "/v1/acl/token/" => registry
            .acl_token(id)
            .map(|row| (row.hash.clone(), row.modified)),
        _ => None,
    }
}

async fn of_entry<F: Future<Output = Result<Bytes, Failure>>>(
    call: &mut Call<'_>,
    seen: Index,
    read: impl FnOnce(String) -> F,
) -> Result<Option<Index>, Failure> {
    let own = named_entry(call)
        .await?
        .and_then(|(kind, name)| call.api.cluster.registry().config(kind, &name).cloned());
    let Some(own) = own.filter(|own| own.modified == seen) else {
        return Ok(None);
    };

    let path = format!(
        "/v1/config/{}/{}",
        own.entry.kind(),
        escape(own.entry.name())
    );
    let theirs = serde_json::from_slice::<ConfigShown>(&read(path).await?).ok();
    Ok(theirs
        .filter(|theirs| theirs.entry == *own.entry)
        .map(|theirs| theirs.modify_index))
}

/// The config entry that a request writes.
async fn named_entry(call: &mut Call<'_>) -> Result<Option<(EntryKind, String)>, Failure> {
    if call.route == "/v1/connect/intentions/exact" {
        // A name may begin with the namespace.
        let destination = call.params.get("destination").unwrap_or_default();
        let name = destination.rsplit('/').next().unwrap_or_default();
        return Ok(Some((EntryKind::ServiceIntentions, name.to_owned())));
    }
    if call.route == "/v1/connect/intentions/" {
        let registry = call.api.cluster.registry();
        let holder = registry.configs(EntryKind::ServiceIntentions).find(|row| {
            matches!(&*row.entry, ConfigEntry::Intentions(entry)
                if entry.sources.iter().any(|source| source.legacy_id == call.rest))
        });
        return Ok(holder.map(|row| (EntryKind::ServiceIntentions, row.entry.name().to_owned())));
    }

    // A deletion names the entry in its path, and a write in its body.
    Ok(match call.rest.split_once('/') {
        Some((kind, name)) => kind.parse().ok().map(|kind| (kind, name.to_owned())),
        None => ConfigEntry::decode(&call.body(BODY_MAX).await?)
            .ok()
            .map(|entry| (entry.kind(), entry.name().to_owned())),
    })
}
