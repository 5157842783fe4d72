//! `translate_wan_addrs`: the node that a client asks gives rows of other datacenters their tagged
//! addresses `wan`.

use serde_json::Value;

use crate::request::call::Call;
use crate::response::body::ResponseBody;
use crate::response::reply::{Response, encode};
use crate::route::{Mark, Route};

/// Translates a response, whether it comes from a copy, a server or the other datacenter.
pub(crate) fn addresses(call: &Call<'_>, route: &Route, mut response: Response) -> Response {
    if call.api.identity.translates_addresses
        && call.agent.is_none()
        && (route.is(Mark::FailsOver)
            || route.is(Mark::Addresses) && call.other_datacenter().is_some())
        && let ResponseBody::Whole(body) = response.body_mut()
        && let Ok(mut value) = serde_json::from_slice(body)
    {
        rows(&mut value, call.api.datacenter());
        *body = encode(&value, call.pretty());
    }
    response
}

/// Replaces the addresses in a response by the tagged `wan` addresses, for nodes that are not in
/// the datacenter `own`. It works on JSON, because the response may come encoded from another node,
/// and has one of several shapes.
fn rows(value: &mut Value, own: &str) {
    if let Some(nodes) = value.get_mut("Nodes") {
        return rows(nodes, own);
    }
    if let Some(list) = value.as_array_mut() {
        return list.iter_mut().for_each(|row| rows(row, own));
    }

    // A health row nests its node, and a catalog row has the node's fields itself.
    let node = if value["Node"].is_object() {
        &mut value["Node"]
    } else {
        &mut *value
    };
    if node["Datacenter"]
        .as_str()
        .is_none_or(|datacenter| datacenter == own)
    {
        return;
    }

    // The instances are in the row itself (catalog), in `Service` (health), or in `Services` (one
    // node).
    replace(node, "Address", "/TaggedAddresses/wan");
    replace(
        value,
        "ServiceAddress",
        "/ServiceTaggedAddresses/wan/Address",
    );
    replace(value, "ServicePort", "/ServiceTaggedAddresses/wan/Port");
    value.get_mut("Service").into_iter().for_each(instance);
    match value.get_mut("Services") {
        Some(Value::Array(list)) => list.iter_mut().for_each(instance),
        Some(Value::Object(map)) => map.values_mut().for_each(instance),
        _ => {}
    }
}

fn instance(row: &mut Value) {
    replace(row, "Address", "/TaggedAddresses/wan/Address");
    replace(row, "Port", "/TaggedAddresses/wan/Port");
}

/// Overwrites `field` with the value at the JSON pointer `from`, unless that is missing or empty.
fn replace(row: &mut Value, field: &str, from: &str) {
    if let Some(wan) = row
        .pointer(from)
        .filter(|wan| **wan != "" && **wan != 0)
        .cloned()
    {
        row[field] = wan;
    }
}
