//! Collects the audit line of a request, and writes it when the request ends or is cancelled.

use std::mem;
use std::net::IpAddr;

use callboard_cluster::acl::Secret;
use callboard_proto::api::decode;
use callboard_proto::api::query::Params;
use callboard_proto::api::txn::{OPS_MAX, TxnOpRequest};
use callboard_proto::kv::KEY_MAX;
use callboard_proto::text::{Text, clip};
use http::StatusCode;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use crate::api::Api;
use crate::audit_log::{AuditLine, AuditLog, AuditResult};
use crate::placement::catch_up::learn_token;
use crate::request::call::FromAgent;
use crate::response::body::ResponseBody;
use crate::response::reply::Response;
use crate::route::schema::Body;
use crate::route::{Mark, Route};
use crate::serve::route_table;

/// The fields of a JSON body that name the object.
const NAMING: [&str; 3] = ["Kind", "Node", "Name"];

/// A request in progress.
pub(crate) struct AuditedRequest<'a> {
    api: &'a Api,
    /// `None` once the line has been passed to the log.
    log: Option<&'a AuditLog>,
    token: Option<Secret>,
    operation: Option<&'static Route>,
    writes: bool,
    line: AuditLine,
}

impl<'a> AuditedRequest<'a> {
    /// Begins the audit log's line for a request, from its method, URI and extensions. `token` is
    /// the one in the headers; `?token=` overrides it.
    pub(crate) fn begin(
        api: &'a Api,
        log: &'a AuditLog,
        request: &Parts,
        caller: Option<IpAddr>,
        token: Option<Secret>,
    ) -> AuditedRequest<'a> {
        let path = percent_decode_str(request.uri.path()).decode_utf8_lossy();
        // An invalid query counts as empty here; the dispatcher refuses it.
        let params = Params::parse(request.uri.query().unwrap_or_default()).unwrap_or_default();
        let token = params.filled("token").map(Secret::new).or(token);

        let found = route_table::find(&path);
        let operation = found.and_then(|(entry, _)| entry.route(&request.method));
        let declared = operation
            .into_iter()
            .flat_map(|operation| operation.parameters.iter().copied().flatten());

        let line = AuditLine {
            caller,
            via: request
                .extensions
                .get::<FromAgent>()
                .map(|FromAgent(node)| node.clone()),
            // Looked up before the request runs, because it may delete the token.
            accessor: accessor(api, token.as_ref()),
            method: clip(request.method.as_str()),
            route: found.map(|(entry, _)| entry.path),
            target: found
                .map(|(entry, rest)| target(api, &entry.routes[0], rest))
                .unwrap_or_default(),
            parameters: declared
                .map(|parameter| parameter.name)
                .filter(|name| params.has(name))
                .collect(),
            datacenter: params
                .filled("dc")
                .or(params.filled("datacenter"))
                .map(clip),
            ..AuditLine::default()
        };

        AuditedRequest {
            api,
            log: Some(log),
            token,
            operation,
            writes: !request.method.is_safe(),
            line,
        }
    }

    /// Takes the target from the body, if the path has none.
    pub(crate) fn name_from(&mut self, body: &[u8]) {
        let Some(route) = self.operation else {
            return;
        };

        if route.is(Mark::Transaction) {
            self.line.operations = transaction_writes(body);
        } else if self.line.target.is_empty()
            && matches!(route.body, Body::Json(_) | Body::Maybe(_))
            && let Ok(fields) = serde_json::from_slice::<Map<String, Value>>(body)
        {
            self.line.target = object_name(&fields);
        }
    }

    /// Notes how the request ended.
    pub(crate) fn responded(&mut self, response: &Response) {
        let status = response.status();
        // Health routes respond with 429 for a warning.
        let is_result = self
            .operation
            .is_some_and(|operation| operation.also.contains(&status.as_str()));
        // A write whose condition fails responds with status 200 and `false`.
        let is_false = matches!(
            response.body(),
            ResponseBody::Whole(body) if body.trim_ascii_end() == b"false"
        );

        self.line.status = Some(status.as_u16());
        self.line.result = match status {
            _ if !self.writes
                && (is_result || status == StatusCode::NOT_FOUND || status.is_redirection()) =>
            {
                AuditResult::Ok
            }
            _ if is_false || status == StatusCode::CONFLICT => AuditResult::Conflict,
            _ if status.is_success() => AuditResult::Ok,
            _ if status.is_server_error() => AuditResult::Failed,
            _ => AuditResult::Refused,
        };
    }

    /// Writes the line. A client agent may have to ask a server for the accessor first.
    pub(crate) async fn finish(mut self) {
        if self.is_logged() && self.line.accessor.is_none() && self.api.acl.is_enabled() {
            if let Some(token) = self
                .token
                .as_ref()
                .filter(|_| self.api.cluster.is_client_agent())
            {
                learn_token(self.api, token).await;
            }
            self.line.accessor = accessor(self.api, self.token.as_ref());
        }

        if let Some(log) = self.log.take().filter(|_| self.is_logged()) {
            log.write(mem::take(&mut self.line)).await;
        }
    }

    fn is_logged(&self) -> bool {
        let is_routine = self.operation.is_some_and(|route| route.is(Mark::Routine));
        let is_wanted = self.writes && (!is_routine || self.api.audits_heartbeats);
        is_wanted || self.line.result == AuditResult::Refused
    }
}

impl Drop for AuditedRequest<'_> {
    fn drop(&mut self) {
        if let Some(log) = self.log.filter(|_| self.is_logged()) {
            log.enqueue(mem::take(&mut self.line));
        }
    }
}

/// Describes the writes in the body of a transaction.
fn transaction_writes(body: &[u8]) -> Vec<String> {
    let decoded = decode::parse(body).and_then(decode::with_unknown_fields::<Vec<TxnOpRequest>>);
    // A body that cannot be decoded has changed nothing.
    let Ok((ops, _)) = decoded else {
        return Vec::new();
    };

    ops.iter()
        .take(OPS_MAX)
        .filter(|op| op.is_write())
        .flat_map(describe)
        .collect()
}

/// Joins the values of the [`NAMING`] fields of a body, whose names may be in any case.
fn object_name(fields: &Map<String, Value>) -> String {
    let names: Vec<&str> = NAMING
        .into_iter()
        .filter_map(|name| {
            fields
                .iter()
                .find(|(key, _)| key.eq_ignore_ascii_case(name))
        })
        .filter_map(|(_, value)| value.as_str())
        .filter(|name| !name.is_empty())
        .collect();
    bounded(&names.join("/"))
}

/// `None` without access control, and for an unknown token.
fn accessor(api: &Api, token: Option<&Secret>) -> Option<Text> {
    api.acl
        .access(&api.cluster.registry(), token)
        .ok()?
        .accessor()
}

/// The argument of a path. Users mistake the secret of a token for its accessor, so only known
/// accessors are shown.
fn target(api: &Api, route: &Route, argument: &str) -> String {
    let id = argument.strip_suffix("/clone").unwrap_or(argument);
    let is_hidden = route.is(Mark::Accessor) && api.cluster.registry().acl_token(id).is_none();
    if is_hidden {
        "<hidden>".to_owned()
    } else {
        bounded(argument)
    }
}

/// Describes an operation of a transaction for the audit log: one text with the type, verb and name
/// for each part that it sets (KV, node, service, check, session). A valid operation sets one.
fn describe(op: &TxnOpRequest) -> impl Iterator<Item = String> {
    let on_node = |node: &str, id: &str, name: &str| {
        format!("{node}/{}", if id.is_empty() { name } else { id })
    };

    let parts = [
        op.kv.as_ref().map(|op| ("kv", &op.verb, op.key.clone())),
        op.node
            .as_ref()
            .map(|op| ("node", &op.verb, op.node.node.clone())),
        op.service.as_ref().map(|op| {
            (
                "service",
                &op.verb,
                on_node(&op.node, &op.service.id, &op.service.service),
            )
        }),
        op.check.as_ref().map(|op| {
            (
                "check",
                &op.verb,
                on_node(&op.check.node, &op.check.id, &op.check.name),
            )
        }),
        op.session
            .as_ref()
            .map(|op| ("session", &op.verb, op.session.id.clone())),
    ];

    parts
        .into_iter()
        .flatten()
        .map(|(kind, verb, name)| format!("{kind} {} {}", clip(verb), bounded(&name)))
}

/// Cuts a name to the length of the longest key.
fn bounded(name: &str) -> String {
    name[..name.floor_char_boundary(KEY_MAX)].to_owned()
}
