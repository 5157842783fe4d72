//! Gives each sidecar an inbound port that outlasts its restarts. A host that reboots while the
//! registry is away cannot announce new ports, and callers have the former ones in their caches.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::ops::RangeInclusive;

use callboard_common::responses::site::HostPart;
use callboard_common::site_file::fixed_ports;
use serde_json::Value;

use super::disk::{self, Paths};
use crate::error::{Failure, Kind};
use crate::site::sidecar::Placed;

/// These lie below the ports that Linux gives to outgoing connections.
const PORTS: RangeInclusive<u16> = 21_000..=21_999;

/// The inbound ports of this host.
pub(super) struct InboundPorts {
    /// By the names of the services.
    chosen: BTreeMap<String, u16>,
    /// The ports that the description names.
    named: BTreeSet<u16>,
}

impl InboundPorts {
    /// Reads the ports of the installed services from their settings.
    pub(super) fn read(part: &HostPart) -> Result<InboundPorts, Failure> {
        let named: BTreeSet<u16> = part.units.values().flat_map(fixed_ports).collect();
        let mut chosen = BTreeMap::new();
        for service in disk::installed()? {
            let text = disk::read(&Paths::of(&service).settings)?;
            let port = text.as_deref().and_then(port_in);
            let port = port.filter(|port| PORTS.contains(port) && !named.contains(port));
            chosen.extend(port.map(|port| (service, port)));
        }
        Ok(InboundPorts { chosen, named })
    }

    /// Sets `inbound.listen` for an instance of the mesh, unless its settings say where it is.
    pub(super) fn set(&mut self, placed: Placed<'_>, settings: &mut Value) -> Result<(), Failure> {
        let inbound = &settings["inbound"];
        let is_open = inbound["listen"].is_null() && settings["service"]["address"].is_null();
        if !(placed.unit.is_instance() && inbound["mesh"] == true && is_open) {
            return Ok(());
        }

        let address = |port| SocketAddr::new(placed.address, port);
        let is_free = |port: &u16| {
            let is_taken = self.named.contains(port) || self.chosen.values().any(|it| it == port);
            !is_taken && TcpListener::bind(address(*port)).is_ok()
        };
        let known = self.chosen.get(placed.service).copied();
        let port = known.or_else(|| PORTS.into_iter().find(is_free));
        let port = port.ok_or_else(|| {
            let text = format!("no port of {PORTS:?} is free at {}", placed.address);
            Failure::new(Kind::Failed, text)
        })?;

        self.chosen.insert(placed.service.to_owned(), port);
        settings["inbound"]["listen"] = address(port).to_string().into();
        Ok(())
    }
}

fn port_in(settings: &str) -> Option<u16> {
    let settings: Value = serde_json::from_str(settings).ok()?;
    let address: SocketAddr = settings["inbound"]["listen"].as_str()?.parse().ok()?;
    Some(address.port())
}
