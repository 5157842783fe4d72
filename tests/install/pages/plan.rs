//! Turns the blocks of a page into shell commands. A block without a rule is an error.

use std::path::Path;
use std::sync::LazyLock;

use callboard_tests::manual;
use callboard_tests::sources::sources;

use super::page::{Block, Page, read};

/// Pages whose `sh` blocks need more than one development node, and the test that runs them.
const TUTORIALS: &[(&str, &str)] = &[
    (
        "control/docs/kubernetes.md",
        "tests/install/kubernetes/mod.rs",
    ),
    (
        "control/docs/migrate.md",
        "tests/install/migration/stage.rs",
    ),
    (
        "control/docs/secure-cluster.md",
        "tests/install/secure_cluster.rs",
    ),
    (
        "control/docs/datacenters.md",
        "tests/install/secure_cluster.rs",
    ),
    (
        "control/docs/change-hosts.md",
        "tests/install/change_hosts.rs",
    ),
    (
        "control/docs/plain-cluster.md",
        "tests/install/plain_cluster.rs",
    ),
    (
        "control/docs/applications.md",
        "tests/install/applications/mod.rs",
    ),
    ("control/docs/compose.md", "tests/install/docker/compose.rs"),
    ("sidecar/docs/docker.md", "tests/install/docker/labels.rs"),
    ("examples/shop/README.md", "tests/install/shop/mod.rs"),
    (
        "sidecar/docs/first-steps.md",
        "tests/install/first_steps.rs",
    ),
];

/// Commands that act outside the directory and the network of a test.
const HOST_COMMANDS: [&str; 5] = ["apt", "cargo", "docker", "sudo", "systemctl"];

/// The commands for one block. `run.sh` has the functions that they call.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) line: usize,
    pub(super) script: String,
    /// The output that the page shows.
    pub(super) shown: String,
    pub(super) is_repeated: bool,
}

pub(super) fn steps(page: &Page) -> Result<Vec<Step>, String> {
    let mut steps = Vec::new();
    for (at, block) in page.blocks.iter().enumerate() {
        let script = script(page, block)
            .map_err(|error| format!("{}:{}: {error}", page.path, block.line))?;
        steps.extend(script.map(|script| Step {
            line: block.line,
            script,
            shown: page.shown_after(at).to_owned(),
            is_repeated: block.is_repeated(),
        }));
    }
    Ok(steps)
}

fn script(page: &Page, block: &Block) -> Result<Option<String>, String> {
    let text = &block.text;
    let input_of = |command: &str| {
        Ok(Some(format!(
            "{command} <<'END_OF_BLOCK'\n{text}END_OF_BLOCK"
        )))
    };
    let tutorial = TUTORIALS.iter().find(|(path, _)| *path == page.path);
    if let Some((key, value)) = &block.mark {
        return match key.as_str() {
            "not run" => Ok(None),
            "run by" => is_read_by(page, value).map(|()| None),
            "excerpt of" => is_excerpt(text, value).map(|()| None),
            "file" if tutorial.is_some() => Ok(None),
            "file" => input_of(&format!("cat > '{value}'")),
            _ => Err(format!("unknown mark `{key}`")),
        };
    }
    let has_line = |starts: &[&str]| {
        text.lines()
            .any(|line| starts.iter().any(|start| line.starts_with(start)))
    };
    match block.language.as_str() {
        "sh" => match tutorial {
            Some((_, test)) => is_read_by(page, test).map(|()| None),
            None if has_line(&["$ "])
                || text
                    .split_whitespace()
                    .any(|word| HOST_COMMANDS.contains(&word)) =>
            {
                Err("a test cannot paste this block; mark it".to_owned())
            }
            None if text.starts_with("callboard agent ") => Ok(Some(format!("start_node {text}"))),
            None => Ok(Some(text.clone())),
        },
        "hcl" | "json" if has_line(&["Kind ", "{\"Kind\""]) => input_of("callboard config write -"),
        "toml" if has_line(&["[dependencies]", "[dev-dependencies]"]) => {
            names_the_sdk(text).map(|()| None)
        }
        "hcl" | "toml" | "dnsmasq" | "nginx" => input_of(&format!("check_{}", block.language)),
        "text" if has_line(&["$ ", "callboard ", "callboard-sidecar ", "curl "]) => {
            Err("commands belong in an `sh` block".to_owned())
        }
        "text" => Ok(None),
        "rust" | "rust,no_run" | "rust,test_harness" if has_doctests(page) => {
            if has_line(&["# "]) {
                return Err("only rustdoc hides a line with `#`; write a whole function".to_owned());
            }
            Ok(None)
        }
        language => Err(format!(
            "no rule for this `{language}` block; see control/docs/writing-pages.md"
        )),
    }
}

fn is_read_by(page: &Page, test: &str) -> Result<(), String> {
    let name = Path::new(&page.path)
        .file_stem()
        .expect("a page has a name")
        .to_string_lossy();
    if read(test)?.contains(&*name) {
        Ok(())
    } else {
        Err(format!("{test} does not name this page"))
    }
}

fn is_excerpt(text: &str, path: &str) -> Result<(), String> {
    let whole = read(path)?;
    let mut lines = whole.lines().map(str::trim);
    let missing = text
        .lines()
        .find(|line| !lines.any(|other| other == line.trim()));
    missing.map_or(Ok(()), |line| {
        Err(format!("{path} lacks the line {line:?}"))
    })
}

/// Checks the path and the features of the SDK in a part of a `Cargo.toml`.
fn names_the_sdk(text: &str) -> Result<(), String> {
    let manifest = read("sdk/Cargo.toml")?;
    let features = manifest
        .split("\n[")
        .find(|table| table.starts_with("features]"))
        .expect("the SDK has features");
    let line = text
        .lines()
        .find(|line| line.starts_with("callboard = "))
        .ok_or("no dependency on the SDK")?;
    let is_known =
        |value: &str| value == "../callboard/sdk" || features.contains(&format!("\n{value} = "));
    let unknown = line
        .split('"')
        .skip(1)
        .step_by(2)
        .find(|value| !is_known(value));
    unknown.map_or(Ok(()), |value| {
        Err(format!(
            "{value} is neither the path nor a feature of the SDK"
        ))
    })
}

/// Whether `cargo test` compiles the Rust examples of the page. It does so for the pages that are
/// part of the SDK's documentation, and for those that `tests/src/manual.rs` lists.
fn has_doctests(page: &Page) -> bool {
    static DOCUMENTED: LazyLock<String> = LazyLock::new(|| {
        sources("rs")
            .into_iter()
            .filter(|(path, _)| path.starts_with("sdk/src/") || path == "tests/src/manual.rs")
            .map(|(_, text)| text)
            .collect()
    });
    let path = page.path.strip_prefix("sdk/").unwrap_or(&page.path);
    DOCUMENTED.contains(&format!("\"{path}\")")) || DOCUMENTED.contains(&format!("../{path}\")]"))
}

/// A mark is a comment, which the reader does not see.
#[test]
fn a_task_says_which_of_its_blocks_no_test_runs() {
    let taught: Vec<String> = manual::chapters()
        .into_iter()
        .filter(|chapter| ["Start", "Tasks"].contains(&chapter.part.as_str()))
        .map(|chapter| chapter.path)
        .collect();
    assert!(taught.len() > 30, "{taught:?}");

    let is_not_run = |block: &Block| block.mark.as_ref().is_some_and(|(key, _)| key == "not run");
    let silent: Vec<String> = Page::all()
        .into_iter()
        .filter(|page| taught.contains(&page.path) && page.blocks.iter().any(is_not_run))
        .filter(|page| !page.prose.contains("No test runs"))
        .map(|page| page.path)
        .collect();
    assert!(
        silent.is_empty(),
        "add a sentence \"No test runs …, because …\" to {silent:#?}"
    );
}

#[test]
fn every_block_is_tried_or_has_a_reason() {
    let errors: Vec<String> = Page::all()
        .iter()
        .filter_map(|page| steps(page).err())
        .collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn a_block_without_a_rule_is_an_error() {
    for (text, error) in [
        ("- item\n\n  ```yaml\n  a: 1\n  ```", "page:3: no rule"),
        ("```rust\nlet a = 1;\n```", "no rule"),
        (
            "```text\n$ callboard members\n```",
            "belong in an `sh` block",
        ),
        ("```sh\nsudo true\n```", "mark it"),
        (
            "```toml\n[dependencies]\ncallboard = \"0.1\"\n```",
            "neither the path",
        ),
        ("<!-- skip: slow -->\n```sh\n```", "unknown mark"),
        ("<!-- run by: rustfmt.toml -->\n```sh\n```", "does not name"),
        (
            "<!-- excerpt of: rustfmt.toml -->\n```toml\nother\n```",
            "lacks the line",
        ),
    ] {
        let found = steps(&Page::parse("page", text)).expect_err(text);
        assert!(found.contains(error), "{found}");
    }
}
