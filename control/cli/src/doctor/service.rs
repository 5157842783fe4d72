//! A named service: its instances, their ports as this machine reaches them, its rules and its DNS
//! name.

use std::collections::BTreeSet;
use std::io;

use callboard::http::Address;
use callboard::internal::route::{Rules, compile};
use callboard::internal::watch::endpoint;
use callboard_diagnosis::problems::Conditions;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::spill;
use futures_util::{StreamExt as _, stream};

use super::dns;
use super::server::connect;
use crate::check_output::fill_outputs;
use crate::client::{Api, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};
use crate::resolve::{last_stopped, missing_permission, nearest_service, rule_entries};

/// The maximum number of ports to try, in total and concurrently.
const PORTS_MAX: usize = 200;
const CONNECTIONS: usize = 16;

/// The facts about the service.
#[derive(Debug)]
pub(super) struct ServiceFacts {
    pub(super) name: String,
    /// The services to which its calls go: itself, unless its rules say otherwise.
    pub(super) targets: BTreeSet<String>,
    /// Their instances in this datacenter, with the result of a connection to each. At most 200 are
    /// tried. The error says why they cannot be read.
    pub(super) instances: Result<Vec<Instance>, String>,
    /// The phases and causes of their checks.
    pub(super) conditions: Conditions,
    /// The permission for lack of which instances are missing.
    pub(super) hidden_by: Option<String>,
    /// A known service with a similar name, if it has no instance.
    pub(super) near: Option<String>,
    /// Its last instance with the node, if it has had one and has none now.
    pub(super) stopped: Option<String>,
    /// Why its rules cannot be followed, if so.
    pub(super) rules: Result<(), String>,
    /// The DNS response for the service's name; none without a DNS server.
    pub(super) dns: Option<Result<dns::Reply, String>>,
}

/// An instance.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) entry: ServiceEntry,
    /// Where clients connect.
    pub(super) address: String,
    /// The result of a connection; none if none was tried.
    pub(super) connected: Option<io::Result<()>>,
}

/// Reads the facts about the service `name` that `doctor` judges: its routing rules, its instances
/// and its name in DNS. Also connects to the addresses that the registry lists for it.
///
/// # Errors
/// If the node cannot be reached any more.
pub(super) async fn examine(
    api: &Api,
    name: &str,
    dns_server: Option<&dns::DnsServer>,
) -> Result<ServiceFacts, Failure> {
    let (entries, _) = rule_entries(api).await?;
    // The datacenter's name only tells which targets are remote. A node without servers may not
    // know it, so a failure is ignored.
    let datacenter = api.asked_datacenter().await.unwrap_or_default();
    let rules = compile(&entries.into_iter().collect(), name, &datacenter);

    // The rules can send the calls to other services; without rules they go to the named one.
    let mut targets: BTreeSet<String> = rules
        .iter()
        .flatten()
        .flat_map(Rules::targets)
        .map(|target| target.service.to_string())
        .collect();
    if targets.is_empty() {
        targets.insert(name.to_owned());
    }

    let mut facts = ServiceFacts {
        name: name.to_owned(),
        targets,
        instances: Ok(Vec::new()),
        conditions: Conditions::fetch(api).await?,
        hidden_by: None,
        near: None,
        stopped: None,
        rules: rules.map(drop).map_err(|error| error.to_string()),
        dns: None,
    };
    add_instances(api, &mut facts).await?;

    // A service without instances may have been stopped, or be a mistyped name.
    if facts.instances.as_ref().is_ok_and(Vec::is_empty) {
        facts.stopped = last_stopped(api, name).await?;
        facts.near = nearest_service(api, name).await?;
    }
    if let Some(server) = dns_server {
        facts.dns = Some(server.look_up(api, name).await?);
    }
    Ok(facts)
}

/// Returns whether a target is in another datacenter, whose addresses may be out of reach here.
pub(super) fn is_remote(target: &str) -> bool {
    spill::split(target).1.is_some()
}

/// Reads the instances of the targets, and connects to them.
async fn add_instances(api: &Api, facts: &mut ServiceFacts) -> Result<(), Failure> {
    let mut entries: Vec<ServiceEntry> = Vec::new();
    for target in facts.targets.iter().filter(|target| !is_remote(target)) {
        let seen: ReadResult<Vec<ServiceEntry>> =
            api.look(Target::of("/v1/health/service/", target)).await?;
        match seen {
            ReadResult::Seen { value, is_filtered } => {
                entries.extend(value);
                if is_filtered {
                    facts.hidden_by = Some(missing_permission(api, target).await?);
                }
            }
            ReadResult::Denied(reason) | ReadResult::Failed(reason) => {
                facts.instances = Err(reason);
                return Ok(());
            }
        }
    }
    fill_outputs(api, entries.iter_mut().flat_map(|entry| &mut entry.checks)).await?;

    let tried = stream::iter(entries.into_iter().enumerate())
        .map(|(place, entry)| instance(entry, place < PORTS_MAX))
        .buffered(CONNECTIONS);
    facts.instances = Ok(tried.collect().await);
    Ok(())
}

async fn instance(entry: ServiceEntry, is_tried: bool) -> Instance {
    let endpoint = endpoint(&entry);
    // An instance without a port may listen on a Unix socket, which only its own host can reach.
    let connected = if is_tried && endpoint.port() > 0 {
        Some(connect(&Address::new(endpoint.host(), endpoint.port())).await)
    } else {
        None
    };
    Instance {
        entry,
        address: endpoint.authority().to_owned(),
        connected,
    }
}
