//! Row types that are filtered in their JSON form, because their lists are short and rarely
//! filtered.
//!
//! A shape defines the fields of a row type; a [`Document`] is a row of that shape. Omitted fields
//! have the zero value of their kind. Frequently filtered rows provide their fields directly
//! instead (`rows`).

use std::marker::PhantomData;

use serde::Serialize;
use serde_json::Value as Json;

use super::predicate::member;
use super::schema::{Field, Fields, Kind, Leaf, Schema, Value};

/// The fields of a row type.
pub trait Shape {
    /// Returns the fields, always the same.
    fn schema() -> &'static Schema;
}

/// A row in its JSON form.
#[derive(Debug)]
pub struct Document<S> {
    json: Json,
    shape: PhantomData<fn(S)>,
}

impl<S> Document<S> {
    /// Converts a row to its JSON form; without one it has no fields.
    pub fn of(row: &impl Serialize) -> Document<S> {
        Document {
            json: serde_json::to_value(row).unwrap_or(Json::Null),
            shape: PhantomData,
        }
    }
}

impl<S: Shape> Fields for Document<S> {
    fn schema() -> &'static Schema {
        S::schema()
    }

    fn get(&self, field: usize) -> Value<'_> {
        match S::schema().fields.get(field) {
            Some(field) => Value::Json(member(&self.json, field.name)),
            None => Value::Missing,
        }
    }
}

const TEXT: Kind = Kind::Leaf(Leaf::Text);
const NUMBER: Kind = Kind::Leaf(Leaf::Number);
const BOOL: Kind = Kind::Leaf(Leaf::Bool);
const LIST: Kind = Kind::Leaf(Leaf::List);

macro_rules! shapes {
    ($($about:literal $name:ident { $($field:literal $kind:expr,)* })*) => {$(
        #[doc = $about]
        #[derive(Debug)]
        pub enum $name {}

        impl Shape for $name {
            fn schema() -> &'static Schema {
                static SCHEMA: Schema = Schema {
                    fields: &[$(Field { name: $field, kind: $kind }),*],
                };
                &SCHEMA
            }
        }
    )*};
}

shapes! {
    "Members of the cluster." Members {
        "Name" TEXT,
        "Addr" TEXT,
        "Port" NUMBER,
        "Tags" Kind::Map,
        "Status" NUMBER,
    }
    "Policies of access control." Policies {
        "ID" TEXT,
        "Name" TEXT,
        "Description" TEXT,
        "Datacenters" LIST,
        "Hash" TEXT,
    }
    "Roles of access control." Roles {
        "ID" TEXT,
        "Name" TEXT,
        "Description" TEXT,
        "Policies" Kind::Objects(Links::schema),
        "ServiceIdentities" Kind::Objects(ServiceIdentities::schema),
        "NodeIdentities" Kind::Objects(NodeIdentities::schema),
        "TemplatedPolicies" Kind::Objects(TemplatedPolicies::schema),
        "Hash" TEXT,
    }
    "Tokens of access control; secrets cannot be filtered." Tokens {
        "AccessorID" TEXT,
        "Description" TEXT,
        "Policies" Kind::Objects(Links::schema),
        "Roles" Kind::Objects(Links::schema),
        "ServiceIdentities" Kind::Objects(ServiceIdentities::schema),
        "NodeIdentities" Kind::Objects(NodeIdentities::schema),
        "TemplatedPolicies" Kind::Objects(TemplatedPolicies::schema),
        "Local" BOOL,
        "AuthMethod" TEXT,
        "Hash" TEXT,
    }
    "Auth methods." AuthMethods {
        "Name" TEXT,
        "Type" TEXT,
        "DisplayName" TEXT,
        "Description" TEXT,
        "TokenLocality" TEXT,
    }
    "Binding rules." BindingRules {
        "ID" TEXT,
        "Description" TEXT,
        "AuthMethod" TEXT,
        "Selector" TEXT,
        "BindType" TEXT,
        "BindName" TEXT,
    }
    "Config entries of any kind; fields that a kind does not have are empty." ConfigEntries {
        "Kind" TEXT,
        "Name" TEXT,
        "Meta" Kind::Map,
        "Protocol" TEXT,
        "Mode" TEXT,
        "ExternalSNI" TEXT,
        "MutualTLSMode" TEXT,
        "MeshGateway" Kind::Object(MeshGateways::schema),
        "DefaultSubset" TEXT,
        "ConnectTimeout" TEXT,
        "Services" Kind::Objects(Named::schema),
        "Sources" Kind::Objects(Sources::schema),
    }
    "Links to policies and roles." Links {
        "ID" TEXT,
        "Name" TEXT,
    }
    "Rights of services." ServiceIdentities {
        "ServiceName" TEXT,
        "Datacenters" LIST,
    }
    "Rights of nodes." NodeIdentities {
        "NodeName" TEXT,
        "Datacenter" TEXT,
    }
    "Rights of policy templates." TemplatedPolicies {
        "TemplateName" TEXT,
        "Datacenters" LIST,
    }
    "Gateway modes for other datacenters." MeshGateways {
        "Mode" TEXT,
    }
    "Objects with a name." Named {
        "Name" TEXT,
    }
    "Callers of a service." Sources {
        "Name" TEXT,
        "Action" TEXT,
        "Type" TEXT,
        "Description" TEXT,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::Filter;
    use super::*;

    #[track_caller]
    fn check<S: Shape>(row: &Json, table: &[(&str, bool)]) {
        for (text, expect) in table {
            let filter = Filter::<Document<S>>::parse(text)
                .unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(filter.matches(&Document::of(row)), *expect, "{text}");
        }
    }

    #[test]
    fn rows_are_filtered_in_their_json_form() {
        let role = json!({"ID": "r", "Name": "web", "Policies": [{"ID": "p", "Name": "read"}, {"ID": "q", "Name": "ops"}],
            "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}]});
        check::<Roles>(
            &role,
            &[
                ("Name == web", true),
                ("Policies.Name == ops", true),
                ("Policies.Name != ops", false),
                ("dc1 in ServiceIdentities.Datacenters", true),
                ("NodeIdentities is empty", true),
                ("Description is empty and Name matches `^w`", true),
            ],
        );
        let entry = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "Meta": {"team": "a"}});
        check::<ConfigEntries>(
            &entry,
            &[
                ("Name == \"other\"", false),
                ("Kind == \"service-defaults\" and Protocol != tcp", true),
                ("Meta.team == a", true),
                ("Meta.floor == a", false),
                ("Meta.floor != a", true),
                ("Meta.floor is empty", true),
                ("team in Meta", true),
                ("floor in Meta", false),
                ("MeshGateway.Mode == local", false),
            ],
        );
        check::<Tokens>(
            &json!({"AccessorID": "a", "Local": true}),
            &[("Local == true", true), ("Local != true", false)],
        );
        check::<Members>(
            &json!({"Name": "n1", "Status": 1, "Tags": {"dc": "dc1"}}),
            &[("Status == 1", true), ("Tags.dc == dc1", true)],
        );
        assert!(
            Filter::<Document<Tokens>>::parse("SecretID == x").is_err(),
            "secrets cannot be found by filtering"
        );
    }

    #[test]
    fn a_filter_without_rows_matches_none() {
        let row = Document::<Policies>::of(&json!({"ID": "p"}));
        assert!(Filter::all().matches(&row) && !Filter::none().matches(&row));
    }
}
