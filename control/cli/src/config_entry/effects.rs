//! Says in words what a plan of `config apply` does to calls: reads the facts for `denials` and
//! `dead_ends`, and prints their warnings.

use std::collections::{BTreeMap, BTreeSet};

use callboard::balance::Endpoint;
use callboard::internal::watch::watched_endpoint;
use callboard_common::responses::config_plan::ConfigPlan;
use callboard_diagnosis::explain::RULE_KINDS;
use callboard_diagnosis::traffic::TrafficReport;
use callboard_proto::api::meta::DEFAULT_INTENTION_POLICY;
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::config_entry::{Action, ConfigEntry, EntryKind};
use serde::de::DeserializeOwned;

use super::dead_ends::Routing;
use super::denials;
use crate::client::{Api, Target};
use crate::error::{Failure, Kind};
use crate::output::print_note;
use crate::report_source::{ReadResult, Source as _};
use crate::resolve::{missing_permission, rule_entries};

/// The warnings are advice. So if they cannot be found, that is said, and the command goes on.
pub(crate) async fn show(api: &Api, plan: &ConfigPlan) {
    let (denials, dead_ends) = tokio::join!(of_intentions(api, plan), of_routing(api, plan));
    for (subject, warnings) in [("intentions", denials), ("routes", dead_ends)] {
        match warnings {
            Ok(warnings) => {
                for warning in warnings {
                    print_note(format!("warning: {warning}"));
                }
            }
            Err(failure) => print_note(format!(
                "note: what the {subject} will do to calls is not known: {}",
                failure.line()
            )),
        }
    }
}

async fn of_intentions(api: &Api, plan: &ConfigPlan) -> Result<Vec<String>, Failure> {
    const KIND: EntryKind = EntryKind::ServiceIntentions;
    let Some(step) = plan.steps.iter().find(|step| step.kind == KIND.as_str()) else {
        return Ok(Vec::new());
    };

    let (before, _): (Vec<ConfigEntry>, _) =
        read(api, Target::of("/v1/config/", KIND.as_str())).await?;
    let (traffic, _): (TrafficReport, _) = read(api, Target::new("/v1/traffic")).await?;
    let default = default_action(api, &step.name).await?;

    let pairs = traffic.edges.iter();
    let calling = pairs.map(|pair| (pair.caller.as_str(), pair.service.as_str()));
    let after = after(&before, plan, &[KIND]);
    Ok(denials::warnings(&before, &after, default, calling))
}

/// The decision for a call without an intention. A token that may write the intentions of `service`
/// may ask for it in this way.
async fn default_action(api: &Api, service: &str) -> Result<Action, Failure> {
    let target = Target::new("/v1/connect/intentions/match")
        .parameter("by", "destination")
        .parameter("name", service);
    let response = api.get("reading the default policy", target).await?;
    let is_open = response.header(DEFAULT_INTENTION_POLICY) == Some(Action::Allow.as_str());
    Ok(if is_open { Action::Allow } else { Action::Deny })
}

async fn of_routing(api: &Api, plan: &ConfigPlan) -> Result<Vec<String>, Failure> {
    let is_rule = |kind: &str| {
        kind != EntryKind::ServiceDefaults.as_str()
            && RULE_KINDS.iter().any(|it| it.as_str() == kind)
    };
    if !plan.steps.iter().any(|step| is_rule(&step.kind)) {
        return Ok(Vec::new());
    }

    let (before, _) = rule_entries(api).await?;
    let after = after(&before, plan, &RULE_KINDS);
    let routing = Routing::new(before, after, &api.asked_datacenter().await?);
    let instances = instances(api, routing.services()).await?;
    Ok(routing.warnings(&instances))
}

/// The instances of services, by their names in lower case.
async fn instances(
    api: &Api,
    services: BTreeSet<String>,
) -> Result<BTreeMap<String, Vec<Endpoint>>, Failure> {
    let mut instances = BTreeMap::new();
    for service in services {
        let target = Target::of("/v1/health/service/", &service);
        let (rows, is_filtered): (Vec<WatchedEntry>, _) = read(api, target).await?;
        if is_filtered {
            let permission = missing_permission(api, &service).await?;
            let text = format!("the token lacks {permission} for the instances of {service}");
            return Err(Failure::new(Kind::Denied, text));
        }
        instances.insert(service, rows.iter().map(watched_endpoint).collect());
    }
    Ok(instances)
}

/// The entries of some kinds once the plan has been carried out.
fn after(before: &[ConfigEntry], plan: &ConfigPlan, kinds: &[EntryKind]) -> Vec<ConfigEntry> {
    let key = |kind: &str, name: &str| (kind.to_owned(), name.to_ascii_lowercase());
    let mut entries: BTreeMap<_, _> = before
        .iter()
        .map(|entry| (key(entry.kind().as_str(), entry.name()), Some(entry)))
        .collect();
    for step in &plan.steps {
        entries.insert(key(&step.kind, &step.name), step.after.as_ref());
    }

    let remaining = entries.into_values().flatten();
    let wanted = remaining.filter(|entry| kinds.contains(&entry.kind()));
    wanted.cloned().collect()
}

/// Returns a response, and whether the token has hidden a part of it.
async fn read<T: DeserializeOwned>(api: &Api, target: Target) -> Result<(T, bool), Failure> {
    match api.look(target).await? {
        ReadResult::Seen { value, is_filtered } => Ok((value, is_filtered)),
        ReadResult::Denied(reason) => Err(Failure::new(Kind::Denied, reason)),
        ReadResult::Failed(reason) => Err(Failure::new(Kind::Failed, reason)),
    }
}
