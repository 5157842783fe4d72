//! Reads a site, and writes a change of it together with the intentions that it needs or ends.

use std::collections::BTreeSet;

use callboard_proto::Index;
use callboard_proto::api::query::Consistency;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::site::{Site, SiteChange, changed_intentions};
use callboard_registry::{AclCommand, Command, Outcome, Registry, SiteCommand, SiteWrite};
use tokio::sync::Mutex;

use crate::handlers::config_entry::{body_of, validate};
use crate::request::call::Call;
use crate::response::reply::Failure;

/// How often a change is made again after another client has written one of its intentions.
const ATTEMPTS: usize = 10;

/// Many hosts report at the same moment. They take turns, because each write would fail the others.
static TURN: Mutex<()> = Mutex::const_new(());

/// A change of a site, and the tokens that it creates or deletes.
pub(super) struct Change {
    pub(super) site: SiteChange,
    pub(super) tokens: Vec<AclCommand>,
}

/// The name of the datacenter in the path.
pub(super) fn datacenter(call: &Call<'_>) -> Result<String, Failure> {
    let name = call.argument("Missing datacenter name")?;
    Ok(name.to_ascii_lowercase())
}

/// The name in `?host=`.
pub(super) fn host_name(call: &Call<'_>) -> String {
    let name = call.params.get("host").unwrap_or_default();
    name.to_ascii_lowercase()
}

/// The site of a datacenter. Without an applied file it is an error, so that no host takes an empty
/// registry for the order to stop everything.
pub(super) fn applied<'a>(registry: &'a Registry, datacenter: &str) -> Result<&'a Site, Failure> {
    let row = registry.site(datacenter).ok_or_else(|| {
        Failure::NotFound(format!("no file was applied to the site of {datacenter}"))
    })?;
    Ok(&row.site)
}

/// Makes the change that `decide` derives from the present state, and returns its other result.
pub(super) async fn change<T>(
    call: &Call<'_>,
    datacenter: &str,
    decide: impl Fn(&Registry) -> Result<(Change, T), Failure>,
) -> Result<T, Failure> {
    let _turn = TURN.lock().await;
    for _ in 0..ATTEMPTS {
        let view = call.api.cluster.query(Consistency::Leader).await?;
        let (change, result) = decide(&view.registry)?;
        let Some(command) = command(&view.registry, datacenter, change)? else {
            return Ok(result);
        };
        if call.propose_recorded(command).await? != Outcome::Conflict {
            return Ok(result);
        }
    }
    Err(Failure::Conflict(
        "other clients keep changing the intentions of the site; nothing was written".to_owned(),
    ))
}

/// Returns `None` if nothing would change, as for most reports of a host with a timer.
fn command(
    registry: &Registry,
    datacenter: &str,
    change: Change,
) -> Result<Option<Command>, Failure> {
    let known = registry.site(datacenter).cloned().unwrap_or_default();
    let after = known.site.after(change.site.clone());

    // Only an applied file creates intentions, so that a host undoes no deletion by an operator.
    let allowed = match change.site {
        SiteChange::Revise(..) | SiteChange::Confirm => after.description.calls(),
        SiteChange::Host(..) => BTreeSet::new(),
    };
    let mut ended = &known.site.calls() - &after.calls();
    for (_, other) in registry.sites().filter(|(name, _)| *name != datacenter) {
        ended = &ended - &other.site.calls();
    }

    let mut writes: Vec<SiteWrite> = change.tokens.into_iter().map(SiteWrite::Acl).collect();
    for entry in changed_intentions(|name| registry.intentions_entry(name), &allowed, &ended) {
        let kind = EntryKind::ServiceIntentions;
        let stored = registry.config(kind, &entry.name);
        let index = stored.map_or(Index::ZERO, |row| row.modified);
        if entry.sources.is_empty() {
            writes.push(SiteWrite::DeleteEntry(kind, entry.name.into(), index));
        } else {
            let entry = ConfigEntry::Intentions(Box::new(entry));
            validate(&entry).map_err(Failure::BadRequest)?;
            writes.push(SiteWrite::SetEntry(body_of(&entry), index));
        }
    }

    let has_effect = !writes.is_empty() || after != *known.site;
    Ok(has_effect.then(|| {
        Command::Site(Box::new(SiteCommand {
            datacenter: datacenter.into(),
            cas: known.modified,
            change: change.site,
            writes,
        }))
    }))
}
