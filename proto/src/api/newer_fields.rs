//! Fields of services and checks that their request types do not have. The types cannot grow,
//! because programs build them field by field; so these fields are mapped to existing ones, or
//! refused. Used by `decode` before it fills a type.

use serde_json::{Map, Value};

use super::port_list::{self, ServicePort};
use super::valid::only_default;
use crate::ports::PORTS_META;

/// The fields that select a namespace or a partition.
const TENANCY: [&str; 5] = [
    "Namespace",
    "Partition",
    "SourcePartition",
    "DestinationPartition",
    "DestinationNamespace",
];

/// The request types that can name the row of a peer, which must not be mistaken for the local row
/// of that name.
const OF_PEERS: [&str; 3] = [
    "CatalogServiceRequest",
    "DeregisterRequest",
    "ServiceRequest",
];

/// Returns whether two spellings name the same field.
pub(crate) fn is_same_field(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes()
            .filter(|byte| *byte != b'_')
            .map(|byte| byte.to_ascii_lowercase())
    }
    // Each field of a request is compared with dozens, most of which differ at once.
    let differ =
        |(one, other): (u8, u8)| one != b'_' && other != b'_' && !one.eq_ignore_ascii_case(&other);
    !one.bytes()
        .next()
        .zip(other.bytes().next())
        .is_some_and(differ)
        && letters(one).eq(letters(other))
}

/// Refuses any namespace or partition but the default one, and the services of peers, in every
/// object of a request. Without this, the objects of two teams would replace one another, and a
/// rule for a peer would apply to this cluster.
///
/// # Errors
/// Names the field and what is accepted.
pub(crate) fn check_tenancy(fields: &Map<String, Value>) -> Result<(), String> {
    for (name, value) in fields {
        if is_same_field("SourcePeer", name) && !matches!(value.as_str(), None | Some("" | "local"))
        {
            return Err("Invalid SourcePeer: cluster peering is not supported".to_owned());
        }
        let selects = TENANCY.iter().find(|known| is_same_field(known, name));
        if let (Some(known), Value::String(value)) = (selects, value) {
            only_default(known, value).map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

/// Removes the fields from the JSON form of the type with this name.
///
/// # Errors
/// Names the field and what is accepted.
pub(super) fn express(structure: &str, fields: &mut Map<String, Value>) -> Result<(), String> {
    if OF_PEERS.contains(&structure) {
        let peer = take(fields, "PeerName").unwrap_or_default();
        if !matches!(peer.as_str(), None | Some("" | "local")) {
            return Err("Invalid PeerName: cluster peering is not supported".to_owned());
        }
    }
    if let Some(meta) = [("RegisterRequest", "NodeMeta"), ("TxnNode", "Meta")]
        .iter()
        .find(|(name, _)| *name == structure)
    {
        place(fields, meta.1);
        return Ok(());
    }
    let is_service = matches!(structure, "ServiceRequest" | "CatalogServiceRequest");
    if !is_service && structure != "CheckRequest" {
        return Ok(());
    }
    for name in ["Namespace", "Partition"] {
        take(fields, name);
    }
    if !is_service {
        return Ok(());
    }
    named_ports(fields).map_err(|reason| format!("Invalid Ports: {reason}"))?;
    place(fields, "Meta");
    Ok(())
}

/// Converts the locality of a node or an instance to metadata, where clients look for it.
fn place(fields: &mut Map<String, Value>, meta_name: &str) {
    let Some(Value::Object(mut locality)) = take(fields, "Locality") else {
        return;
    };
    let mut meta = take(fields, meta_name)
        .filter(Value::is_object)
        .unwrap_or_else(|| Map::new().into());
    for key in ["region", "zone"] {
        let place = take(&mut locality, key)
            .filter(|place| place.as_str().is_some_and(|place| !place.is_empty()));
        if let (Some(place), Value::Object(meta)) = (place, &mut meta) {
            meta.entry(key).or_insert(place);
        }
    }
    fields.insert(meta_name.to_owned(), meta);
}

/// Converts `Ports` to the default port and metadata.
fn named_ports(fields: &mut Map<String, Value>) -> Result<(), String> {
    let list = match take(fields, "Ports") {
        None | Some(Value::Null) => return Ok(()),
        Some(Value::Array(list)) if list.is_empty() => return Ok(()),
        Some(Value::Array(list)) => list,
        Some(one) => vec![one],
    };
    let (default, listed) = port_list::stored(
        &list
            .into_iter()
            .map(named_port)
            .collect::<Result<Vec<_>, _>>()?,
    )?;
    if ![0, default].contains(&scalar(fields, "Port")?) {
        return Err("Port and Ports cannot both be set".to_owned());
    }
    fields.insert("Port".to_owned(), default.into());
    let Some(listed) = listed else { return Ok(()) };
    let mut meta = take(fields, "Meta").unwrap_or_default();
    match &mut meta {
        Value::Null | Value::Object(_) => meta[PORTS_META] = listed.into(),
        // HCL gives a block as a list of objects.
        Value::Array(blocks) => blocks.push(serde_json::json!({PORTS_META: listed})),
        _ => return Err("Meta must be an object".to_owned()),
    }
    fields.insert("Meta".to_owned(), meta);
    Ok(())
}

fn named_port(value: Value) -> Result<ServicePort, String> {
    let Value::Object(mut fields) = value else {
        return Err("expected objects with Name, Port and Default".to_owned());
    };
    let fields = &mut fields;
    Ok(ServicePort {
        name: scalar(fields, "Name")?,
        port: scalar(fields, "Port")?,
        default: scalar(fields, "Default")?,
    })
}

/// Removes a field and parses it, whether or not it is in quotes.
fn scalar<T: std::str::FromStr + Default>(
    fields: &mut Map<String, Value>,
    name: &str,
) -> Result<T, String> {
    let Some(value) = take(fields, name).filter(|value| !value.is_null() && value != "") else {
        return Ok(T::default());
    };
    let text = value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned);
    text.parse()
        .map_err(|_| format!("{text:.64} is not a value of {name}"))
}

fn take(fields: &mut Map<String, Value>, name: &str) -> Option<Value> {
    let spelt = fields
        .keys()
        .find(|spelt| is_same_field(spelt, name))?
        .clone();
    fields.remove(&spelt)
}

#[cfg(test)]
mod tests {
    use super::super::catalog::RegisterRequest;
    use super::super::decode::{Unknown, from_slice};

    #[test]
    fn the_locality_of_a_node_becomes_its_metadata() {
        let body = br#"{"Node": "n", "Locality": {"Region": "r", "Zone": "z"}, "NodeMeta": {"zone": "own", "a": "b"}}"#;
        let request: RegisterRequest = from_slice(body, Unknown::Ignore).unwrap();
        let meta: Vec<(&str, &str)> = request
            .node_meta
            .iter()
            .map(|(key, value)| (&**key, &**value))
            .collect();
        assert_eq!(meta, [("a", "b"), ("region", "r"), ("zone", "own")]);
    }
}
