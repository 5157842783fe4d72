//! `kv tree`: the keys as directories.

use std::collections::BTreeMap;

use clap::Args;

use super::keys::without_leading_slash;
use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

/// Show the keys below a prefix as a tree
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  callboard kv tree
  callboard kv tree -depth 1 app/")]
pub(super) struct Tree {
    /// Maximum number of levels to show; deeper keys are only counted
    #[arg(long, value_name = "LEVELS", default_value_t = usize::MAX, hide_default_value = true)]
    depth: usize,
    #[command(flatten)]
    client: ClientFlags,
    /// Prefix
    prefix: Option<String>,
}

/// A directory: its directories and keys by name. A name can be both.
#[derive(Debug, Default)]
struct Folder {
    folders: BTreeMap<String, Folder>,
    keys: Vec<String>,
}

impl Folder {
    fn add(&mut self, key: &str) {
        match key.split_once('/') {
            Some((folder, rest)) => self.folders.entry(folder.to_owned()).or_default().add(rest),
            None => self.keys.push(key.to_owned()),
        }
    }

    fn len(&self) -> usize {
        self.keys.len() + self.folders.values().map(Folder::len).sum::<usize>()
    }

    /// Adds a line for each entry: the directories first.
    fn lines(&self, level: usize, depth: usize, lines: &mut Vec<String>) {
        let indent = "  ".repeat(level);
        for (name, folder) in &self.folders {
            if level + 1 < depth {
                lines.push(format!("{indent}{name}/"));
                folder.lines(level + 1, depth, lines);
            } else {
                lines.push(format!("{indent}{name}/  ({} keys)", folder.len()));
            }
        }
        // A key that ends with a slash has an empty name: it is the directory itself.
        lines.extend(
            self.keys
                .iter()
                .filter(|name| !name.is_empty())
                .map(|name| format!("{indent}{name}")),
        );
    }
}

/// Prints the tree.
pub(super) async fn run(tree: Tree) -> CommandResult {
    if tree.depth == 0 {
        return Err(Failure::usage("-depth 0 is invalid; it is at least 1"));
    }
    let prefix = without_leading_slash(tree.prefix.as_deref().unwrap_or_default());
    let target = Target::of("/v1/kv/", prefix).flag("keys", true);
    let found: Option<Vec<String>> = tree
        .client
        .api()?
        .json_if("Error querying Consul agent", target)
        .await?;
    let Some(keys) = found else {
        return Err(Failure::new(
            Kind::NotFound,
            format!("there is no key that begins with {prefix:?}"),
        ));
    };

    // The names begin after the last slash of the prefix.
    let start = prefix.rfind('/').map_or(0, |slash| slash + 1);
    let mut root = Folder::default();
    keys.iter()
        .filter_map(|key| key.get(start..))
        .for_each(|key| root.add(key));
    let mut lines = Vec::new();
    root.lines(0, tree.depth, &mut lines);
    lines.iter().try_for_each(print_line)?;
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_shown_below_their_folders() {
        let mut root = Folder::default();
        for key in ["a/b/c", "a/b/d", "a/", "a/e", "f", "a"] {
            root.add(key);
        }
        let lines = |depth| {
            let mut lines = Vec::new();
            root.lines(0, depth, &mut lines);
            lines.join("\n")
        };
        assert_eq!(lines(usize::MAX), "a/\n  b/\n    c\n    d\n  e\nf\na");
        assert_eq!(lines(2), "a/\n  b/  (2 keys)\n  e\nf\na");
        assert_eq!(lines(1), "a/  (4 keys)\nf\na");
    }
}
