//! Makes a new release from a plan, or refuses it where it cannot work.

use callboard_node::catalog::chain_change::ChainChange;
use callboard_node::catalog::declared_protocol::{self, Declared};
use callboard_proto::ServiceName;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, chain};
use callboard_registry::Registry;

use crate::error::Error;
use crate::fleet::{Fleet, Group};
use crate::plan::ReleasePlan;
use crate::release::{Release, ReleaseState};
use crate::rules::{Rules, both};

/// `state` is prepared or running. A request that repeats an earlier one returns the present
/// release.
pub(crate) fn begin(
    registry: &Registry,
    rules: &Rules,
    plan: ReleasePlan,
    state: ReleaseState,
) -> Result<Release, Error> {
    use ReleaseState::{Held, Paused, Prepared, Promoted, Running, Stopped};
    let service = rules.service();
    let name = ServiceName::parse(service).map_err(|error| Error::Invalid(error.to_string()))?;
    plan.validate(service)?;
    let refuse = |cause: &str| {
        Err(Error::Conflict(format!(
            "{service} cannot be released: {cause}"
        )))
    };
    let last = rules.release();
    if let Some(last) = &last {
        let is_same = last.plan.selector() == plan.selector();
        match last.state {
            Promoted if is_same => return Ok(last.clone()),
            Prepared if state == Prepared && last.plan == plan => return Ok(last.clone()),
            Running | Paused | Held if last.plan == plan || is_same && state == Prepared => {
                return Ok(last.clone());
            }
            Running | Paused | Held | Stopped => {
                return refuse(&format!(
                    "the release of {} is {}; promote or abort it first",
                    last.plan.label(),
                    last.state
                ));
            }
            _ => {}
        }
    }
    if rules.has_foreign_split() {
        return refuse("it has a service-splitter of its own; delete that first");
    }
    if rules.resolver.redirect.is_some() || !rules.defaults.external_sni.is_empty() {
        return refuse("a Redirect or an ExternalSNI leads its calls elsewhere");
    }
    let protocol = match missing_protocol(registry, rules, &name) {
        Ok(Some(protocol)) => protocol.to_owned(),
        Ok(None) => last
            .as_ref()
            .map(|last| last.protocol.clone())
            .unwrap_or_default(),
        Err(cause) => return refuse(cause),
    };
    let old = old_filter(registry, service, &plan.selector(), last.as_ref());
    let reason = "the new instances get no calls yet".to_owned();
    let release = Release {
        id: registry.index().0,
        plan,
        state,
        reason,
        old,
        protocol,
        ..Release::default()
    };
    let fleet = Fleet::read(registry, rules, &release);
    if fleet.old.usable == 0 {
        return refuse(
            "the primary datacenter has no usable instance of an old version to compare with",
        );
    }
    if fleet.new.registered == 0
        && Group::read(registry, service, &release.plan.selector()).registered > 0
    {
        return refuse(
            "the DefaultSubset of its resolver excludes the new instances; remove it first",
        );
    }
    // The first step must not be the one to find that the service cannot have a split.
    rules
        .with(&Release {
            percent: 1,
            ..release.clone()
        })
        .commands(registry)?;
    Ok(release)
}

/// The protocol that the service must declare to have a split; none if it has one.
fn missing_protocol(
    registry: &Registry,
    rules: &Rules,
    name: &ServiceName,
) -> Result<Option<&'static str>, &'static str> {
    let entry = ConfigEntry::Defaults(rules.defaults.clone().into());
    let entries = ChainChange {
        registry,
        kind: EntryKind::ServiceDefaults,
        name: name.as_str(),
        entry: Some(&entry),
    };
    let declared = declared_protocol::by_instances(registry, name);
    if rules.defaults.protocol == "tcp" || declared == Declared::Tcp {
        return Err("its protocol is tcp, and a split needs http, http2 or grpc");
    }
    if chain::protocol(&entries, name.as_str()) != "tcp" {
        return Ok(None);
    }
    match declared {
        Declared::Proxied => Err(
            "its proxies treat it as tcp; set Protocol in its service-defaults to http, http2 or \
             grpc",
        ),
        Declared::Http(protocol) => Ok(Some(protocol)),
        Declared::Tcp | Declared::Nothing => Ok(Some("http")),
    }
}

/// The old instances are all but the new ones. Those that the last release has left without calls
/// stay so.
fn old_filter(registry: &Registry, service: &str, new: &str, last: Option<&Release>) -> String {
    let not_new = format!("not ({new})");
    let serving = match last {
        None => return not_new,
        Some(last) if last.state == ReleaseState::Promoted => both(&last.plan.selector(), &not_new),
        Some(last) if last.old.contains(&not_new) => last.old.clone(),
        Some(last) => format!("{} and {not_new}", last.old),
    };
    let count = |filter| Group::read(registry, service, filter).registered;
    if count(&serving) == count(&not_new) {
        not_new
    } else {
        serving
    }
}
