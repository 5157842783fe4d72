//! The ID and the address under which an instance is registered, where the application sets none.
//!
//! Callers reach an instance at the address from which this process reaches the control node. The
//! first process of a service on a node has the service's name as its ID. A further one gets an ID
//! of its own, because two processes with one ID would replace each other: only one of them would
//! be called. Each registration carries an owner, by which a process recognizes its own row. Used
//! by `reconcile`.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use callboard_proto::CheckStatus;
use callboard_proto::api::agent::{AgentService, ServiceRequest};
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::query::{ReadOptions, escape};
use callboard_proto::check::TTL_EXPIRED;
use tracing::warn;

use super::service::{META_MAX, Service};
use crate::error::Error;
use crate::registry::Api;

/// The metadata key with the owner of a registration: its time and a random number, in hexadecimal
/// digits.
pub(super) const OWNER_META: &str = "callboard-owner";

/// The ID and the address of one registration.
pub(super) struct Identity {
    owner: String,
    /// The prefix of alternative IDs.
    base: String,
    /// Whether the ID may be in use by another process, so that it is looked up before it is
    /// registered.
    shares_id: bool,
    address: AddressSource,
    /// The address from which the control node is reached.
    local: Option<IpAddr>,
    checked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressSource {
    /// The application set the address, or the node that it registers on has one.
    Given,
    /// The address of the bound listener.
    Listener,
    /// The local address of the connection to the control node.
    Connection,
}

impl Identity {
    /// Prepares a registration: adds its owner. `has_node`: the client names the node and its
    /// address.
    pub(super) fn new(service: &mut Service, has_node: bool) -> Self {
        let time = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_micros();
        let owner = format!("{time:014x}{:04x}", fastrand::u16(..));
        let derived = service.derived;
        let request = &mut service.request;
        if request.meta.len() < META_MAX {
            request.meta.insert(OWNER_META.to_owned(), owner.clone());
        }
        let shares_id = request.id.is_empty() || derived.id;
        let base = if shares_id {
            &request.name
        } else {
            &request.id
        };
        let address = match (request.address.is_empty(), derived.address) {
            (true, _) if has_node || !request.socket_path.is_empty() => AddressSource::Given,
            (true, _) => AddressSource::Connection,
            (false, true) => AddressSource::Listener,
            (false, false) => AddressSource::Given,
        };
        Self {
            base: base.clone(),
            owner,
            shares_id,
            address,
            local: None,
            checked: false,
        }
    }

    /// Returns whether another process may have the ID.
    pub(super) fn shares_id(&self) -> bool {
        self.shares_id
    }

    /// Sets the address that callers use: that of the connection to the control node, unless there
    /// is another. Through a loopback connection the node's own address counts.
    ///
    /// # Errors
    /// [`Error::Config`] when callers on other hosts cannot reach an address that the application
    /// did not set.
    pub(super) async fn settle_address(
        &mut self,
        api: &Api,
        request: &mut ServiceRequest,
    ) -> Result<(), Error> {
        self.local = api.transport.local_address().await;
        let remote = self.local.filter(|local| !local.is_loopback());
        if self.address == AddressSource::Connection {
            request.address = remote.map_or_else(String::new, |local| local.to_string());
        }
        let unreachable = remote.and_then(|_| unreachable(&request.address));
        let first = !std::mem::replace(&mut self.checked, true);
        match (unreachable, self.address) {
            (None, _) => Ok(()),
            (Some(kind), AddressSource::Given) => {
                if first {
                    let service = &request.name;
                    let address = &request.address;
                    warn!(
                        service,
                        address, kind, "callers on other hosts cannot reach the registered address"
                    );
                }
                Ok(())
            }
            (Some(kind), AddressSource::Listener | AddressSource::Connection) => {
                Err(Error::Config {
                    setting: "address",
                    reason: format!(
                        "{} is {kind}, which callers on other hosts cannot reach, and the control \
                         node is on another host; listen on 0.0.0.0 or an address of the network, \
                         or set Service::address or CALLBOARD_SIDECAR_ADDRESS",
                        request.address
                    ),
                })
            }
        }
    }

    /// Returns whether a row belongs to another process, which keeps the ID. A row with the same
    /// address and port is that of an earlier process, since two cannot listen there. Of two
    /// processes that were given the same ID, the later one keeps it, so an older row is
    /// replaced: a registry restored from a backup may list one.
    pub(super) fn is_foreign(&self, row: &AgentService, request: &ServiceRequest) -> bool {
        if request.port != 0 && row.port == request.port && *row.address == *request.address {
            return false;
        }
        match row.meta.get(OWNER_META) {
            Some(owner) if **owner == *self.owner => false,
            Some(owner) => self.shares_id || **owner > *self.owner,
            // Another program registered or changed it.
            None => self.shares_id,
        }
    }

    /// Returns whether the process that registered a row has stopped sending heartbeats.
    pub(super) async fn is_abandoned(&self, api: &Api, row: &AgentService) -> bool {
        let path = format!("/v1/health/service/{}", escape(row.service.as_str()));
        // Without the right to read it, the process counts as alive, and this one gets an ID of its
        // own.
        let Ok(entries) = api
            .read::<Vec<ServiceEntry>>(&path, &ReadOptions::default())
            .await
        else {
            return false;
        };
        let is_it = |entry: &&ServiceEntry| {
            entry.service.id == row.id
                && entry.service.port == row.port
                && entry.service.address == row.address
        };
        let mut checks = entries
            .value
            .iter()
            .filter(is_it)
            .flat_map(|entry| &entry.checks);
        checks.any(|check| {
            check.status == CheckStatus::Critical && check.output.starts_with(TTL_EXPIRED)
        })
    }

    /// Returns the ID to use instead of one that another process has: with address and port, or
    /// else with the owner.
    pub(super) fn further_id(&self, request: &ServiceRequest) -> String {
        let local = self
            .local
            .map(|local| local.to_string())
            .unwrap_or_default();
        let address = if request.address.is_empty() {
            &local
        } else {
            &request.address
        };
        let port = if request.port == 0 {
            String::new()
        } else {
            request.port.to_string()
        };
        let place: Vec<&str> = [address.as_str(), &port]
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect();
        let id = format!("{}-{}", self.base, place.join("-"));
        if port.is_empty() || id == request.id {
            format!("{}-{}", self.base, self.owner)
        } else {
            id
        }
    }
}

/// Describes an address that only this host, or its own link, can reach.
fn unreachable(address: &str) -> Option<&'static str> {
    let ip: IpAddr = address.parse().ok()?;
    match ip {
        _ if ip.is_loopback() => Some("a loopback address"),
        IpAddr::V4(ip) if ip.is_link_local() => Some("a link-local address"),
        IpAddr::V6(ip) if ip.is_unicast_link_local() => Some("a link-local address"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::NodeName;

    use super::*;

    fn row(request: &ServiceRequest) -> AgentService {
        let (instance, _) = request
            .clone()
            .validate(&NodeName::parse("n").unwrap())
            .unwrap();
        AgentService::of(&instance, &"".into())
    }

    #[test]
    fn a_process_recognizes_its_own_row_and_that_of_its_predecessor() {
        let mut first = Service::new("web").port(80);
        let mut second = Service::new("web").port(81);
        let one = Identity::new(&mut first, false);
        let other = Identity::new(&mut second, false);
        assert!(!one.is_foreign(&row(&first.request), &first.request));
        let moved = Service::from_request(ServiceRequest {
            port: 1,
            ..first.request.clone()
        });
        assert!(
            !one.is_foreign(&row(&moved.request), &first.request),
            "its own row was changed"
        );
        assert!(other.is_foreign(&row(&first.request), &second.request));
        let mut restarted = Service::new("web").port(80);
        let again = Identity::new(&mut restarted, false);
        assert!(
            !again.is_foreign(&row(&first.request), &restarted.request),
            "an earlier process at the same address"
        );
        let mut named = Service::new("web").id("web-1").port(80);
        let named_identity = Identity::new(&mut named, false);
        let plain = Service::new("web").id("web-1").port(7).request;
        assert!(
            !named_identity.is_foreign(&row(&plain), &named.request),
            "changed by a program without an owner"
        );
        assert!(
            !named_identity.is_foreign(&row(&first.request), &named.request),
            "an older row under a given ID"
        );
    }

    #[test]
    fn a_further_id_names_the_place() {
        let id = |service: Service| {
            let mut service = service;
            let identity = Identity::new(&mut service, false);
            (identity.further_id(&service.request), identity.owner)
        };
        assert_eq!(
            id(Service::new("web").address("10.0.0.2").port(80)).0,
            "web-10.0.0.2-80"
        );
        assert_eq!(
            id(Service::new("web").id("w").address("10.0.0.2").port(80)).0,
            "w-10.0.0.2-80"
        );
        assert_eq!(id(Service::new("web").port(80)).0, "web-80");
        let (taken, owner) = id(Service::new("web"));
        assert_eq!(
            taken,
            format!("web-{owner}"),
            "nothing else tells the processes apart"
        );
    }

    #[test]
    fn addresses_of_one_host_are_recognized() {
        for (address, reachable) in [
            ("127.0.0.1", false),
            ("::1", false),
            ("169.254.1.1", false),
            ("fe80::1", false),
            ("10.0.0.1", true),
            ("web", true),
        ] {
            assert_eq!(unreachable(address).is_none(), reachable, "{address}");
        }
    }
}
