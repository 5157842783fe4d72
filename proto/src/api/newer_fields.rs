//! Fields of services and checks that their request types do not have. The types cannot grow, because programs build
//! them field by field; so these fields are mapped to existing ones, or refused. Used by `decode` before it fills a
//! type.

use serde_json::{Map, Value};

use super::valid::only_default;

/// The fields that select a namespace or a partition.
const TENANCY: [&str; 5] =
    ["Namespace", "Partition", "SourcePartition", "DestinationPartition", "DestinationNamespace"];

/// The request types that can name the row of a peer, which must not be mistaken for the local row of that name.
const OF_PEERS: [&str; 3] = ["CatalogServiceRequest", "DeregisterRequest", "ServiceRequest"];

/// Returns whether two spellings name the same field.
pub(crate) fn is_same_field(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    // Each field of a request is compared with dozens, most of which differ at once.
    let differ = |(one, other): (u8, u8)| one != b'_' && other != b'_' && !one.eq_ignore_ascii_case(&other);
    !one.bytes().next().zip(other.bytes().next()).is_some_and(differ) && letters(one).eq(letters(other))
}

/// Refuses any namespace or partition but the default one, and the services of peers, in every object of a request.
/// Without this, the objects of two teams would replace one another, and a rule for a peer would apply to this cluster.
///
/// # Errors
/// Names the field and what is accepted.
pub(crate) fn check_tenancy(fields: &Map<String, Value>) -> Result<(), String> {
    for (name, value) in fields {
        if is_same_field("SourcePeer", name) && !matches!(value.as_str(), None | Some("" | "local")) {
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
    if let Some(meta) =
        [("RegisterRequest", "NodeMeta"), ("TxnNode", "Meta")].iter().find(|(name, _)| *name == structure)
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
    if let Some(Value::Array(ports)) = take(fields, "Ports") {
        one_port(fields, ports)?;
    }
    place(fields, "Meta");
    Ok(())
}

/// Converts the locality of a node or an instance to metadata, where clients look for it.
fn place(fields: &mut Map<String, Value>, meta_name: &str) {
    let Some(Value::Object(mut locality)) = take(fields, "Locality") else { return };
    let mut meta = take(fields, meta_name).filter(Value::is_object).unwrap_or_else(|| Map::new().into());
    for key in ["region", "zone"] {
        let place = take(&mut locality, key).filter(|place| place.as_str().is_some_and(|place| !place.is_empty()));
        if let (Some(place), Value::Object(meta)) = (place, &mut meta) {
            meta.entry(key).or_insert(place);
        }
    }
    fields.insert(meta_name.to_owned(), meta);
}

/// An instance has one port, given as `Port` or as a list.
fn one_port(fields: &mut Map<String, Value>, mut ports: Vec<Value>) -> Result<(), String> {
    if ports.len() > 1 {
        let count = ports.len();
        return Err(format!("Invalid Ports: {count} given; an instance has one port. Register a service for each"));
    }
    let Some(Value::Object(mut port)) = ports.pop() else { return Ok(()) };
    let (single, listed) =
        (take(fields, "Port").filter(|port| *port != 0), take(&mut port, "Port").unwrap_or_default());
    if single.is_some_and(|single| single != listed) {
        return Err("Invalid Ports: Port and Ports cannot both be set".to_owned());
    }
    fields.insert("Port".to_owned(), listed);
    Ok(())
}

fn take(fields: &mut Map<String, Value>, name: &str) -> Option<Value> {
    let spelt = fields.keys().find(|spelt| is_same_field(spelt, name))?.clone();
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
        let meta: Vec<(&str, &str)> = request.node_meta.iter().map(|(key, value)| (&**key, &**value)).collect();
        assert_eq!(meta, [("a", "b"), ("region", "r"), ("zone", "own")]);
    }
}
