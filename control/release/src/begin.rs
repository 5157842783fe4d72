//! Makes a new release from a plan, or refuses it where it cannot work.

use callboard_node::catalog::chain_change::ChainChange;
use callboard_node::catalog::declared_protocol::{self, Declared};
use callboard_proto::ServiceName;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, chain};
use callboard_proto::filter::Filter;
use callboard_registry::{Registry, ReleaseDetails, ReleaseMember, Side};

use crate::changed_routes::ChangedRoutes;
use crate::error::Error;
use crate::fleet::Fleet;
use crate::plan::{ReleasePlan, validate};
use crate::release::Release;
use crate::release::ReleaseState::{self, Aborted, Held, Paused, Prepared, Promoted, Running};

/// Returns a new release of a service according to `plan`, or the reason why the service cannot
/// have one. A release shifts calls in steps from the old instances to the new ones.
///
/// `state` is `Prepared` or `Running`. A request that repeats an earlier one returns the existing
/// release.
pub(crate) fn begin(
    registry: &Registry,
    service: &str,
    plan: ReleasePlan,
    changed: ChangedRoutes,
    state: ReleaseState,
) -> Result<Release, Error> {
    let name = ServiceName::parse(service).map_err(|error| Error::Invalid(error.to_string()))?;
    validate(&plan, service)?;
    let refuse = |cause: &str| Error::Conflict(format!("{service} cannot be released: {cause}"));

    // A service has one release at a time, and the release must own the split of its calls.
    let last = registry.release(service).map(|last| &**last);
    if let Some(last) = last.filter(|last| repeats(registry, last, &plan, &changed, state)) {
        return Ok(last.clone());
    }
    if let Some(last) = last.filter(|last| matches!(last.state, Running | Paused | Held)) {
        return Err(refuse(&format!(
            "the release of {} is {}; promote or abort it first",
            last.plan.label(),
            last.state
        )));
    }
    if registry
        .config(EntryKind::ServiceSplitter, service)
        .is_some()
    {
        return Err(refuse(
            "it has a service-splitter of its own; delete that first",
        ));
    }

    let mut release = Release {
        // The id must exceed the last one. The registry's index alone may not, in a datacenter that
        // has become the primary.
        id: last.map_or(0, |last| last.id).max(registry.index().0) + 1,
        protocol: protocol(registry, &name).map_err(refuse)?,
        scope: scope(registry, service),
        service: name,
        plan,
        state,
        reason: "the new instances get no calls yet".to_owned(),
        in_effect: true,
        details: ReleaseDetails {
            changed_routes: changed.0,
        },
        ..Release::default()
    };
    let last = last.filter(|last| last.in_effect);
    release.old = old_filter(registry, &release, last);
    // Preparing and starting are two steps of one release.
    if let Some(prepared) = last
        .filter(|last| last.state == Prepared && last.plan.selector() == release.plan.selector())
    {
        release.id = prepared.id;
        release.earlier.clone_from(&prepared.earlier);
    }

    // A release begins by keeping calls away from its new instances. If only those get calls at
    // present, the calls would move to instances that the last release has retired.
    let mut members = registry.release_members(&release);
    members.retain(|member| !member.is_proxy);
    // Reusing the tag of the last release is allowed: it is about to name other instances.
    let is_reused = last.is_some_and(|last| last.plan.selector() == release.plan.selector());
    if !is_reused && let Some(held) = revived_instance(registry, &members) {
        return Err(refuse(&format!(
            "{} gets all calls already, and they would go to instances that are held back, such \
             as {} on {}; stop those first",
            release.plan.label(),
            held.instance.id,
            held.node.name
        )));
    }

    let mut new_members = members;
    new_members.retain(|member| member.side == Side::New);
    if !new_members.is_empty() && new_members.iter().all(|member| !member.is_in_scope) {
        return Err(refuse(
            "the DefaultSubset of its resolver excludes the new instances; remove it first",
        ));
    }

    // Config entries that forbid a split are reported here, instead of at the first step.
    registry
        .check_split(&release)
        .map_err(|error| refuse(&error.0))?;
    Ok(release)
}

/// Whether a request asks for what the last release has done or is doing, as that of a script that
/// runs twice.
fn repeats(
    registry: &Registry,
    last: &Release,
    plan: &ReleasePlan,
    changed: &ChangedRoutes,
    state: ReleaseState,
) -> bool {
    let is_same = last.plan.selector() == plan.selector();
    match last.state {
        Prepared => state == Prepared && last.plan == *plan,
        Running | Paused | Held => {
            last.plan == *plan && last.details.changed_routes == changed.0
                || is_same && state == Prepared
        }
        Promoted if is_same => {
            let fleet = Fleet::read(registry, last);
            // A version names one build, but a tag may be about to name the next.
            let is_reused = state == Prepared && plan.version.is_empty();
            fleet.new.registered > 0 && (fleet.others == 0 || last.in_effect && !is_reused)
        }
        Promoted | Aborted => false,
    }
}

/// An instance that the last release holds back, if only new instances get calls now. A release
/// begins by holding back its new instances, so that one would get their calls.
fn revived_instance<'a>(
    registry: &Registry,
    members: &'a [ReleaseMember],
) -> Option<&'a ReleaseMember> {
    let is_held = |member: &&ReleaseMember| {
        let mut checks = registry.checks_of(&member.node.name, &member.instance.id);
        checks.any(|check| check.is_hold())
    };
    let usable = members.iter().filter(|it| it.is_usable && it.is_in_scope);
    let (held, serving): (Vec<_>, Vec<_>) = usable.partition(is_held);

    if serving.iter().any(|member| member.side != Side::New) {
        return None;
    }
    held.into_iter().find(|member| member.side != Side::New)
}

/// The filter of the default subset of a service; empty if it has none.
fn scope(registry: &Registry, service: &str) -> String {
    let stored = registry.config(EntryKind::ServiceResolver, service);
    let Some(ConfigEntry::Resolver(resolver)) = stored.map(|row| &*row.entry) else {
        return String::new();
    };
    let subset = resolver.subsets.get(&resolver.default_subset);
    subset.map_or_else(String::new, |subset| subset.filter.clone())
}

/// The protocol of the service, as its entries or else its instances declare it.
fn protocol(registry: &Registry, name: &ServiceName) -> Result<String, &'static str> {
    let defaults = registry
        .config(EntryKind::ServiceDefaults, name.as_str())
        .map(|row| &*row.entry);
    let declared = declared_protocol::by_instances(registry, name);
    let is_tcp = matches!(defaults, Some(ConfigEntry::Defaults(entry)) if entry.protocol == "tcp");
    if is_tcp || declared == Declared::Tcp {
        return Err("its protocol is tcp, and a split needs http, http2 or grpc");
    }

    let entries = ChainChange {
        registry,
        kind: EntryKind::ServiceDefaults,
        name: name.as_str(),
        entry: defaults,
    };
    match (chain::protocol(&entries, name.as_str()), declared) {
        ("tcp", Declared::Proxied) => Err(
            "its proxies treat it as tcp; set Protocol in its service-defaults to http, http2 or \
             grpc",
        ),
        ("tcp", Declared::Http(protocol)) => Ok(protocol.to_owned()),
        ("tcp", Declared::Tcp | Declared::Nothing) => Ok("http".to_owned()),
        (configured, _) => Ok(configured.to_owned()),
    }
}

/// The old instances are all but the new ones. Those that the last release has left without calls
/// stay so, unless the service has no others.
fn old_filter(registry: &Registry, release: &Release, last: Option<&Release>) -> String {
    let not_new = format!("not ({})", release.plan.selector());
    let serving = match last {
        None => return not_new,
        Some(last) if last.state == Promoted => format!("({}) and {not_new}", last.plan.selector()),
        Some(last) if last.old.contains(&not_new) => last.old.clone(),
        Some(last) => format!("{} and {not_new}", last.old),
    };

    // That filter is kept if it leaves out some instances, or those that are awaited, but not all.
    let fleet = Fleet::read(
        registry,
        &Release {
            old: serving.clone(),
            ..release.clone()
        },
    );
    let excludes_some = fleet.old.registered < fleet.others;
    let excludes_all = excludes_some && fleet.old.registered == 0;
    // Another pipeline has prepared its release, and may be about to start its instances.
    let is_awaited = last.is_some_and(|last| last.state == Prepared);
    // After very many releases, the filter would exceed the limits of its language.
    let is_valid = Filter::<ServiceEntry>::parse(&serving).is_ok();
    if is_valid && !excludes_all && (excludes_some || is_awaited) {
        serving
    } else {
        not_new
    }
}
