//! Checks the promise to programs: what the pages and the examples of the last release show still
//! compiles.
//!
//! The release is unpacked from the git history. Its manifests are pointed at today's SDK, and keep
//! their versions of all other crates, as those of a user would. No Rust source is changed.

use std::path::Path;
use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::cargo;
use callboard_tests::stored::LAST;
use toml::{Table, Value};

use crate::step::{Outcome, all, output, run};

/// Compiles the examples, the Rust blocks of all pages, and the examples with other libraries.
pub(crate) fn check() -> Outcome {
    let target = workspace().join("target");
    let release = target.join("documented");
    unpack(&release)?;

    let programs = blocks_as_functions(&release)?;
    write(&release.join("examples/pages.rs"), &programs)?;
    edit(&release.join("Cargo.toml"), keep_only_examples)?;
    edit(&release.join("examples/Cargo.toml"), add_pages)?;
    edit(&release.join("examples/libraries/Cargo.toml"), |manifest| {
        manifest["package"]["name"] = "documented-libraries".into();
        manifest["dependencies"]["callboard"]["path"] = path_of_today("sdk");
    })?;

    all(["examples", "examples/libraries"].map(|package| {
        run(
            cargo(&["check", "--quiet", "--all-targets", "--keep-going"])
                .arg("--manifest-path")
                .arg(release.join(package).join("Cargo.toml"))
                .arg("--target-dir")
                .arg(&target),
        )
    }))
}

fn unpack(directory: &Path) -> Result<(), String> {
    let failed = |error| format!("preparing {}: {error}", directory.display());
    if directory.exists() {
        std::fs::remove_dir_all(directory).map_err(failed)?;
    }
    std::fs::create_dir_all(directory).map_err(failed)?;

    let archive = directory.join("release.tar");
    run(git(&["archive", LAST.commit, "--output"])
        .arg(&archive)
        .args(["--", "Cargo.toml", "Cargo.lock", "examples", "*.md"]))?;
    // With the times of the commit, cargo could take the files for those of its last run.
    run(Command::new("tar")
        .current_dir(directory)
        .arg("-xmf")
        .arg(&archive))
}

fn git(arguments: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.current_dir(workspace()).args(arguments);
    command
}

/// Returns a source file with a function for each Rust block of the release's pages. A function is
/// named after the page and the line of its block.
fn blocks_as_functions(release: &Path) -> Result<String, String> {
    let listed = output(&mut git(&["ls-tree", "-r", "--name-only", LAST.commit]))?;
    let paths = String::from_utf8_lossy(&listed.stdout);

    let mut functions = String::new();
    for path in paths.lines().filter(|path| path.ends_with(".md")) {
        let name = path
            .to_lowercase()
            .replace(|letter: char| !letter.is_alphanumeric(), "_");
        for (line, code) in rust_blocks(&read(&release.join(path))?) {
            functions += &format!("fn {name}_{line}() {{\n{code}}}\n\n");
        }
    }

    if functions.is_empty() {
        return Err(format!(
            "found no Rust block in the pages of {}",
            LAST.commit
        ));
    }
    Ok(format!(
        "#![allow(warnings)]\n\n{functions}fn main() {{}}\n"
    ))
}

/// Returns the Rust blocks of a page, each with the number of its opening line. A block after a
/// mark is left out, as in the tests of the pages: it is an excerpt, or no whole program.
fn rust_blocks(page: &str) -> Vec<(usize, String)> {
    let lines: Vec<&str> = page.lines().collect();
    let mut blocks = Vec::new();
    for (position, line) in lines.iter().enumerate() {
        let is_marked = position > 0 && lines[position - 1].ends_with("-->");
        if !line.starts_with("```rust") || is_marked {
            continue;
        }

        let code = lines[position + 1..]
            .iter()
            .take_while(|line| **line != "```")
            .map(|line| format!("{line}\n"));
        blocks.push((position + 1, code.collect()));
    }
    blocks
}

/// Makes the release's workspace one of its examples alone, with today's libraries.
fn keep_only_examples(manifest: &mut Table) {
    manifest.retain(|key, _| key == "workspace" || key == "profile");
    // Without debug information, as in today's workspace, both share the builds of other crates.
    manifest["profile"] = toml::toml! { dev.debug = false }.into();

    let workspace = &mut manifest["workspace"];
    workspace["members"] = vec!["examples"].into();
    for (name, directory) in [("callboard", "sdk"), ("callboard-proto", "proto")] {
        let dependency = Table::from_iter([("path".to_owned(), path_of_today(directory))]);
        workspace["dependencies"][name] = dependency.into();
    }
}

/// Adds the blocks of the pages to the package of the examples, with the features that they name.
fn add_pages(manifest: &mut Table) {
    // Today's package of the same name has its builds in the same directory.
    manifest["package"]["name"] = "documented-examples".into();

    // The release's own list has the control node and the sidecar, which the demo only starts.
    manifest["dev-dependencies"] = toml::toml! {
        callboard = { workspace = true, features = ["check", "metrics", "testing", "tls"] }
        tokio = { workspace = true, features = ["test-util"] }
    }
    .into();

    let pages = toml::toml! {
        name = "pages"
        path = "pages.rs"
    };
    manifest.insert("test".to_owned(), vec![pages].into());
}

fn path_of_today(directory: &str) -> Value {
    workspace().join(directory).display().to_string().into()
}

fn edit(path: &Path, change: impl FnOnce(&mut Table)) -> Result<(), String> {
    let mut manifest: Table = read(path)?
        .parse()
        .map_err(|error| format!("parsing {}: {error}", path.display()))?;
    change(&mut manifest);
    write(path, &manifest.to_string())
}

fn read(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("reading {}: {error}", path.display()))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|error| format!("writing {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rust_block_counts_except_after_a_mark() {
        let page = "```rust,no_run\na();\n```\n```sh\nb\n```\n\
                    <!-- excerpt of: c.rs -->\n```rust\nc();\n```\n\
                    A sentence.\n```rust\nd();\n```\n";
        let expected = [(1, "a();\n".to_owned()), (12, "d();\n".to_owned())];
        assert_eq!(rust_blocks(page), expected);
    }
}
