//! Access control for the port between nodes: what a server checks before it writes or responds for
//! a client agent.
//!
//! An agent needs no permission to report on its own node: its address, the results of its checks
//! and its coordinate. For everything else it needs those of the token that it sends.

use callboard_cluster::acl::{AccessRules, Secret};
use callboard_cluster::{AccessControl, Agent, AgentResponse, NotPermitted};
use callboard_proto::NodeName;
use callboard_proto::acl::rows::ANONYMOUS_SECRET;
use callboard_proto::acl::{Level, Resource};
use callboard_registry::{Command, Registration};
use http::Request;
use http::header::ACCEPT;
use http::uri::PathAndQuery;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::api::Api;
use crate::placement::forward::BETWEEN_NODES;
use crate::read::change_stream;
use crate::request::call::{Call, FromAgent};
use crate::response::reply::Failure;
use crate::serve::dispatch;

impl AccessControl for Api {
    fn rules(&self) -> AccessRules {
        self.acl.rules()
    }

    fn permit(&self, agent: &Agent, commands: &[Command]) -> Result<(), NotPermitted> {
        if !self.acl.is_enabled() {
            return Ok(());
        }
        let token = agent
            .token
            .clone()
            .unwrap_or_else(|| Secret::new(ANONYMOUS_SECRET));
        let call = Call::bare(self, Some(token));
        let own = self.node_of(agent);
        let permitted = commands
            .iter()
            .try_for_each(|command| permit(&call, own.as_ref(), command));
        permitted.map_err(|failure| match failure {
            Failure::Denied(denial) => NotPermitted::Denied(denial.to_string()),
            other => NotPermitted::Other(other.to_string()),
        })
    }

    /// Responds to a request that another node of this datacenter has forwarded.
    fn answer(&self, agent: Agent, request: Request<Incoming>) -> AgentResponse<'_> {
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            let target = head.uri.path_and_query().map_or("", PathAndQuery::as_str);
            let target = target.strip_prefix(BETWEEN_NODES).unwrap_or(target).parse();
            match target {
                Ok(target) => head.uri = target,
                Err(error) => {
                    return Failure::BadRequest(format!("Invalid URL path: {error}"))
                        .into_response()
                        .map(BodyExt::boxed_unsync);
                }
            }

            // The agent waits for the whole response, so it must not get a change stream, which
            // does not end.
            if head
                .headers
                .get(ACCEPT)
                .is_some_and(change_stream::is_accepted)
            {
                head.headers.remove(ACCEPT);
            }

            if let Some(node) = self.node_of(&agent) {
                head.extensions.insert(FromAgent(node));
            }

            dispatch::handle(
                self,
                Request::from_parts(head, body),
                dispatch::Peer::INTERNAL,
            )
            .await
            .map(BodyExt::boxed_unsync)
        })
    }
}

impl Api {
    /// The node of a client agent, if it is a member that is not a server.
    fn node_of(&self, agent: &Agent) -> Option<NodeName> {
        let members = self.cluster.members();
        members
            .get(&agent.name)
            .filter(|member| !member.info.is_server())
            .map(|member| member.name.clone())
    }
}

/// Checks that a client agent on the node `own` may write a command. It needs no permission to
/// report on its own node: the node's row, the results of its checks, and its coordinate. All else
/// needs the permissions of the token that it sends.
fn permit(call: &Call<'_>, own: Option<&NodeName>, command: &Command) -> Result<(), Failure> {
    let is_own = |node: &NodeName| own.is_some_and(|own| own.folded() == node.folded());

    match command {
        Command::Register(registration)
            if is_own(&registration.node.name) && is_node_only(registration) =>
        {
            Ok(())
        }
        Command::Register(registration) => call.permit_registration(registration),
        Command::UpdateCheck { node, .. } if is_own(node) => Ok(()),
        Command::UpdateCheck { node, id, .. } | Command::DeregisterCheck { node, id, .. } => {
            call.permit_check(node, id)
        }
        Command::DeregisterInstance { node, id, .. } => call.permit_instance(node, id),
        Command::SetCoordinates(rows) => rows
            .iter()
            .filter(|row| !is_own(&row.node))
            .try_for_each(|row| call.permit(Resource::Node, row.node.as_str(), Level::Write)),
        Command::KvSet { key, .. } | Command::KvDelete { key, .. } => {
            call.permit(Resource::Key, key, Level::Write)
        }
        // An agent may not send the other commands. A new kind of command belongs in this list,
        // unless an arm above checks its permissions.
        Command::DeregisterNode { .. }
        | Command::KvDeletePrefix { .. }
        | Command::ConfigSet { .. }
        | Command::ConfigDelete { .. }
        | Command::Connect(_)
        | Command::SessionCreate(_)
        | Command::SessionDestroy { .. }
        | Command::Acl(_)
        | Command::Txn(_)
        | Command::Query(_)
        | Command::Restore(_)
        | Command::Autopilot(_)
        | Command::Decide(_)
        | Command::KeepAddresses(_)
        | Command::Replicate(_)
        | Command::Federate(_)
        | Command::Release(_)
        | Command::Bridge(_)
        | Command::Acme(_)
        | Command::Site(_)
        | Command::If(_)
        | Command::Noted(..) => Err(Failure::Forbidden(
            "Permission denied: a client agent sends such writes as HTTP requests".to_owned(),
        )),
    }
}

fn is_node_only(registration: &Registration) -> bool {
    registration.instance.is_none() && registration.checks.is_empty()
}
