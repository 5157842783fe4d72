//! Reads the configuration sources (files, directories, fragments) and merges them into one tree of
//! known keys.
//!
//! Files and directories are read in the order given, files of a directory in lexical order,
//! fragments last. The file extension or the flag -config-format decides the format.

use std::path::{Path, PathBuf};

use callboard::internal::config::read_bounded;
use callboard_proto::api::loose;
use callboard_proto::encoding::{decode, without_mark};
use callboard_proto::{hcl, json};
use serde_json::Value;

use super::definitions::Definitions;
use super::error::{ConfigError, Origin, invalid};
use super::file::FileConfig;
use super::merge::merge;
use super::old_keys;
use super::schema::{self, Unneeded};

/// The largest configuration file, in bytes.
const FILE_MAX: u64 = 16 * 1024 * 1024;

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Hcl,
    Toml,
}

impl Format {
    /// Parses the name of a format.
    pub(super) fn parse(text: &str) -> Result<Format, ConfigError> {
        match text.to_ascii_lowercase().as_str() {
            "json" => Ok(Format::Json),
            "hcl" => Ok(Format::Hcl),
            "toml" => Ok(Format::Toml),
            _ => Err(invalid(
                "-config-format",
                format!("{text:?} is invalid; accepted: hcl, json, toml"),
            )),
        }
    }

    fn of(path: &Path) -> Option<Format> {
        match path.extension()?.to_str()? {
            "json" => Some(Format::Json),
            "hcl" => Some(Format::Hcl),
            "toml" => Some(Format::Toml),
            _ => None,
        }
    }

    fn read(self, text: &str, warning: &mut Option<String>) -> Result<Value, String> {
        match self {
            Format::Json => {
                hcl::check_json_size(text).map_err(|error| error.to_string())?;
                serde_json::from_str(text).map_err(|error| json::reason(&error))
            }
            // HCL includes JSON.
            Format::Hcl => {
                let (tree, repeated) = hcl::parse_file(text).map_err(|error| error.to_string())?;
                *warning = repeated;
                Ok(tree)
            }
            Format::Toml if is_dense(text) => Err(format!(
                "too many values; at most {} separators are accepted, of which {} dots and \
                 opening brackets",
                hcl::VALUES_MAX,
                hcl::CONTAINERS_MAX
            )),
            Format::Toml => toml::from_str(text).map_err(|error| {
                // The limit of the library, which its message does not name.
                error
                    .to_string()
                    .replace("max recursion depth met", "nested deeper than 80 levels")
            }),
        }
    }
}

/// Whether parsing a TOML text may take too much memory. The parser keeps every token, and each dot
/// may open a table.
fn is_dense(text: &str) -> bool {
    let count = |marks: &[u8]| text.bytes().filter(|byte| marks.contains(byte)).count();
    count(b".[{") > hcl::CONTAINERS_MAX || count(b".[{]},=\n") > hcl::VALUES_MAX
}

/// Templates and spreadsheets write `8080.0`, which Consul takes for the whole number.
fn drop_zero_fractions(value: &mut Value) {
    match value {
        Value::Number(number) => {
            let whole = number
                .as_f64()
                .filter(|float| number.is_f64() && float.fract() == 0.0 && float.abs() < 9e15);
            if let Some(whole) = whole {
                *value = (whole as i64).into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(drop_zero_fractions),
        Value::Object(fields) => fields.values_mut().for_each(drop_zero_fractions),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

/// The merged contents of all sources so far.
#[derive(Default)]
pub(super) struct Sources {
    tree: Value,
    pub(super) unneeded: Unneeded,
    pub(super) definitions: Definitions,
    /// Warnings about settings that work but should be changed.
    pub(super) warnings: Vec<String>,
}

/// The merged result of all sources.
pub(super) struct MergedSources {
    pub(super) file: FileConfig,
    pub(super) unneeded: Unneeded,
    pub(super) definitions: Definitions,
    pub(super) warnings: Vec<String>,
}

impl Sources {
    /// Reads files and directories in the order given.
    pub(super) fn paths(
        &mut self,
        paths: &[PathBuf],
        format: Option<Format>,
    ) -> Result<(), ConfigError> {
        for path in paths {
            if path.is_dir() {
                self.folder(path, format, &[])?;
            } else {
                // A file given by name is read whatever its extension.
                self.file(path, format.or(Format::of(path)).unwrap_or(Format::Hcl))?;
            }
        }
        Ok(())
    }

    /// Reads the files of a directory with a known extension, in lexical order, apart from `skipped`.
    pub(super) fn folder(
        &mut self,
        folder: &Path,
        format: Option<Format>,
        skipped: &[PathBuf],
    ) -> Result<(), ConfigError> {
        let failed = |source| ConfigError::Read {
            path: folder.to_owned(),
            source,
        };
        let mut found = Vec::new();
        for entry in std::fs::read_dir(folder).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if let Some(by_ending) = Format::of(&path)
                && path.is_file()
                && !skipped.contains(&path)
            {
                found.push((path, format.unwrap_or(by_ending)));
            }
        }
        found.sort_by(|one, other| one.0.cmp(&other.0));
        found
            .iter()
            .try_for_each(|(path, format)| self.file(path, *format))
    }

    fn file(&mut self, path: &Path, format: Format) -> Result<(), ConfigError> {
        let failed = |source| ConfigError::Read {
            path: path.to_owned(),
            source,
        };
        let origin = Origin::File(path.to_owned());
        let text = read_bounded(path, FILE_MAX)
            .and_then(decode)
            .map_err(failed)?;
        self.text(origin, &text, format)
    }

    /// Parses and merges a text. An empty one sets nothing.
    pub(super) fn text(
        &mut self,
        origin: Origin,
        text: &str,
        format: Format,
    ) -> Result<(), ConfigError> {
        // A setting on the command line may come from a file that begins with a byte-order mark.
        let text = without_mark(text);
        if text.trim().is_empty() {
            return Ok(());
        }
        let mut repeated = None;
        match format.read(text, &mut repeated) {
            Ok(mut tree) => {
                self.warnings
                    .extend(repeated.map(|warning| format!("{origin}: {warning}")));
                drop_zero_fractions(&mut tree);
                self.tree(origin, tree)
            }
            Err(reason) => Err(ConfigError::Parse { origin, reason }),
        }
    }

    /// Validates the settings of one source, and merges them over those of the earlier sources.
    pub(super) fn tree(&mut self, origin: Origin, mut tree: Value) -> Result<(), ConfigError> {
        // Deprecated keys, translated to their replacements, are merged first as a source of their
        // own. So if a source has both forms of a key, the current one wins.
        let (translated, warnings) = old_keys::take(&mut tree);
        if !warnings.is_empty() {
            self.warnings.extend(
                warnings
                    .into_iter()
                    .map(|warning| format!("{origin}: {warning}")),
            );
            self.tree(origin.clone(), translated)?;
        }

        // Keys of Consul's that have no effect here are set aside in `unneeded`.
        let checked = schema::check::<FileConfig>(tree, &mut self.unneeded);
        let mut tree = match checked {
            Ok(tree) => tree,
            Err(error) => {
                return Err(ConfigError::Parse {
                    origin,
                    reason: error.to_string(),
                });
            }
        };

        for warning in loose::mistaken_durations(&tree) {
            self.warnings.push(format!("{origin}: {warning}"));
        }

        // Services and checks of all sources add up, so they are taken out before the merge.
        if let Err(reason) = self.definitions.take(&mut tree) {
            return Err(ConfigError::Parse { origin, reason });
        }

        // Deserialize it alone first, so that an error names this source.
        if let Err(error) = serde_json::from_value::<FileConfig>(tree.clone()) {
            return Err(ConfigError::Parse {
                origin,
                reason: error.to_string(),
            });
        }

        if self.tree.is_null() {
            self.tree = tree;
        } else {
            merge(&mut self.tree, tree);
        }
        Ok(())
    }

    /// The data directory of the sources so far.
    pub(super) fn data_dir(&self) -> Option<PathBuf> {
        self.tree.get("data_dir")?.as_str().map(PathBuf::from)
    }

    /// The merged result.
    pub(super) fn finish(self) -> Result<MergedSources, ConfigError> {
        let tree = if self.tree.is_null() {
            Value::Object(serde_json::Map::new())
        } else {
            self.tree
        };
        let file = serde_json::from_value(tree).map_err(|error| ConfigError::Parse {
            origin: Origin::Given("the settings"),
            reason: error.to_string(),
        })?;
        Ok(MergedSources {
            file,
            unneeded: self.unneeded,
            definitions: self.definitions,
            warnings: self.warnings,
        })
    }
}
