//! The rules and the instances, as a client reads them.

use std::collections::{BTreeMap, BTreeSet};

use callboard::route::{Rules, compile};
use callboard_node::catalog::explain::{Facts, RULE_KINDS, routes};
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::meta::{FILTERED_BY_ACLS, KNOWN_LEADER};
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::spill;
use serde_json::Value;

use crate::check_output::fill_outputs;
use crate::client::{Api, Target, decode};
use crate::error::{Failure, Kind};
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

/// Reads the facts. Also returns whether instances or rules are missing that the token may not
/// read.
///
/// # Errors
/// If the service is unknown, or its rules cannot be followed.
pub(super) async fn gather(api: &Api, service: &str) -> Result<(Facts, bool), Failure> {
    let (entries, mut is_filtered) = rule_entries(api).await?;
    let routes = entries
        .iter()
        .flat_map(|entry| routes(entry, service))
        .collect();
    let datacenter = api.asked_datacenter().await?;
    let rules = compile(&entries.into_iter().collect(), service, &datacenter).map_err(|error| {
        let text = format!("the rules of {service:?} cannot be followed");
        Failure::caused_by(Kind::Failed, text, &error)
            .hint("clients keep the last valid rules; correct the config entry")
    })?;
    let targets = rules
        .iter()
        .flat_map(Rules::targets)
        .map(|target| target.service.to_string());
    let names: BTreeSet<String> = targets.chain([service.to_owned()]).collect();
    let mut instances = BTreeMap::new();
    let mut cut_off = Vec::new();
    for name in names {
        if let (service, Some(datacenter)) = spill::split(&name) {
            let doing = format!("reading {name:?}");
            let target = Target::of("/v1/health/service/", service);
            // Clients go on without a datacenter that they cannot read, and the explanation says
            // so.
            let answer = api
                .for_datacenter(datacenter)
                .get(&doing, target.flag("stale", true))
                .await
                .ok();
            if answer
                .as_ref()
                .is_none_or(|answer| answer.header(KNOWN_LEADER) == Some("false"))
            {
                cut_off.push(name.clone());
            }
            if let Some(answer) = answer {
                is_filtered |= answer.header(FILTERED_BY_ACLS) == Some("true");
                instances.insert(name, decode(&doing, &answer)?);
            }
            continue;
        }
        match api
            .look::<Vec<ServiceEntry>>(Target::of("/v1/health/service/", &name))
            .await?
        {
            ReadResult::Seen {
                mut value,
                is_filtered: some,
            } => {
                fill_outputs(api, value.iter_mut().flat_map(|entry| &mut entry.checks)).await?;
                is_filtered |= some;
                instances.insert(name, value);
            }
            ReadResult::Denied(reason) => {
                return Err(Failure::new(
                    Kind::Denied,
                    format!("reading {name:?}: {reason}"),
                ));
            }
            ReadResult::Failed(reason) => {
                return Err(Failure::new(
                    Kind::Failed,
                    format!("reading {name:?}: {reason}"),
                ));
            }
        }
    }
    if rules.is_none() && !is_filtered && instances.values().all(Vec::is_empty) {
        let failure = Failure::new(Kind::NotFound, format!("there is no service {service:?}"));
        return Err(match nearest_service(api, service).await? {
            Some(near) => failure.hint(format!("did you mean {near}?")),
            None => failure.hint("callboard catalog services lists all"),
        });
    }
    Ok((
        Facts {
            rules,
            routes,
            instances,
            cut_off,
        },
        is_filtered,
    ))
}

/// The service with the most similar name.
pub(crate) async fn nearest_service(api: &Api, name: &str) -> Result<Option<String>, Failure> {
    let services: ReadResult<BTreeMap<String, Value>> =
        api.look(Target::new("/v1/catalog/services")).await?;
    let names = services
        .value()
        .into_iter()
        .flat_map(|services| services.keys());
    let near = names
        .map(|known| (strsim::damerau_levenshtein(known, name), known))
        .min();
    Ok(near
        .filter(|(distance, _)| *distance <= 2)
        .map(|(_, known)| known.clone()))
}
