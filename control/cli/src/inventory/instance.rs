//! Finds an instance by its id, and changes it. The owner of its registration decides whether a
//! drain deregisters it.

use std::time::Duration;

use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::CheckStatus;
use callboard_proto::api::health::HealthCheck;
use callboard_proto::duration::GoDuration;
use callboard_proto::instance::STARTED_META;
use clap::Args;
use serde_json::json;
use tokio::signal::unix::SignalKind;

use super::decisions::{self, DecisionKind, Expiry};
use super::maintenance::{Maintenance, Subject, end_for_deregistered};
use super::model::{Definition, Entry, HEALTH, Node, unknown};
use super::status::Status;
use crate::client::{Api, ClientFlags, Target};
use crate::confirm::Consent;
use crate::error::{Failure, Kind};
use crate::flags::listen;
use crate::output::{print_line, print_note};
use crate::responses::WithJson;

/// The reason of the maintenance that a drain starts. The console writes and recognizes the same
/// text.
const DRAINED: &str = "drained";

/// The arguments that name an instance.
#[derive(Debug, Args)]
pub(crate) struct Which {
    /// Id of the instance
    instance: String,
    /// Node of the instance, if several nodes have this id
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// The owner of an instance's registration.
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
    definition: WithJson<Definition>,
    owner: Owner,
    /// Whether callers have no other instance of the service.
    is_last: bool,
}

impl Which {
    /// Starts or ends the maintenance of the instance.
    pub(super) async fn maintain(&self, maintenance: &Maintenance) -> Result<(), Failure> {
        let instance = match self.find().await {
            Err(failure) if maintenance.disable => {
                let node = self.node_of_deregistered(failure).await?;
                return end_for_deregistered(&self.client.api()?, &node, &self.instance).await;
            }
            found => found?,
        };
        if !maintenance.disable {
            instance.warn_if_last();
        }
        maintenance.set(&instance.subject()).await
    }

    /// Takes the instance out of use, waits for calls in flight, and deregisters it unless its
    /// owner would register it again.
    pub(super) async fn drain(
        &self,
        wait: Duration,
        consent: &Consent,
        expiry: &Expiry,
    ) -> Result<(), Failure> {
        let instance = self.find().await?;
        let id = &self.instance;
        let node = &instance.node.name;
        instance.warn_if_last();
        let question = if instance.would_return() {
            "Drain"
        } else {
            "Drain and deregister"
        };
        consent.require(&format!("{question} {id} on {node}?"))?;

        // The signal handlers are installed before the maintenance begins, so that an interrupted
        // drain always says in which state it has left the instance.
        let mut terminate = listen(SignalKind::terminate())?;
        let mut interrupt = listen(SignalKind::interrupt())?;
        instance.subject().start(DRAINED, expiry).await?;
        print_note(format!(
            "Waiting {} for calls in flight",
            GoDuration::from(wait)
        ));

        let undo = format!("`callboard services maintenance -disable -node {node} {id}`");
        let stopped = || {
            Failure::new(
                Kind::Partial,
                format!("interrupted; {id} stays registered and in maintenance"),
            )
            .hint(format!("{undo} puts it back into use"))
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            _ = terminate.recv() => return Err(stopped()),
            _ = interrupt.recv() => return Err(stopped()),
        }

        // The instance is read again: during the wait it may have been put back, or have left.
        let same = Which {
            instance: id.clone(),
            node: Some(node.clone()),
            client: self.client.clone(),
        };
        match same.find().await {
            Ok(current) if Status::of(&current.node.checks_of(id)) != Status::Maintenance => {
                return Err(Failure::new(
                    Kind::Conflict,
                    format!("{id} was put back into use during the drain"),
                ));
            }
            Ok(current) if current.would_return() => {
                let owner = if current.owner == Owner::Application {
                    "its application"
                } else {
                    "the agent of its node"
                };
                print_note(format!(
                    "It stays listed as drained while {owner} registers it; {undo} ends the drain"
                ));
                return print_line(format!("{id} is drained"));
            }
            Ok(current) => current.deregister().await?,
            // The instance has deregistered itself.
            Err(failure) if failure.kind == Kind::NotFound => {}
            Err(failure) => return Err(failure),
        }

        print_note(format!(
            "If it registers again within {expiry}, it is still drained; {undo} ends the drain"
        ));
        print_line(format!("{id} is drained and deregistered"))
    }

    /// Restores the weights from the instance's registration.
    pub(super) async fn reset_weight(&self) -> Result<(), Failure> {
        let id = &self.instance;
        let node = match self.find().await {
            Ok(instance) => instance.node.name,
            Err(failure) => self.node_of_deregistered(failure).await?,
        };
        let doing = format!("resetting the weight of {id}");
        let target = DecisionKind::Weight.target(&node, id);
        print_line(
            if decisions::end(&self.client.api()?, &doing, target).await? {
                format!("{id} has its registered weight again")
            } else {
                format!("{id} has its registered weight already")
            },
        )
    }

    /// The node of an instance that was not found, if there are decisions about it; otherwise the
    /// failure of the search.
    async fn node_of_deregistered(&self, failure: Failure) -> Result<String, Failure> {
        if failure.kind != Kind::NotFound || self.instance.is_empty() {
            return Err(failure);
        }
        let mut found = decisions::of_deregistered(&self.client.api()?, &self.instance).await?;
        found.retain(|row| {
            self.node
                .as_ref()
                .is_none_or(|name| name.eq_ignore_ascii_case(&row.node))
        });
        match &found[..] {
            [] => Err(failure),
            [row] => Ok(row.node.clone()),
            [first, ..] => Err(Failure::usage(format!(
                "{} nodes had an instance {:?}",
                found.len(),
                self.instance
            ))
            .hint(format!("name its node, for example -node {}", first.node))),
        }
    }

    /// Finds the one instance that the arguments name, who keeps it registered, and whether it is
    /// the last usable one of its service.
    pub(super) async fn find(&self) -> Result<Instance, Failure> {
        let api = self.client.api()?;
        let id = self.instance.clone();
        let mut nodes = Node::with_id(&api, &id).await?;
        if !instances(&nodes).any(|(_, instance)| instance.id == id) {
            return Err(unknown_instance(&id, &Node::all(&api).await?));
        }

        let (place, definition) = self.select(&nodes)?;
        if definition.service == CONSUL_SERVICE {
            let failure =
                Failure::usage("the service consul stands for the servers, and cannot be changed");
            return Err(failure.hint("`callboard leave` takes a server out of the cluster"));
        }

        let node = nodes.swap_remove(place);
        let is_last = !has_alternative(&api, &node, &definition).await?;

        // An application that registers itself marks its instance with the time of its start.
        let meta = definition.meta.as_ref();
        let owner = match node.agent_check() {
            _ if meta.is_some_and(|meta| meta.contains_key(STARTED_META)) => Owner::Application,
            None => Owner::Catalog,
            Some(_) if node.is_contacted(&api).await? => Owner::ContactedAgent,
            Some(_) => Owner::OtherAgent,
        };
        Ok(Instance {
            api,
            id,
            node,
            definition,
            owner,
            is_last,
        })
    }

    /// Selects among the instances with the id, of which there is one at least, by `-node`. Returns
    /// the index of its node in `nodes`, and the instance.
    fn select(&self, nodes: &[Node]) -> Result<(usize, WithJson<Definition>), Failure> {
        let id = &self.instance;
        let mut found: Vec<_> = instances(nodes)
            .filter(|(_, instance)| instance.id == *id)
            .collect();

        // An id is unique only on its node.
        let hint = format!(
            "name its node, for example -node {}",
            nodes[found[0].0].name
        );
        found.retain(|(at, _)| {
            self.node
                .as_ref()
                .is_none_or(|name| name.eq_ignore_ascii_case(&nodes[*at].name))
        });
        match found[..] {
            [(place, instance)] => Ok((place, instance.clone())),
            [] => Err(Failure::new(
                Kind::NotFound,
                format!("there is no instance {id:?} on that node"),
            )
            .hint(hint)),
            _ => Err(
                Failure::usage(format!("{} nodes have an instance {id:?}", found.len())).hint(hint),
            ),
        }
    }
}

/// The error for an id that none of these nodes has.
fn unknown_instance(id: &str, nodes: &[Node]) -> Failure {
    let ids = instances(nodes).map(|(_, instance)| instance.id.clone());
    let failure = unknown("instance", id, ids, "callboard services get SERVICE");
    if instances(nodes).any(|(_, instance)| instance.service == id) {
        failure.hint(format!(
            "{id} is a service; `callboard services get {id}` lists its instances"
        ))
    } else {
        failure
    }
}

/// Whether callers have a usable instance of the service beside this one.
async fn has_alternative(api: &Api, node: &Node, instance: &Definition) -> Result<bool, Failure> {
    let target = Target::of(HEALTH, &instance.service);
    let entries: Vec<Entry> = api.json("reading the service", target).await?;
    Ok(entries.iter().any(|other| {
        let is_same = other.node.node == node.name && other.service.id == instance.id;
        let checks: Vec<_> = other.checks.iter().collect();
        !is_same && Status::of(&checks).is_usable()
    }))
}

/// All instances, each with the index of its node.
fn instances(nodes: &[Node]) -> impl Iterator<Item = (usize, &WithJson<Definition>)> {
    nodes
        .iter()
        .enumerate()
        .flat_map(|(at, node)| node.services.iter().map(move |instance| (at, instance)))
}

impl Instance {
    /// Sets the instance's passing weight, and optionally its warning weight.
    pub(super) async fn set_weight(
        &self,
        passing: u16,
        warning: Option<u16>,
        expiry: &Expiry,
    ) -> Result<(), Failure> {
        let doing = format!("setting the weight of {}", self.id);
        let target = DecisionKind::Weight
            .target(&self.node.name, &self.id)
            .parameter("passing", passing);
        let target = target.maybe(
            "warning",
            warning.map(|weight| weight.to_string()).as_deref(),
        );
        decisions::make(&self.api, &doing, target, expiry).await?;
        print_line(format!(
            "The weight of {} is {passing}; it was {}",
            self.id,
            json!(self.definition.weights.passing)
        ))
    }

    /// Whether its owner is alive, and would undo a deregistration.
    fn would_return(&self) -> bool {
        let is_alive = |check: &HealthCheck| check.status != CheckStatus::Critical;
        match self.owner {
            Owner::Application => self
                .node
                .checks
                .iter()
                .any(|check| *check.instance.as_str() == self.id && is_alive(check)),
            // Even an agent that is down keeps the instance in its data directory.
            Owner::OtherAgent => true,
            Owner::ContactedAgent | Owner::Catalog => false,
        }
    }

    async fn deregister(&self) -> Result<(), Failure> {
        let doing = format!("deregistering {}, which stays drained", self.id);
        if self.owner == Owner::Catalog || self.api.remote_datacenter().await?.is_some() {
            let body = json!({"Node": self.node.name, "ServiceID": self.id});
            self.api
                .put_json(&doing, Target::new("/v1/catalog/deregister"), &body)
                .await?;
        } else {
            self.api
                .put(
                    &doing,
                    self.scoped(Target::of("/v1/agent/service/deregister/", &self.id)),
                    "",
                )
                .await?;
        }
        Ok(())
    }

    fn subject(&self) -> Subject<'_> {
        Subject {
            api: &self.api,
            node: &self.node,
            instance: &self.id,
            is_local: self.owner == Owner::ContactedAgent,
        }
    }

    fn warn_if_last(&self) {
        if self.is_last {
            print_note(format!(
                "warning: {} has no other usable instance",
                self.definition.service
            ));
        }
    }

    /// With the name of its own node, an agent would leave the instance to an application.
    fn scoped(&self, target: Target) -> Target {
        target.parameter_if("node", &self.node.name, self.owner != Owner::ContactedAgent)
    }
}
