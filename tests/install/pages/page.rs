//! The pages of the repository, split into fenced blocks and prose.

use std::fs;

use callboard_tests::binaries::workspace;
use callboard_tests::sources::sources;

/// A fenced block.
#[derive(Debug)]
pub(crate) struct Block {
    /// The number of the line that opens it.
    pub(crate) line: usize,
    pub(crate) language: String,
    pub(crate) text: String,
    /// The comment `<!-- KEY: VALUE -->` before it.
    pub(crate) mark: Option<(String, String)>,
    /// Whether only blank lines separate it from the previous block.
    pub(crate) is_adjacent: bool,
}

#[derive(Debug)]
pub(crate) struct Page {
    /// Relative to the workspace.
    pub(crate) path: String,
    pub(crate) blocks: Vec<Block>,
    pub(crate) prose: String,
}

impl Page {
    /// All pages, except those that tests write by running or parsing their commands.
    pub(crate) fn all() -> Vec<Page> {
        let is_generated =
            |path: &str| path.contains("/conformance/") || path == "control/docs/commands.md";
        sources("md")
            .iter()
            .filter(|(path, _)| !is_generated(path))
            .map(|(path, text)| Page::parse(path, text))
            .collect()
    }

    pub(crate) fn parse(path: &str, text: &str) -> Page {
        let mut page = Page {
            path: path.to_owned(),
            blocks: Vec::new(),
            prose: String::new(),
        };
        let mut lines = text.lines().zip(1..);
        let mut previous = "";
        while let Some((current, line)) = lines.next() {
            if let Some((indent, language)) = current
                .split_once("```")
                .filter(|(indent, _)| indent.trim().is_empty())
            {
                let inside = lines
                    .by_ref()
                    .map(|(text, _)| text)
                    .take_while(|text| text.trim() != "```");
                let text = inside
                    .flat_map(|text| [text.strip_prefix(indent).unwrap_or(text), "\n"])
                    .collect();
                let comment = previous
                    .strip_prefix("<!-- ")
                    .and_then(|rest| rest.strip_suffix(" -->")?.split_once(": "));
                let mark = comment.map(|(key, value)| (key.to_owned(), value.to_owned()));
                let is_adjacent = previous.starts_with("```");
                page.blocks.push(Block {
                    line,
                    language: language.to_owned(),
                    text,
                    mark,
                    is_adjacent,
                });
            } else {
                page.prose.extend([current, " "]);
            }
            if !current.trim().is_empty() {
                previous = current.trim();
            }
        }
        page
    }
}

/// The text of a file in the workspace.
pub(crate) fn read(path: &str) -> Result<String, String> {
    fs::read_to_string(workspace().join(path)).map_err(|error| format!("{path}: {error}"))
}
