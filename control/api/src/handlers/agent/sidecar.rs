//! Sidecar proxies that are registered and deregistered together with their service.
//!
//! `callboard_proto::api::sidecar` derives the registration; this file assigns a port that is free
//! on the node.

use std::collections::BTreeSet;

use callboard_node::local_state::Written;
use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::sidecar::{Sidecar, free_port, sidecar_id};
use callboard_proto::{InstanceId, NodeName};
use callboard_registry::{Command, NodeUpdate, Registration, Registry};
use tokio::sync::MutexGuard;

use crate::request::call::{Call, Owner};
use crate::response::reply::Failure;

/// A proxy with its port. No other proxy gets a port while it exists.
pub(crate) struct Ready<'a> {
    registration: Registration,
    _turn: MutexGuard<'a, ()>,
}

/// Extracts the proxy from a service's registration and assigns a port.
pub(crate) async fn ready<'a>(
    call: &Call<'a>,
    request: &mut ServiceRequest,
    node: &NodeName,
) -> Result<Option<Ready<'a>>, Failure> {
    let Some(sidecar) = Sidecar::take(request)? else {
        return Ok(None);
    };
    let turn = call.api.sidecar_turn.lock().await;
    let registry = call.api.local.view();
    let port = match sidecar.port() {
        Some(port) => port,
        None => {
            let known = registry
                .instances_on(node)
                .find(|instance| instance.id.as_str() == sidecar.id());
            let used: BTreeSet<u16> = registry
                .instances_on(node)
                .map(|instance| instance.port)
                .collect();
            let (first, last) = call.api.sidecar_ports;
            free_port((first, last), &used, known.map(|instance| instance.port)).ok_or_else(
                || {
                    let text = format!(
                        "Invalid SidecarService: no free port between {first} and {last} \
                         (ports.sidecar_min_port, ports.sidecar_max_port)"
                    );
                    Failure::BadRequest(text)
                },
            )?
        }
    };
    let (instance, checks) = sidecar.at(port).validate(node)?;
    for new in &checks {
        call.api.checks.allows(&new.check)?;
    }
    let node = callboard_proto::Node {
        name: node.clone(),
        ..callboard_proto::Node::default()
    };
    // The service's registration has already written the node.
    let node_update = NodeUpdate::Skip;
    let mut registration = Registration {
        node,
        node_update,
        instance: Some(instance),
        checks,
        checks_replace: true,
    };
    call.permit_own_registration(&mut registration)?;
    Ok(Some(Ready {
        registration,
        _turn: turn,
    }))
}

impl Ready<'_> {
    /// Registers the proxy.
    pub(crate) async fn register(self, call: &Call<'_>, owner: Owner) -> Result<(), Failure> {
        let node = self.registration.node.name.clone();
        let beaten: Vec<_> = self
            .registration
            .checks
            .iter()
            .map(|new| new.check.id.clone())
            .collect();
        if call
            .write_as(owner, Command::Register(Box::new(self.registration)))
            .await?
            == Written::Registry
        {
            call.api.checks.registered(&node, beaten).await;
        }
        Ok(())
    }
}

/// The proxy that belongs to an instance, if any.
pub(crate) fn of(registry: &Registry, node: &NodeName, id: &InstanceId) -> Option<InstanceId> {
    let wanted = sidecar_id(id.as_str());
    let found = registry
        .instances_on(node)
        .find(|instance| instance.id.as_str() == wanted)?;
    let proxy: serde_json::Value = serde_json::from_str(&found.proxy).ok()?;
    let goes = &*found.kind == "connect-proxy" && proxy["DestinationServiceID"] == id.as_str();
    goes.then(|| found.id.clone())
}
