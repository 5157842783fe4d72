//! The ID and the address under which an instance is registered, where the application sets none.
//!
//! Callers reach an instance at the address from which this process reaches the control node. The
//! first process of a service on a node has the service's name as its ID. A further one gets an ID
//! of its own, because two processes with one ID would replace each other: only one of them would
//! be called. Each registration carries an owner, by which a process recognizes its own row. Used
//! by `reconcile`.

use std::net::IpAddr;

use callboard_proto::CheckStatus;
use callboard_proto::api::agent::{AgentService, OWNER_META, SLOT_META, ServiceRequest};
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::query::{ReadOptions, escape};
use callboard_proto::condition::Cause;
use tracing::{debug, warn};

use super::mark::Mark;
use super::own_instance::own_rows;
use super::own_row::OwnRow;
use super::service::{META_MAX, Service};
use crate::error::{Error, chain};
use crate::registry::Api;

/// The ID and the address of one registration.
pub(super) struct Identity {
    owner: Mark,
    /// The prefix of alternative IDs.
    base: String,
    /// Whether the ID may be in use by another process, so that it is looked up before it is
    /// registered.
    shares_id: bool,
    address: AddressSource,
    /// The address from which the control node is reached.
    local: Option<IpAddr>,
    /// Whether the address was checked before, so that a warning is logged only once.
    is_address_checked: bool,
    /// The slot of the first registration, once a further one was needed.
    former_slot: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressSource {
    /// The application set the address, or the node that it registers on has one.
    Configured,
    /// The address of the bound listener.
    Listener,
    /// The local address of the connection to the control node.
    Connection,
}

impl AddressSource {
    fn of(service: &Service, has_node: bool) -> Self {
        let request = &service.request;
        if request.address.is_empty() {
            let needs_address = !has_node && request.socket_path.is_empty();
            if needs_address {
                return Self::Connection;
            }
        } else if service.derived.address {
            return Self::Listener;
        }
        Self::Configured
    }
}

impl Identity {
    /// Prepares a registration: adds its owner. `has_node`: the client names the node and its
    /// address.
    pub(super) fn new(service: &mut Service, has_node: bool) -> Self {
        let owner = Mark::new();

        // With one pair too many the registry would refuse the whole registration.
        let meta = &mut service.request.meta;
        if meta.len() < META_MAX {
            meta.insert(OWNER_META.to_owned(), owner.as_str().to_owned());
        }

        // Another process of the service may derive the same ID, unless the application chose it.
        let request = &service.request;
        let shares_id = request.id.is_empty() || service.derived.id;
        let base = if shares_id {
            request.name.clone()
        } else {
            request.id.clone()
        };

        Self {
            owner,
            base,
            shares_id,
            address: AddressSource::of(service, has_node),
            local: None,
            is_address_checked: false,
            former_slot: None,
        }
    }

    /// Returns the means to find this registration among the instances of its service.
    pub(super) fn own_row(&self, service: &Service) -> OwnRow {
        OwnRow {
            service: service.name().to_owned(),
            mark: self.owner.clone(),
            has_given_id: !self.shares_id,
        }
    }

    /// Looks up the slot of this process before it registers again. That may happen at another node,
    /// where the registry assigns another slot.
    pub(super) async fn remember_slot(&mut self, api: &Api, service: &str) {
        if self.former_slot.is_some() {
            return;
        }

        // Being registered matters more than keeping the keys.
        match own_rows(api, service, self.owner.as_str()).await {
            Ok(rows) => {
                let instances = rows.into_iter().map(|row| row.service);
                let first = instances
                    .filter(|row| {
                        row.meta
                            .get(OWNER_META)
                            .is_some_and(|owner| &**owner == self.owner.as_str())
                    })
                    .min_by_key(|row| row.create_index);
                self.former_slot = first.and_then(|row| row.slot);
            }
            Err(error) => debug!(error = chain(&error), "could not read the instance's slot"),
        }
    }

    /// Notes the row that the first registration replaces, whose process is the earlier one.
    pub(super) fn follow(&self, row: &AgentService) {
        if let Some(earlier) = row.meta.get(OWNER_META) {
            self.owner.follow(earlier);
        }
    }

    /// Writes the present mark, and for hashing callers the former slot, if there is one.
    pub(super) fn write_to(&self, request: &mut ServiceRequest) {
        if let Some(owner) = request.meta.get_mut(OWNER_META) {
            self.owner.as_str().clone_into(owner);
        }

        if let Some(slot) = self.former_slot
            && request.meta.len() < META_MAX
        {
            request.meta.insert(SLOT_META.to_owned(), slot.to_string());
        }
    }

    /// Returns whether another process may have the ID.
    pub(super) fn shares_id(&self) -> bool {
        self.shares_id
    }

    /// Decides the address under which the instance is registered, and checks that other hosts can
    /// reach it.
    ///
    /// Without an address, a socket path or a configured node, `request.address` becomes the local
    /// IP address of the connection to the control node. If that is a loopback address, it stays
    /// empty, and callers use the address of the node.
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
        let network_ip = self.local.filter(|local| !local.is_loopback());
        if self.address == AddressSource::Connection {
            // An empty address stands for that of the node.
            request.address = network_ip.map_or_else(String::new, |ip| ip.to_string());
        }
        let was_checked = std::mem::replace(&mut self.is_address_checked, true);

        // Without a connection over the network, the control node may be on this host. All callers
        // may be too, so accept any address.
        if network_ip.is_none() {
            return Ok(());
        }
        self.check_reachable(request, was_checked)
    }

    /// Rejects a loopback or link-local address that was taken from the listener or the connection.
    /// One that the application chose is accepted, with a warning unless it `was_checked` before.
    fn check_reachable(&self, request: &ServiceRequest, was_checked: bool) -> Result<(), Error> {
        let Some(kind) = unreachable(&request.address) else {
            return Ok(());
        };

        if self.address == AddressSource::Configured {
            if !was_checked {
                warn!(
                    service = request.name,
                    address = request.address,
                    kind,
                    "callers on other hosts cannot reach the registered address"
                );
            }
            return Ok(());
        }

        Err(Error::Config {
            setting: "address",
            reason: format!(
                "{} is {kind}, which callers on other hosts cannot reach, and the control node is \
                 on another host; listen on 0.0.0.0 or an address of the network, or set \
                 Service::address or CALLBOARD_APP_ADDRESS",
                request.address
            ),
        })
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
            Some(owner) if &**owner == self.owner.as_str() => false,
            Some(owner) => self.shares_id || &**owner > self.owner.as_str(),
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

        // Other nodes may have instances with the same ID.
        let same_instance = entries.value.iter().filter(|entry| {
            let service = &entry.service;
            service.id == row.id && service.port == row.port && service.address == row.address
        });
        let mut checks = same_instance.flat_map(|entry| &entry.checks);
        checks.any(|check| {
            check.status == CheckStatus::Critical && check.condition().cause == Cause::Expired
        })
    }

    /// Returns the ID to use instead of one that another process has: with address and port, or
    /// else with the owner.
    pub(super) fn further_id(&self, request: &ServiceRequest) -> String {
        let base = &self.base;
        let with_owner = format!("{base}-{}", self.owner.as_str());
        // Without a port, only the owner tells the processes of a node apart.
        let port = request.port;
        if port == 0 {
            return with_owner;
        }

        let with_address = if !request.address.is_empty() {
            format!("{base}-{}-{port}", request.address)
        } else if let Some(local) = self.local {
            format!("{base}-{local}-{port}")
        } else {
            format!("{base}-{port}")
        };

        // That may be the very ID that the other process has.
        if with_address == request.id {
            with_owner
        } else {
            with_address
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
            format!("web-{}", owner.as_str()),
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
