//! The routes of keys, sessions, config entries and events. Pure.

use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::event::UserEvent;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::session::{Session, SessionCreated, SessionRequest};
use callboard_proto::kv::VALUE_MAX;
use callboard_proto::session::SessionRow;
use http::Method;
use serde_json::{Value, json};

use super::request::{Call, Reply};
use super::state::State;
use super::store::Put;

/// Handles a request; `None` if it is for another route.
pub(super) fn handle(state: &mut State, call: &Call<'_>) -> Option<Reply> {
    if let Some(key) = call.path_after("/v1/kv/") {
        return Some(match *call.method {
            Method::PUT => kv_put(state, call, &key),
            Method::DELETE => kv_delete(state, call, &key),
            _ => kv_read(state, call, &key),
        });
    }
    if let Some(rest) = call.path.strip_prefix("/v1/session/") {
        return session(state, call, rest);
    }
    if call.path.starts_with("/v1/config") {
        return config(state, call);
    }
    event(state, call)
}

/// Serves Consul's `GET /v1/kv/KEY` in the fake registry. With `?keys` (names only) or `?recurse`
/// (whole entries), `key` is a prefix, and all keys that begin with it are listed.
fn kv_read(state: &State, call: &Call<'_>, key: &str) -> Reply {
    let under_prefix = state.kv.values().filter(|entry| entry.key.starts_with(key));
    if call.params.has("keys") {
        let separator = call.params.filled("separator");
        let mut names: Vec<&str> = under_prefix
            .map(|entry| up_to_separator(&entry.key, key.len(), separator))
            .collect();
        // With the separator `/`, both `a/1` and `a/2` become `a/`. The keys are sorted, so such
        // duplicates are adjacent.
        names.dedup();
        return kv_list(&names, state.prefix_index(key));
    }
    if call.params.has("recurse") {
        let entries: Vec<KvShown> = under_prefix.map(KvShown::of).collect();
        return kv_list(&entries, state.prefix_index(key));
    }

    if key.is_empty() {
        return Reply::text(400, "Missing key name");
    }
    let Some(entry) = state.kv.get(key) else {
        // The 404 has an index too, so that a client can wait for the key to appear.
        return kv_not_found(state.kv_index);
    };

    // `?raw` asks for the bare value. Otherwise Consul returns a list, even for a single key.
    let reply = if call.params.has("raw") {
        Reply {
            body: entry.value.to_vec(),
            ..Reply::text(200, "")
        }
    } else {
        Reply::json(&[KvShown::of(entry)])
    };
    reply.with_index(entry.modified.0)
}

/// Cuts a key after the first separator that follows its prefix.
fn up_to_separator<'a>(key: &'a str, prefix_len: usize, separator: Option<&str>) -> &'a str {
    if let Some(separator) = separator
        && let Some(offset) = key[prefix_len..].find(separator)
    {
        return &key[..prefix_len + offset + separator.len()];
    }
    key
}

/// The API responds to an empty list of keys with a 404.
fn kv_list(items: &[impl serde::Serialize], index: u64) -> Reply {
    if items.is_empty() {
        return kv_not_found(index);
    }
    Reply::json(&items).with_index(index)
}

fn kv_not_found(index: u64) -> Reply {
    Reply::text(404, "").with_index(index).absent()
}

/// Serves Consul's `PUT /v1/kv/KEY` in the fake registry.
///
/// A write whose condition (`cas`, `acquire` or `release`) fails is not an HTTP error: the reply is
/// a 200 with the body `false` instead of `true`.
fn kv_put(state: &mut State, call: &Call<'_>, key: &str) -> Reply {
    if key.is_empty() {
        return Reply::text(400, "Missing key name");
    }
    let size = call.body.len();
    if size > VALUE_MAX {
        let message = format!("Request body({size} bytes) too large, max size: {VALUE_MAX} bytes.");
        return Reply::text(413, message);
    }

    // The mistake is the client's, but Consul responds to invalid `flags` with 500, not 400.
    let (Ok(flags), Ok(cas)) = (number(call, "flags"), number(call, "cas")) else {
        return Reply::text(500, "flags and cas must be numbers");
    };
    let options = Put {
        flags: flags.unwrap_or(0),
        cas,
        acquire: call.params.get("acquire").map(str::to_owned),
        release: call.params.get("release").map(str::to_owned),
    };

    // The three conditions exclude each other. "Flags" in Consul's error text means these query
    // parameters, not the key's `flags`.
    let conditions = usize::from(options.cas.is_some())
        + usize::from(options.acquire.is_some())
        + usize::from(options.release.is_some());
    if conditions > 1 {
        return Reply::text(400, "Conflicting flags");
    }

    match state.put_with(key, call.body, &options, call.now) {
        Ok(is_written) => Reply::json(&is_written),
        Err(error) => Reply::text(500, error.to_string()),
    }
}

fn kv_delete(state: &mut State, call: &Call<'_>, key: &str) -> Reply {
    let Ok(cas) = number(call, "cas") else {
        return Reply::text(400, "cas must be a number");
    };

    // Here `key` is a prefix, and an empty one deletes everything.
    if call.params.has("recurse") {
        if cas.is_some() {
            return Reply::text(400, "Conflicting flags");
        }
        state.delete_under(key, |_| true);
        return Reply::json(&true);
    }

    if key.is_empty() {
        return Reply::text(400, "Missing key name");
    }
    Reply::json(&state.delete(key, cas))
}

/// Parses a numeric parameter; `None` if it is missing or empty.
fn number(call: &Call<'_>, name: &str) -> Result<Option<u64>, std::num::ParseIntError> {
    call.params.filled(name).map(str::parse).transpose()
}

/// Handles `/v1/session/{rest}`; `None` for an unknown operation.
fn session(state: &mut State, call: &Call<'_>, rest: &str) -> Option<Reply> {
    // The argument is the ID of a session, or the name of a node.
    let (operation, argument) = rest.split_once('/').unwrap_or((rest, ""));
    if *call.method == Method::PUT {
        return session_write(state, call, operation, argument);
    }

    Some(match operation {
        "info" if state.sessions.contains_key(argument) => {
            list_sessions(state, |row| *row.id == *argument)
        }
        "info" => list_sessions(state, |row| *row.id == *argument).absent(),
        "node" => list_sessions(state, |row| row.node.as_str() == argument),
        "list" => list_sessions(state, |_| true),
        _ => return None,
    })
}

fn session_write(state: &mut State, call: &Call<'_>, operation: &str, id: &str) -> Option<Reply> {
    Some(match operation {
        "create" => create_session(state, call),
        "renew" => match state.renew(id, call.now) {
            Some(session) => Reply::json(&[session]),
            None => Reply::text(404, format!("Session id '{id}' not found")),
        },
        "destroy" if id.is_empty() => Reply::text(400, "Missing session"),
        "destroy" => {
            state.end_session(id);
            Reply::json(&true)
        }
        _ => return None,
    })
}

fn create_session(state: &mut State, call: &Call<'_>) -> Reply {
    // Every field has a default, so the body is optional.
    let body = if call.body.is_empty() {
        b"{}"
    } else {
        call.body
    };
    let request: SessionRequest = match from_slice(body, Unknown::Refuse) {
        Ok(request) => request,
        Err(error) => return Reply::text(400, error.to_string()),
    };

    match state.open_session(request, call.now) {
        Ok(id) => Reply::json(&SessionCreated { id }),
        Err(error) => Reply::text(500, error.to_string()),
    }
}

fn list_sessions(state: &State, wanted: impl Fn(&SessionRow) -> bool) -> Reply {
    let rows = state.sessions().filter(|row| wanted(row));
    let sessions: Vec<_> = rows.map(Session::of).collect();
    Reply::json(&sessions).with_index(state.sessions_index)
}

/// Handles `/v1/config[/KIND[/NAME]]`; `None` if the method does not fit the path.
fn config(state: &mut State, call: &Call<'_>) -> Option<Reply> {
    let rest = call.path_after("/v1/config")?;
    let rest = rest.strip_prefix('/').unwrap_or(&rest);
    let (kind, name) = rest.split_once('/').unwrap_or((rest, ""));

    Some(match *call.method {
        // A write has its kind and name in the body.
        Method::PUT if rest.is_empty() => config_put(state, call),
        Method::DELETE if !name.is_empty() => {
            state.delete_config(kind, name);
            Reply::json(&json!({}))
        }
        Method::GET => config_read(state, kind, name),
        _ => return None,
    })
}

fn config_put(state: &mut State, call: &Call<'_>) -> Reply {
    let Ok(cas) = number(call, "cas") else {
        return Reply::text(400, "cas must be a number");
    };
    let entry: Value = match serde_json::from_slice(call.body) {
        Ok(entry) => entry,
        Err(error) => return Reply::text(400, format!("Request decoding failed: {error}")),
    };

    let field = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
    let stored = state.config.get(&(field("Kind"), field("Name")));
    let index = stored.and_then(|stored| stored["ModifyIndex"].as_u64());
    if cas.is_some_and(|cas| cas != index.unwrap_or(0)) {
        return Reply::json(&false);
    }

    if state.put_config(entry) {
        Reply::json(&true)
    } else {
        Reply::text(400, "Request decoding failed: an entry needs Kind and Name")
    }
}

/// Reads one config entry, or all entries of a kind if `name` is empty.
fn config_read(state: &State, kind: &str, name: &str) -> Reply {
    if kind.is_empty() {
        return Reply::text(404, "Must provide either a kind or both kind and name");
    }

    if name.is_empty() {
        let entries: Vec<_> = state
            .config
            .iter()
            .filter(|((entry_kind, _), _)| entry_kind == kind)
            .map(|(_, entry)| entry)
            .collect();
        return Reply::json(&entries).with_index(state.config_index);
    }

    // The 404 has an index too, so that a client can wait for the entry to appear.
    let Some(entry) = state.config.get(&(kind.to_owned(), name.to_owned())) else {
        let message = format!("Config entry not found for {kind:?} / {name:?}");
        return Reply::text(404, message)
            .with_index(state.config_index)
            .absent();
    };
    Reply::json(entry).with_index(entry["ModifyIndex"].as_u64().unwrap_or(state.config_index))
}

/// Fires or lists events; `None` if the request is for another route.
fn event(state: &mut State, call: &Call<'_>) -> Option<Reply> {
    if let Some(name) = call.path_after("/v1/event/fire/") {
        if name.is_empty() {
            return Some(Reply::text(400, "Missing name"));
        }
        return Some(Reply::json(&state.fire(&name, call.body)));
    }

    if call.path != "/v1/event/list" {
        return None;
    }
    let name = call.params.filled("name");
    let events: Vec<&UserEvent> = state
        .events
        .iter()
        .filter(|event| name.is_none_or(|name| event.name == name))
        .collect();

    // The index is derived from the ID of the last event, so it does not grow.
    let index = events.last().map_or(1, |event| event.list_index().0);
    Some(Reply {
        has_pseudo_index: true,
        ..Reply::json(&events).with_index(index)
    })
}
