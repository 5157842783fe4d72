//! The chapters of the manual. Its index is the only list of them, and gives the book its order.

use std::path::{Component, Path, PathBuf};

use crate::binaries::workspace;

/// The index, relative to the workspace.
pub const INDEX: &str = "control/docs/README.md";

/// A page that the index lists.
#[derive(Debug)]
pub struct Chapter {
    /// Its part: Start, Tasks, Concepts or Reference.
    pub part: String,
    /// The heading within that part, if there is one.
    pub group: Option<String>,
    /// Whether it is listed below the previous chapter that is not nested.
    pub is_nested: bool,
    /// The text of its link.
    pub title: String,
    /// Relative to the workspace.
    pub path: String,
}

/// All chapters, in the order of the index.
#[must_use]
pub fn chapters() -> Vec<Chapter> {
    let index = std::fs::read_to_string(workspace().join(INDEX)).expect("the index exists");
    let mut chapters = Vec::new();
    let mut part = "";
    let mut group = None;

    for line in index.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            part = heading;
            group = None;
        } else if let Some(heading) = line.strip_prefix("### ") {
            group = Some(heading);
        } else if let Some((title, link)) = listed_link(line) {
            chapters.push(Chapter {
                part: part.to_owned(),
                group: group.map(str::to_owned),
                is_nested: line.starts_with(' '),
                title: title.to_owned(),
                path: resolve(Path::new(INDEX), link).display().to_string(),
            });
        }
    }
    chapters
}

/// The path to which a relative link in `file` leads, without `..` in it.
#[must_use]
pub fn resolve(file: &Path, link: &str) -> PathBuf {
    let mut path = file.with_file_name("");
    for component in Path::new(link).components() {
        match component {
            Component::ParentDir => {
                path.pop();
            }
            Component::CurDir => {}
            name => path.push(name),
        }
    }
    path
}

/// The text and the target of the link with which an item of a list begins.
fn listed_link(line: &str) -> Option<(&str, &str)> {
    let (title, rest) = line.trim_start().strip_prefix("- [")?.split_once("](")?;
    let (target, _description) = rest.split_once(')')?;
    Some((title, target))
}

/// Has `cargo test` compile the Rust examples of these pages. The SDK tests its own pages.
#[cfg(doctest)]
mod examples {
    #[doc = include_str!("../../control/docs/failing-call.md")]
    mod failing_call {}
    #[doc = include_str!("../../control/docs/key-store.md")]
    mod key_store {}
    #[doc = include_str!("../../control/docs/leader.md")]
    mod leader {}
    #[doc = include_str!("../../control/docs/register.md")]
    mod register {}
    #[doc = include_str!("../../control/docs/tokens.md")]
    mod tokens {}
    #[doc = include_str!("../../control/docs/xds.md")]
    mod xds {}
    #[doc = include_str!("../../sidecar/docs/allow-deny.md")]
    mod allow_deny {}
    #[doc = include_str!("../../sidecar/docs/balancing.md")]
    mod balancing {}
    #[doc = include_str!("../../sidecar/docs/failover.md")]
    mod failover {}
    #[doc = include_str!("../../sidecar/docs/limit-requests.md")]
    mod limit_requests {}
    #[doc = include_str!("../../sidecar/docs/routing.md")]
    mod routing {}
    #[doc = include_str!("../../sidecar/docs/timeouts.md")]
    mod timeouts {}
}
