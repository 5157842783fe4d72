//! Responds to the requests that other datacenters forward.

use callboard_cluster::AgentResponse;
use callboard_cluster::links::LinkHandler;
use callboard_proto::NodeName;
use callboard_proto::acl::rows::ANONYMOUS_SECRET;
use callboard_proto::api::meta::TOKEN;
use http::{HeaderValue, Request};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::api::Api;
use crate::placement::forward::{ASKED_NODE, FOR_PRIMARY, GLOBAL_INDEX};
use crate::request::call::{FromAgent, FromLink};
use crate::serve::dispatch::{self, Peer};

impl LinkHandler for Api {
    fn prefix(&self) -> &'static str {
        "/v1/"
    }

    /// Responds to a request that a server of another datacenter has forwarded over a link.
    fn answer_link(&self, _: String, mut request: Request<Incoming>) -> AgentResponse<'_> {
        let node = request
            .headers()
            .get(ASKED_NODE)
            .map(|node| String::from_utf8_lossy(node.as_bytes()));
        if let Some(node) = node.and_then(|node| NodeName::parse(&node).ok()) {
            request.extensions_mut().insert(FromAgent(node));
        }

        let link = if request.headers().contains_key(FOR_PRIMARY) {
            FromLink::ForPrimary
        } else {
            FromLink::Named
        };
        request.extensions_mut().insert(link);

        // A request without a token is anonymous. It must not get this server's default token,
        // which is for its own clients.
        if request
            .headers()
            .get(TOKEN)
            .is_none_or(|token| token.as_bytes().trim_ascii().is_empty())
        {
            request
                .headers_mut()
                .insert(TOKEN, HeaderValue::from_static(ANONYMOUS_SECRET));
        }

        Box::pin(async move {
            let mut response = dispatch::handle(self, request, Peer::INTERNAL).await;
            // The secondary holds its response until its replication has reached this index.
            if link == FromLink::ForPrimary {
                response.headers_mut().insert(
                    GLOBAL_INDEX,
                    self.cluster.registry().global_index().0.into(),
                );
            }
            response.map(BodyExt::boxed_unsync)
        })
    }
}
