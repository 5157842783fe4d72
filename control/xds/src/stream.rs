//! The stream of one client: its subscriptions, its acknowledged resources, and the responses that
//! are due.
//!
//! A response waits until those before it are acknowledged, so a slow client costs little and gets
//! changes together. Resources are sent in an order in which none is used before it has arrived:
//!
//! | Client | Order | A cluster that no route names any longer |
//! | --- | --- | --- |
//! | gRPC | listeners, routes, clusters, endpoints: it asks for what the earlier ones name | stays until the client stops asking |
//! | Envoy | clusters, endpoints, listeners, routes; secrets and filters at any time | stays for some seconds after the routes |

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::watch::Subscription;
use callboard_node::telemetry::GaugeGuard;
use futures_util::Stream;
use tokio::time::Instant;
use tonic::{Status, Streaming};
use tracing::debug;

use crate::build::{ClientKind, Resource, plain_cluster};
use crate::client::Client;
use crate::feed::Feed;
use crate::ignored::IgnoredRulesGuard;
use crate::message::{DiscoveryRequest, DiscoveryResponse, ResourceError};
use crate::rejected::Rejected;
use crate::view::{ByName, Kind, Names, Wanted};
use crate::{Xds, services};

/// Changes within this time are batched, because a change of one node affects many services.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// The maximum number of names that a client may ask for, of all types together.
const NAMES_MAX: usize = 8192;
/// How long Envoy keeps a cluster after the routes that named it. Requests that already chose it
/// still find it.
const RETIRE_DELAY: Duration = Duration::from_secs(5);
/// How often the certificates of a proxy are checked; they are replaced long before they expire.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(30);
/// How long a client that knows another registry's endpoints keeps them after the start of this
/// node. Instances register again within that time.
const STARTUP_HOLD: Duration = Duration::from_secs(30);

/// The responses of a stream.
pub(crate) type Responses = Pin<Box<dyn Stream<Item = Result<DiscoveryResponse, Status>> + Send>>;

/// A client's subscription to one resource type, and the resources sent for it.
#[derive(Default)]
struct Interest {
    /// Whether the client has sent a request for this type.
    is_asked: bool,
    /// Whether it wants all resources.
    everything: bool,
    names: BTreeSet<String>,
    /// The resources as the client has them, once it has accepted the last response.
    at_client: ByName,
    /// The number of the last response; 0 before the first.
    nonce: u64,
    awaits_answer: bool,
    /// The version that it brought from an earlier stream.
    brought: String,
    rejected: Rejected,
}

impl Interest {
    /// Replaces the names that the client asks for. Returns whether they have changed.
    fn subscribe(&mut self, kind: Kind, names: BTreeSet<String>, version: String) -> bool {
        // Only in the first request does an empty list stand for all resources.
        if !self.is_asked {
            self.is_asked = true;
            self.everything = kind.is_complete() && names.is_empty();
            self.brought = version;
        }
        self.everything |= names.contains("*");

        // The client drops what it no longer asks for, and must get it again if it asks later.
        self.at_client
            .retain(|name, _| self.everything || names.contains(name));
        self.rejected.retain(&names);

        let has_changed = names != self.names;
        self.names = names;
        has_changed
    }

    /// Whether the client brought a version from another registry than the one with this ID.
    fn is_foreign(&self, registry: &str) -> bool {
        !self.brought.is_empty()
            && self
                .brought
                .split_once('.')
                .is_none_or(|(id, _)| id != registry)
    }
}

/// The interests of a client by type.
type Interests = [Interest; Kind::ALL.len()];

impl Names for Interests {
    fn of(&self, kind: Kind) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self[kind as usize].names.iter().map(String::as_str))
    }

    fn has_foreign_endpoints(&self, registry: &str) -> bool {
        self[Kind::Endpoints as usize].is_foreign(registry)
    }
}

/// The stream of one client.
pub(crate) struct ClientStream {
    xds: Arc<Xds>,
    client: Option<Client>,
    headers: tonic::metadata::MetadataMap,
    requests: Streaming<DiscoveryRequest>,
    interests: Interests,
    wanted: Wanted,
    /// The called services that have had an instance during this stream.
    known: BTreeSet<String>,
    /// The errors for names that get no resource.
    errors: Vec<ResourceError>,
    /// Keeps the feeds alive.
    feeds: Vec<Arc<Feed>>,
    /// Keeps the ignored settings counted.
    ignored: Option<IgnoredRulesGuard>,
    /// Clusters that no route names any longer, with their endpoints, and their removal time.
    retiring: BTreeMap<String, Retiring>,
    subscription: Option<Subscription>,
    _open: GaugeGuard,
}

struct Retiring {
    cluster: Arc<Resource>,
    endpoints: Option<Arc<Resource>>,
    until: Option<Instant>,
}

/// Starts the stream of responses to one xDS client's requests. It ends with an error when this
/// node has been without a leader for too long; the client keeps its resources and tries another
/// server.
pub(crate) fn open(
    xds: Arc<Xds>,
    headers: tonic::metadata::MetadataMap,
    requests: Streaming<DiscoveryRequest>,
) -> Responses {
    let stream = ClientStream {
        client: None,
        headers,
        requests,
        interests: Default::default(),
        wanted: Wanted::default(),
        known: BTreeSet::new(),
        errors: Vec::new(),
        feeds: Vec::new(),
        ignored: None,
        retiring: BTreeMap::new(),
        subscription: None,
        _open: xds.telemetry.xds_stream(),
        xds,
    };

    // An error is the last item of the stream.
    let responses = futures_util::stream::unfold(Some(stream), |stream| async move {
        let mut stream = stream?;
        let xds = stream.xds.clone();
        let next = tokio::select! {
            biased;
            () = xds.cluster.until_cut_off() => {
                Err(Status::unavailable(callboard_cluster::Error::NoLeader.to_string()))
            }
            next = stream.next() => next,
        };
        match next {
            Ok(response) => Some((Ok(response?), Some(stream))),
            Err(status) => Some((Err(status), None)),
        }
    });
    Box::pin(responses)
}

impl ClientStream {
    /// Waits for the next response; `None` when the client or this node ends the stream.
    async fn next(&mut self) -> Result<Option<DiscoveryResponse>, Status> {
        let stop = self.xds.stop.clone();
        loop {
            // A client with resources from another cluster id, as after a loss of data, gets no
            // response shortly after this node's start. It keeps what it has while instances
            // register again.
            let held_until = self
                .brings_foreign_resources()
                .then(|| self.xds.started + STARTUP_HOLD);
            if held_until.is_none()
                && let Some(response) = self.due()
            {
                self.xds.telemetry.xds().count_response();
                return Ok(Some(response));
            }

            let tick = held_until.unwrap_or_else(|| self.next_tick());
            tokio::select! {
                request = self.requests.message() => match request {
                    Ok(Some(request)) => self.handle_request(request).await?,
                    Ok(None) => return Ok(None),
                    Err(status) => {
                        debug!(
                            error = &status as &dyn std::error::Error,
                            "an xDS client ended its stream"
                        );
                        return Ok(None);
                    }
                },
                () = changed(&mut self.subscription) => {
                    tokio::time::sleep(BATCH_DELAY).await;
                    self.refresh().await?;
                }
                () = tokio::time::sleep_until(tick) => self.refresh().await?,
                () = stop.cancelled() => return Ok(None),
            }
        }
    }

    /// When to refresh the resources even without a change.
    fn next_tick(&self) -> Instant {
        let far = match self.client.as_ref().map(|client| client.kind) {
            Some(ClientKind::Envoy) => CERTIFICATE_INTERVAL,
            _ => STARTUP_HOLD,
        };
        self.retiring
            .values()
            .filter_map(|one| one.until)
            .min()
            .unwrap_or_else(|| Instant::now() + far)
    }

    /// Handles a request, which subscribes to resources and also answers the last response.
    async fn handle_request(&mut self, request: DiscoveryRequest) -> Result<(), Status> {
        let is_first = self.client.is_none();
        // Clients need to identify themselves only in the first request of a stream.
        if is_first {
            let client = Client::of(request.node.unwrap_or_default(), &self.headers);
            debug!(client = client.id, kind = ?client.kind, "an xDS client connected");
            self.client = Some(client);
            self.until_ready().await?;
        }

        let Some(kind) = Kind::ALL
            .into_iter()
            .find(|kind| kind.url() == request.type_url)
        else {
            debug!(
                kind = request.type_url,
                "an xDS client asked for a type of resource that is not served"
            );
            return Ok(());
        };

        // A request with an earlier nonce was sent before the last response arrived. The client
        // will repeat it.
        let interest = &mut self.interests[kind as usize];
        let is_stale = interest.is_asked
            && interest.nonce > 0
            && request.response_nonce != interest.nonce.to_string();
        if is_stale {
            return Ok(());
        }

        // Later requests with the same nonce only change the subscription.
        if std::mem::take(&mut interest.awaits_answer) {
            match request.error_detail.zip(self.client.as_ref()) {
                Some((error, client)) => {
                    interest
                        .rejected
                        .nack(&self.xds, client, kind, &error.message);
                }
                None => interest.rejected.ack(),
            }
        }

        let names = request.resource_names.into_iter().collect();
        let has_other_names = interest.subscribe(kind, names, request.version_info);
        let all_names: usize = self
            .interests
            .iter()
            .map(|interest| interest.names.len())
            .sum();
        if all_names > NAMES_MAX {
            return Err(Status::resource_exhausted(format!(
                "one client may ask for at most {NAMES_MAX} resources"
            )));
        }
        if has_other_names || is_first {
            self.refresh().await
        } else {
            Ok(())
        }
    }

    /// Waits until this node has applied its log and knows a leader, so that no client gets an
    /// earlier state. Versions contain the id of the cluster: without it, the next server would
    /// take them for those of another registry.
    async fn until_ready(&self) -> Result<(), Status> {
        use callboard_proto::api::query::Consistency;
        self.xds
            .cluster
            .query(Consistency::Leader)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        self.xds.cluster.wait_for_id().await;
        Ok(())
    }

    /// Computes the resources that the client should have in the current state.
    async fn refresh(&mut self) -> Result<(), Status> {
        let Some(client) = &self.client else {
            return Ok(());
        };
        if self.xds.acl.denies_provisionally() && !self.xds.acl.until_informed().await {
            // The client keeps its configuration, and connects again.
            return Err(Status::unavailable(
                "this node does not know the default policy yet",
            ));
        }

        let view = match client.kind {
            ClientKind::Envoy => crate::proxy::view(&self.xds, client).await?,
            _ => services::view(&self.xds, client, &self.interests, &mut self.known)?,
        };

        self.subscription = Some(view.subscription);
        self.feeds = view.feeds;
        self.ignored = view.ignored;
        self.errors = view.errors;
        let before = std::mem::replace(&mut self.wanted, view.wanted);
        if client.kind == ClientKind::Envoy {
            self.retire(&before);
        }
        Ok(())
    }

    /// Keeps the clusters that were removed, until Envoy has the new routes and some seconds have
    /// passed.
    fn retire(&mut self, before: &Wanted) {
        let [clusters, endpoints, ..] = &before.0;
        let now = &self.wanted.0[Kind::Cluster as usize];
        for (name, cluster) in clusters.iter().filter(|(name, _)| !now.contains_key(*name)) {
            let endpoints = endpoints.get(name).cloned();
            self.retiring.entry(name.clone()).or_insert(Retiring {
                cluster: cluster.clone(),
                endpoints,
                until: None,
            });
        }

        // A cluster that a route names again is not retired.
        let over = Instant::now();
        self.retiring.retain(|name, one| {
            !now.contains_key(name) && one.until.is_none_or(|until| until > over)
        });
    }

    /// Returns the next response that the client needs, if one may be sent yet. The types of
    /// resources are sent in the order in which this kind of client can apply them.
    fn due(&mut self) -> Option<DiscoveryResponse> {
        let client = self.client.as_ref()?;
        let is_envoy = client.kind == ClientKind::Envoy;
        // A gRPC client asks for what the earlier types name. Envoy must have a cluster before a
        // route names it.
        let order = if is_envoy {
            [Kind::Cluster, Kind::Endpoints, Kind::Listener, Kind::Routes]
        } else {
            [Kind::Listener, Kind::Routes, Kind::Cluster, Kind::Endpoints]
        };

        // Secrets and filters are sent out of turn: clusters and listeners wait for them, and the
        // filters carry the intentions, whose denials nothing may delay.
        for kind in [Kind::Secret, Kind::Filter] {
            if !self.interests[kind as usize].awaits_answer
                && let Some(response) = self.response(kind)
            {
                return Some(response);
            }
        }

        // Each type waits until the client has answered the responses of the types before it.
        for kind in order {
            if self.interests[kind as usize].awaits_answer {
                // Envoy acknowledges a changed cluster only when it has its endpoints, so those are
                // sent without waiting.
                let is_warming = is_envoy
                    && kind == Kind::Cluster
                    && !self.interests[Kind::Endpoints as usize].awaits_answer;
                return if is_warming {
                    self.response(Kind::Endpoints)
                } else {
                    None
                };
            }
            if is_envoy && kind == Kind::Listener && !self.has_endpoints() {
                return None;
            }
            if let Some(response) = self.response(kind) {
                return Some(response);
            }
        }

        // Envoy is up to date, so the replaced clusters can be retired.
        let until = Instant::now() + RETIRE_DELAY;
        for retiring in self.retiring.values_mut() {
            retiring.until.get_or_insert(until);
        }
        None
    }

    /// Whether the client has resources of another registry, while instances register again at this
    /// one after its start.
    fn brings_foreign_resources(&self) -> bool {
        let registry = self.xds.cluster.id();
        self.xds.started.elapsed() < STARTUP_HOLD
            && self
                .interests
                .iter()
                .any(|interest| interest.is_foreign(&registry))
    }

    /// Whether Envoy has the endpoints of every cluster, so that routes may name it.
    fn has_endpoints(&self) -> bool {
        let [clusters, endpoints, ..] = &self.interests;
        let expected = &self.wanted.0[Kind::Endpoints as usize];
        // Envoy never asks for the endpoints of a cluster that it has rejected.
        let is_accepted =
            |name: &String| clusters.rejected.is_empty() || endpoints.names.contains(name);
        clusters
            .at_client
            .keys()
            .filter(|name| expected.contains_key(*name) && is_accepted(name))
            .all(|name| endpoints.at_client.contains_key(name))
    }

    /// The resources of a type that the client should have now.
    fn due_of(&self, kind: Kind) -> ByName {
        let interest = &self.interests[kind as usize];
        let wanted = &self.wanted.0[kind as usize];
        // Envoy keeps a replaced cluster for a while, for the requests that have chosen it.
        let retired = |name: &String| {
            let one = self.retiring.get(name)?;
            match kind {
                Kind::Cluster => Some(&one.cluster),
                Kind::Endpoints => one.endpoints.as_ref(),
                Kind::Listener | Kind::Routes | Kind::Secret | Kind::Filter => None,
            }
        };

        // A client may ask for a cluster from an earlier stream that no rule names any longer. It
        // calls that cluster until it has the new routes, and a response without the cluster would
        // end these calls. So it gets a placeholder with that name.
        let placeholder = |name: &String| {
            let is_brought =
                kind == Kind::Cluster && !interest.everything && !interest.brought.is_empty();
            is_brought.then(|| Arc::new(Resource::new(name.clone(), &plain_cluster(name))))
        };

        let names: BTreeSet<&String> = match interest.everything {
            true if kind == Kind::Cluster => wanted.keys().chain(self.retiring.keys()).collect(),
            true => wanted.keys().collect(),
            false => interest.names.iter().collect(),
        };
        let found = names.into_iter().filter_map(|name| {
            // A client that still asks for a resource keeps the last one.
            let resource = wanted
                .get(name)
                .or_else(|| retired(name))
                .or_else(|| interest.at_client.get(name));
            Some((
                name.clone(),
                resource.cloned().or_else(|| placeholder(name))?,
            ))
        });
        found.collect()
    }

    /// The response for one type, if the client lacks something of it. It is recorded as sent.
    fn response(&mut self, kind: Kind) -> Option<DiscoveryResponse> {
        if !self.interests[kind as usize].is_asked {
            return None;
        }
        let due = self.due_of(kind);
        let registry = self.xds.cluster.id();
        let interest = &mut self.interests[kind as usize];

        // If nothing has changed, one resource of a rejected response is sent again by itself, to
        // find out which of them the client rejects.
        let mut changed: Vec<&Arc<Resource>> = due
            .values()
            .filter(|new| {
                interest
                    .at_client
                    .get(&new.name)
                    .is_none_or(|old| old.version != new.version)
            })
            .collect();
        if changed.is_empty() {
            changed.extend(
                std::iter::from_fn(|| interest.rejected.next_suspect())
                    .find_map(|name| due.get(&name)),
            );
        }

        // A response with clusters or listeners is *complete*: it lists all of them. So one is also
        // due after a removal, and as the first response even if it is empty.
        let is_first = interest.nonce == 0;
        let is_due = if kind.is_complete() {
            is_first || !changed.is_empty() || due.len() != interest.at_client.len()
        } else {
            !changed.is_empty()
        };
        if !is_due {
            interest.at_client = due;
            return None;
        }

        let renewed: Vec<String> = changed
            .iter()
            .map(|resource| resource.name.clone())
            .collect();
        let resources = if kind.is_complete() {
            due.values().collect()
        } else {
            changed
        };

        // The version covers all resources of the type, and names the registry that they are from.
        let version = due
            .values()
            .fold(0_u64, |sum, one| sum.rotate_left(7) ^ one.version);
        interest.nonce += 1;
        interest.awaits_answer = true;
        interest.rejected.sent(kind, &renewed);
        let response = DiscoveryResponse {
            version_info: format!("{registry}.{version:016x}"),
            resources: resources
                .into_iter()
                .map(|resource| resource.body.clone())
                .collect(),
            type_url: kind.url().to_owned(),
            nonce: interest.nonce.to_string(),
            resource_errors: if kind == Kind::Listener {
                self.errors.clone()
            } else {
                Vec::new()
            },
        };
        interest.at_client = due;

        if kind == Kind::Cluster {
            // Envoy waits for the endpoints of a cluster that changed, even if it had them.
            // Forgetting that they were sent makes them due again.
            let endpoints = &mut self.interests[Kind::Endpoints as usize];
            for name in &renewed {
                drop(endpoints.at_client.remove(name));
            }
        }
        Some(response)
    }
}

async fn changed(subscription: &mut Option<Subscription>) {
    match subscription {
        Some(subscription) => subscription.changed().await,
        None => std::future::pending().await,
    }
}
