//! A named service: its instances, their ports as this machine reaches them, its rules and its DNS
//! name.

use std::io;

use callboard::http::Address;
use callboard::route::compile;
use callboard::watch::endpoint;
use callboard_proto::api::health::ServiceEntry;
use futures_util::{StreamExt as _, stream};

use super::dns;
use super::server::connect;
use crate::check_output::fill_outputs;
use crate::client::{Api, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};
use crate::resolve::{nearest_service, rule_entries};

/// The maximum number of ports to try, in total and concurrently.
const PORTS_MAX: usize = 200;
const CONNECTIONS: usize = 16;

/// The facts about the service.
#[derive(Debug)]
pub(super) struct ServiceFacts {
    pub(super) name: String,
    /// Its instances, with the result of a connection to each. At most 200 are tried.
    pub(super) instances: ReadResult<Vec<Instance>>,
    /// A known service with a similar name, if it has no instance.
    pub(super) near: Option<String>,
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

/// Reads the facts, and connects to the addresses that the registry lists for the service.
///
/// # Errors
/// If the node cannot be reached any more.
pub(super) async fn examine(
    api: &Api,
    name: &str,
    dns_server: Option<&dns::DnsServer>,
) -> Result<ServiceFacts, Failure> {
    let mut entries: ReadResult<Vec<ServiceEntry>> =
        api.look(Target::of("/v1/health/service/", name)).await?;
    fill_outputs(
        api,
        entries
            .value_mut()
            .into_iter()
            .flatten()
            .flat_map(|entry| &mut entry.checks),
    )
    .await?;
    let instances = match entries {
        ReadResult::Seen { value, is_filtered } => {
            let tried = stream::iter(value.into_iter().enumerate())
                .map(|(place, entry)| instance(entry, place < PORTS_MAX))
                .buffered(CONNECTIONS);
            ReadResult::Seen {
                value: tried.collect::<Vec<Instance>>().await,
                is_filtered,
            }
        }
        ReadResult::Denied(reason) => ReadResult::Denied(reason),
        ReadResult::Failed(reason) => ReadResult::Failed(reason),
    };
    let near = match &instances {
        ReadResult::Seen { value, .. } if value.is_empty() => nearest_service(api, name).await?,
        _ => None,
    };
    let (entries, _) = rule_entries(api).await?;
    let rules = compile(&entries.into_iter().collect(), name, "")
        .map(drop)
        .map_err(|error| error.to_string());
    let dns = match dns_server {
        Some(server) => Some(server.look_up(api, name).await?),
        None => None,
    };
    Ok(ServiceFacts {
        name: name.to_owned(),
        instances,
        near,
        rules,
        dns,
    })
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
