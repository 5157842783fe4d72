//! Go writes null for an empty list or map, so every such field that the SDK or `proto` decodes
//! must accept it.

use callboard_tests::sources::sources;
use syn::visit::Visit;
use syn::{Attribute, Field, ItemEnum, ItemMod, ItemStruct, Meta, Type};

/// Files with formats that only Callboard writes.
const OWN_FORMATS: [&str; 8] = [
    "proto/src/acl/rows.rs",
    "proto/src/api/known_process.rs",
    "proto/src/bridge.rs",
    "proto/src/definition.rs",
    "proto/src/dns/settings.rs",
    "proto/src/session.rs",
    "proto/src/site/description.rs",
    "proto/src/site/state.rs",
];

/// The collections whose own `Deserialize` refuses null.
const COLLECTIONS: [&str; 5] = ["Vec", "BTreeMap", "BTreeSet", "HashMap", "HashSet"];

#[test]
fn every_decoded_list_and_map_accepts_null() {
    let mut found = Vec::new();
    for (path, text) in sources("rs") {
        let is_checked = path.starts_with("proto/src/") || path.starts_with("sdk/src/");
        if is_checked && !OWN_FORMATS.contains(&path.as_str()) {
            let fields = fields_that_refuse_null(&text);
            found.extend(fields.iter().map(|field| format!("{path}: {field}")));
        }
    }

    assert!(
        found.is_empty(),
        "add `#[serde(deserialize_with = \"null_as_empty\")]` to:\n{}",
        found.join("\n")
    );
}

#[test]
fn fields_that_refuse_null_are_found() {
    let source = r#"
        #[derive(Deserialize)]
        struct Decoded {
            list: Vec<u8>,
            #[serde(default)]
            map: std::collections::BTreeMap<u8, u8>,
            #[serde(default, deserialize_with = "null_as_empty")]
            mended: Vec<u8>,
            optional: Option<Vec<u8>>,
        }
        #[derive(Serialize)]
        struct Encoded { other: Vec<u8> }
    "#;
    assert_eq!(fields_that_refuse_null(source), ["list", "map"]);
}

fn fields_that_refuse_null(source: &str) -> Vec<String> {
    let mut search = Search(Vec::new());
    search.visit_file(&syn::parse_file(source).expect("the source is valid"));
    search.0
}

struct Search(Vec<String>);

impl Visit<'_> for Search {
    fn visit_item_mod(&mut self, module: &ItemMod) {
        if !mentions(&module.attrs, "cfg", "test") {
            syn::visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_struct(&mut self, item: &ItemStruct) {
        if mentions(&item.attrs, "derive", "Deserialize") {
            syn::visit::visit_item_struct(self, item);
        }
    }

    fn visit_item_enum(&mut self, item: &ItemEnum) {
        if mentions(&item.attrs, "derive", "Deserialize") {
            syn::visit::visit_item_enum(self, item);
        }
    }

    fn visit_field(&mut self, field: &Field) {
        if is_collection(&field.ty) && !mentions(&field.attrs, "serde", "null_as_empty") {
            let name = field.ident.as_ref().map(ToString::to_string);
            self.0.push(name.unwrap_or_else(|| "a tuple field".into()));
        }
    }
}

fn is_collection(field_type: &Type) -> bool {
    let Type::Path(path) = field_type else {
        return false;
    };
    let last = path.path.segments.last();
    last.is_some_and(|last| COLLECTIONS.iter().any(|name| last.ident == name))
}

/// Returns whether an attribute `#[name(…)]` contains a word.
fn mentions(attributes: &[Attribute], name: &str, word: &str) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::List(list) => list.path.is_ident(name) && list.tokens.to_string().contains(word),
        Meta::Path(_) | Meta::NameValue(_) => false,
    })
}
