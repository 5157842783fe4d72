//! Finds an instance by its id, and changes it. Who keeps it registered decides where a change must go so that it lasts.

use std::time::Duration;

use callboard_proto::duration::GoDuration;
use callboard_proto::instance::STARTED_META;
use clap::Args;
use serde_json::{Value, json};
use tokio::signal::unix::SignalKind;

use super::maintenance::Maintenance;
use super::model::{Node, status, unknown};
use crate::cli::client::{Api, ClientFlags, Target};
use crate::cli::confirm::Consent;
use crate::cli::error::{Failure, Kind};
use crate::cli::flags::listen;
use crate::cli::output::{print_line, print_note, text};
use crate::identity::CONSUL_SERVICE;

/// The arguments that name an instance.
#[derive(Debug, Args)]
pub(in crate::cli) struct Which {
    /// Id of the instance
    instance: String,
    /// Node of the instance, if several nodes have this id
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Who keeps an instance registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Owner {
    Application,
    ContactedAgent,
    OtherAgent,
    Catalog,
}

/// An instance that exists.
pub(super) struct Instance {
    api: Api,
    id: String,
    node: Node,
    definition: Value,
    owner: Owner,
    /// Whether callers have no other instance of the service.
    is_last: bool,
}

impl Which {
    /// Finds the one instance that the arguments name.
    pub(super) async fn find(&self) -> Result<Instance, Failure> {
        let (api, id) = (self.client.api()?, self.instance.clone());
        let mut nodes = Node::all(&api).await?;
        let (place, definition) = self.select(&nodes)?;
        if definition["Service"] == CONSUL_SERVICE {
            let failure = Failure::usage("the service consul stands for the servers, and cannot be changed");
            return Err(failure.hint("`callboard leave` takes a server out of the cluster"));
        }
        let is_alternative = |(at, other): (usize, &Value)| {
            other["Service"] == definition["Service"]
                && (at != place || other["ID"] != id)
                && matches!(status(&nodes[at].checks_of(&text(other, "ID"))), "passing" | "warning")
        };
        let is_last = !instances(&nodes).any(is_alternative);
        let node = nodes.swap_remove(place);
        let owner = match node.agent_check() {
            _ if definition["Meta"][STARTED_META].is_string() => Owner::Application,
            None => Owner::Catalog,
            Some(_) if node.is_contacted(&api).await? => Owner::ContactedAgent,
            Some(_) => Owner::OtherAgent,
        };
        Ok(Instance { api, id, node, definition, owner, is_last })
    }

    /// The place of the node, and the instance.
    fn select(&self, nodes: &[Node]) -> Result<(usize, Value), Failure> {
        let id = &self.instance;
        let mut found: Vec<_> = instances(nodes).filter(|(_, instance)| instance["ID"] == *id).collect();
        if found.is_empty() {
            let ids = instances(nodes).map(|(_, instance)| text(instance, "ID"));
            let failure = unknown("instance", id, ids, "callboard services get SERVICE");
            return Err(match instances(nodes).any(|(_, instance)| instance["Service"] == *id) {
                true => failure.hint(format!("{id} is a service; `callboard services get {id}` lists its instances")),
                false => failure,
            });
        }
        let hint = format!("name its node, for example -node {}", nodes[found[0].0].name);
        found.retain(|(at, _)| self.node.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(&nodes[*at].name)));
        match found[..] {
            [(place, instance)] => Ok((place, instance.clone())),
            [] => Err(Failure::new(Kind::NotFound, format!("there is no instance {id:?} on that node")).hint(hint)),
            _ => Err(Failure::usage(format!("{} nodes have an instance {id:?}", found.len())).hint(hint)),
        }
    }
}

/// All instances, each with the place of its node.
fn instances(nodes: &[Node]) -> impl Iterator<Item = (usize, &Value)> {
    nodes.iter().enumerate().flat_map(|(at, node)| node.services.iter().map(move |instance| (at, instance)))
}

impl Instance {
    /// Starts or ends its maintenance.
    pub(super) async fn maintain(&self, maintenance: &Maintenance) -> Result<(), Failure> {
        if !maintenance.disable {
            self.warn_if_last();
        }
        self.set_maintenance(maintenance).await
    }

    /// Takes it out of use, waits for calls in flight, and deregisters it.
    pub(super) async fn drain(&self, wait: Duration, consent: &Consent) -> Result<(), Failure> {
        let (id, node) = (&self.id, &self.node.name);
        self.refuse_at_other_agent()?;
        self.warn_if_last();
        consent.require(&format!("Drain and deregister {id} on {node}?"))?;
        let (mut terminate, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
        self.set_maintenance(&Maintenance { disable: false, reason: Some("Draining".to_owned()) }).await?;
        print_note(format!("Waiting {} for calls in flight", GoDuration::from(wait)));
        let stopped = || {
            Failure::new(Kind::Partial, format!("interrupted; {id} stays registered and in maintenance"))
                .hint(format!("`callboard services maintenance -disable -node {node} {id}` puts it back into use"))
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            _ = terminate.recv() => return Err(stopped()),
            _ = interrupt.recv() => return Err(stopped()),
        }
        let doing = format!("deregistering {id}, which stays in maintenance");
        if self.owner == Owner::Catalog {
            let body = json!({"Node": node, "ServiceID": id});
            self.api.put_json(&doing, Target::new("/v1/catalog/deregister"), &body).await?;
        } else {
            self.api.put(&doing, self.scoped(Target::of("/v1/agent/service/deregister/", id)), "").await?;
        }
        if self.owner == Owner::Application {
            print_note("The application registers itself again as long as it runs");
        }
        print_line(format!("{id} is drained and deregistered"))
    }

    /// Sets its weight while it passes, and optionally that with a warning. Its checks stay as they are.
    pub(super) async fn set_weight(&self, passing: u16, warning: Option<u16>) -> Result<(), Failure> {
        self.refuse_at_other_agent()?;
        let doing = format!("setting the weight of {}", self.id);
        let mut definition = self.definition.as_object().cloned().unwrap_or_default();
        if self.owner != Owner::Catalog {
            definition = self.api.json(&doing, self.scoped(Target::of("/v1/agent/service/", &self.id))).await?;
        }
        for computed in ["ContentHash", "Datacenter", "PeerName", "CreateIndex", "ModifyIndex"] {
            definition.remove(computed);
        }
        let before = &self.definition["Weights"];
        let warning = warning.map_or_else(|| before["Warning"].clone(), Value::from);
        definition.insert("Weights".to_owned(), json!({"Passing": passing, "Warning": warning}));
        let (target, body) = if self.owner == Owner::Catalog {
            let Node { name, address, .. } = &self.node;
            let body = json!({"Node": name, "Address": address, "SkipNodeUpdate": true, "Service": definition});
            (Target::new("/v1/catalog/register"), body)
        } else {
            let name = definition.remove("Service").unwrap_or_default();
            definition.insert("Name".to_owned(), name);
            (self.scoped(Target::new("/v1/agent/service/register")), definition.into())
        };
        self.api.put_json(&doing, target, &body).await?;
        if self.owner == Owner::Application {
            print_note("The application sets its own weight when it registers again");
        }
        print_line(format!("The weight of {} is {passing}; it was {}", self.id, before["Passing"]))
    }

    async fn set_maintenance(&self, maintenance: &Maintenance) -> Result<(), Failure> {
        let target = Target::of("/v1/agent/service/maintenance/", &self.id);
        maintenance.set(&self.api, target, &self.id, &self.node, self.owner == Owner::ContactedAgent).await
    }

    fn warn_if_last(&self) {
        if self.is_last {
            print_note(format!("warning: {} has no other usable instance", text(&self.definition, "Service")));
        }
    }

    /// With the name of its own node, an agent would leave the instance to an application.
    fn scoped(&self, target: Target) -> Target {
        target.parameter_if("node", &self.node.name, self.owner != Owner::ContactedAgent)
    }

    fn refuse_at_other_agent(&self) -> Result<(), Failure> {
        if self.owner != Owner::OtherAgent {
            return Ok(());
        }
        let Node { name, address, .. } = &self.node;
        let text = format!("the agent on {name} keeps {} registered, and would undo the change", self.id);
        let hint = format!("run the command on {name} ({address}); `callboard services maintenance` works from here");
        Err(Failure::new(Kind::Conflict, text).hint(hint))
    }
}
