//! Recognizes the health checks among the requests of a server.

use http::header::USER_AGENT;
use http::{Method, Request};

use crate::net::find_header;

/// The user agent of the checks of a control node.
const CONTROL_NODE: &str = "Consul Health Check";
/// How the user agents of other checkers begin.
const CHECKERS: [&str; 4] = ["kube-probe/", "Envoy/HC", "ELB-HealthChecker/", "GoogleHC/"];

/// The paths at which a service is checked.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthPaths(Vec<String>);

impl HealthPaths {
    /// Adds a path. Its query is ignored.
    pub(crate) fn add(&mut self, path: &str) {
        let path = path.split_once('?').map_or(path, |(path, _)| path);
        self.0.push(path.to_owned());
    }

    /// Returns whether a request is a check of one of the paths, or of gRPC's health service.
    pub(crate) fn is_check<B>(&self, request: &Request<B>) -> bool {
        let path = request.uri().path();
        if !self.0.iter().any(|health| health == path) {
            return matches!(
                path.strip_prefix("/grpc.health.v1.Health/"),
                Some("Check" | "Watch" | "List")
            );
        }

        // Callers use `/` too, so only the user agent tells a check of that path from them.
        if path != "/" && matches!(*request.method(), Method::GET | Method::HEAD) {
            return true;
        }
        let user_agent = request.headers().get(USER_AGENT);
        user_agent.is_some_and(|agent| agent == CONTROL_NODE)
    }
}

/// Returns whether a request says that it comes from a health checker. Any client can say so, so
/// this must grant nothing.
pub(super) fn is_from_checker<B>(request: &Request<B>) -> bool {
    let Some(agent) = find_header(request.headers(), &USER_AGENT) else {
        return false;
    };
    let is_checker = |checker: &&str| agent.as_bytes().starts_with(checker.as_bytes());
    agent == CONTROL_NODE || CHECKERS.iter().any(is_checker)
}
