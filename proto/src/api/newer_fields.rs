//! Fields of services and checks that their request types do not have. The types cannot grow,
//! because programs build them field by field; so these fields are mapped to existing ones, or
//! refused. Used by `decode` before it fills a type.

use serde_json::{Map, Value};

use super::port_list::{self, ServicePort};
use super::valid::{InvalidRequest, only_default};
use crate::ports::{PORTS_META, PortsError};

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
const WITH_PEER_NAME: [&str; 3] = [
    "CatalogServiceRequest",
    "DeregisterRequest",
    "ServiceRequest",
];

/// Why one of these fields is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FieldError {
    /// The field with this name refers to a peer.
    #[error("Invalid {0}: cluster peering is not supported")]
    Peering(&'static str),
    /// A namespace or partition is not the default one.
    #[error(transparent)]
    Tenancy(InvalidRequest),
    #[error("Invalid Ports: {0}")]
    Ports(#[from] PortsError),
}

/// Returns whether two spellings name the same field.
pub(crate) fn is_same_field(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes()
            .filter(|byte| *byte != b'_')
            .map(|byte| byte.to_ascii_lowercase())
    }

    // Each field of a request is compared with dozens, most of which differ in the first letter.
    if let ([first, ..], [other_first, ..]) = (one.as_bytes(), other.as_bytes())
        && *first != b'_'
        && *other_first != b'_'
        && !first.eq_ignore_ascii_case(other_first)
    {
        return false;
    }
    letters(one).eq(letters(other))
}

/// Refuses any namespace or partition but the default one, and the services of peers, in every
/// object of a request. Without this, the objects of two teams would replace one another, and a
/// rule for a peer would apply to this cluster.
///
/// # Errors
/// Names the field and what is accepted.
pub(crate) fn check_tenancy(fields: &Map<String, Value>) -> Result<(), FieldError> {
    for (name, value) in fields {
        if is_same_field("SourcePeer", name) && names_peer(value) {
            return Err(FieldError::Peering("SourcePeer"));
        }
        if let Some(field) = TENANCY.iter().find(|field| is_same_field(field, name))
            && let Value::String(value) = value
        {
            only_default(field, value).map_err(FieldError::Tenancy)?;
        }
    }
    Ok(())
}

fn names_peer(value: &Value) -> bool {
    !matches!(value.as_str(), None | Some("" | "local"))
}

/// Takes the newer fields out of the JSON form of the type named `structure`, and puts their values
/// into fields that the type has.
///
/// # Errors
/// Names the field and what is accepted.
pub(super) fn map_to_existing(
    structure: &str,
    fields: &mut Map<String, Value>,
) -> Result<(), FieldError> {
    if WITH_PEER_NAME.contains(&structure) {
        let peer = take(fields, "PeerName").unwrap_or_default();
        if names_peer(&peer) {
            return Err(FieldError::Peering("PeerName"));
        }
    }

    match structure {
        "RegisterRequest" => move_locality(fields, "NodeMeta"),
        "TxnNode" => move_locality(fields, "Meta"),
        "CheckRequest" => remove_tenancy(fields),
        "ServiceRequest" | "CatalogServiceRequest" => {
            remove_tenancy(fields);
            move_named_ports(fields)?;
            move_locality(fields, "Meta");
        }
        _ => {}
    }
    Ok(())
}

/// Removes the namespace and the partition. [`check_tenancy`] has refused all but the default ones.
fn remove_tenancy(fields: &mut Map<String, Value>) {
    take(fields, "Namespace");
    take(fields, "Partition");
}

/// Converts the locality of a node or an instance to metadata, where clients look for it. Metadata
/// of the request takes precedence.
fn move_locality(fields: &mut Map<String, Value>, meta_name: &str) {
    let Some(Value::Object(mut locality)) = take(fields, "Locality") else {
        return;
    };

    let mut meta = match take(fields, meta_name) {
        Some(Value::Object(meta)) => meta,
        _ => Map::new(),
    };
    for key in ["region", "zone"] {
        if let Some(Value::String(value)) = take(&mut locality, key)
            && !value.is_empty()
        {
            meta.entry(key).or_insert(value.into());
        }
    }
    fields.insert(meta_name.to_owned(), meta.into());
}

/// Converts `Ports` to the default port and metadata.
fn move_named_ports(fields: &mut Map<String, Value>) -> Result<(), PortsError> {
    let list = match take(fields, "Ports") {
        None | Some(Value::Null) => return Ok(()),
        Some(Value::Array(list)) if list.is_empty() => return Ok(()),
        Some(Value::Array(list)) => list,
        Some(single) => vec![single],
    };
    let ports: Vec<ServicePort> = list.into_iter().map(named_port).collect::<Result<_, _>>()?;
    let (default_port, meta_value) = port_list::stored(&ports)?;

    // A response has both fields, so `Port` may repeat the default port.
    let port: u16 = take_scalar(fields, "Port")?;
    if port != 0 && port != default_port {
        return Err(PortsError::ConflictsWithPort);
    }
    fields.insert("Port".to_owned(), default_port.into());

    let Some(meta_value) = meta_value else {
        return Ok(());
    };
    let mut meta = take(fields, "Meta").unwrap_or_default();
    match &mut meta {
        Value::Null | Value::Object(_) => meta[PORTS_META] = meta_value.into(),
        // HCL gives a block as a list of objects.
        Value::Array(blocks) => blocks.push(serde_json::json!({PORTS_META: meta_value})),
        _ => return Err(PortsError::MetaNotAnObject),
    }
    fields.insert("Meta".to_owned(), meta);
    Ok(())
}

fn named_port(value: Value) -> Result<ServicePort, PortsError> {
    let Value::Object(mut fields) = value else {
        return Err(PortsError::NotAnObject);
    };
    let name = take_scalar(&mut fields, "Name")?;
    let port = take_scalar(&mut fields, "Port")?;
    let default = take_scalar(&mut fields, "Default")?;
    Ok(ServicePort {
        name,
        port,
        default,
    })
}

/// Removes a field and parses it, whether or not it is in quotes.
fn take_scalar<T: std::str::FromStr + Default>(
    fields: &mut Map<String, Value>,
    field: &'static str,
) -> Result<T, PortsError> {
    let text = match take(fields, field) {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text,
        Some(value) => value.to_string(),
    };
    if text.is_empty() {
        return Ok(T::default());
    }

    // The text and its field say more than the parser's error.
    text.parse()
        .map_err(|_unparsable| PortsError::InvalidValue { field, text })
}

/// Returns the first key that is a spelling of `name`.
pub(super) fn find_spelling(fields: &Map<String, Value>, name: &str) -> Option<String> {
    fields.keys().find(|key| is_same_field(key, name)).cloned()
}

/// Removes and returns a field in any spelling.
fn take(fields: &mut Map<String, Value>, name: &str) -> Option<Value> {
    let key = find_spelling(fields, name)?;
    fields.remove(&key)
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
