//! Sidecar proxies that are registered and deregistered together with their service.
//!
//! `callboard_proto::api::sidecar` derives the registration; this file assigns a port that is free
//! on the node.

use std::collections::BTreeSet;

use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::sidecar::{Sidecar, free_port, sidecar_id};
use callboard_proto::{InstanceId, NodeName};
use callboard_registry::{NewCheckRow, NodeUpdate, Registration, Registry};
use tokio::sync::MutexGuard;

use crate::request::call::{Call, Owner};
use crate::response::reply::Failure;

/// A proxy with its port. No other proxy gets a port while it exists.
pub(crate) struct PreparedProxy<'a> {
    registration: Registration,
    _turn: MutexGuard<'a, ()>,
}

/// Takes the sidecar proxy out of a service's registration, assigns it a port, and checks its
/// definition and the caller's permissions. Nothing is written yet. `None` if the request has no
/// sidecar.
pub(crate) async fn prepare<'a>(
    call: &Call<'a>,
    request: &mut ServiceRequest,
    node: &NodeName,
) -> Result<Option<PreparedProxy<'a>>, Failure> {
    let Some(sidecar) = Sidecar::take(request)? else {
        return Ok(None);
    };

    // Held until the proxy is registered, so that two requests do not choose the same port.
    let turn = call.api.sidecar_turn.lock().await;
    let port = match sidecar.port() {
        Some(port) => port,
        None => choose_port(call, &sidecar, node)?,
    };
    let (instance, checks) = sidecar.at(port).validate(node)?;
    for new in &checks {
        call.api.checks.allows(&new.check)?;
    }

    let node = callboard_proto::Node {
        name: node.clone(),
        ..callboard_proto::Node::default()
    };
    // The service is registered before the proxy, and that writes the node.
    let node_update = NodeUpdate::Skip;
    let mut registration = Registration {
        node,
        node_update,
        instance: Some(instance.into()),
        checks: NewCheckRow::all(checks),
        checks_replace: true,
    };
    call.permit_own_registration(&mut registration)?;
    Ok(Some(PreparedProxy {
        registration,
        _turn: turn,
    }))
}

/// A port of the configured range that no other instance on the node has.
fn choose_port(call: &Call<'_>, sidecar: &Sidecar, node: &NodeName) -> Result<u16, Failure> {
    let registry = call.api.local.view();
    let known = registry
        .instances_on(node)
        .find(|instance| instance.id.as_str() == sidecar.id());
    let used: BTreeSet<u16> = registry
        .instances_on(node)
        .map(|instance| instance.port)
        .collect();

    let (first, last) = call.api.sidecar_ports;
    free_port((first, last), &used, known.map(|instance| instance.port)).ok_or_else(|| {
        Failure::BadRequest(format!(
            "Invalid SidecarService: no free port between {first} and {last} \
             (ports.sidecar_min_port, ports.sidecar_max_port)"
        ))
    })
}

impl PreparedProxy<'_> {
    /// Registers the proxy.
    pub(crate) async fn register(self, call: &Call<'_>, owner: Owner) -> Result<(), Failure> {
        call.register_as(owner, self.registration).await
    }
}

/// The proxy that belongs to an instance, if any.
pub(crate) fn of(registry: &Registry, node: &NodeName, id: &InstanceId) -> Option<InstanceId> {
    let wanted = sidecar_id(id.as_str());
    let found = registry
        .instances_on(node)
        .find(|instance| instance.id.as_str() == wanted)?;
    let proxy: serde_json::Value = serde_json::from_str(&found.proxy).ok()?;
    let belongs = &*found.kind == "connect-proxy" && proxy["DestinationServiceID"] == id.as_str();
    belongs.then(|| found.id.clone())
}
