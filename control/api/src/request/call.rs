//! A request with its route, as the handler sees it.
//!
//! A [`Call`] parses its options, scope and body on demand. The body has a size limit and a
//! timeout.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::View;
use callboard_cluster::acl::{Access, Secret};
use callboard_node::local_state::{Writer, Written};
use callboard_proto::acl::rows::TokenRow;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::agent::{NODE_ADDRESS_PARAM, NODE_PARAM};
use callboard_proto::api::limits::ADDRESS_MAX;
use callboard_proto::api::query::{
    NEAR_AGENT, Params, QueryError, ReadOptions, check_cache_control, parse_bool,
};
use callboard_proto::api::valid::{self, InvalidRequest};
use callboard_proto::text::Text;
use callboard_proto::{CheckId, Index, InstanceId, Node, NodeName};
use callboard_registry::{Author, Command, NodeUpdate, Outcome, Registration, Registry};
use http::HeaderValue;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;
use serde::Serialize;

use crate::api::Api;
use crate::guard::input::index;
use crate::request::body::RequestBody;
use crate::response::reply::{self, Failure, Response};

/// The beginning of the user agent of Consul's command and Go library.
pub(crate) const GO_CLIENT: &str = "Go-http-client";

/// The longest pause between two pieces of a body.
const BODY_IDLE_MAX: Duration = Duration::from_secs(30);
/// The largest body, in bytes, except for keys and transactions.
pub(crate) const BODY_MAX: usize = 512 * 1024;
/// The length of a token's description that the history keeps, in bytes.
const DESCRIPTION_KEPT: usize = 256;

/// A request with its route.
pub(crate) struct Call<'a> {
    pub(crate) api: &'a Api,
    /// The path of the route.
    pub(crate) route: &'static str,
    /// The part of the path after the route's prefix, decoded.
    pub(crate) rest: &'a str,
    pub(crate) params: Params<'a>,
    /// The query string as received.
    pub(crate) query: &'a str,
    pub(crate) accept_text: bool,
    /// Whether the user agent is [`GO_CLIENT`].
    pub(crate) is_go_client: bool,
    /// Whether the client asks for a change stream.
    pub(crate) accept_changes: bool,
    /// The request's `Cache-Control`.
    pub(crate) cache_control: Option<HeaderValue>,
    /// The client's address, if known.
    pub(crate) from: Option<IpAddr>,
    /// The caller's token; `None` if access control is off.
    pub(crate) token: Option<Secret>,
    /// The body, until it is read.
    pub(crate) body: Option<RequestBody>,
    /// The body after it was read, for a request that is forwarded then.
    pub(crate) received: Bytes,
    /// The node of the client agent that passed the request on.
    pub(crate) agent: Option<NodeName>,
    /// Present if a server of another datacenter passed the request on.
    pub(crate) link: Option<FromLink>,
    /// The datacenter from whose copy the query is being built.
    pub(crate) copy_of: Option<Text>,
    /// Whether `?index=` may be one of another cluster, which says nothing about this one.
    pub(crate) may_have_foreign_index: bool,
    /// A limit on the wait of a blocking query, besides the configured one.
    pub(crate) wait_limit: Option<Duration>,
    /// The unknown fields and parameters that were found so far; see
    /// [`crate::serve::unknown_input`].
    pub(crate) unknown: Vec<String>,
    /// Whether an unknown field fails the request.
    pub(crate) refuses_unknown: bool,
}

/// Marks a request that a client agent passed on, with its node.
#[derive(Clone)]
pub(crate) struct FromAgent(pub(crate) NodeName);

/// Marks a request that came over a link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FromLink {
    /// It names this datacenter.
    Named,
    /// It is a global write, whichever datacenter it names.
    ForPrimary,
}

impl<'a> Call<'a> {
    /// A call without a route or any input.
    pub(crate) fn bare(api: &'a Api, token: Option<Secret>) -> Call<'a> {
        Call {
            api,
            route: "",
            rest: "",
            params: Params::default(),
            query: "",
            accept_text: false,
            is_go_client: false,
            accept_changes: false,
            cache_control: None,
            from: None,
            token,
            body: None,
            agent: None,
            link: None,
            copy_of: None,
            may_have_foreign_index: false,
            wait_limit: None,
            received: Bytes::new(),
            unknown: Vec::new(),
            refuses_unknown: false,
        }
    }

    /// Whether the request creates a copy of an object of another cluster.
    pub(crate) fn imports(&self) -> bool {
        self.params.has("import")
    }

    /// The id of a new object. Only an import may choose it; other requests that do so get
    /// `refusal`.
    pub(crate) fn new_id(&self, given: &str, refusal: &str) -> Result<String, Failure> {
        if given.is_empty() {
            return Ok(uuid::Uuid::new_v4().to_string());
        }
        if !self.imports() {
            return Err(Failure::BadRequest(refusal.to_owned()));
        }
        self.permit(Resource::Acl, "", Level::Write)?;
        // The lowest ids are those of built-in objects.
        let id = uuid::Uuid::parse_str(given)
            .ok()
            .filter(|id| id.as_u128() > 0xff);
        let invalid = || {
            Failure::BadRequest("Invalid ID: a UUID that is not reserved is expected".to_owned())
        };
        id.map(|id| id.to_string()).ok_or_else(invalid)
    }

    /// The options that every read accepts.
    pub(crate) fn read_options(&self) -> Result<ReadOptions, Failure> {
        let mut options = ReadOptions::from_params(&self.params)?;
        if let Some(asked) = self.cache_control.as_ref().filter(|_| options.cached) {
            check_cache_control(
                asked
                    .to_str()
                    .map_err(|_not_ascii| QueryError::CacheControl)?,
            )?;
        }
        if options.near.as_deref() == Some(NEAR_AGENT) {
            options.near = Some(self.asked_node().to_string());
        }
        Ok(options)
    }

    /// The state of the registry with the consistency that a read asks for.
    pub(crate) async fn view(&self, options: &ReadOptions) -> Result<View, Failure> {
        Ok(self
            .api
            .cluster
            .query_within(options.consistency, options.max_stale)
            .await?)
    }

    /// The pairs of the query string that the body of a response depends on.
    pub(crate) fn selecting_pairs(&self) -> impl Iterator<Item = &str> {
        const OTHERS: [&str; 9] = [
            "",
            "index",
            "wait",
            "token",
            "cached",
            "stale",
            "consistent",
            "leader",
            "max_stale",
        ];
        self.query
            .split('&')
            .filter(|pair| !OTHERS.contains(&pair.split('=').next().unwrap_or_default()))
    }

    /// A text that is equal for reads of one `kind`, given in parts, that select the same.
    pub(crate) fn read_key(&self, kind: &[&str]) -> String {
        let kind_length: usize = kind.iter().map(|part| part.len()).sum();
        let mut key = String::with_capacity(
            kind_length + self.route.len() + self.query.len() + self.rest.len() + 4,
        );
        key.extend(kind.iter().copied());
        key.extend(["\n", self.route, "\n"]);
        key.extend(self.selecting_pairs().flat_map(|pair| [pair, "&"]));
        key.extend(["\n", self.rest]);
        key
    }

    /// A JSON response, which tells whether `access` has left anything out.
    pub(crate) fn filtered(&self, value: &impl Serialize, access: &Access) -> Response {
        let mut response = reply::json(value, self.pretty());
        reply::mark_missing(&mut response, access.missing());
        response
    }

    /// The datacenter that the query names, in lower case, unless it is this one.
    pub(crate) fn other_datacenter(&self) -> Option<String> {
        let mut names = self.params.all("dc").chain(self.params.all("datacenter"));
        names
            .find(|name| {
                self.check_datacenter(name).is_err() && self.link != Some(FromLink::ForPrimary)
            })
            .map(str::to_ascii_lowercase)
    }

    /// Ends the handler if the body names another datacenter, so that the request is forwarded
    /// there.
    pub(crate) fn stay_in(&self, datacenter: &str) -> Result<(), Failure> {
        self.check_datacenter(datacenter)
            .map_err(|_other_datacenter| Failure::Elsewhere(datacenter.to_ascii_lowercase()))
    }

    /// Ends the handler if it would write a global token in a secondary, so that the request is
    /// forwarded to the primary.
    pub(crate) fn stay_for(&self, token: Option<&TokenRow>) -> Result<(), Failure> {
        let stays = token.is_some_and(|token| token.local) || !self.api.replication.is_secondary();
        if stays {
            Ok(())
        } else {
            Err(Failure::NotPrimary)
        }
    }

    /// Rejects any datacenter but this one; an empty name means this one.
    pub(crate) fn check_datacenter(&self, datacenter: &str) -> Result<(), Failure> {
        let ours = datacenter.is_empty() || datacenter.eq_ignore_ascii_case(self.api.datacenter());
        if ours {
            Ok(())
        } else {
            Err(Failure::Datacenter)
        }
    }

    /// The caller's permissions in the present state.
    pub(crate) fn access(&self) -> Result<Access, Failure> {
        self.access_in(&self.api.cluster.registry())
    }

    /// The caller's permissions in the state that the response comes from.
    pub(crate) fn access_in(&self, registry: &Registry) -> Result<Access, Failure> {
        self.api
            .access(registry, self.token.as_ref())
            .map_err(|unknown| {
                // A management token in the configuration sets access control up, and only servers
                // know it.
                let is_open = self.api.identity.server
                    && self.api.acl.settings().initial_management.is_none();
                match registry.acl_bootstrapped() {
                    Index::ZERO if is_open => Failure::Forbidden(format!(
                        "ACL system must be bootstrapped before making any requests that require \
                         authorization: {unknown}"
                    )),
                    _ => unknown.into(),
                }
            })
    }

    /// The node whose client sent the request: this one, or the client agent that passed it on.
    pub(crate) fn asked_node(&self) -> &NodeName {
        self.agent.as_ref().unwrap_or(&self.api.identity.node_name)
    }

    /// Writes for the caller. On a client agent, the leader checks the caller's token again.
    pub(crate) async fn propose(
        &self,
        command: Command,
    ) -> Result<Outcome, callboard_cluster::Error> {
        self.api
            .cluster
            .propose_for(self.api.acl.token_of(self.token.as_ref()), command)
            .await
    }

    /// The caller as the author of a write; `None` if the history is off.
    pub(crate) fn author(&self) -> Result<Option<Arc<Author>>, Failure> {
        let registry = self.api.cluster.registry();
        if !registry.history_limits().is_enabled() {
            return Ok(None);
        }
        let access = self.access_in(&registry)?;
        let description = access.token().map_or("", |token| &token.description);
        // A time that is too early would let the versions before this one expire.
        let time = self.api.cluster.clock().now().latest;
        Ok(Some(Arc::new(Author {
            time: Duration::from_secs(time.as_secs()),
            accessor: access.accessor().unwrap_or_default(),
            description: description[..description.floor_char_boundary(DESCRIPTION_KEPT)].into(),
        })))
    }

    /// Writes keys or a config entry, and records their versions.
    pub(crate) async fn propose_recorded(&self, command: Command) -> Result<Outcome, Failure> {
        Ok(self.api.cluster.propose(command.by(self.author()?)).await?)
    }

    /// Writes the change of a request to `/v1/agent/`. `owner` is the party that keeps the service
    /// or check registered. The agent's own entries are also kept in its local state, and accepted
    /// while there is no leader. Registrations of applications are marked as such, and go only to
    /// the registry.
    pub(crate) async fn write_as(
        &self,
        owner: Owner,
        mut command: Command,
    ) -> Result<Written, Failure> {
        if owner != Owner::Agent
            && let Command::Register(registration) = &mut command
        {
            if owner == Owner::Elsewhere && self.api.is_mirror(&registration.node.name) {
                let node = &registration.node.name;
                return Err(Failure::Refused(format!(
                    "node {node} has not moved from Consul yet; register there"
                )));
            }
            registration.set_of_application();
        }

        let registration = if owner == Owner::Elsewhere {
            None
        } else if owner == Owner::Application
            && let Command::Register(registration) = &command
        {
            Some(&**registration)
        } else {
            return Ok(self.api.local.write(self.writer(), command).await?);
        };

        // What an application registers on this node is no entry of the agent afterwards, even if
        // it was one before. The agent gives it up only once the write has succeeded.
        let ids = registration.map(registered_ids);
        self.propose(command).await?;
        if let Some((instance, checks)) = ids {
            self.api.local.disown(instance.as_ref(), &checks).await;
        }
        Ok(Written::Registry)
    }

    /// Writes the registration of an agent request. Once the registry has it, the TTL timers of
    /// its checks start again.
    pub(crate) async fn register_as(
        &self,
        owner: Owner,
        registration: Registration,
    ) -> Result<(), Failure> {
        let node = registration.node.name.clone();
        let checks = registration
            .checks
            .iter()
            .map(|new| new.check.id.clone())
            .collect();

        let command = Command::Register(Box::new(registration));
        if self.write_as(owner, command).await? == Written::Registry {
            self.api.checks.registered(&node, checks).await;
        }
        Ok(())
    }

    /// The token with whose permissions the local state writes.
    pub(crate) fn writer(&self) -> Writer {
        self.token.as_ref().map_or(Writer::Client, |token| {
            Writer::Token(token.reveal().clone())
        })
    }

    /// Checks a permission. Resources without names use an empty `name`.
    pub(crate) fn permit(
        &self,
        resource: Resource,
        name: &str,
        level: Level,
    ) -> Result<(), Failure> {
        Ok(self.access()?.permit(resource, name, level)?)
    }

    /// Whether `?pretty` is set.
    pub(crate) fn pretty(&self) -> bool {
        // A line of a change stream is one JSON value.
        (self.params.has("pretty") || self.api.identity.dev) && !self.accept_changes
    }

    /// Whether a boolean parameter is true, or is given without a value.
    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.params
            .get(name)
            .is_some_and(|text| text.is_empty() || parse_bool(text) == Some(true))
    }

    /// The index in a parameter such as `?cas=`. An empty value is invalid.
    pub(crate) fn index_parameter(&self, name: &str) -> Result<Option<Index>, Failure> {
        self.params
            .get(name)
            .map(|text| index(name, text))
            .transpose()
    }

    /// The argument in the path. Without one, the request is refused with the text `missing`.
    pub(crate) fn argument(&self, missing: &str) -> Result<&str, Failure> {
        if self.rest.is_empty() {
            Err(Failure::BadRequest(missing.to_owned()))
        } else {
            Ok(self.rest)
        }
    }

    /// Reads the whole body, at most `max` bytes.
    pub(crate) async fn body(&mut self, max: usize) -> Result<Bytes, Failure> {
        let Some(sent) = &mut self.body else {
            return Ok(self.received.clone());
        };
        if let Some(length) = sent.length().filter(|length| *length > max as u64) {
            return Err(too_large(Some(length), max));
        }
        // Boxed, so that other requests have a small state.
        let whole = Box::pin(collect(sent.ask(), max)).await?;
        self.body = None;
        self.received = whole.clone();
        Ok(whole)
    }

    /// Finds the node that an agent request refers to, and the party that keeps its services and
    /// checks registered. That is this node and its agent, unless an application names a node by
    /// `?node=`.
    pub(crate) fn scope(&self) -> Result<Scope, Failure> {
        let identity = &self.api.identity;
        let Some(name) = self.params.filled(NODE_PARAM) else {
            return Ok(Scope {
                node: identity.node(),
                update: NodeUpdate::Ensure,
                owner: Owner::Agent,
            });
        };

        let name = NodeName::parse(name)
            .map_err(|error| InvalidRequest(format!("Invalid node: {error}")))?;
        // If the request names this node, the application keeps the entry, not the agent.
        if name.folded() == identity.node_name.folded() {
            return Ok(Scope {
                node: identity.node(),
                update: NodeUpdate::Ensure,
                owner: Owner::Application,
            });
        }

        // Without an address, the row of the other node is left as it is.
        let address = self.params.filled(NODE_ADDRESS_PARAM).unwrap_or("");
        let address = valid::text(NODE_ADDRESS_PARAM, address, ADDRESS_MAX)?;
        let update = if address.is_empty() {
            NodeUpdate::Skip
        } else {
            NodeUpdate::Put
        };
        Ok(Scope {
            node: Node {
                name,
                address,
                ..Node::default()
            },
            update,
            owner: Owner::Elsewhere,
        })
    }
}

/// The node that an agent request refers to.
pub(crate) struct Scope {
    pub(crate) node: Node,
    pub(crate) update: NodeUpdate,
    /// The owner of the entries that the request registers.
    pub(crate) owner: Owner,
}

/// The party that keeps a service or a check registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// This agent, in its local state.
    Agent,
    /// The application that named this node.
    Application,
    /// An application on another node.
    Elsewhere,
}

/// The ids of the instance and of the checks that a registration writes.
fn registered_ids(registration: &Registration) -> (Option<InstanceId>, Vec<CheckId>) {
    let instance = registration.instance.as_ref();
    let checks = registration.checks.iter().map(|new| new.check.id.clone());
    (
        instance.map(|instance| instance.id.clone()),
        checks.collect(),
    )
}

/// Reads a body of at most `max` bytes.
async fn collect(stream: &mut Incoming, max: usize) -> Result<Bytes, Failure> {
    let mut body = Limited::new(stream, max);
    // Even a single piece is copied: it would keep hyper from using the buffer of the connection
    // again.
    let mut whole = Vec::new();
    loop {
        let frame = match tokio::time::timeout(BODY_IDLE_MAX, body.frame()).await {
            Err(_) => {
                return Err(Failure::Incomplete(format!(
                    "no data for {BODY_IDLE_MAX:?}"
                )));
            }
            Ok(None) => return Ok(whole.into()),
            Ok(Some(Ok(frame))) => frame,
            Ok(Some(Err(error))) if error.is::<LengthLimitError>() => {
                return Err(too_large(None, max));
            }
            Ok(Some(Err(error))) => return Err(Failure::Incomplete(error.to_string())),
        };
        let Ok(data) = frame.into_data() else {
            continue;
        };
        whole.extend_from_slice(&data);
    }
}

fn too_large(length: Option<u64>, max: usize) -> Failure {
    let size = length
        .map(|length| format!("({length} bytes)"))
        .unwrap_or_default();
    Failure::TooLarge(format!(
        "Request body{size} too large, max size: {max} bytes. The value is too large for the \
         registry; keep it elsewhere and store a reference."
    ))
}
