//! The rules and the instances, as a client reads them.

use std::collections::{BTreeMap, BTreeSet};

use callboard::internal::name::parse_host;
use callboard::internal::route::{Rules, compile};
use callboard_diagnosis::called::{Called, Query};
use callboard_diagnosis::explain::{Facts, RULE_KINDS, routes};
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::meta::{
    FILTERED_BY_ACLS, KNOWN_LEADER, MISSING_PERMISSION, READ_INSTANCES,
};
use callboard_proto::api::query::SLOTS_PARAM;
use callboard_proto::api::query::escape;
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::spelling;
use callboard_proto::spill;
use serde::Deserialize;
use serde_json::Value;

use crate::check_output::fill_outputs;
use crate::client::{Api, Target, decode};
use crate::error::{Failure, Kind};
use crate::output::print_note;
use crate::report_source::{ReadResult, Source as _};

/// Reads the config entries that clients follow. Also returns whether some may be missing.
///
/// # Errors
/// If they cannot be read for another reason than a missing permission.
pub(crate) async fn rule_entries(api: &Api) -> Result<(Vec<ConfigEntry>, bool), Failure> {
    let mut entries = Vec::new();
    let mut is_incomplete = false;
    for kind in RULE_KINDS {
        let shown: ReadResult<Vec<ConfigShown>> =
            api.look(Target::new(format!("/v1/config/{kind}"))).await?;
        match shown {
            ReadResult::Seen { value, is_filtered } => {
                is_incomplete |= is_filtered;
                entries.extend(value.into_iter().map(|shown| shown.entry));
            }
            ReadResult::Denied(_) => is_incomplete = true,
            ReadResult::Failed(reason) => {
                return Err(Failure::new(
                    Kind::Failed,
                    format!("reading the entries of {kind}: {reason}"),
                ));
            }
        }
    }
    Ok((entries, is_incomplete))
}

/// What the token may not read.
pub(super) struct Hidden {
    /// Whether rules are missing, which may be those of other services.
    pub(super) rules: bool,
    /// A service whose instances are missing, and the permission that would show them.
    pub(super) instances: Option<(String, String)>,
}

/// Asks for the permission for lack of which instances of a service are hidden.
///
/// # Errors
/// If the node cannot be reached.
pub(crate) async fn missing_permission(api: &Api, service: &str) -> Result<String, Failure> {
    let target = Target::of("/v1/health/service/", service)
        .flag("stale", true)
        .flag(SLOTS_PARAM, true);
    let response = api.fetch(target).await?;
    let named = response.as_ref().ok().and_then(|response| {
        let permission = response.headers().get(MISSING_PERMISSION)?;
        permission.to_str().ok()
    });
    Ok(named.unwrap_or(READ_INSTANCES).to_owned())
}

/// What a name selects, and the facts about it.
pub(super) struct Gathered {
    pub(super) called: Called,
    pub(super) facts: Facts,
    pub(super) hidden: Hidden,
}

/// Reads what is needed to explain a call to a name.
///
/// # Errors
/// If the name selects nothing that is known, or its rules cannot be followed.
pub(super) async fn gather(api: &Api, name: &str) -> Result<Gathered, Failure> {
    let datacenter = api.asked_datacenter().await?;
    let unknown = match gather_name(api, name, &datacenter).await {
        Err(failure) if failure.kind == Kind::NotFound => failure,
        found => return found,
    };

    // The shared port of a sidecar also takes `TAG.SERVICE`.
    if name.contains('.') && parse_host(name, "consul").is_err() {
        let full = format!("{name}.service.consul");
        if let Ok(found) = gather_name(api, &full, &datacenter).await {
            print_note(format!(
                "Only the shared port of a sidecar takes {name}. Other callers need {full}"
            ));
            return Ok(found);
        }
    }
    Err(unknown)
}

async fn gather_name(api: &Api, name: &str, datacenter: &str) -> Result<Gathered, Failure> {
    let called = Called::parse(name, datacenter)?;
    let (facts, hidden) = match called.query() {
        Some(query) => gather_query(api, &called.service, &query).await?,
        None => gather_service(api, &called.service, datacenter).await?,
    };
    Ok(Gathered {
        called,
        facts,
        hidden,
    })
}

/// Executes the prepared query that `name` stands for. No rules apply to its result.
async fn gather_query(api: &Api, name: &str, query: &Query) -> Result<(Facts, Hidden), Failure> {
    #[derive(Deserialize)]
    struct Executed {
        #[serde(rename = "Nodes")]
        nodes: Option<Vec<WatchedEntry>>,
    }

    let api = match &query.datacenter {
        Some(datacenter) => api.for_datacenter(datacenter),
        None => api.clone(),
    };
    let doing = format!("executing the query {:?}", query.name);
    let target = Target::new(format!("/v1/query/{}/execute", escape(&query.name)));
    let response = api.get(&doing, target).await?;
    let executed: Executed = decode(&doing, &response)?;

    let is_filtered = response.header(FILTERED_BY_ACLS) == Some("true");
    let hidden = Hidden {
        rules: false,
        instances: is_filtered.then(|| (name.to_owned(), READ_INSTANCES.to_owned())),
    };
    let facts = Facts {
        rules: None,
        routes: Vec::new(),
        instances: BTreeMap::from([(name.to_owned(), executed.nodes.unwrap_or_default())]),
        cut_off: Vec::new(),
    };
    Ok((facts, hidden))
}

/// Reads what is needed to explain a call to `service`: its routing rules, and the instances of
/// every service that they lead to. Also returns what is missing because the token may not read it.
///
/// # Errors
/// If the service is unknown, or its rules cannot be followed.
async fn gather_service(
    api: &Api,
    service: &str,
    datacenter: &str,
) -> Result<(Facts, Hidden), Failure> {
    let (entries, lacks_rules) = rule_entries(api).await?;
    let mut hidden = Hidden {
        rules: lacks_rules,
        instances: None,
    };

    let routes = entries
        .iter()
        .flat_map(|entry| routes(entry, service))
        .collect();
    let rules = compile(&entries.into_iter().collect(), service, datacenter).map_err(|error| {
        let text = format!("the rules of {service:?} cannot be followed");
        Failure::caused_by(Kind::Failed, text, &error)
            .hint("clients keep the last valid rules; correct the config entry")
    })?;

    // The rules can send calls to other services, also in other datacenters.
    let targets = rules
        .iter()
        .flat_map(Rules::targets)
        .map(|target| target.service.to_string());
    let names: BTreeSet<String> = targets.chain([service.to_owned()]).collect();
    let mut facts = Facts {
        rules,
        routes,
        instances: BTreeMap::new(),
        cut_off: Vec::new(),
    };
    for name in names {
        if let (service, Some(datacenter)) = spill::split(&name) {
            let remote = api.for_datacenter(datacenter);
            add_remote(&remote, &name, service, &mut facts, &mut hidden).await?;
        } else {
            add_local(api, &name, &mut facts, &mut hidden).await?;
        }
    }

    // A service that permissions or a broken link may hide is not reported as missing.
    let is_complete = !hidden.rules && hidden.instances.is_none() && facts.cut_off.is_empty();
    if facts.rules.is_none() && is_complete && facts.instances.values().all(Vec::is_empty) {
        if let Some(last) = last_stopped(api, service).await? {
            let text = format!("the last instance of {service:?} has stopped");
            return Err(Failure::new(Kind::NotFound, text).hint(format!("start {last} again")));
        }

        let failure = Failure::new(Kind::NotFound, format!("there is no service {service:?}"));
        return Err(match nearest_service(api, service).await? {
            Some(near) => failure.hint(format!("did you mean {near}?")),
            None => failure.hint("callboard catalog services lists all"),
        });
    }
    Ok((facts, hidden))
}

/// Adds the instances of the target `name`, which is `service` in the datacenter of `api`.
async fn add_remote(
    api: &Api,
    name: &str,
    service: &str,
    facts: &mut Facts,
    hidden: &mut Hidden,
) -> Result<(), Failure> {
    let doing = format!("reading {name:?}");
    let target = Target::of("/v1/health/service/", service).flag("stale", true);
    let Ok(response) = api.get(&doing, target).await else {
        // Clients go on without a datacenter that they cannot read, and the explanation says so.
        facts.cut_off.push(name.to_owned());
        return Ok(());
    };

    if response.header(KNOWN_LEADER) == Some("false") {
        facts.cut_off.push(name.to_owned());
    }
    if response.header(FILTERED_BY_ACLS) == Some("true") {
        let permission = response
            .header(MISSING_PERMISSION)
            .unwrap_or(READ_INSTANCES);
        hidden.instances = Some((name.to_owned(), permission.to_owned()));
    }
    facts
        .instances
        .insert(name.to_owned(), decode(&doing, &response)?);
    Ok(())
}

/// Adds the instances of a service of this datacenter.
async fn add_local(
    api: &Api,
    name: &str,
    facts: &mut Facts,
    hidden: &mut Hidden,
) -> Result<(), Failure> {
    let failure = |kind, reason| Failure::new(kind, format!("reading {name:?}: {reason}"));
    let target = Target::of("/v1/health/service/", name).flag(SLOTS_PARAM, true);
    let (mut entries, is_filtered) = match api.look::<Vec<WatchedEntry>>(target).await? {
        ReadResult::Seen { value, is_filtered } => (value, is_filtered),
        ReadResult::Denied(reason) => return Err(failure(Kind::Denied, reason)),
        ReadResult::Failed(reason) => return Err(failure(Kind::Failed, reason)),
    };

    fill_outputs(
        api,
        entries.iter_mut().flat_map(|entry| &mut entry.entry.checks),
    )
    .await?;
    if is_filtered {
        hidden.instances = Some((name.to_owned(), missing_permission(api, name).await?));
    }
    facts.instances.insert(name.to_owned(), entries);
    Ok(())
}

/// The service with the most similar name.
pub(crate) async fn nearest_service(api: &Api, name: &str) -> Result<Option<String>, Failure> {
    let services: ReadResult<BTreeMap<String, Value>> =
        api.look(Target::new("/v1/catalog/services")).await?;
    let names = services
        .value()
        .into_iter()
        .flat_map(|services| services.keys());
    Ok(spelling::nearest(names, name).cloned())
}

/// The instance, with its node, that a service without instances has lost last; none if the node
/// knows of none.
pub(crate) async fn last_stopped(api: &Api, service: &str) -> Result<Option<String>, Failure> {
    #[derive(Deserialize)]
    struct Row {
        #[serde(rename = "ServiceID")]
        instance: String,
        #[serde(rename = "Node")]
        node: String,
    }

    let target = Target::new("/v1/changes")
        .parameter("kind", "instance")
        .parameter("service", service)
        .parameter("limit", 1);
    let rows: Option<ReadResult<Vec<Row>>> = api.look_if_known(target).await?;
    let last = rows.as_ref().and_then(|rows| rows.value()?.last());
    Ok(last.map(|row| format!("{} on {}", row.instance, row.node)))
}
