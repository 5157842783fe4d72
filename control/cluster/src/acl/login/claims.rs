//! What is known about the owner of a bearer token, as selectors and bind names see it.

use std::collections::BTreeMap;

use callboard_common::kubernetes::ServiceAccount;
use callboard_proto::filter::{Field, Fields, Keyed, Kind, Schema, Value};
use callboard_proto::text::Text;
use serde_json::{Map, Value as Json};

/// The claims of a login, under the names that the auth method's mappings give them.
#[derive(Debug, Default)]
pub struct Claims {
    value: Named<String>,
    list: Named<Vec<Text>>,
    service_account: Named<String>,
    pod: Named<String>,
}

impl From<ServiceAccount> for Claims {
    fn from(
        ServiceAccount {
            namespace,
            name,
            uid,
            pod,
        }: ServiceAccount,
    ) -> Claims {
        let fields = [("namespace", namespace), ("name", name), ("uid", uid)];
        Claims {
            service_account: Named(
                fields
                    .map(|(field, value)| (field.to_owned(), value))
                    .into(),
            ),
            pod: Named(
                pod.map(|name| ("name".to_owned(), name))
                    .into_iter()
                    .collect(),
            ),
            ..Claims::default()
        }
    }
}

impl Claims {
    /// The value of a variable in a binding rule.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        let (group, field) = match name.split_once('.')? {
            ("value", field) => (&self.value, field),
            ("serviceaccount", field) => (&self.service_account, field),
            ("pod", field) => (&self.pod, field),
            _ => return None,
        };
        group.0.get(field).cloned()
    }
}

#[derive(Debug, Default)]
struct Named<T>(BTreeMap<String, T>);

impl Fields for Claims {
    fn schema() -> &'static Schema {
        static SCHEMA: Schema = Schema {
            fields: &[
                Field {
                    name: "value",
                    kind: Kind::Map,
                },
                Field {
                    name: "list",
                    kind: Kind::Map,
                },
                Field {
                    name: "serviceaccount",
                    kind: Kind::Map,
                },
                Field {
                    name: "pod",
                    kind: Kind::Map,
                },
            ],
        };
        &SCHEMA
    }

    fn get(&self, field: usize) -> Value<'_> {
        match field {
            0 => Value::Keyed(&self.value),
            1 => Value::Keyed(&self.list),
            2 => Value::Keyed(&self.service_account),
            _ => Value::Keyed(&self.pod),
        }
    }
}

impl Keyed for Named<String> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn at(&self, key: &str) -> Value<'_> {
        self.0
            .get(key)
            .map_or(Value::Missing, |text| Value::Text(text))
    }
}

impl Keyed for Named<Vec<Text>> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn at(&self, key: &str) -> Value<'_> {
        self.0
            .get(key)
            .map_or(Value::Missing, |list| Value::Many(list))
    }
}

/// A claim as text; `None` unless it is a single value.
fn word(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        Json::Bool(flag) => Some(flag.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}

/// A claim as a list of texts. A single value counts as a list of one.
fn words(value: &Json) -> Vec<Text> {
    match value {
        Json::Array(list) => list.iter().filter_map(word).map(Text::from).collect(),
        value => word(value).map(Text::from).into_iter().collect(),
    }
}

/// Gives the claims of a JWT the names of the mappings, which lead from a claim to its name.
pub(super) fn mapped(
    claims_map: Map<String, Json>,
    values: &BTreeMap<String, String>,
    lists: &BTreeMap<String, String>,
) -> Claims {
    let claims_map = Json::Object(claims_map);
    // A name with a leading slash is a JSON pointer (RFC 6901) to a nested claim.
    let find = |claim: &str| {
        if claim.starts_with('/') {
            claims_map.pointer(claim)
        } else {
            claims_map.get(claim)
        }
    };

    Claims {
        value: Named(
            values
                .iter()
                .filter_map(|(claim, name)| Some((name.clone(), word(find(claim)?)?)))
                .collect(),
        ),
        list: Named(
            lists
                .iter()
                .filter_map(|(claim, name)| Some((name.clone(), words(find(claim)?))))
                .collect(),
        ),
        ..Claims::default()
    }
}
