//! The files of the workspace, for tests of sources and pages.

use crate::binaries::workspace;

/// The files with an extension: path and text.
#[must_use]
pub fn sources(extension: &str) -> Vec<(String, String)> {
    files("")
        .into_iter()
        .filter(|path| extension.is_empty() || path.ends_with(&format!(".{extension}")))
        .filter_map(|path| {
            let text = std::fs::read_to_string(workspace().join(&path)).ok()?;
            Some((path, text))
        })
        .collect()
}

/// The files below a directory of the workspace, without what builds and tools leave there.
/// `prefix` is empty or ends with a slash.
#[must_use]
pub fn files(prefix: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in
        std::fs::read_dir(workspace().join(prefix)).expect("reading the directory succeeds")
    {
        let entry = entry.expect("reading the directory succeeds");
        let name = entry.file_name().into_string().expect("paths are UTF-8");
        let is_hidden = name.starts_with('.')
            && ![".cargo", ".ci", ".config", ".github"].contains(&name.as_str());
        let is_directory = entry.path().is_dir();
        let is_generated = name.starts_with("target")
            || ["node_modules", "corpus", "artifacts"].contains(&name.as_str());
        match is_directory {
            _ if is_hidden => {}
            true if is_generated => {}
            true => found.extend(files(&format!("{prefix}{name}/"))),
            false => found.push(format!("{prefix}{name}")),
        }
    }
    found
}
