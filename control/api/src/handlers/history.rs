//! `/v1/history/…`: lists, restores and purges versions of keys and config entries.
//!
//! A rollback is an ordinary conditional write of an old value, with the permissions and checks of
//! one. A token that may only read sees who changed what and when, but no old value.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::View;
use callboard_cluster::acl::Access;
use callboard_common::responses::history::{RolledBack, VersionShown};
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::Consistency;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use callboard_registry::{
    Command, ConditionalWrite, Content, KvCondition, KvVerb, Note, Outcome, Premise, Registry,
    Subject, TxnOp, Version,
};

use super::version_shown::{shown, with_change, with_value};
use super::{config_entry, kv};
use crate::guard::input::index;
use crate::read::headers::stamp;
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response, json};
use crate::route::schema::{
    CAS, IF_UNCHANGED, MODES, Parameter, Value, one_of, parameter, schema_of,
};
use crate::route::{Bridged, Mark, Route, delete, get, put};

const OF_KEYS: &str = "/v1/history/kv/";
const VERSION: &[Parameter] = &[parameter(
    "version",
    "The version; for a tree, that of its deletion",
    Value::Number,
)];
const DELETED: &[Parameter] = &[parameter(
    "deleted",
    "List what is deleted below this prefix",
    Value::Flag,
)];
const PURGES: &[Parameter] = &[parameter(
    "purges",
    "List the purges; each value names their versions",
    Value::Flag,
)];
const TREE: &[Parameter] = &[parameter(
    "recurse",
    "Apply to all keys with this prefix",
    Value::Flag,
)];
/// A tree is restored in transactions of about this size, in bytes.
const TRANSACTION_BYTES: usize = 512 * 1024;

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/history/kv/{key}",
        "List the versions of a key, or read one",
        |call| Box::pin(read(call)),
    )
    .marked(Mark::Extension)
    .with(&[MODES, VERSION, DELETED, PURGES])
    .returns(one_of::<Vec<VersionShown>, VersionShown>()),
    put(
        "/v1/history/kv/{key}",
        "Roll a key back, or restore a deleted tree",
        |call| Box::pin(roll_back(call)),
    )
    .bridged(Bridged::Refused)
    .marked(Mark::Extension)
    .with(&[VERSION, CAS, TREE])
    .returns(schema_of::<RolledBack>()),
    delete(
        "/v1/history/kv/{key}",
        "Purge the old versions of a key",
        |call| Box::pin(purge(call)),
    )
    .marked(Mark::Extension)
    .with(&[TREE, VERSION, IF_UNCHANGED])
    .returns(schema_of::<bool>()),
    get(
        "/v1/history/config/{entry}",
        "List the versions of a config entry, or read one",
        |call| Box::pin(read(call)),
    )
    .marked(Mark::Extension)
    .at_primary()
    .with(&[MODES, VERSION, DELETED, PURGES])
    .returns(one_of::<Vec<VersionShown>, VersionShown>()),
    put(
        "/v1/history/config/{entry}",
        "Roll a config entry back",
        |call| Box::pin(roll_back(call)),
    )
    .bridged(Bridged::Refused)
    .marked(Mark::Extension)
    .at_primary()
    .with(&[VERSION, CAS])
    .returns(schema_of::<RolledBack>()),
    delete(
        "/v1/history/config/{entry}",
        "Purge the old versions of a config entry",
        |call| Box::pin(purge(call)),
    )
    .marked(Mark::Extension)
    .at_primary()
    .with(&[VERSION])
    .returns(schema_of::<bool>()),
];

/// Reads the history of keys and config entries. Responds with the deletions below a prefix
/// (`?deleted`), with the purges of old versions of one key or entry (`?purges`), or else with its
/// versions.
async fn read(call: &Call<'_>) -> Result<Response, Failure> {
    kv::exclusive(call, &["deleted", "purges", "version"])?;
    let options = call.read_options()?;
    let access = call.access()?;
    let lists_deleted = call.params.has("deleted");
    let subject = if lists_deleted {
        listed_prefix(call, &access)?
    } else {
        permitted(call, Level::Read)?
    };

    let view = view(call, options.consistency, options.max_stale).await?;
    let mut response = if lists_deleted {
        let found = deletions(&view.registry, &subject)
            .filter(|deletion| may_read(&access, deletion.subject));
        let shown: Vec<_> = found
            .map(|deletion| shown(deletion.subject, &deletion.version, true))
            .collect();
        json(&shown, call.pretty())
    } else if call.params.has("purges") {
        let show = |purge: Arc<Version>| with_value(shown(&subject, &purge, false), &purge);
        json(
            &view.registry.purges(&subject).map(show).collect::<Vec<_>>(),
            call.pretty(),
        )
    } else {
        read_versions(call, &view.registry, &subject)?
    };

    stamp(&mut response, view.registry.index(), &view, &options);
    if access.left_out() {
        reply::mark_filtered(&mut response);
    }
    Ok(response)
}

/// Responds with the version that `?version=` names and its value, or lists all, the newest first.
fn read_versions(
    call: &Call<'_>,
    registry: &Registry,
    subject: &Subject,
) -> Result<Response, Failure> {
    let versions = registry.versions(subject);
    let newest = versions.last().map(|last| last.index);
    let creation = is_only_created(registry, subject, &versions);
    let show = |version: &Arc<Version>| VersionShown {
        creation,
        ..shown(subject, version, Some(version.index) == newest)
    };

    // An old value may be a secret that was removed before this token could read it.
    let writer = permitted(call, Level::Write);
    if let Some(wanted) = call.index_parameter("version")? {
        let version = find(subject, &versions, Some(wanted))?;
        if Some(version.index) != newest {
            writer?;
        }
        return Ok(json(&with_value(show(version), version), call.pretty()));
    }

    // Each version is described by its difference from the one before.
    let mut listed = Vec::new();
    let mut before = None;
    for version in &versions {
        listed.push(match writer {
            Ok(_) => with_change(show(version), subject, version, before),
            Err(_) => show(version),
        });
        before = Some(&**version);
    }
    listed.reverse();
    Ok(json(&listed, call.pretty()))
}

/// Writes an earlier version of a key or entry again: by default the one before the last change.
async fn roll_back(call: &Call<'_>) -> Result<Response, Failure> {
    kv::exclusive(call, &["recurse", "cas"])?;
    if call.params.has("recurse") {
        return restore_tree(call).await;
    }
    let subject = permitted(call, Level::Write)?;
    let cas = call.index_parameter("cas")?;

    let registry = view(call, Consistency::Leader, None).await?.registry;
    let versions = registry.versions(&subject);
    let (version, content) = match call.index_parameter("version")? {
        // Undoing the creation deletes it.
        None if is_only_created(&registry, &subject, &versions) => (Index::ZERO, None),
        wanted => find(&subject, &versions, wanted)
            .map(|version| (version.index, version.content.clone()))?,
    };

    // Without `?cas`, the write requires that the key or entry is unchanged since the read above.
    let cas = cas
        .or(indexes(&registry, &subject).map(|(_, modified)| modified))
        .unwrap_or(Index::ZERO);
    if !write_content(call, &subject, content, cas).await? {
        return Err(Failure::Conflict(format!(
            "{:?} was changed meanwhile; nothing was written",
            subject.name()
        )));
    }

    let rolled_back = RolledBack {
        keys: vec![subject.name().clone()],
        version: version.0,
        missing: 0,
    };
    Ok(json(&rolled_back, call.pretty()))
}

/// Gives a key or entry a content, or deletes it for `None`. Returns whether `cas` was met.
async fn write_content(
    call: &Call<'_>,
    subject: &Subject,
    content: Option<Content>,
    cas: Index,
) -> Result<bool, Failure> {
    if let Some((kind, name)) = subject.entry() {
        return match content {
            Some(content) => config_entry::write(call, &content.value, Some(cas)).await,
            None => config_entry::remove(call, kind, name, Some(cas)).await,
        };
    }

    let key = subject.name().clone();
    let command = match content {
        Some(Content { value, flags }) => Command::KvSet {
            key,
            value,
            flags,
            condition: KvCondition::Cas(cas),
        },
        None => Command::KvDelete {
            key,
            cas: Some(cas),
        },
    };
    Ok(call.propose_recorded(command).await? == Outcome::ConditionMet(true))
}

/// The indexes of the creation and the last change of a key or entry.
fn indexes(registry: &Registry, subject: &Subject) -> Option<(Index, Index)> {
    match subject.entry() {
        Some((kind, name)) => registry
            .config(kind, name)
            .map(|row| (row.created, row.modified)),
        None => registry
            .kv_get(subject.name())
            .map(|row| (row.created, row.modified)),
    }
}

/// Whether the only version is the recorded write that created the subject, and not what a purge
/// has left.
fn is_only_created(registry: &Registry, subject: &Subject, versions: &[Arc<Version>]) -> bool {
    let created = indexes(registry, subject).map(|(created, _)| created);
    matches!(versions, [only] if only.author.is_some() && Some(only.index) == created)
}

/// Restores the keys that one write deleted, unless they were written since.
async fn restore_tree(call: &Call<'_>) -> Result<Response, Failure> {
    let prefix = writable_prefix(call)?;
    let wanted = call.index_parameter("version")?;
    let registry = view(call, Consistency::Leader, None).await?.registry;

    // Without `?version=`, the latest deletion below the prefix is undone.
    let mut found: Vec<Deletion<'_>> = deletions(&registry, &prefix).collect();
    let wanted = wanted.or(found.iter().map(|deletion| deletion.version.index).max());
    found.retain(|deletion| Some(deletion.version.index) == wanted);
    let Some(Deletion { version, .. }) = found.first() else {
        let of = wanted
            .map(|index| format!(" by version {index}"))
            .unwrap_or_default();
        return Err(Failure::NotFound(format!(
            "the history has no key below {:?} that is deleted{of}",
            call.rest
        )));
    };

    // The history may have dropped some of the keys that the write deleted.
    let missing = version
        .deleted
        .saturating_sub(registry.kept_of_deletion(version.index));
    create_again(call, &found, version.index).await?;

    let keys = found.iter().map(|deletion| deletion.subject.name().clone());
    let rolled_back = RolledBack {
        keys: keys.collect(),
        version: version.index.0,
        missing,
    };
    Ok(json(&rolled_back, call.pretty()))
}

/// Creates the keys that the write `version` deleted. A large tree takes several transactions, so
/// an error says how far it got.
async fn create_again(
    call: &Call<'_>,
    deletions: &[Deletion<'_>],
    version: Index,
) -> Result<(), Failure> {
    let total = deletions.len();
    let progress = |restored| {
        format!("{restored} of {total} keys are restored; repeat with version {version}")
    };

    let mut restored = 0;
    for ops in transactions(deletions) {
        let count = ops.len();
        match call.propose_recorded(Command::Txn(ops)).await {
            Ok(Outcome::Txn(Ok(_))) => restored += count,
            Ok(_) => {
                let text = format!("a key was written meanwhile; {}", progress(restored));
                return Err(Failure::Conflict(text));
            }
            Err(failure) if restored == 0 => return Err(failure),
            Err(failure) => {
                let text = format!("{failure}; at least {}", progress(restored));
                return Err(Failure::Refused(text));
            }
        }
    }
    Ok(())
}

/// The writes that create deleted keys again, in groups that fit into a log entry.
fn transactions(deletions: &[Deletion<'_>]) -> Vec<Vec<TxnOp>> {
    let mut all = Vec::<Vec<TxnOp>>::new();
    let mut bytes = 0;
    for Deletion {
        subject,
        content: Content { value, flags },
        ..
    } in deletions
    {
        let size = size_of::<TxnOp>() + subject.name().len() + value.len();
        let verb = KvVerb::Set {
            value: value.clone(),
            flags: *flags,
            condition: KvCondition::Cas(Index::ZERO),
        };
        let op = TxnOp::Kv(subject.name().clone(), verb);

        bytes += size;
        match all.last_mut() {
            Some(ops) if bytes <= TRANSACTION_BYTES => ops.push(op),
            _ => {
                all.push(vec![op]);
                bytes = size;
            }
        }
    }
    all
}

/// Removes old versions from the history: those that `?version=` names, or all.
async fn purge(call: &Call<'_>) -> Result<Response, Failure> {
    kv::exclusive(call, &["recurse", "version"])?;
    let is_prefix = call.params.has("recurse");
    let subject = if is_prefix {
        writable_prefix(call)?
    } else {
        permitted(call, Level::Write)?
    };

    let premise = call.if_unchanged(|seen| Premise::Tree(call.rest.into(), seen))?;
    if premise.is_some() && !is_prefix {
        let text = "if-unchanged needs recurse; name the versions of one key instead";
        return Err(Failure::BadRequest(text.to_owned()));
    }

    let versions = call
        .params
        .all("version")
        .map(|text| index("version", text))
        .collect::<Result<Vec<_>, _>>()?;
    // Every named version is checked first, so that a wrong one purges nothing.
    if !versions.is_empty() {
        let known = view(call, Consistency::Leader, None)
            .await?
            .registry
            .versions(&subject);
        for version in &versions {
            if Some(find(&subject, &known, Some(*version))?) == known.last() {
                return Err(Failure::Conflict(format!(
                    "version {version} is the current one; roll it back or overwrite it first"
                )));
            }
        }
    }

    let note = match call.author()? {
        Some(author) => Note::PurgeBy {
            subject,
            is_prefix,
            versions,
            author,
        },
        None if versions.is_empty() => Note::Purge { subject, is_prefix },
        None => {
            return Err(Failure::Conflict(
                "the history is turned off, so only all old versions can be purged".to_owned(),
            ));
        }
    };
    call.propose_if(premise, ConditionalWrite::Note, Some(note))
        .await?;
    Ok(json(&true, call.pretty()))
}

async fn view(
    call: &Call<'_>,
    consistency: Consistency,
    max_stale: Option<Duration>,
) -> Result<View, Failure> {
    let view = call
        .api
        .cluster
        .query_within(consistency, max_stale)
        .await?;
    if view.registry.history_limits().is_enabled() {
        Ok(view)
    } else {
        Err(Failure::BadRequest(
            "the history is off: the leader has history.enabled = false".to_owned(),
        ))
    }
}

/// A version by its index, or the one before the last change.
fn find<'v>(
    subject: &Subject,
    all: &'v [Arc<Version>],
    wanted: Option<Index>,
) -> Result<&'v Arc<Version>, Failure> {
    let (found, which) = match wanted {
        Some(index) => (
            all.iter().find(|version| version.index == index),
            format!("version {index}"),
        ),
        None => (all.iter().nth_back(1), "earlier version".to_owned()),
    };
    found.ok_or_else(|| {
        Failure::NotFound(format!(
            "the history has no {which} of {:?}",
            subject.name()
        ))
    })
}

/// A deleted key or entry, with what it held.
struct Deletion<'a> {
    subject: &'a Subject,
    version: Arc<Version>,
    content: Content,
}

fn deletions<'a>(
    registry: &'a Registry,
    prefix: &'a Subject,
) -> impl Iterator<Item = Deletion<'a>> {
    registry.history_under(prefix).filter_map(|subject| {
        let mut versions = registry.versions(subject);
        let version = versions.pop().filter(|last| last.content.is_none())?;
        Some(Deletion {
            subject,
            version,
            content: versions.pop()?.content.clone()?,
        })
    })
}

/// The key or entry in the path, if the caller has the permission on it.
fn permitted(call: &Call<'_>, level: Level) -> Result<Subject, Failure> {
    kv::bounded(call)?;
    if call.route == OF_KEYS {
        let key = call.argument("Missing key name")?;
        call.permit(Resource::Key, key, level)?;
        return Ok(Subject::Key(key.into()));
    }

    let (kind, name) = config_entry::kind_and_name(call);
    if name.is_empty() {
        return Err(Failure::BadRequest(
            "Must provide both a kind and name".to_owned(),
        ));
    }
    let kind = parse_kind(kind)?;
    if level == Level::Write {
        config_entry::permit_change(&call.access()?, kind, name)?;
    } else if let Some((resource, name, level)) = config_entry::reading(kind, name) {
        call.permit(resource, name, level)?;
    }
    Ok(Subject::config(kind, name))
}

fn parse_kind(kind: &str) -> Result<EntryKind, Failure> {
    kind.parse::<EntryKind>()
        .map_err(|error| Failure::BadRequest(error.to_string()))
}

fn writable_prefix(call: &Call<'_>) -> Result<Subject, Failure> {
    kv::bounded(call)?;
    if call.route != OF_KEYS {
        return Err(Failure::BadRequest(
            "recurse applies to keys only".to_owned(),
        ));
    }
    call.access()?
        .permit_all_under(Resource::Key, call.rest, Level::Write)?;
    Ok(Subject::Key(call.rest.into()))
}

fn listed_prefix(call: &Call<'_>, access: &Access) -> Result<Subject, Failure> {
    if call.route != OF_KEYS {
        return match config_entry::kind_and_name(call) {
            ("", _) => Ok(Subject::Config(Text::default())),
            (kind, name) => Ok(Subject::config(parse_kind(kind)?, name)),
        };
    }
    if access.needs_key_list() {
        access.permit(Resource::Key, call.rest, Level::List)?;
    }
    Ok(Subject::Key(call.rest.into()))
}

fn may_read(access: &Access, subject: &Subject) -> bool {
    match subject.entry() {
        Some((kind, name)) => config_entry::may_read(access, kind, name),
        None => access.allows(Resource::Key, subject.name(), Level::Read),
    }
}
