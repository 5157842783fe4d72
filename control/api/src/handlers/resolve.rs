//! `/v1/resolve/…`: the instances that a client would call, and why it skips the others, as the
//! command `resolve` shows them.

use std::collections::{BTreeMap, BTreeSet};

use callboard::call::route::CallView;
use callboard::internal::route::{Rules, compile};
use callboard_cluster::acl::Access;
use callboard_diagnosis::called::Called;
use callboard_diagnosis::explain::{Caller, Explanation, Facts, RULE_KINDS, explain, routes};
use callboard_node::catalog::{service_entry, watched_entry};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::text::clip;
use callboard_proto::{ServiceName, spill};
use callboard_registry::Registry;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};

use crate::read::row_filter::{can_read_instance, service_name};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response};
use crate::route::schema::*;
use crate::route::{Mark, Route, get};

const CALL: &[Parameter] = &[
    parameter(
        "path",
        "The path of the call with its query; default /",
        Value::Text,
    ),
    parameter("method", "The method of the call; default GET", Value::Text),
    parameter(
        "header",
        "A header of the call, as NAME: VALUE",
        Value::Texts,
    ),
    parameter("zone", "The zone of the client", Value::Text),
    parameter(
        "key",
        "The key by which the client chooses the instance, if its policy does",
        Value::Text,
    ),
    parameter(
        "without",
        "Leave out the instances with this ID, as if they were deregistered",
        Value::Texts,
    ),
];

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/resolve/{service}",
    "Show which instances a client would call, and why",
    |call| Box::pin(resolve(call)),
)
.with(&[MODES, CALL])
.returns(schema_of::<Explanation>())
.marked(Mark::Extension)];

/// Explains where a call to a service would go: by which rules, and to which instances.
async fn resolve(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let name = call.argument("Missing service name")?;
    let called = Called::parse(name, call.api.datacenter())
        .map_err(|error| Failure::BadRequest(error.to_string()))?;
    if called.query().is_some() {
        return Err(Failure::BadRequest(format!(
            "{:?} is a prepared query; /v1/query/NAME/execute has its instances",
            clip(name)
        )));
    }
    let service = service_name(&called.service)?;

    // The parameters describe the call whose route is explained.
    let text = |name: &str| call.params.filled(name);
    let path = text("path").unwrap_or("/");
    let uri: Option<Uri> = path.starts_with('/').then(|| path.parse().ok()).flatten();
    let uri = uri.ok_or_else(|| {
        Failure::BadRequest(format!("Invalid path {:?}: it begins with /", clip(path)))
    })?;
    let method = text("method").unwrap_or("GET");
    let method = Method::from_bytes(method.as_bytes()).map_err(|_invalid_method| {
        Failure::BadRequest(format!("Invalid method {:?}", clip(method)))
    })?;
    let headers = headers(call.params.all("header"))?;

    let view = call.view(&options).await?;
    let access = call.access_in(&view.registry)?;
    let (without_datacenter, _) = spill::split(service.as_str());
    access.permit(Resource::Service, without_datacenter, Level::Read)?;
    let facts = gather(call, &view.registry, &access, &service).await?;
    // A service that permissions hide is not reported as missing.
    let is_unknown = facts.rules.is_none()
        && facts.cut_off.is_empty()
        && facts.instances.values().all(Vec::is_empty);
    if is_unknown && !access.left_out() && view.registry.service(&service).next().is_none() {
        return Err(Failure::NotFound(format!(
            "there is no service {:?}",
            service.as_str()
        )));
    }

    let call_view = CallView {
        method: &method,
        uri: &uri,
        headers: &headers,
        source: None,
    };
    let caller = Caller {
        call: call_view,
        zone: text("zone"),
        key: text("key"),
    };
    let explanation =
        explain(facts, &called, &caller).map_err(|error| Failure::Refused(error.to_string()))?;
    Ok(call.filtered(&explanation, &access))
}

fn headers<'a>(lines: impl Iterator<Item = &'a str>) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::new();
    for line in lines.filter(|line| !line.is_empty()) {
        let pair = line.split_once(':').and_then(|(name, value)| {
            let name = HeaderName::from_bytes(name.trim().as_bytes()).ok()?;
            Some((name, HeaderValue::from_bytes(value.trim().as_bytes()).ok()?))
        });
        let wrong = || {
            Failure::BadRequest(format!(
                "Invalid header {:?}; accepted: NAME: VALUE",
                clip(line)
            ))
        };
        let (name, value) = pair.ok_or_else(wrong)?;
        headers.append(name, value);
    }
    Ok(headers)
}

/// Collects what is needed to explain a call to `service`: its routing rules, and the instances of
/// every service that they lead to. What the caller may not read is left out.
async fn gather(
    call: &Call<'_>,
    registry: &Registry,
    access: &Access,
    service: &ServiceName,
) -> Result<Facts, Failure> {
    let entries = readable_rules(registry, access, service.as_str());
    let routes = entries
        .iter()
        .flat_map(|entry| routes(entry, service.as_str()))
        .collect();
    let rules = compile(
        &entries.into_iter().collect(),
        service.as_str(),
        call.api.datacenter(),
    );
    let rules = rules.map_err(|error| {
        Failure::Refused(format!(
            "the rules of {service} cannot be followed: {error}"
        ))
    })?;

    // The rules can send calls to other services, also in other datacenters.
    let targets = rules
        .iter()
        .flat_map(Rules::targets)
        .map(|target| target.service.to_string());
    let names: BTreeSet<String> = targets.chain([service.as_str().to_owned()]).collect();

    let token = call.api.acl.token_of(call.token.as_ref());
    let mut instances = BTreeMap::new();
    let mut cut_off = Vec::new();
    for name in names {
        let (service, datacenter) = spill::split(&name);
        let service = service_name(service)?;
        let Some(datacenter) = datacenter else {
            instances.insert(name, readable_instances(call, registry, access, &service));
            continue;
        };

        // The instances of another datacenter come from this server's copy of them. If the link is
        // down, the copy still shows the last ones, and the target is noted as cut off.
        let copy = call.api.copies.read(datacenter, &service, &token).await;
        if copy.as_ref().is_none_or(|copy| !copy.is_live) {
            cut_off.push(name.clone());
        }
        if let Some(copy) = copy {
            let rows = readable_instances(call, &copy.registry, &copy.access, &service);
            instances.insert(name, rows);
        }
    }

    Ok(Facts {
        rules,
        routes,
        instances,
        cut_off,
    })
}

/// The config entries that route the calls to a service and to those that they lead to, with the
/// subsets and splits of releases.
fn readable_rules(registry: &Registry, access: &Access, service: &str) -> Vec<ConfigEntry> {
    let mut entries = Vec::new();
    let mut reached = BTreeSet::new();
    let mut pending = vec![service];
    while let Some(service) = pending.pop() {
        if !reached.insert(service.to_ascii_lowercase()) {
            continue;
        }
        // A name with this datacenter in it stands for the service here.
        pending.push(spill::split(service).0);

        let rows = RULE_KINDS
            .into_iter()
            .filter_map(|kind| registry.config_with_release(kind, service))
            .filter(|row| access.allows(Resource::Service, row.entry.name(), Level::Read));
        for row in rows {
            pending.extend(row.entry.destinations());
            entries.push((*row.entry).clone());
        }
    }
    entries
}

/// The instances of a service with their ordinals, except those that `?without=` names.
fn readable_instances(
    call: &Call<'_>,
    registry: &Registry,
    access: &Access,
    service: &ServiceName,
) -> Vec<WatchedEntry> {
    let excluded: Vec<&str> = call.params.all("without").collect();
    let rows = registry.service(service).filter(|(node, instance)| {
        can_read_instance(access, node, instance) && !excluded.contains(&instance.id.as_str())
    });

    rows.map(|(node, instance)| {
        let mut row = service_entry(registry, node, instance, call.api.datacenter());
        row.service.slot = registry.slot(&node.name, instance);
        watched_entry(registry, node, instance, row)
    })
    .collect()
}
