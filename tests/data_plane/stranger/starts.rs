//! The ways to start a node or a sidecar that the manual shows.

use std::collections::BTreeMap;

use callboard_tests::binaries::workspace;
use callboard_tests::manual::chapters;

/// Flags that name files, hosts or services of the reader. A start is tried without them.
const OF_THE_READER: [&str; 12] = [
    "--acme",
    "--address",
    "--cert-dir",
    "--config",
    "--control",
    "--listen",
    "--listen-http",
    "--node",
    "--otlp",
    "--published-port",
    "--token-file",
    "--access-log-file",
];
/// The directory of the packages' settings.
const PACKAGED: &str = "/etc/callboard/control";

/// One command.
#[derive(Debug, Clone)]
pub(super) struct Start {
    #[expect(dead_code, reason = "a failure prints it")]
    pub(super) page: String,
    /// Without the program, and without the command of an application.
    pub(super) arguments: Vec<String>,
    /// For a node: the settings that the page has written for it.
    pub(super) settings: String,
}

impl Start {
    pub(super) fn has(&self, word: &str) -> bool {
        self.arguments.iter().any(|argument| argument == word)
    }

    pub(super) fn value_of(&self, flag: &str) -> Option<&str> {
        let mut from_flag = self.arguments.iter().skip_while(|it| *it != flag);
        from_flag.nth(1).map(String::as_str)
    }

    /// What can matter for its ports: its words without the names and numbers that are free.
    fn form(&self) -> String {
        let matters = |word: &&String| {
            word.starts_with('-')
                || word.contains("0.0.0.0")
                || ["run", "exec", "edge", "auto", "tcp"].contains(&word.as_str())
        };
        let mut words: Vec<&str> = self
            .arguments
            .iter()
            .filter(matters)
            .map(|it| &**it)
            .collect();
        words.sort_unstable();
        words.dedup();
        words.join(" ") + &self.settings
    }
}

/// One of each form in which the pages call `program`, such as `callboard agent`.
pub(super) fn of(program: &str) -> Vec<Start> {
    let pages = chapters().into_iter().map(|chapter| chapter.path);
    let mut by_form = BTreeMap::new();
    for page in pages.chain(["README.md".to_owned()]) {
        let text = std::fs::read_to_string(workspace().join(&page)).expect("the page exists");
        for start in in_page(&page, &text, program) {
            by_form.entry(start.form()).or_insert(start);
        }
    }
    by_form.into_values().collect()
}

fn in_page(page: &str, text: &str, program: &str) -> Vec<Start> {
    let blocks = text.split("```sh\n").skip(1);
    let blocks = blocks.filter_map(|rest| Some(rest.split_once("```")?.0.replace("\\\n", " ")));

    let mut starts = Vec::new();
    let mut settings = String::new();
    for block in blocks {
        if let Some((_, rest)) = block.split_once("callboard.hcl <<")
            && let Some((written, _)) = rest.split_once("\nEND")
        {
            settings = written.lines().skip(1).collect::<Vec<_>>().join("\n");
        }

        let commands = block
            .lines()
            .filter_map(|line| line.trim().strip_prefix(program));
        for arguments in commands.filter_map(|rest| arguments(rest.strip_prefix(' ')?)) {
            let mut start = Start {
                page: page.to_owned(),
                arguments,
                settings: String::new(),
            };
            start.settings = match start.value_of("-config-dir") {
                Some(PACKAGED) => packaged_settings(),
                // The page shows how to go on with the settings of another program.
                Some(_) if settings.is_empty() => continue,
                Some(_) => settings.clone(),
                None => String::new(),
            };
            starts.push(start);
        }
    }
    starts
}

fn packaged_settings() -> String {
    let file = workspace().join("control/packaging/debian/callboard.hcl");
    std::fs::read_to_string(file).expect("the packages have settings")
}

/// Splits the rest of a line as a shell does; none if the command opens no port.
fn arguments(line: &str) -> Option<Vec<String>> {
    // Every second part is between quotes.
    let mut words: Vec<String> = Vec::new();
    for (position, part) in line.split('\'').enumerate() {
        if position % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }

    let is_end =
        |word: &String| word == "--" || word.starts_with(['&', '>', '|', '#']) || word == "2>";
    words.truncate(words.iter().position(is_end).unwrap_or(words.len()));
    while let Some(at) = words
        .iter()
        .position(|word| OF_THE_READER.contains(&word.as_str()))
    {
        words.drain(at..=at + 1);
    }

    let first = words.first()?;
    let serves = first.starts_with('-') || ["run", "exec", "edge"].contains(&first.as_str());
    serves.then_some(words)
}
