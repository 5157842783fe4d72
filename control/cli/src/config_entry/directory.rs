//! Reads a directory of config entries.

use std::collections::BTreeMap;
use std::path::Path;

use callboard_proto::config_entry::{ConfigEntry, EntryError};
use callboard_proto::hcl;
use serde_json::Value;

use super::lookalike::looks_like_entry;
use crate::definition_file;
use crate::error::{Failure, Kind};
use crate::input::file_text;
use crate::output::print_note;

/// The entries of a directory. Each is valid by itself.
#[derive(Default)]
pub(super) struct Directory {
    pub(super) entries: Vec<ConfigEntry>,
    /// The path of each entry, by its [`key`].
    files: BTreeMap<String, String>,
    /// The skipped files that look like entries.
    lookalikes: Vec<String>,
}

impl Directory {
    /// Reads the files in and below `root`. The error names every wrong one.
    pub(super) fn read(root: &Path) -> Result<Directory, Failure> {
        if root.is_file() {
            return Err(
                Failure::usage(format!("{} is not a directory", root.display()))
                    .hint("`callboard config write` takes one file"),
            );
        }

        let mut paths = Vec::new();
        find_files(root, &mut paths)?;
        paths.sort();

        let mut directory = Directory::default();
        let mut causes = Vec::new();
        for path in &paths {
            if let Err(reason) = directory.add_file(path) {
                causes.push(format!("{path}: {reason}"));
            }
        }

        if !causes.is_empty() {
            return Err(Failure {
                causes,
                ..Failure::usage("the directory has wrong files; nothing was written")
            });
        }
        // With `-prune`, a failed checkout would delete everything.
        if directory.entries.is_empty() {
            let text = format!("{} has no entry in a file *.hcl or *.json", root.display());
            return Err(Failure::usage(text));
        }
        Ok(directory)
    }

    /// The path of the file with an entry.
    pub(super) fn file_of(&self, kind: &str, name: &str) -> Option<&str> {
        self.files.get(&key(kind, name)).map(String::as_str)
    }

    /// The skipped files whose entries `-prune` may take for deleted. A backup of a file that is
    /// read is none of them.
    pub(super) fn misnamed_files(&self) -> Vec<&str> {
        let paths = self.lookalikes.iter().map(String::as_str);
        paths.filter(|path| !self.has_entries_of(path)).collect()
    }

    fn has_entries_of(&self, path: &str) -> bool {
        let is_listed = |value: &Value| {
            let entry = ConfigEntry::decode(value.to_string().as_bytes());
            entry.is_ok_and(|it| self.file_of(it.kind().as_str(), it.name()).is_some())
        };
        let values = file_text(path).ok().and_then(|text| parse(&text).ok());
        values.is_some_and(|values| values.iter().all(is_listed))
    }

    fn skip(&mut self, path: &str, reason: &str) {
        // Pictures and the swap files of editors are no text, and a pipe would block.
        let is_regular = Path::new(path).is_file();
        if is_regular && file_text(path).is_ok_and(|text| looks_like_entry(&text)) {
            print_note(format!(
                "Skipped {path}: {reason}, but it looks like an entry"
            ));
            self.lookalikes.push(path.to_owned());
        } else if !is_hidden(Path::new(path)) {
            print_note(format!("Skipped {path}: {reason}"));
        }
    }

    fn add_file(&mut self, path: &str) -> Result<(), String> {
        let extension = Path::new(path).extension().unwrap_or_default();
        match extension.to_ascii_lowercase().to_str() {
            _ if is_hidden(Path::new(path)) => {
                self.skip(path, "its name begins with a dot");
                return Ok(());
            }
            Some("hcl" | "json") => {}
            // Their author takes them for entries, which `-prune` would delete.
            Some("yaml" | "yml" | "toml") => return Err("only HCL and JSON are read".to_owned()),
            _ => {
                self.skip(path, "not *.hcl or *.json");
                return Ok(());
            }
        }

        for value in parse(&file_text(path).map_err(|failure| failure.line())?)? {
            let mistakes = definition_file::mistakes(&value);
            if !mistakes.is_empty() {
                return Err(mistakes.join("; "));
            }
            let entry =
                ConfigEntry::parse(value.to_string().as_bytes()).map_err(|error| match error {
                    EntryError::Decode(reason) => reason,
                    EntryError::Invalid(reason) => reason.0,
                })?;

            let key = key(entry.kind().as_str(), entry.name());
            if let Some(other) = self.files.insert(key.clone(), path.to_owned()) {
                return Err(format!("{key} is also in {other}"));
            }
            self.entries.push(entry);
        }
        Ok(())
    }
}

/// Names are compared without regard to case.
fn key(kind: &str, name: &str) -> String {
    format!("{kind}/{}", name.to_ascii_lowercase())
}

/// Parses one entry, or a JSON list as `config list -format json` prints it.
fn parse(text: &str) -> Result<Vec<Value>, String> {
    if text.trim_start().starts_with('[') {
        hcl::check_json_size(text).map_err(|error| error.to_string())?;
        return serde_json::from_str(text).map_err(|error| error.to_string());
    }

    match hcl::parse_file(text).map_err(|error| error.to_string())? {
        (_, Some(repeated)) => {
            // The rest of the warning says how `config write` would go on.
            let place = repeated.split(';').next().unwrap_or_default();
            Err(format!("{place}; put each entry into a file of its own"))
        }
        (value, None) => Ok(vec![value]),
    }
}

fn is_hidden(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    name.as_encoded_bytes().starts_with(b".")
}

/// Links are followed. Directories with a leading dot are left out, such as `.git`.
fn find_files(directory: &Path, found: &mut Vec<String>) -> Result<(), Failure> {
    let failed = |path: &Path, error| {
        Failure::caused_by(Kind::Usage, format!("reading {}", path.display()), &error)
    };

    for item in std::fs::read_dir(directory).map_err(|error| failed(directory, error))? {
        let item = item.map_err(|error| failed(directory, error))?;
        let path = item.path();
        if is_hidden(&path) && !path.is_file() {
            continue;
        }

        if path
            .metadata()
            .map_err(|error| failed(&path, error))?
            .is_dir()
        {
            find_files(&path, found)?;
        } else {
            found.push(path.display().to_string());
        }
    }
    Ok(())
}
