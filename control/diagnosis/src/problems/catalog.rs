//! The health of the catalog, as far as the judge needs it: read from the registry by a node that
//! has one, and through the HTTP API by every other caller.

use std::collections::{BTreeMap, BTreeSet};

use callboard_common::target::Target;
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::{CheckStatus, InstanceId, NodeName, ports, spill};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use serde::de::IgnoredAny;
use time::OffsetDateTime;

use super::conditions::Conditions;
use super::instance_state::InstanceState;
use super::read_result::{CONCURRENT_REQUESTS, ReadResult, Source};
use crate::traffic::TrafficReport;

/// The maximum number of services without a usable instance whose rules are followed. The others
/// count as down.
const RESOLVED_MAX: usize = 32;

/// What a token sees of the health of the catalog.
#[derive(Debug, PartialEq)]
pub struct CatalogHealth {
    /// The critical checks, and those with a warning.
    pub checks: [ReadResult<Vec<HealthCheck>>; 2],
    /// Their phases and causes.
    pub conditions: Conditions,
    /// The number of services.
    pub services: ReadResult<usize>,
    /// The state of each instance, for at least every service that has, or runs on a node that
    /// has, a check that does not pass. Services with troubled calls are added.
    pub suspects: BTreeMap<String, ReadResult<Vec<InstanceHealth>>>,
}

/// An instance with its state.
#[derive(Debug, PartialEq)]
pub struct InstanceHealth {
    /// Its node.
    pub node: NodeName,
    /// Its id.
    pub id: InstanceId,
    /// Whether it gets calls.
    pub state: InstanceState,
}

impl InstanceHealth {
    pub(super) fn of(entry: &ServiceEntry, conditions: &Conditions) -> InstanceHealth {
        InstanceHealth {
            node: entry.node.node.clone(),
            id: entry.service.id.clone(),
            state: InstanceState::of_entry(
                entry,
                conditions,
                OffsetDateTime::now_utc().unix_timestamp(),
            ),
        }
    }
}

/// The part of a response of `/v1/resolve/` that tells whether calls find an instance.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Resolution {
    instances: Vec<ResolvedInstance>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ResolvedInstance {
    share: Option<f64>,
    status: String,
}

impl ResolvedInstance {
    /// Without a healthy instance, calls also go to critical ones whose checks have only timed out.
    fn serves(&self) -> bool {
        self.share.is_some_and(|share| share > 0.0) && self.status != CheckStatus::Critical.as_str()
    }
}

/// The part of a response of `/v1/catalog/node/` that names the services of the node.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServices {
    /// By the ID of the instance.
    services: Option<BTreeMap<String, NodeService>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeService {
    service: String,
}

impl CatalogHealth {
    /// Reads through the HTTP API.
    ///
    /// # Errors
    /// If the node cannot be reached.
    pub async fn fetch<S: Source>(api: &S) -> Result<CatalogHealth, S::Error> {
        let (services, critical, warning, conditions) = tokio::try_join!(
            api.look::<BTreeMap<String, IgnoredAny>>(Target::new("/v1/catalog/services")),
            api.look(Target::new("/v1/health/state/critical")),
            api.look(Target::new("/v1/health/state/warning")),
            Conditions::fetch(api),
        )?;
        let services = services.map(|services| services.into_keys().collect::<Vec<_>>());
        let checks = [critical, warning];

        let names = fetch_suspects(api, &checks, services.value()).await?;
        let mut catalog = CatalogHealth {
            checks,
            conditions,
            services: services.map(|names| names.len()),
            suspects: BTreeMap::new(),
        };
        catalog
            .add_suspects(api, names.iter().map(String::as_str))
            .await?;
        Ok(catalog)
    }

    pub(super) async fn given_or_fetched<S: Source>(
        api: &S,
        given: Option<CatalogHealth>,
    ) -> Result<CatalogHealth, S::Error> {
        match given {
            Some(catalog) => Ok(catalog),
            None => CatalogHealth::fetch(api).await,
        }
    }

    /// Adds the services whose states depend on `traffic`.
    pub(super) async fn add_troubled<S: Source>(
        &mut self,
        api: &S,
        traffic: &TrafficReport,
    ) -> Result<(), S::Error> {
        self.add_suspects(api, concerned(traffic)).await
    }

    /// Reads the instances of those services that it does not have yet.
    async fn add_suspects<'a, S: Source>(
        &mut self,
        api: &S,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<(), S::Error> {
        let mut known: BTreeSet<_> = self
            .suspects
            .keys()
            .map(|it| it.to_ascii_lowercase())
            .collect();
        let new = names.filter(|name| known.insert(name.to_ascii_lowercase()));
        let new: Vec<String> = new.map(str::to_owned).collect();

        let judge = |entry: &ServiceEntry| InstanceHealth::of(entry, &self.conditions);
        let suspects = stream::iter(new).map(|name| async move {
            let target = Target::of("/v1/health/service/", &name);
            let entries = api.look::<Vec<ServiceEntry>>(target).await?;
            Ok((name, entries.map(|all| all.iter().map(judge).collect())))
        });
        let read: Vec<_> = suspects.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        self.suspects.extend(read);
        Ok(())
    }

    /// Finds the services without a usable instance whose calls a redirect or a failover leads to
    /// another service.
    pub(super) async fn served_elsewhere<S: Source>(
        &self,
        api: &S,
    ) -> Result<BTreeSet<String>, S::Error> {
        let down = self.suspects.iter().filter(|(_, instances)| {
            let mut instances = instances.value().into_iter().flatten();
            instances.all(|instance| !instance.state.is_usable())
        });
        let names: Vec<String> = down.take(RESOLVED_MAX).map(|it| it.0.clone()).collect();

        let served = stream::iter(names).map(|name| async move {
            let target = Target::of("/v1/resolve/", &name);
            let resolution = api.look::<Resolution>(target).await?;
            let is_served = resolution.value().is_some_and(|resolution| {
                resolution.instances.iter().any(ResolvedInstance::serves)
            });
            Ok(is_served.then_some(name))
        });
        let served: Vec<Option<String>> =
            served.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        Ok(served.into_iter().flatten().collect())
    }
}

/// The services whose states depend on `traffic`.
fn concerned(traffic: &TrafficReport) -> impl Iterator<Item = &str> {
    let of_calls = traffic.problems.iter().map(|it| &it.service);
    let of_instances = traffic.troubled.iter().map(|it| &it.service);
    let edges = traffic.processes.iter().filter(|it| it.edge);
    let of_crashes = traffic.crashes.iter().map(|it| &it.service);
    let names = of_calls.chain(of_instances).chain(of_crashes);
    names
        .chain(edges.map(|it| &it.service))
        .filter_map(|name| own_service(name))
}

/// The service of a called name without its port; none if it is in another datacenter.
pub(super) fn own_service(called: &str) -> Option<&str> {
    let name = ports::split(called).0;
    (spill::split(name).0 == name).then_some(name)
}

/// Returns the names of the services that may be unhealthy: those that one of the critical or
/// warning `checks` concerns. `all` are the services of the catalog, if they could be read.
async fn fetch_suspects<S: Source>(
    api: &S,
    checks: &[ReadResult<Vec<HealthCheck>>],
    all: Option<&Vec<String>>,
) -> Result<BTreeSet<String>, S::Error> {
    // A check of a node concerns every service on that node, which takes a request to find out.
    let mut names = BTreeSet::new();
    let mut nodes = BTreeSet::new();
    for check in checks.iter().filter_map(ReadResult::value).flatten() {
        if check.service.as_str().is_empty() {
            nodes.insert(check.node.as_str());
        } else {
            names.insert(check.service.to_string());
        }
    }

    // In an outage, looking at every service takes fewer requests than asking what runs where.
    if let Some(all) = all.filter(|all| nodes.len() > all.len().max(CONCURRENT_REQUESTS)) {
        names.extend(all.iter().cloned());
        return Ok(names);
    }

    let targets: Vec<Target> = nodes
        .into_iter()
        .map(|node| Target::of("/v1/catalog/node/", node))
        .collect();
    let on_nodes = stream::iter(targets)
        .map(|target| api.look::<Option<NodeServices>>(target))
        .buffered(CONCURRENT_REQUESTS);
    for node in on_nodes.try_collect::<Vec<_>>().await? {
        // The response is null for a node that has left meanwhile.
        let instances = node
            .value()
            .and_then(|node| node.as_ref()?.services.as_ref());
        let instances = instances.into_iter().flat_map(BTreeMap::values);
        names.extend(instances.map(|instance| instance.service.clone()));
    }
    Ok(names)
}
