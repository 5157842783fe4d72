//! A new Cargo project, made from the dependency lines and the program on the page of the SDK's
//! crate.

use std::path::{Path, PathBuf};

use crate::binaries::workspace;

/// How the page names the SDK.
pub const PATH: &str = r#"path = "../callboard/sdk""#;

/// The program of the page.
#[must_use]
pub fn program() -> String {
    block(&page(), "rust").to_owned()
}

/// Writes a project below `folder`, and returns its directory. `source` replaces [`PATH`], and `more`
/// is added to the manifest.
#[must_use]
pub fn write(folder: &Path, name: &str, source: &str, more: &str, program: &str) -> PathBuf {
    let page = page();
    let (before, after) = block(&page, "toml")
        .split_once(PATH)
        .expect("the page names the SDK by its path");

    let project = folder.join(name);
    // An earlier project would leave its lock file, and with it the versions of that day.
    if project.exists() {
        std::fs::remove_dir_all(&project).expect("removing a directory succeeds");
    }
    std::fs::create_dir_all(project.join("src")).expect("creating a directory succeeds");
    let package =
        format!("[package]\nname = \"{name}\"\nversion = \"0.1.0\"\nedition = \"2024\"\n");
    let manifest = format!("{package}\n{before}{source}{after}\n{more}");
    std::fs::write(project.join("Cargo.toml"), manifest).expect("writing succeeds");
    std::fs::write(project.join("src/main.rs"), program).expect("writing succeeds");
    project
}

fn page() -> String {
    std::fs::read_to_string(workspace().join("sdk/README.md")).expect("the SDK has a page")
}

/// Returns the first code block of a language.
fn block<'a>(page: &'a str, language: &str) -> &'a str {
    let (_, rest) = page
        .split_once(&format!("```{language}"))
        .expect("the page has such a block");
    let (_, code) = rest.split_once('\n').expect("a block has lines");
    code.split_once("```").expect("a block ends").0
}
