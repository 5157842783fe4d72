//! The resources of called services, built once for all clients that need the same ones.
//!
//! The first stream that wakes after a change builds the new resources from the current state of
//! the registry; the others reuse them. All resources of a service come from one state, so routes
//! never name clusters that are not there.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Once, Weak};

use callboard_cluster::Cluster;
use callboard_cluster::acl::{Access, Secret};
use callboard_common::grpc_rules::ignored_by_grpc;
use callboard_node::catalog::client_rules::remove_unusable;
use callboard_node::catalog::service_entry;
use callboard_node::connect::domain;
use callboard_node::datacenters::copies::{Copies, CopyView, instance_for_wan, node_for_wan};
use callboard_node::telemetry::Gauge;
use callboard_proto::acl::{Level, Resource as AclResource};
use callboard_proto::api::discovery_chain::{Chain, ChainRequest, Target};
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::check::CALLERS_VERDICT;
use callboard_proto::config_entry::compile::CompileRequest;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, UpstreamConfig};
use callboard_proto::filter::Filter;
use callboard_proto::instance::UDP_META;
use callboard_proto::spill::{self, Capacity};
use callboard_proto::text::Text;
use callboard_proto::{CheckStatus, Index, Instance, InstanceId, Node, ServiceName, ports};
use callboard_registry::{CHAIN_KINDS, ChangedTopics, InstanceRow, Registry, Topic};
use parking_lot::Mutex;
use tracing::warn;

use crate::build::{self, Backend, ClientKind, Input, Resource};
use crate::host_names::HostNames;
use crate::ignored::{IgnoredRules, IgnoredRulesGuard};
use crate::message::Cluster as ClusterMessage;
use crate::remote::{Expiry, RemoteKey, Triggers};
use crate::removal;
use crate::shares::{self, Shares};

/// The metadata key of an instance or a node for its zone.
const ZONE: &str = "zone";

/// The addresses of instances.
type Addresses = HashSet<(IpAddr, u16)>;

/// The properties of a client that determine its resources.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct FeedKey {
    pub(crate) service: String,
    pub(crate) client: ClientKind,
    pub(crate) zone: String,
    /// Limits and ejection, as JSON.
    pub(crate) settings: String,
    /// See [`permissions`].
    pub(crate) permissions: Option<String>,
    pub(crate) remote: RemoteKey,
}

impl FeedKey {
    /// The service, and the named port that a gRPC client selects. Envoy calls proxies, which have
    /// one port.
    fn called(&self) -> (&str, Option<&str>) {
        if self.client == ClientKind::Envoy {
            (&self.service, None)
        } else {
            ports::split(&self.service)
        }
    }
}

/// The fingerprint of a client's permissions; `None` if it may read every instance, so that all
/// such clients share feeds.
pub(crate) fn permissions(access: &Access) -> Option<String> {
    let reads_all = |resource| access.may_all_under(resource, "", Level::Read);
    let is_limited = !reads_all(AclResource::Node) || !reads_all(AclResource::Service);
    access
        .fingerprint()
        .filter(|_| is_limited)
        .map(str::to_owned)
}

/// The feeds that have readers.
pub(crate) struct Feeds {
    feeds: Arc<Mutex<HashMap<FeedKey, Weak<Feed>>>>,
    pub(crate) ignored: Arc<IgnoredRules>,
}

impl Feeds {
    /// `ignored_rules` counts the rules that clients ignore.
    pub(crate) fn new(ignored_rules: Gauge) -> Feeds {
        Feeds {
            feeds: Arc::default(),
            ignored: IgnoredRules::counted_by(ignored_rules),
        }
    }

    pub(crate) fn get(&self, key: FeedKey) -> Arc<Feed> {
        let mut feeds = self.feeds.lock();
        if let Some(feed) = feeds.get(&key).and_then(Weak::upgrade) {
            return feed;
        }
        let feed = Arc::new(Feed {
            key: key.clone(),
            feeds: Arc::downgrade(&self.feeds),
            ignored: self.ignored.clone(),
            built: Mutex::default(),
            removals: Arc::default(),
            denial_logged: Once::new(),
        });
        feeds.insert(key, Arc::downgrade(&feed));
        feed
    }
}

/// The resources of one service for one kind of client.
pub(crate) struct Feed {
    key: FeedKey,
    feeds: Weak<Mutex<HashMap<FeedKey, Weak<Feed>>>>,
    ignored: Arc<IgnoredRules>,
    built: Mutex<Option<Arc<FeedResources>>>,
    removals: Arc<Mutex<Removals>>,
    denial_logged: Once,
}

impl Drop for Feed {
    fn drop(&mut self) {
        let Some(feeds) = self.feeds.upgrade() else {
            return;
        };
        let mut feeds = feeds.lock();
        // A newer feed may already have replaced this one under the key.
        if feeds
            .get(&self.key)
            .is_some_and(|feed| feed.strong_count() == 0)
        {
            feeds.remove(&self.key);
        }
    }
}

/// The version of everything that resources were built from. While it is equal, they are current.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Revision {
    restore_generation: u64,
    rules: Index,
    /// The newest change of an instance of any target.
    instances: Index,
    /// How many removals have been verified, and are to be passed on.
    confirmed: usize,
}

/// The resources in one state of the registry.
pub(crate) struct FeedResources {
    revision: Revision,
    pub(crate) chain: Chain,
    pub(crate) listener: Option<Arc<Resource>>,
    pub(crate) routes: Option<Arc<Resource>>,
    /// The clusters, not encoded, because each proxy adds its TLS settings.
    pub(crate) clusters: Vec<ClusterMessage>,
    /// The encoded clusters.
    pub(crate) encoded: Vec<Arc<Resource>>,
    pub(crate) endpoints: Vec<Arc<Resource>>,
    /// Whether any instance of a target is registered.
    pub(crate) is_known: bool,
    /// Whether instances are missing only until their host names are resolved.
    pub(crate) awaits_names: bool,
    host_names: HostNames,
    backends: BTreeMap<String, Vec<Backend>>,
    shares: Shares,
    expiry: Option<Expiry>,
    _ignored: IgnoredRulesGuard,
}

impl FeedResources {
    /// The topics that can change the resources.
    pub(crate) fn topics(&self) -> impl Iterator<Item = Topic> {
        let services = self
            .chain
            .targets
            .values()
            .filter_map(|target| ServiceName::parse(&target.service).ok());
        let rules = CHAIN_KINDS
            .into_iter()
            .map(Topic::Config)
            .chain([Topic::CaRoots]);
        let rules = rules.chain(self.expiry.as_ref().map(|expiry| expiry.topic.clone()));
        rules.chain(
            services
                .map(|name| Topic::Service(name.folded()))
                .collect::<Vec<_>>(),
        )
    }
}

/// The instances of one target.
#[derive(Default)]
struct TargetInstances {
    /// Those that can be called, and that the client may read.
    callable: Vec<Backend>,
    /// The addresses of all registered ones.
    listed: Addresses,
    capacity: Capacity,
}

/// The instances of all targets of a chain, by the ID of the target.
#[derive(Default)]
struct ChainInstances {
    backends: BTreeMap<String, Vec<Backend>>,
    capacities: BTreeMap<String, Capacity>,
    /// Whether any instance is registered.
    is_known: bool,
    host_names: HostNames,
    /// The changes of remote instances.
    triggers: Triggers,
    /// The remote targets that the client cannot have, each with the reason.
    unavailable: Vec<String>,
}

/// The inputs of a feed.
pub(crate) struct FeedSource<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) datacenter: &'a Text,
    /// The permissions that the key of the feed stands for.
    pub(crate) access: &'a Access,
    pub(crate) token: &'a Secret,
    pub(crate) copies: &'a Copies,
}

impl Feed {
    /// The resources in the current state. `None` if the config entries contradict each other,
    /// which writes prevent.
    pub(crate) fn read(&self, source: &FeedSource<'_>) -> Option<Arc<FeedResources>> {
        let mut built = self.built.lock();
        // Read under the lock, so that an older state never replaces a newer one.
        let registry = source.cluster.registry();
        if let Some(built) = built
            .as_ref()
            .filter(|built| built.revision == self.revision(&registry, &built.chain))
            && !built.expiry.as_ref().is_some_and(Expiry::is_over)
        {
            return Some(built.clone());
        }

        // After a failure, clients keep the last resources.
        match self.build(source, &registry, built.as_deref()) {
            Ok(new) => *built = Some(Arc::new(new)),
            Err(error) => warn!(
                service = self.key.service,
                error, "the rules of a service cannot be sent over xDS"
            ),
        }
        built.clone()
    }

    fn revision(&self, registry: &Registry, chain: &Chain) -> Revision {
        let services = chain
            .targets
            .values()
            .filter_map(|target| ServiceName::parse(&target.service).ok());
        let of_service = |name: ServiceName| match self.key.client {
            ClientKind::Envoy => registry.mesh_index(&name),
            _ => registry.service_index(&name),
        };
        Revision {
            restore_generation: registry.restore_generation(),
            rules: CHAIN_KINDS
                .into_iter()
                .map(|kind| registry.config_index(kind))
                .fold(registry.ca_index(), Ord::max),
            instances: services.map(of_service).max().unwrap_or_default(),
            confirmed: self.removals.lock().confirmed.len(),
        }
    }

    /// Builds the xDS resources for calls to this feed's service, from one state of the registry.
    /// `before` is the previous result: the targets' shares of the calls continue from it, and so
    /// do instances that clients keep after a mass removal.
    fn build(
        &self,
        source: &FeedSource<'_>,
        registry: &Arc<Registry>,
        before: Option<&FeedResources>,
    ) -> Result<FeedResources, String> {
        let settings: UpstreamConfig =
            serde_json::from_str(&self.key.settings).map_err(|error| error.to_string())?;
        let (service, datacenter) = spill::split(self.key.called().0);
        let datacenter = datacenter.unwrap_or(source.datacenter);
        let mut chain = self.compile(registry, service, datacenter, &settings)?;

        // Rules that a client would reject are removed, or it would reject all the others with
        // them. `ignored` collects a note for operators about each rule that has no effect.
        let mut ignored = match self.key.client {
            ClientKind::Envoy => Vec::new(),
            _ => ignored_by_grpc(&chain),
        };
        ignored.extend(remove_unusable(&mut chain));

        let ChainInstances {
            backends,
            capacities,
            is_known,
            host_names,
            mut triggers,
            unavailable,
        } = self.instances(source, registry, &chain, before)?;
        ignored.extend(unavailable);
        let awaits_names = host_names.follow(&mut triggers);

        // Calls return to a recovered target in steps, each of which needs new resources.
        let shares = before
            .map_or(&Shares::default(), |before| &before.shares)
            .next(registry, &mut chain, &capacities);
        shares.move_unserved_splits(registry, &mut chain, &capacities);
        if !shares.returning.is_empty() {
            triggers.after(shares::STEP);
        }

        let input = Input {
            service: &self.key.service,
            chain: &chain,
            settings: &settings,
            client: self.key.client,
            zone: &self.key.zone,
            backends: &backends,
            shares: &shares.by_target,
        };
        let resources = build::build(&input);
        let encode =
            |cluster: &ClusterMessage| Arc::new(Resource::new(cluster.name.clone(), cluster));
        Ok(FeedResources {
            revision: self.revision(registry, &chain),
            listener: resources.listener.map(Arc::new),
            routes: resources.routes.map(Arc::new),
            encoded: resources.clusters.iter().map(encode).collect(),
            clusters: resources.clusters,
            endpoints: resources.endpoints.into_iter().map(Arc::new).collect(),
            is_known,
            awaits_names,
            host_names,
            chain,
            backends,
            shares,
            expiry: triggers.start(source.cluster, service),
            _ignored: self.ignored.hold(service, ignored),
        })
    }

    /// The discovery chain of a service. Only a proxy can choose the protocol of an upstream.
    fn compile(
        &self,
        registry: &Registry,
        service: &str,
        datacenter: &str,
        settings: &UpstreamConfig,
    ) -> Result<Chain, String> {
        let mut request = ChainRequest::default();
        if self.key.client == ClientKind::Envoy {
            request.override_protocol.clone_from(&settings.protocol);
        }
        let asked = CompileRequest {
            service,
            datacenter,
            trust_domain: &domain(registry.trust_domain()),
            request: &request,
        };
        registry.chain(asked).map_err(|error| error.to_string())
    }

    /// Collects the instances of each target of a chain.
    fn instances(
        &self,
        source: &FeedSource<'_>,
        registry: &Arc<Registry>,
        chain: &Chain,
        before: Option<&FeedResources>,
    ) -> Result<ChainInstances, String> {
        let mut all = ChainInstances::default();
        for target in chain.targets.values() {
            // The instances of another datacenter are read from a local copy of its data. Such a
            // target is left out until that copy has arrived.
            let mut copy = None;
            if !target.datacenter.eq_ignore_ascii_case(source.datacenter) {
                match all
                    .triggers
                    .read(source.copies, &self.key.remote, source.token, target)
                {
                    Ok(view) => copy = view,
                    Err(reason) => all
                        .unavailable
                        .push(format!("target {}: {reason}", target.id)),
                }
                if copy.is_none() {
                    continue;
                }
            }

            let known_names = before.map(|before| &before.host_names);
            let resolve = |address: &Text| all.host_names.address(address, known_names);
            let mut found =
                self.target_instances(registry, copy.as_ref(), target, source, resolve)?;
            all.is_known |= !found.listed.is_empty();

            // Instances that clients keep after a mass removal count as healthy.
            if let Some(old) = before.and_then(|before| before.backends.get(&target.id)) {
                for kept in self.kept(source.cluster, target, old, &found.callable, &found.listed) {
                    found.capacity.add(kept.weight, kept.weight);
                    found.callable.push(kept);
                }
            }
            all.backends.insert(target.id.clone(), found.callable);
            all.capacities.insert(target.id.clone(), found.capacity);
        }
        Ok(all)
    }

    /// Collects the instances of a target that the client may call, with the target's capacity. For
    /// a target in another datacenter they come from `copy`, the local copy of that datacenter's
    /// data.
    fn target_instances(
        &self,
        registry: &Arc<Registry>,
        copy: Option<&CopyView>,
        target: &Target,
        source: &FeedSource<'_>,
        mut resolve: impl FnMut(&Text) -> Option<IpAddr>,
    ) -> Result<TargetInstances, String> {
        // A copy brings its own registry, and the permissions that apply to it.
        let (registry, access) = copy.map_or((registry, source.access), |copy| {
            (&copy.registry, &copy.access)
        });
        let datacenter = &Text::from(target.datacenter.as_str());
        let translates = copy.is_some() && self.key.remote.translates_addresses;

        // A stored rule may name a service that cannot exist, which must not stop the other rules.
        let Ok(name) = ServiceName::parse(&target.service) else {
            return Ok(TargetInstances::default());
        };
        let filter = Filter::<ServiceEntry>::parse(&target.subset.filter)
            .map_err(|error| error.to_string())?;

        // Envoy calls the proxies of a service, and a gRPC client the service itself.
        let rows: Vec<(&Arc<Node>, &Arc<InstanceRow>)> = match self.key.client {
            ClientKind::Envoy => registry.mesh_service(&name).collect(),
            _ => registry.service(&name).collect(),
        };

        let mut found = TargetInstances::default();
        found.capacity.is_cut_off = copy.is_some_and(|copy| !copy.is_live);
        for (node, instance) in rows {
            let translated = translates.then(|| {
                (
                    Arc::new(node_for_wan(node)),
                    Arc::new(instance_for_wan(instance)),
                )
            });
            let (node, instance) = translated
                .as_ref()
                .map_or((node, instance), |(node, instance)| (node, instance));
            let port = instance.port_of(self.key.called().1);
            let Some((address, port)) = resolve(address_of(node, instance)).zip(port) else {
                continue;
            };

            // The address is recorded before any filter, so that an instance that is hidden or
            // critical is not mistaken for a deregistered one.
            found.listed.insert((address, port));
            if !self.may_read(access, &target.service, node) {
                continue;
            }
            let is_in_subset = target.subset.filter.is_empty()
                || filter.matches(&service_entry(registry, node, instance, datacenter));
            if port == 0 || !is_in_subset || instance.meta.get(UDP_META).is_some() {
                continue;
            }

            // An instance with weight 0 gets no calls, but still counts towards the target's full
            // capacity, and so shows how much of that is missing.
            let weight = weight(registry, node, instance, target.subset.only_passing);
            found.capacity.add(weight, instance.weights.passing.into());
            if weight > 0 {
                found.callable.push(Backend {
                    address,
                    port,
                    weight,
                    zone: zone(node, instance),
                    is_suspect: has_verdict(registry, node, instance),
                });
            }
        }
        Ok(found)
    }

    /// Whether the client may read the instances of a service on a node. The first denial is
    /// logged.
    fn may_read(&self, access: &Access, service: &str, node: &Node) -> bool {
        let permitted = access
            .permit(AclResource::Service, service, Level::Read)
            .and_then(|()| access.permit(AclResource::Node, node.name.as_str(), Level::Read));
        if let Err(denial) = &permitted {
            self.denial_logged.call_once(|| {
                warn!(
                    service = self.key.service,
                    %denial,
                    "an xDS client does not get all instances"
                );
            });
        }
        permitted.is_ok()
    }

    /// Returns the deregistered instances of a target that clients should go on calling.
    ///
    /// When nearly all instances disappear at once, the registry may be wrong. A background job
    /// then verifies the removal: clients keep the instances until those stop accepting
    /// connections, or a time limit passes. `before` and `now` are the callable instances, and
    /// `listed` has the addresses of all registered ones.
    fn kept(
        &self,
        cluster: &Cluster,
        target: &Target,
        before: &[Backend],
        now: &[Backend],
        listed: &Addresses,
    ) -> Vec<Backend> {
        // A removal that has been verified is passed on, and one that is being verified is not.
        let missing = removal::missing(before, listed);
        let mut removals = self.removals.lock();
        if removals.confirmed.remove(&target.id) || missing.is_empty() {
            return Vec::new();
        }
        if removals.checked.contains(&target.id) {
            return missing;
        }
        if !removal::is_suspicious(before, now, missing.len()) {
            return Vec::new();
        }

        // This is a new mass removal.
        removals.checked.insert(target.id.clone());
        let service = target.service.as_str();
        let instances = missing.len();
        warn!(
            service,
            instances,
            "nearly all instances disappeared at once; clients keep them while they accept \
             connections"
        );

        // The verification ends without a change of the registry, so the job itself wakes the
        // streams.
        let removals = self.removals.clone();
        let hub = cluster.hub().clone();
        let id = target.id.clone();
        let topic = ServiceName::parse(service)
            .map_or(Topic::Services, |name| Topic::Service(name.folded()));
        let addresses = missing
            .iter()
            .map(|backend| SocketAddr::new(backend.address, backend.port))
            .collect();
        cluster.tasks().job("removal of instances", async move {
            removal::gone(addresses).await;
            let mut removals = removals.lock();
            removals.checked.remove(&id);
            removals.confirmed.insert(id);
            drop(removals);
            let mut changed = ChangedTopics::default();
            changed.add(topic);
            hub.publish(&changed);
        });
        missing
    }
}

/// Removals of nearly all instances, by target.
#[derive(Default)]
struct Removals {
    /// Removals being verified; clients keep the instances meanwhile.
    checked: HashSet<String>,
    /// Verified removals, to be passed on.
    confirmed: HashSet<String>,
}

/// The address of an instance, or else of its node.
fn address_of<'a>(node: &'a Node, instance: &'a Instance) -> &'a Text {
    if instance.address.is_empty() {
        &node.address
    } else {
        &instance.address
    }
}

/// The zone of an instance, or else of its node; empty if neither has one.
fn zone(node: &Node, instance: &Instance) -> Text {
    let zone = instance.meta.get(ZONE).or_else(|| node.meta.get(ZONE));
    zone.cloned().unwrap_or_default()
}

/// Whether the leader has found that several callers fail at an instance.
fn has_verdict(registry: &Registry, node: &Node, instance: &Instance) -> bool {
    let mut checks = registry.checks_of(&node.name, &instance.id);
    checks.any(|check| check.id.as_str().starts_with(CALLERS_VERDICT))
}

/// The weight of an instance; 0 if it must not be called.
fn weight(registry: &Registry, node: &Node, instance: &Instance, only_passing: bool) -> u32 {
    let checks = registry.checks_of(&node.name, &InstanceId::none());
    let checks = checks.chain(registry.checks_of(&node.name, &instance.id));
    match checks
        .map(|check| check.status)
        .max()
        .unwrap_or(CheckStatus::Passing)
    {
        CheckStatus::Passing => instance.weights.passing.into(),
        CheckStatus::Warning if !only_passing => instance.weights.warning.into(),
        CheckStatus::Warning | CheckStatus::Critical => 0,
    }
}

/// The settings for calls from one service to another: the caller's settings, or the defaults of
/// the called service if the caller has none.
pub(crate) fn settings(registry: &Registry, caller: &str, service: &str) -> UpstreamConfig {
    let upstream_config_of = |name: &str| match registry
        .config(EntryKind::ServiceDefaults, name)
        .map(|row| &*row.entry)
    {
        Some(ConfigEntry::Defaults(defaults)) => defaults.upstream_config.as_ref(),
        _ => None,
    };

    let Some(of_caller) = upstream_config_of(caller).filter(|_| !caller.is_empty()) else {
        return upstream_config_of(service)
            .and_then(|called| called.defaults.clone())
            .unwrap_or_default();
    };

    // The caller's override for this service replaces its defaults field by field.
    let common = of_caller.defaults.clone().unwrap_or_default();
    let Some(overriding) = of_caller
        .overrides
        .iter()
        .find(|one| one.name.eq_ignore_ascii_case(service))
    else {
        return common;
    };
    UpstreamConfig {
        connect_timeout_ms: match overriding.connect_timeout_ms {
            0 => common.connect_timeout_ms,
            time => time,
        },
        limits: overriding.limits.clone().or(common.limits),
        passive_health_check: overriding
            .passive_health_check
            .clone()
            .or(common.passive_health_check),
        ..UpstreamConfig::default()
    }
}
