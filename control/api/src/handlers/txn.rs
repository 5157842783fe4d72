//! `PUT /v1/txn`: several operations in one atomic step.
//!
//! An operation that is invalid or not permitted is reported with its position, like one that
//! conflicts with the state; then none is applied. A transaction that only reads does not use the
//! Raft log.

use callboard_cluster::View;
use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::catalog::{NodeService, NodeShown, RegisterRequest};
use callboard_proto::api::decode::DecodeError;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::meta;
use callboard_proto::api::txn::{
    OPS_MAX, TxnCheckRequest, TxnError, TxnKvRequest, TxnNodeRequest, TxnOpRequest, TxnReadShown,
    TxnResult, TxnServiceRequest, TxnSessionRequest, TxnShown,
};
use callboard_proto::api::valid::InvalidRequest;
use callboard_proto::kv::KEY_MAX;
use callboard_proto::text::{Text, clip};
use callboard_proto::{CheckId, Index, InstanceId, NodeName};
use callboard_registry::{
    KvCondition, KvVerb, Registry, RowVerb, Topic, TxnFault, TxnOp, TxnOutcome, TxnRow,
};
use http::{HeaderName, HeaderValue, StatusCode};

use super::catalog::write::{check_nested, new_check, registration, service_request};
use crate::request::authorize_write::write_instance;
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::{MODES, schema_of};
use crate::route::{Bridged, Mark, Route, put};

pub(crate) const ROUTES: &[Route] =
    &[
        put("/v1/txn", "Apply several operations atomically", |call| {
            Box::pin(txn(call))
        })
        .bridged(Bridged::Forwarded)
        .with(&[MODES])
        .accepts(schema_of::<Vec<TxnOpRequest>>())
        .returns(schema_of::<TxnShown>())
        .also(&["409"])
        .marked(Mark::Transaction),
    ];

/// Runs the operations of a transaction: all of them, or none.
async fn txn(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let requests = decode_requests(call).await?;

    // A transaction that only reads is served from a state of the registry, without the log.
    let writes = requests.iter().any(TxnOpRequest::is_write);
    let view = if writes {
        None
    } else {
        Some(call.view(&options).await?)
    };

    // Empty operations are skipped, so `positions` has the place of each of `ops` in the request.
    let mut ops = Vec::new();
    let mut positions = Vec::new();
    let mut faults = Vec::new();
    for (position, request) in requests.into_iter().enumerate() {
        match operation(call, request) {
            Ok(None) => {}
            Ok(Some(op)) => {
                ops.push(op);
                positions.push(position);
            }
            Err(failure) => faults.push(TxnFault {
                op: position,
                what: fault(failure)?,
            }),
        }
    }

    // The results of a few operations can be as large as the read of a whole prefix.
    let size = read_size(&call.api.cluster.registry(), &ops);
    let _turn = call.api.unread.room_for(size).await;

    // If any operation is invalid or not permitted, none runs, and all such faults are reported.
    let outcome = if faults.is_empty() {
        let mut outcome = match &view {
            Some(view) => view.registry.transact(&ops),
            None => call.api.cluster.transact_by(call.author()?, ops).await?,
        };
        // A fault names its place in `ops`, but the client needs the place in its request.
        for fault in outcome.as_mut().err().into_iter().flatten() {
            fault.op = positions[fault.op];
        }
        outcome
    } else {
        Err(faults)
    };

    let shown = show(outcome, &call.access()?, call.api.datacenter());
    answer(call, shown, view.as_ref())
}

/// About how many bytes the keys have that the operations read.
fn read_size(registry: &Registry, ops: &[TxnOp]) -> usize {
    let sizes = ops.iter().map(|op| match op {
        TxnOp::Kv(prefix, KvVerb::GetTree) => {
            registry.rough_size(&Topic::KeyPrefix(prefix.clone()))
        }
        TxnOp::Kv(key, KvVerb::Get | KvVerb::GetOrEmpty) => {
            registry.kv_get(key).map_or(0, |entry| entry.value.len())
        }
        _ => 0,
    });
    sizes.sum()
}

/// Reads the operations in the body. An error here fails the whole request.
async fn decode_requests(call: &mut Call<'_>) -> Result<Vec<TxnOpRequest>, Failure> {
    let max = call.api.limits.load().txn_body_max;
    let body = call.body(max).await.map_err(|failure| match failure {
        Failure::TooLarge(_) => Failure::TooLarge(format!(
            "Request body too large, max size: {max} bytes. Split the transaction, or keep large \
             values elsewhere."
        )),
        failure => failure,
    })?;
    let undecodable = |error: DecodeError| {
        Failure::BadRequest(format!("Failed to parse body: {}", error.detail()))
    };
    let requests: Vec<TxnOpRequest> = call.decode(&body).map_err(undecodable)?;

    let services = requests
        .iter()
        .filter_map(|op| Some(&op.service.as_ref()?.service));
    let checks = requests
        .iter()
        .filter_map(|op| Some(&op.check.as_ref()?.check));
    check_nested(call, services, checks).map_err(undecodable)?;

    if requests.len() > OPS_MAX {
        let text = format!(
            "Transaction contains too many operations ({} > {OPS_MAX})",
            requests.len()
        );
        return Err(Failure::TooLarge(text));
    }
    Ok(requests)
}

/// The text of an error that belongs to one operation. Any other error fails the whole transaction.
fn fault(failure: Failure) -> Result<String, Failure> {
    match failure {
        Failure::BadRequest(what) | Failure::Refused(what) => Ok(what),
        Failure::Denied(denial) => Ok(denial.to_string()),
        // For example an unknown token.
        failure => Err(failure),
    }
}

/// Builds the response to a transaction, with status 409 if it has failed. `view` is the state that
/// a read-only one was served from; the response then also tells whether a leader is known.
fn answer(call: &Call<'_>, shown: TxnShown, view: Option<&View>) -> Result<Response, Failure> {
    let failed = shown.errors.is_some();
    let mut response = match view {
        None => reply::json(&shown, call.pretty()),
        Some(view) => {
            let known_leader = view.known_leader;
            let read = TxnReadShown {
                shown,
                index: 1,
                known_leader,
                ..TxnReadShown::default()
            };
            let mut response = reply::json(&read, call.pretty());
            let headers = response.headers_mut();
            let known = if known_leader { "true" } else { "false" };
            headers.insert(
                HeaderName::from_static(meta::KNOWN_LEADER),
                HeaderValue::from_static(known),
            );
            headers.insert(
                HeaderName::from_static(meta::LAST_CONTACT),
                HeaderValue::from_static("0"),
            );
            response
        }
    };

    if failed {
        *response.status_mut() = StatusCode::CONFLICT;
    }
    Ok(response)
}

fn show(outcome: TxnOutcome, access: &Access, datacenter: &Text) -> TxnShown {
    match outcome {
        Ok(rows) => TxnShown {
            results: Some(
                rows.iter()
                    .filter(|row| is_visible(row, access))
                    .map(|row| result(row, access, datacenter))
                    .collect(),
            ),
            errors: None,
        },
        Err(faults) => TxnShown {
            results: None,
            errors: Some(
                faults
                    .into_iter()
                    .map(|fault| TxnError {
                        op_index: fault.op,
                        what: fault.what,
                    })
                    .collect(),
            ),
        },
    }
}

fn is_visible(row: &TxnRow, access: &Access) -> bool {
    match row {
        TxnRow::Kv(entry) => access.allows(Resource::Key, &entry.key, Level::Read),
        TxnRow::Node(node) => access.allows(Resource::Node, node.name.as_str(), Level::Read),
        TxnRow::Instance(instance) => {
            access.allows(Resource::Service, instance.service.as_str(), Level::Read)
        }
        TxnRow::Check(check) if check.instance.is_none() => {
            access.allows(Resource::Node, check.node.as_str(), Level::Read)
        }
        TxnRow::Check(check) => {
            access.allows(Resource::Service, check.service.as_str(), Level::Read)
        }
    }
}

fn result(row: &TxnRow, access: &Access, datacenter: &Text) -> TxnResult {
    match row {
        TxnRow::Kv(entry) => TxnResult::Kv(KvShown::of(entry)),
        TxnRow::Node(node) => TxnResult::Node(NodeShown::of(node, datacenter)),
        TxnRow::Instance(instance) => TxnResult::Service(NodeService::of(instance)),
        TxnRow::Check(check) => TxnResult::Check(super::health::shown_check(check, access)),
    }
}

/// Validates an operation and its permissions; `None` if it is empty.
fn operation(call: &Call<'_>, request: TxnOpRequest) -> Result<Option<TxnOp>, Failure> {
    Ok(Some(match request {
        TxnOpRequest {
            kv: Some(request), ..
        } => key_operation(call, request)?,
        TxnOpRequest {
            node: Some(request),
            ..
        } => node_operation(call, request)?,
        TxnOpRequest {
            service: Some(request),
            ..
        } => service_operation(call, request)?,
        TxnOpRequest {
            check: Some(request),
            ..
        } => check_operation(call, request)?,
        TxnOpRequest {
            session: Some(request),
            ..
        } => session_operation(call, &request)?,
        _ => return Ok(None),
    }))
}

/// Validates an operation on a key, and checks its permission.
fn key_operation(call: &Call<'_>, request: TxnKvRequest) -> Result<TxnOp, Failure> {
    let verb = key_verb(&request, call.api.limits.load().kv_value_max)?;

    if request.key.is_empty() && !matches!(verb, KvVerb::GetTree | KvVerb::DeleteTree) {
        return Err(Failure::BadRequest("Must provide key".to_owned()));
    }
    if request.key.len() > KEY_MAX {
        let length = request.key.len();
        return Err(Failure::BadRequest(format!(
            "key is {length} bytes long; at most {KEY_MAX} are accepted"
        )));
    }

    let op = TxnOp::Kv(request.key.into(), verb);
    match &op {
        // The result leaves out keys that the caller may not see.
        TxnOp::Kv(_, KvVerb::GetTree) => {}
        TxnOp::Kv(key, KvVerb::DeleteTree) => {
            call.access()?
                .permit_all_under(Resource::Key, key, Level::Write)?;
        }
        TxnOp::Kv(key, _) => call.permit(Resource::Key, key, level(&op))?,
        _ => {}
    }
    Ok(op)
}

/// Converts Consul's verb for a key, with the fields of the request that this verb uses.
fn key_verb(request: &TxnKvRequest, value_max: usize) -> Result<KvVerb, Failure> {
    let value = &request.value.0;
    if value.len() > value_max {
        return Err(Failure::TooLarge(format!(
            "Value for key {:?} is too large ({} > {value_max} bytes)",
            request.key,
            value.len()
        )));
    }

    let set = |condition| KvVerb::Set {
        value: value[..].into(),
        flags: request.flags,
        condition,
    };
    let index = Index(request.index);
    let session = Text::from(request.session.to_ascii_lowercase());
    Ok(match request.verb.as_str() {
        "set" => set(KvCondition::Always),
        "cas" => set(KvCondition::Cas(index)),
        "lock" => set(KvCondition::Acquire {
            session,
            // The leader sets this when it has checked the lock delays.
            seen: Index::ZERO,
        }),
        "unlock" => set(KvCondition::Release(session)),
        "get" => KvVerb::Get,
        "get-or-empty" => KvVerb::GetOrEmpty,
        "get-tree" => KvVerb::GetTree,
        "check-index" => KvVerb::CheckIndex(index),
        "check-session" => KvVerb::CheckSession(session),
        "check-not-exists" => KvVerb::CheckNotExists,
        "delete" => KvVerb::Delete(None),
        "delete-cas" => KvVerb::Delete(Some(index)),
        "delete-tree" => KvVerb::DeleteTree,
        verb => return Err(unknown("KV", verb)),
    })
}

fn node_operation(call: &Call<'_>, request: TxnNodeRequest) -> Result<TxnOp, Failure> {
    let node = request.node;
    call.check_datacenter(&node.datacenter)?;
    let name = node_name(&node.node)?;
    let verb = verb("Node", &request.verb, Index(node.modify_index), || {
        let request = RegisterRequest {
            id: node.id,
            node: node.node,
            address: node.address,
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            ..RegisterRequest::default()
        };
        Ok(registration(request)?.node)
    })?;
    let op = TxnOp::Node(name.clone(), verb);
    call.permit(Resource::Node, name.as_str(), level(&op))?;
    Ok(op)
}

/// Validates an operation on an instance, and checks its permissions.
fn service_operation(call: &Call<'_>, request: TxnServiceRequest) -> Result<TxnOp, Failure> {
    let node = node_name(&request.node)?;
    let service = request.service;
    let new_service = service.service.clone();
    let given_id = if service.id.is_empty() {
        &service.service
    } else {
        &service.id
    };
    let id = InstanceId::parse(given_id)
        .map_err(|error| InvalidRequest(format!("Invalid Service ID: {error}")))?;

    let index = Index(service.modify_index);
    let verb = verb("Service", &request.verb, index, || {
        if service.service.is_empty() {
            Err(Failure::Refused(
                "Must provide service name with ID".to_owned(),
            ))
        } else {
            Ok(service_request(service).instance()?)
        }
    })?;
    let op = TxnOp::Instance(node.clone(), id.clone(), verb);

    // The caller needs permission on the service that the instance belongs to at present, and on
    // the one that the request names.
    let known = call
        .api
        .cluster
        .registry()
        .instance(&node, id.as_str())
        .map(|known| known.service.clone());
    if let Some(known) = &known {
        call.permit(Resource::Service, known.as_str(), level(&op))?;
    }
    if !new_service.is_empty() && known.is_none_or(|known| known.as_str() != new_service) {
        call.permit(Resource::Service, &new_service, level(&op))?;
    }
    // A proxy also needs the permission on the service that it stands for.
    if let TxnOp::Instance(_, _, RowVerb::Set(instance, _)) = &op {
        write_instance(&call.access()?, instance)?;
    }
    Ok(op)
}

/// Validates an operation on a check, which needs the permission of its service or its node.
fn check_operation(call: &Call<'_>, request: TxnCheckRequest) -> Result<TxnOp, Failure> {
    let check = request.check;
    let node = node_name(&check.node)?;
    let given_id = if check.id.is_empty() {
        &check.name
    } else {
        &check.id
    };
    let id = CheckId::parse(given_id)
        .map_err(|error| InvalidRequest(format!("Invalid CheckID: {error}")))?;
    let index = Index(check.modify_index);
    let instance = check.service_id.clone();
    let verb = verb("Check", &request.verb, index, || new_check(check, &node))?;
    let op = TxnOp::Check(node.clone(), id.clone(), verb);

    let registry = call.api.cluster.registry();
    let known = registry
        .check(&node, id.as_str())
        .map(|check| check.instance.as_str().to_owned());
    // The caller needs permission for the instance that the check belongs to at present. If the
    // check is unknown or is written, it also needs that for the instance in the request. An empty
    // id stands for the node.
    let given =
        (known.is_none() || matches!(op, TxnOp::Check(_, _, RowVerb::Set(..)))).then_some(instance);
    for instance_id in known.into_iter().chain(given) {
        match registry.instance(&node, &instance_id) {
            Some(instance) => {
                call.permit(Resource::Service, instance.service.as_str(), level(&op))?;
            }
            None if instance_id.is_empty() => {
                call.permit(Resource::Node, node.as_str(), level(&op))?;
            }
            // An unknown instance can only come from an earlier operation of this transaction,
            // whose permissions were checked.
            None => {}
        }
    }
    Ok(op)
}

fn session_operation(call: &Call<'_>, request: &TxnSessionRequest) -> Result<TxnOp, Failure> {
    if request.verb != "delete" {
        return Err(unknown("Session", &request.verb));
    }
    let id = Text::from(request.session.id.to_ascii_lowercase());
    if let Some(session) = call.api.cluster.registry().session(&id) {
        call.permit(Resource::Session, session.node.as_str(), Level::Write)?;
    }
    Ok(TxnOp::SessionDelete(id))
}

fn level(op: &TxnOp) -> Level {
    if op.is_read() {
        Level::Read
    } else {
        Level::Write
    }
}

fn node_name(text: &str) -> Result<NodeName, Failure> {
    match text {
        "" => Err(Failure::Refused("Must provide node".to_owned())),
        text => Ok(NodeName::parse(text)
            .map_err(|error| InvalidRequest(format!("Invalid Node: {error}")))?),
    }
}

fn unknown(kind: &str, verb: &str) -> Failure {
    Failure::BadRequest(format!("unknown {kind} verb {:?}", clip(verb)))
}

/// Parses the verb of an operation on a catalog row.
fn verb<T>(
    kind: &str,
    verb: &str,
    index: Index,
    row: impl FnOnce() -> Result<T, Failure>,
) -> Result<RowVerb<T>, Failure> {
    Ok(match verb {
        "get" => RowVerb::Get,
        "set" => RowVerb::Set(Box::new(row()?), None),
        "cas" => RowVerb::Set(Box::new(row()?), Some(index)),
        "delete" => RowVerb::Delete(None),
        "delete-cas" => RowVerb::Delete(Some(index)),
        verb => return Err(unknown(kind, verb)),
    })
}
