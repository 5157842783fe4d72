//! `/v1/connect/intentions…`: writes of intentions, by source and destination or by id.
//!
//! A write changes one source in a `service-intentions` entry. It is retried if the entry was
//! changed in the meantime. An entry without sources is deleted.

use std::collections::HashMap;

use callboard_node::catalog::client_rules::check_source;
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::intention::{IntentionBody, IntentionId};
use callboard_proto::api::query::Consistency;
use callboard_proto::api::valid::validate_meta;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, ServiceIntentions, SourceIntention};
use callboard_proto::rfc3339;
use callboard_proto::text::Text;
use callboard_registry::{Command, Outcome};

use super::intention_input::{ends, rows, service_in};
use crate::guard::pattern_budget;
use crate::handlers::config_entry::body_of;
use crate::request::call::{BODY_MAX, Call};
use crate::request::premise;
use crate::response::reply::{Failure, Response, json};

/// How often a write is retried after a concurrent change.
const TRIES: usize = 16;
const KIND: EntryKind = EntryKind::ServiceIntentions;

/// Changes the sources of an entry.
type Edit<'a> = dyn Fn(&mut Vec<SourceIntention>) -> Result<(), Failure> + Sync + 'a;

/// Edits the intentions of a destination, which are the sources in its `service-intentions` entry.
/// Reads the entry, applies `change`, and writes the result with check-and-set. If another request
/// has written in between, it begins again, so `change` may run several times. With `?cas`, the
/// entry must have that index.
async fn edit(call: &Call<'_>, destination: &str, change: &Edit<'_>) -> Result<(), Failure> {
    let seen = call.index_parameter("cas")?;
    for _ in 0..TRIES {
        let registry = call.api.cluster.query(Consistency::Leader).await?.registry;
        let row = registry.config(KIND, destination);
        let modified = row.map_or(Index::ZERO, |row| row.modified);
        if seen.is_some_and(|seen| seen != modified) {
            return Err(premise::changed());
        }

        let stored = match row.map(|row| &*row.entry) {
            Some(ConfigEntry::Intentions(entry)) => &**entry,
            _ => &ServiceIntentions {
                name: destination.to_owned(),
                ..ServiceIntentions::default()
            },
        };
        let mut entry = stored.clone();
        change(&mut entry.sources)?;

        // Only new and changed sources are validated. An invalid one that an earlier version of
        // Callboard has stored must not prevent an edit, such as the denial of another source.
        let changed = changed_sources(&stored.sources, &entry.sources);
        let check = || {
            pattern_budget::check_sources(changed.iter().copied())
                .and_then(|()| changed.iter().copied().try_for_each(check_source))
        };
        call.api.heavy(check).await.map_err(Failure::BadRequest)?;

        // Index 0 requires that there is still no entry. An entry is deleted with its last source.
        let cas = Some(modified);
        let command = if !entry.sources.is_empty() {
            Command::ConfigSet {
                body: validated_body(call, entry).await?,
                cas,
            }
        } else if row.is_some() {
            Command::ConfigDelete {
                kind: KIND,
                name: destination.into(),
                cas,
            }
        } else {
            return Ok(());
        };
        if call.propose_recorded(command).await? == Outcome::ConditionMet(true) {
            return Ok(());
        }
    }
    Err(Failure::Refused(
        "the intentions of this service are being changed by other requests; try again".to_owned(),
    ))
}

/// The sources that are new or differ.
fn changed_sources<'a>(
    before: &[SourceIntention],
    after: &'a [SourceIntention],
) -> Vec<&'a SourceIntention> {
    let by_name: HashMap<&str, _> = before.iter().map(|it| (&*it.name, it)).collect();
    let is_changed = |source: &&SourceIntention| by_name.get(&*source.name) != Some(source);
    after.iter().filter(is_changed).collect()
}

/// Normalizes and validates an entry, and encodes it for the log.
async fn validated_body(call: &Call<'_>, mut entry: ServiceIntentions) -> Result<Text, Failure> {
    entry.normalise();
    let entry = ConfigEntry::Intentions(Box::new(entry));
    call.api
        .heavy(|| entry.validate())
        .await
        .map_err(|error| Failure::BadRequest(error.to_string()))?;
    Ok(body_of(&entry))
}

async fn body(call: &mut Call<'_>) -> Result<IntentionBody, Failure> {
    let bytes = call.body(BODY_MAX).await?;
    let body: IntentionBody = from_slice(&bytes, Unknown::Refuse).map_err(|error| {
        Failure::BadRequest(format!("Request decode failed: {}", error.detail()))
    })?;
    for (field, namespace) in [
        ("SourceNS", &body.source_ns),
        ("DestinationNS", &body.destination_ns),
    ] {
        if !matches!(namespace.as_str(), "" | "default") {
            return Err(Failure::BadRequest(format!(
                "{field} must be \"default\"; no other namespace is supported"
            )));
        }
    }
    validate_meta("Intention Meta", &body.meta)?;
    Ok(body)
}

fn is_named(source: &SourceIntention, name: &str) -> bool {
    source.name.eq_ignore_ascii_case(name)
}

/// Creates or replaces the intention between the source and the destination in the query.
pub(crate) async fn put_exact(call: &mut Call<'_>) -> Result<Response, Failure> {
    let (source, destination) = ends(call)?;
    call.permit(Resource::Intention, &destination, Level::Write)?;

    let body = body(call).await?;
    for (field, given, known) in [
        ("SourceName", &body.source_name, &source),
        ("DestinationName", &body.destination_name, &destination),
    ] {
        if !given.is_empty() && !given.eq_ignore_ascii_case(known) {
            return Err(Failure::BadRequest(format!(
                "{field} differs from the name in the query"
            )));
        }
    }
    if !body.meta.is_empty() {
        return Err(Failure::BadRequest(
            "Meta must not be specified; it belongs to the service-intentions entry".to_owned(),
        ));
    }

    let new = body.source(&source).map_err(Failure::BadRequest)?;
    edit(call, &destination, &|sources| {
        match sources.iter_mut().find(|known| is_named(known, &source)) {
            Some(known) => *known = new.clone(),
            None => sources.push(new.clone()),
        }
        Ok(())
    })
    .await?;
    Ok(json(&true, call.pretty()))
}

pub(crate) async fn delete_exact(call: &mut Call<'_>) -> Result<Response, Failure> {
    let (source, destination) = ends(call)?;
    call.permit(Resource::Intention, &destination, Level::Write)?;
    edit(call, &destination, &|sources| {
        sources.retain(|known| !is_named(known, &source));
        Ok(())
    })
    .await?;
    Ok(json(&true, call.pretty()))
}

/// The source of an intention that has an id.
fn with_id(
    body: &IntentionBody,
    source: &str,
    id: &str,
    created: &str,
) -> Result<SourceIntention, Failure> {
    let plain = body.source(source).map_err(Failure::BadRequest)?;
    Ok(SourceIntention {
        legacy_id: id.to_owned(),
        legacy_meta: body.meta.clone(),
        legacy_create_time: Some(created.to_owned()),
        legacy_update_time: Some(now()),
        ..plain
    })
}

/// Creates an intention with a new id, as Consul's older API does.
pub(crate) async fn create(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = body(call).await?;
    for (field, name) in [
        ("SourceName", &body.source_name),
        ("DestinationName", &body.destination_name),
    ] {
        if name.is_empty() {
            return Err(Failure::BadRequest(format!("{field} must be set")));
        }
    }
    let source = service_in("SourceName", &body.source_name)?;
    let destination = service_in("DestinationName", &body.destination_name)?;
    call.permit(Resource::Intention, &destination, Level::Write)?;
    if !body.id.is_empty() {
        return Err(Failure::BadRequest(
            "ID must be empty when creating a new intention".to_owned(),
        ));
    }

    let id = uuid::Uuid::new_v4().to_string();
    let new = with_id(&body, &source, &id, &now())?;
    edit(call, &destination, &|sources| {
        if sources.iter().any(|known| is_named(known, &source)) {
            let text =
                format!("duplicate intention found: default/{source} => default/{destination}");
            return Err(Failure::Refused(text));
        }
        sources.push(new.clone());
        Ok(())
    })
    .await?;
    Ok(json(&IntentionId { id: id.into() }, call.pretty()))
}

/// The entry that contains an intention id, and its source.
async fn holder(call: &Call<'_>, id: &str) -> Result<Option<(String, SourceIntention)>, Failure> {
    let registry = call.api.cluster.query(Consistency::Leader).await?.registry;
    let found = rows(&registry).find_map(|(_, entry)| {
        let source = entry.sources.iter().find(|source| source.legacy_id == id)?;
        Some((entry.name.clone(), source.clone()))
    });
    Ok(found)
}

/// Replaces the intention with an id. It keeps its destination and its time of creation.
pub(crate) async fn put_by_id(call: &mut Call<'_>) -> Result<Response, Failure> {
    let id = call.argument("Missing intention ID")?.to_owned();
    let body = body(call).await?;

    // The permission is that of the destination, which is known only after the look-up.
    let missing = || Failure::NotFound(format!("Intention not found: {id}"));
    let (destination, old) = holder(call, &id).await?.ok_or_else(missing)?;
    call.permit(Resource::Intention, &destination, Level::Write)?;
    if !body.destination_name.is_empty()
        && !body.destination_name.eq_ignore_ascii_case(&destination)
    {
        let text =
            "DestinationName of an intention cannot be changed; delete it and create a new one";
        return Err(Failure::BadRequest(text.to_owned()));
    }

    let source = if body.source_name.is_empty() {
        &old.name
    } else {
        &body.source_name
    };
    let created = old.legacy_create_time.clone().unwrap_or_default();
    let new = with_id(&body, source, &id, &created)?;
    edit(call, &destination, &|sources| {
        let known = sources
            .iter_mut()
            .find(|known| known.legacy_id == id)
            .ok_or_else(missing)?;
        *known = new.clone();
        Ok(())
    })
    .await?;
    Ok(json(
        &IntentionId {
            id: Text::from(id.as_str()),
        },
        call.pretty(),
    ))
}

pub(crate) async fn delete_by_id(call: &mut Call<'_>) -> Result<Response, Failure> {
    let id = call.argument("Missing intention ID")?.to_owned();
    if let Some((destination, _)) = holder(call, &id).await? {
        call.permit(Resource::Intention, &destination, Level::Write)?;
        edit(call, &destination, &|sources| {
            sources.retain(|known| known.legacy_id != id);
            Ok(())
        })
        .await?;
    }
    Ok(json(&true, call.pretty()))
}

fn now() -> String {
    rfc3339::format_seconds(callboard_node::connect::now().unix_timestamp())
}
