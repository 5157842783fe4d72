//! The pages of the repository, split into fenced blocks and prose.

use std::fs;

use callboard_tests::binaries::workspace;
use callboard_tests::sources::sources;

use super::reads::only_reads;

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
    /// Whether the paragraph before it tells the reader to wait.
    is_awaited: bool,
}

/// The words with which a page tells its reader to wait.
const WAITS: [&str; 3] = ["after a moment", "after a few seconds", "wait until"];

impl Block {
    /// Whether a test repeats it until it prints what the page shows. A write runs once in any case.
    pub(crate) fn is_repeated(&self) -> bool {
        self.is_awaited && only_reads(&self.text)
    }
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
            |path: &str| path.starts_with("tests/expected/") || path == "control/docs/commands.md";
        sources("md")
            .iter()
            .filter(|(path, _)| !is_generated(path))
            .map(|(path, text)| Page::parse(path, text))
            .collect()
    }

    /// The output that the page shows for the block at a position.
    pub(crate) fn shown_after(&self, position: usize) -> &str {
        let next = self.blocks.get(position + 1);
        let output = next.filter(|next| next.is_adjacent && next.language == "text");
        output.map_or("", |output| &output.text)
    }

    pub(crate) fn parse(path: &str, text: &str) -> Page {
        let mut page = Page {
            path: path.to_owned(),
            blocks: Vec::new(),
            prose: String::new(),
        };
        let mut lines = text.lines().zip(1..);
        let mut previous = "";
        let mut before = String::new();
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
                    is_awaited: tells_to_wait(&std::mem::take(&mut before)),
                });
            } else {
                page.prose.extend([current, " "]);
                if !current.starts_with("<!--") {
                    before.extend([current, "\n"]);
                }
            }
            if !current.trim().is_empty() {
                previous = current.trim();
            }
        }
        page
    }
}

fn tells_to_wait(prose: &str) -> bool {
    let paragraph = prose.trim_end().rsplit("\n\n").next().unwrap_or_default();
    let words = paragraph.replace('\n', " ").to_lowercase();
    WAITS.iter().any(|wait| words.contains(wait))
}

/// The text of a file in the workspace.
pub(crate) fn read(path: &str) -> Result<String, String> {
    fs::read_to_string(workspace().join(path)).map_err(|error| format!("{path}: {error}"))
}

#[test]
fn a_block_is_repeated_only_if_it_reads_and_its_reader_waits() {
    for (prose, commands, is_repeated) in [
        ("After a\nmoment:", "curl -sS host", true),
        ("Wait until it is up.", "# On h1\ncallboard status", true),
        ("Call it:", "curl -sS host", false),
        ("After a moment, it is up.\n\nCall it:", "curl host", false),
        ("After a moment:", "curl -sS -d book host", false),
        ("After a moment:", "curl host\ncurl -XPUT host", false),
        (
            "After a moment:",
            "callboard operator datacenter promote",
            false,
        ),
    ] {
        let page = Page::parse("page", &format!("{prose}\n\n```sh\n{commands}\n```"));
        assert_eq!(
            page.blocks[0].is_repeated(),
            is_repeated,
            "{prose} {commands}"
        );
    }
}
