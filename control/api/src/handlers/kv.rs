//! `/v1/kv/…`: the key-value store.

use std::collections::BTreeSet;
use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::kv::{KEY_MAX, KvEntry};
use callboard_proto::text::{Text, clip};
use callboard_registry::{
    Command, ConditionalWrite, KvCondition, Note, Outcome, Premise, Registry, Topic,
};
use http::HeaderValue;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use serde::{Serialize, Serializer};

use crate::guard::input::index;
use crate::query::{Answer, Query, SeeRow};
use crate::request::call::Call;
use crate::response::body::ResponseBody;
use crate::response::reply::{Failure, Response, encode, json};
use crate::route::schema::*;
use crate::route::{self, Bridged, Route, query};

pub(crate) const ROUTES: &[Route] = &[
    query("/v1/kv/{key}", "Read a key, or all keys with a prefix", get)
        .bridged(Bridged::Forwarded)
        .with(&[READ, KEYS])
        .returns(one_of::<Vec<KvShown>, Vec<Text>>()),
    route::put(
        "/v1/kv/{key}",
        "Write a key, optionally with a condition or a lock",
        |call| Box::pin(put(call)),
    )
    .bridged(Bridged::Forwarded)
    .with(&[CAS, LOCK])
    .accepts(Body::Bytes)
    .returns(schema_of::<bool>()),
    route::delete(
        "/v1/kv/{key}",
        "Delete a key, or all keys with a prefix",
        |call| Box::pin(delete(call)),
    )
    .bridged(Bridged::Forwarded)
    .with(&[CAS, RECURSE, IF_UNCHANGED])
    .returns(schema_of::<bool>()),
];

/// Rejects a key that is too long.
pub(super) fn bounded(call: &Call<'_>) -> Result<(), Failure> {
    let length = call.rest.len();
    if length > KEY_MAX {
        let text =
            format!("Invalid key: it is {length} bytes long; at most {KEY_MAX} are accepted");
        return Err(Failure::BadRequest(text));
    }
    Ok(())
}

fn get(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    bounded(call)?;

    if call.params.has("keys") {
        if let Some(since) = call.params.filled("since") {
            return Ok(changed_keys(call.rest, index("since", since)?));
        }
        // Consul accepts the misspelt name too.
        let separator = call
            .params
            .filled("separator")
            .or_else(|| call.params.filled("seperator"))
            .unwrap_or("")
            .into();
        return Ok(Tree::new(call.rest, Show::Keys { separator }).query());
    }
    if call.params.has("recurse") {
        return Ok(Tree::new(call.rest, Show::Entries).query());
    }
    one_key(call)
}

fn one_key(call: &Call<'_>) -> Result<Query, Failure> {
    let key = call.argument("Missing key name").map(Text::from)?;
    let is_raw = call.params.has("raw");
    let needed = key.clone();
    let query = Query::new(
        vec![Topic::Key(key.clone())],
        move |registry, _, pretty| match registry.kv_get(&key) {
            None => Answer::Absent,
            Some(entry) if is_raw => Answer::Ready(Box::new(raw(&entry.value))),
            Some(entry) => Answer::Json(encode(&[KvShown::of(entry)], pretty)),
        },
    );

    // Change streams and the shared cache carry only JSON. A raw value does not show that the flags
    // or the lock of its key have changed.
    let query = if is_raw {
        query.without_stream().signal()
    } else {
        query.shared()
    };
    Ok(query.needs(Resource::Key, needed, Level::Read))
}

/// The keys below a prefix that were written or deleted after an index.
fn changed_keys(prefix: &str, since: Index) -> Query {
    let under = Text::from(prefix);
    let query = Query::new(
        vec![Topic::KeyPrefix(under.clone())],
        move |registry, access, pretty| {
            let Some(mut keys) = registry.kv_changed_since(&under, since) else {
                return Answer::text(
                    http::StatusCode::GONE,
                    "too much has changed since that index; list all keys",
                );
            };
            keys.retain(|key| access.allows(Resource::Key, key, Level::Read));
            Answer::Json(encode(&keys, pretty))
        },
    );
    // A key that changes again is listed already.
    query
        .signal()
        .without_stream()
        .needs(Resource::Key, prefix, Level::List)
}

fn raw(value: &[u8]) -> Response {
    let mut response = Response::new(ResponseBody::Whole(value.to_vec().into()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    response
}

/// All keys with a prefix.
#[derive(Clone)]
struct Tree {
    prefix: Text,
    show: Show,
}

/// What the response contains.
#[derive(Clone)]
enum Show {
    /// Keys with their values.
    Entries,
    /// Only keys, truncated at a separator if there is one.
    Keys { separator: Text },
}

impl Tree {
    fn new(prefix: &str, show: Show) -> Tree {
        Tree {
            prefix: prefix.into(),
            show,
        }
    }

    fn query(self) -> Query {
        let prefix = self.prefix.clone();
        let tree = self.clone();
        let topics = vec![Topic::KeyPrefix(prefix.clone())];
        Query::new(topics, move |registry, access, pretty| {
            tree.answer(registry, access, pretty)
        })
        .shared()
        .needs(Resource::Key, prefix.clone(), Level::List)
        // As in Consul, a wait for a prefix without keys ends with a change below the part of it
        // that other keys share. Applications rely on it: they wait for a prefix that does
        // not exist, beside one that does.
        // They also wait on a list of keys for a change of the values.
        .signal()
        .woken_by(move |registry| vec![Topic::KeyPrefix(registry.kv_shared_prefix(&prefix).into())])
        .with_rows(move |registry, access, since, see| match since {
            None => self.rows(registry, access, see),
            Some(index) => self.rows_since(index, registry, access, see),
        })
    }

    fn rows(&self, registry: &Registry, access: &Access, see: &mut SeeRow<'_>) -> bool {
        let Show::Entries = &self.show else {
            return false;
        };
        for entry in registry
            .kv_under(&self.prefix)
            .filter(|entry| access.allows(Resource::Key, &entry.key, Level::Read))
        {
            see(&[&entry.key], entry.modified.0, &|| {
                Some(encode(&KvShown::of(entry), false))
            });
        }
        true
    }

    /// The rows that changed after an index, for a change stream. Returns false if it has to
    /// compare the whole response.
    fn rows_since(
        &self,
        index: Index,
        registry: &Registry,
        access: &Access,
        see: &mut SeeRow<'_>,
    ) -> bool {
        let Some(changed) = registry.kv_changed_since(&self.prefix, index) else {
            return false;
        };
        if let Show::Keys { .. } = self.show {
            // New values leave a list of keys as it is.
            return changed.iter().all(|key| {
                registry
                    .kv_get(key)
                    .is_some_and(|entry| entry.created <= index)
            });
        }

        for key in changed
            .into_iter()
            .filter(|key| access.allows(Resource::Key, key, Level::Read))
        {
            let entry = registry.kv_get(key);
            see(&[key], entry.map_or(0, |entry| entry.modified.0), &|| {
                Some(encode(&KvShown::of(entry?), false))
            });
        }
        true
    }

    fn answer(&self, registry: &Registry, access: &Access, pretty: bool) -> Answer {
        let mut entries = registry
            .kv_under(&self.prefix)
            .filter(|entry| access.allows(Resource::Key, &entry.key, Level::Read))
            .peekable();
        let nothing = entries.peek().is_none();
        let body = match &self.show {
            // As in Consul, only the list of all keys may be empty; otherwise the response is 404.
            Show::Keys { .. } if self.prefix.is_empty() && nothing => encode::<[&str]>(&[], pretty),
            _ if nothing => return Answer::Absent,
            Show::Entries => encode(&entries.map(Shown).collect::<Vec<_>>(), pretty),
            Show::Keys { separator } if separator.is_empty() => encode(
                &entries.map(|entry| &*entry.key).collect::<Vec<_>>(),
                pretty,
            ),
            Show::Keys { separator } => {
                let cut = entries.map(|entry| cut(&entry.key, self.prefix.len(), separator));
                encode(&cut.collect::<BTreeSet<_>>(), pretty)
            }
        };
        Answer::Json(body)
    }
}

/// A key that is converted only while it is encoded, so that a tree is not in memory twice.
struct Shown<'a>(&'a Arc<KvEntry>);

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        KvShown::of(self.0).serialize(serializer)
    }
}

/// A key up to and including the first separator after the prefix.
fn cut<'a>(key: &'a str, prefix: usize, separator: &str) -> &'a str {
    match key[prefix..].find(separator) {
        Some(place) => &key[..prefix + place + separator.len()],
        None => key,
    }
}

/// Rejects a request with more than one of these parameters.
pub(super) fn exclusive(call: &Call<'_>, names: &[&str]) -> Result<(), Failure> {
    if names.iter().filter(|name| call.params.has(name)).count() > 1 {
        // Sorted by name, as Go prints a query.
        let mut pairs: Vec<&str> = call.query.split('&').collect();
        pairs.sort_unstable();
        return Err(Failure::BadRequest(format!(
            "Conflicting flags: {}\n",
            pairs.join("&")
        )));
    }
    Ok(())
}

/// Writes a key. The response is `false` if a condition fails: `?cas`, `?acquire` or `?release`.
async fn put(call: &mut Call<'_>) -> Result<Response, Failure> {
    bounded(call)?;
    exclusive(call, &["cas", "acquire", "release"])?;
    let key: Text = call.argument("Missing key name")?.into();
    call.permit(Resource::Key, &key, Level::Write)?;

    let flags = match call.params.filled("flags") {
        None => 0,
        Some(text) => index("flags", text)?.0,
    };
    let value_max = call.api.limits.load().kv_value_max;
    let session = |text: &str| Text::from(clip(text).to_ascii_lowercase());
    let condition = if let Some(text) = call.params.get("cas") {
        KvCondition::Cas(index("cas", text)?)
    } else if let Some(text) = call.params.get("acquire") {
        // A lock is not proposed from here, because only the leader knows the lock delays.
        let session = session(text);
        let value = call.body(value_max).await?;
        // Boxed, so that this future does not enlarge that of every other write.
        let is_acquired = Box::pin(call.api.cluster.acquire_by(
            call.author()?,
            key,
            value[..].into(),
            flags,
            session,
        ))
        .await?;
        return Ok(json(&is_acquired, call.pretty()));
    } else if let Some(text) = call.params.get("release") {
        KvCondition::Release(session(text))
    } else {
        KvCondition::Always
    };

    let value = call.body(value_max).await?[..].into();
    let command = Command::KvSet {
        key,
        value,
        flags,
        condition,
    };
    Ok(applied(call, call.propose_recorded(command).await?))
}

async fn delete(call: &Call<'_>) -> Result<Response, Failure> {
    bounded(call)?;
    exclusive(call, &["recurse", "cas"])?;
    let premise = call.if_unchanged(|seen| Premise::Tree(call.rest.into(), seen))?;
    if call.params.has("recurse") {
        call.access()?
            .permit_all_under(Resource::Key, call.rest, Level::Write)?;
        let write = ConditionalWrite::KvDeletePrefix(call.rest.into());
        let note = call.author()?.map(Note::Record);
        return Ok(applied(call, call.propose_if(premise, write, note).await?));
    }
    if premise.is_some() {
        let text = "if-unchanged needs recurse; the condition for one key is cas";
        return Err(Failure::BadRequest(text.to_owned()));
    }

    let key: Text = call.argument("Missing key name")?.into();
    call.permit(Resource::Key, &key, Level::Write)?;
    let cas = call.index_parameter("cas")?;
    let command = Command::KvDelete { key, cas };
    Ok(applied(call, call.propose_recorded(command).await?))
}

fn applied(call: &Call<'_>, outcome: Outcome) -> Response {
    json(
        &!matches!(outcome, Outcome::ConditionMet(false)),
        call.pretty(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_cut_after_the_prefix() {
        assert_eq!(cut("base/base/foo", 5, "/"), "base/base/");
        assert_eq!(cut("base/foo", 5, "/"), "base/foo");
        assert_eq!(cut("a--b--c", 0, "--"), "a--");
    }
}
