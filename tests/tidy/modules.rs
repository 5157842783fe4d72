//! Parses the source files of a package into modules: the items that each defines, its imports, and
//! the paths that it uses. Code for tests is left out.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemMod, ItemUse, Macro, Path, UseTree, Visibility};

/// A module: a file, or an inline `mod name { … }`.
pub(crate) struct Module {
    /// The file that contains it.
    pub(crate) file: String,
    /// The parent module; `None` for the root of the package.
    pub(crate) parent: Option<usize>,
    /// The modules declared in it, by name.
    pub(crate) children: BTreeMap<String, usize>,
    /// The names of the items defined in it.
    pub(crate) items: BTreeSet<String>,
    /// The names imported by `use`.
    pub(crate) imports: Vec<Import>,
    /// The paths in its code, as segments.
    pub(crate) paths: BTreeSet<Vec<String>>,
}

/// One name of a `use` declaration.
pub(crate) struct Import {
    /// The imported name; `None` for a glob.
    pub(crate) name: Option<String>,
    /// The path of the item.
    pub(crate) path: Vec<String>,
    /// Whether it is visible outside the module: `pub use`, `pub(crate) use`.
    pub(crate) public: bool,
}

/// Parses the modules of a package, starting with its `lib.rs` or `main.rs`; `text` returns the
/// content of a file. The root is the first module of the result.
pub(crate) fn read(root: &str, text: &dyn Fn(&str) -> Option<String>) -> Vec<Module> {
    let mut modules = Vec::new();
    let folder = root
        .rsplit_once('/')
        .map_or("", |(folder, _)| folder)
        .to_owned();
    let Some(source) = text(root) else {
        return modules;
    };
    let items = parse(root, &source);
    add(
        &mut modules,
        text,
        Place {
            file: root,
            folder: &folder,
            parent: None,
        },
        &items,
    );
    modules
}

/// The position of a module: its file, the directory of its child modules, and its parent.
struct Place<'a> {
    file: &'a str,
    folder: &'a str,
    parent: Option<usize>,
}

fn parse(path: &str, source: &str) -> Vec<Item> {
    syn::parse_file(source)
        .unwrap_or_else(|error| panic!("parsing {path} failed: {error}"))
        .items
}

fn add(
    modules: &mut Vec<Module>,
    text: &dyn Fn(&str) -> Option<String>,
    place: Place<'_>,
    items: &[Item],
) -> usize {
    let mut reader = Reader::default();
    for item in items {
        reader.visit_item(item);
    }
    let own = modules.len();
    modules.push(Module {
        file: place.file.to_owned(),
        parent: place.parent,
        children: BTreeMap::new(),
        items: reader.items,
        imports: reader.imports,
        paths: reader.paths,
    });
    for module in reader.modules {
        // Such a file is borrowed from another package.
        if module.attrs.iter().any(|it| it.path().is_ident("path")) {
            continue;
        }

        let name = module.ident.to_string();
        let folder = format!("{}/{name}", place.folder);
        let child = if let Some((_, items)) = &module.content {
            add(
                modules,
                text,
                Place {
                    file: place.file,
                    folder: &folder,
                    parent: Some(own),
                },
                items,
            )
        } else {
            let files = [format!("{folder}.rs"), format!("{folder}/mod.rs")];
            let found = files
                .iter()
                .find_map(|path| text(path).map(|source| (path, source)));
            let (path, source) = found
                .unwrap_or_else(|| panic!("{}: the file of `mod {name}` is missing", place.file));
            add(
                modules,
                text,
                Place {
                    file: path,
                    folder: &folder,
                    parent: Some(own),
                },
                &parse(path, &source),
            )
        };
        modules[own].children.insert(name, child);
    }
    own
}

/// Collects the content of one module, without its child modules.
#[derive(Default)]
struct Reader {
    items: BTreeSet<String>,
    imports: Vec<Import>,
    paths: BTreeSet<Vec<String>>,
    modules: Vec<ItemMod>,
    /// The number of enclosing function bodies: items defined in them are not items of the module.
    depth: usize,
}

impl Reader {
    fn define(&mut self, name: &syn::Ident) {
        if self.depth == 0 {
            self.items.insert(name.to_string());
        }
    }

    fn import(&mut self, tree: &UseTree, before: &[String], public: bool) {
        let with = |name: String| [before, &[name]].concat();
        match tree {
            UseTree::Path(path) => self.import(&path.tree, &with(path.ident.to_string()), public),
            UseTree::Group(group) => group
                .items
                .iter()
                .for_each(|tree| self.import(tree, before, public)),
            UseTree::Glob(_) => self.imports.push(Import {
                name: None,
                path: before.to_vec(),
                public,
            }),
            UseTree::Name(name) if name.ident == "self" => {
                self.imports.push(Import {
                    name: before.last().cloned(),
                    path: before.to_vec(),
                    public,
                });
            }
            UseTree::Name(name) => {
                let name = name.ident.to_string();
                self.imports.push(Import {
                    path: with(name.clone()),
                    name: Some(name),
                    public,
                });
            }
            UseTree::Rename(rename) => {
                let name = Some(rename.rename.to_string());
                let path = if rename.ident == "self" {
                    before.to_vec()
                } else {
                    with(rename.ident.to_string())
                };
                self.imports.push(Import { name, path, public });
            }
        }
    }

    /// Finds paths in the tokens of a macro, which are not parsed: sequences of `name::name`, and
    /// single names of types.
    fn tokens(&mut self, tokens: TokenStream) {
        let mut path: Vec<String> = Vec::new();
        let mut colons = 0;
        for token in tokens {
            match token {
                TokenTree::Punct(punct) if punct.as_char() == ':' && !path.is_empty() => {
                    colons += 1;
                }
                TokenTree::Ident(ident) => {
                    if colons != 2 {
                        self.named(std::mem::take(&mut path));
                    }
                    path.push(ident.to_string());
                    colons = 0;
                }
                other => {
                    self.named(std::mem::take(&mut path));
                    colons = 0;
                    if let TokenTree::Group(group) = other {
                        self.tokens(group.stream());
                    }
                }
            }
        }
        self.named(path);
    }

    fn named(&mut self, path: Vec<String>) {
        let is_type = |name: &String| name.starts_with(char::is_uppercase);
        if path.len() > 1 || path.first().is_some_and(is_type) {
            self.paths.insert(path);
        }
    }
}

impl<'ast> Visit<'ast> for Reader {
    fn visit_item(&mut self, item: &'ast Item) {
        if attributes(item).iter().any(is_for_tests) {
            return;
        }
        match item {
            Item::Const(item) => self.define(&item.ident),
            Item::Enum(item) => self.define(&item.ident),
            Item::Fn(item) => self.define(&item.sig.ident),
            Item::Macro(item) => item.ident.iter().for_each(|name| self.define(name)),
            Item::Static(item) => self.define(&item.ident),
            Item::Struct(item) => self.define(&item.ident),
            Item::Trait(item) => self.define(&item.ident),
            Item::TraitAlias(item) => self.define(&item.ident),
            Item::Type(item) => self.define(&item.ident),
            Item::Union(item) => self.define(&item.ident),
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_item_mod(&mut self, module: &'ast ItemMod) {
        self.modules.push(module.clone());
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        self.import(&item.tree, &[], !matches!(item.vis, Visibility::Inherited));
    }

    fn visit_block(&mut self, block: &'ast syn::Block) {
        self.depth += 1;
        visit::visit_block(self, block);
        self.depth -= 1;
    }

    fn visit_impl_item(&mut self, item: &'ast syn::ImplItem) {
        let attributes: &[Attribute] = match item {
            syn::ImplItem::Fn(item) => &item.attrs,
            syn::ImplItem::Const(item) => &item.attrs,
            _ => &[],
        };
        if !attributes.iter().any(is_for_tests) {
            visit::visit_impl_item(self, item);
        }
    }

    fn visit_path(&mut self, path: &'ast Path) {
        self.paths.insert(
            path.segments
                .iter()
                .map(|segment| segment.ident.to_string())
                .collect(),
        );
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, found: &'ast Macro) {
        self.visit_path(&found.path);
        self.tokens(found.tokens.clone());
    }

    /// `pub(in crate::x)` contains a path without using an item.
    fn visit_visibility(&mut self, _: &'ast Visibility) {}

    /// Attributes of derive macros contain paths in strings: `#[serde(with = "crate::x")]`.
    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        let syn::Meta::List(list) = &attribute.meta else {
            return;
        };
        for token in list.tokens.clone() {
            let TokenTree::Literal(literal) = token else {
                continue;
            };
            let Ok(text) = syn::parse_str::<syn::LitStr>(&literal.to_string()) else {
                continue;
            };
            if let Ok(path) = text.parse::<Path>()
                && path.segments.len() > 1
            {
                self.visit_path(&path);
            }
        }
    }
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

/// `#[cfg(test)]` and `#[cfg(all(test, …))]`; not `any(test, …)`, which also compiles without
/// tests.
fn is_for_tests(attribute: &Attribute) -> bool {
    let syn::Meta::List(list) = &attribute.meta else {
        return false;
    };
    if !list.path.is_ident("cfg") {
        return false;
    }
    let condition = list.tokens.to_string().replace(' ', "");
    condition == "test" || condition.starts_with("all(test,")
}
