//! Determines which source file imports items of which other file. Re-exports are followed to the
//! file that defines the item, so a `mod.rs` that only re-exports is in no cycle.

use std::collections::{BTreeMap, BTreeSet};

use crate::modules::{Module, read};

/// For each file, the files that it imports from, with the names.
pub(crate) type Imports = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

/// The imports between the files of the package whose root file is `root`.
pub(crate) fn imports(root: &str, text: &dyn Fn(&str) -> Option<String>) -> Imports {
    let package = Package {
        modules: read(root, text),
    };
    let mut found = Imports::new();
    for (number, module) in package.modules.iter().enumerate() {
        found.entry(module.file.clone()).or_default();
        for path in package.used(number) {
            let Some(Target::Item { file, name }) = package.resolve(number, path, &mut Seen::new())
            else {
                continue;
            };
            if file != module.file {
                found
                    .entry(module.file.clone())
                    .or_default()
                    .entry(file)
                    .or_default()
                    .insert(name);
            }
        }
    }
    found
}

struct Package {
    modules: Vec<Module>,
}

/// What a path refers to, within the package.
enum Target {
    Module(usize),
    Item { file: String, name: String },
}

/// The names that a search has visited, because re-exports may refer to each other.
type Seen = BTreeSet<(usize, String)>;

impl Package {
    /// The paths that a module uses, without the re-exports of its child modules.
    fn used(&self, number: usize) -> impl Iterator<Item = &Vec<String>> {
        let module = &self.modules[number];
        let has_children = !module.children.is_empty();

        let imported = module.imports.iter().filter_map(move |import| {
            let is_glob = import.name.is_none();
            let is_from_outside = import.path.first().is_some_and(|first| first == "crate");
            let is_reexport_of_child = import.public && has_children && !is_from_outside;
            (!is_glob && !is_reexport_of_child).then_some(&import.path)
        });
        imported.chain(&module.paths)
    }

    fn resolve(&self, from: usize, path: &[String], seen: &mut Seen) -> Option<Target> {
        let (first, mut rest) = path.split_first()?;
        let mut target = match first.as_str() {
            "crate" => Target::Module(0),
            "self" => Target::Module(from),
            "super" => Target::Module(self.modules[from].parent?),
            name => self.lookup(from, name, rest.is_empty(), seen)?,
        };
        while let (Target::Module(module), Some((name, after))) = (&target, rest.split_first()) {
            target = match name.as_str() {
                "super" => Target::Module(self.modules[*module].parent?),
                name => self.lookup(*module, name, after.is_empty(), seen)?,
            };
            rest = after;
        }
        Some(target)
    }

    /// Finds a name in a module. A module and an item may have the same name: the last name of a
    /// path refers to the item.
    fn lookup(&self, module: usize, name: &str, last: bool, seen: &mut Seen) -> Option<Target> {
        if !seen.insert((module, name.to_owned())) {
            return None;
        }
        let here = &self.modules[module];
        let child = here.children.get(name).map(|child| Target::Module(*child));
        let item = here.items.contains(name).then(|| Target::Item {
            file: here.file.clone(),
            name: name.to_owned(),
        });
        if let Some(found) = if last { item.or(child) } else { child.or(item) } {
            return Some(found);
        }
        let named = here
            .imports
            .iter()
            .filter(|import| import.name.as_deref() == Some(name));
        for import in named {
            if let Some(found) = self.resolve(module, &import.path, seen) {
                return Some(found);
            }
        }
        for import in here.imports.iter().filter(|import| import.name.is_none()) {
            if let Some(Target::Module(source)) =
                self.resolve(module, &import.path, &mut seen.clone())
                && let Some(found) = self.lookup(source, name, last, seen)
            {
                return Some(found);
            }
        }
        None
    }
}
