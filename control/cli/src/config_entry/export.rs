//! `config export`: saves the entries as `KIND/NAME.json`, for `config apply`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use callboard_proto::api::meta::FILTERED_BY_ACLS;
use callboard_proto::api::query::escape;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use clap::Args;

use crate::client::{ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind, PARTLY_SEEN};
use crate::output::{print_line, print_note};

/// File systems take names of 255 bytes.
const STEM_LENGTH: usize = 200;

#[derive(Debug, Args)]
pub(super) struct Export {
    #[command(flatten)]
    client: ClientFlags,
    /// New or empty directory
    directory: PathBuf,
}

impl Export {
    pub(super) async fn run(self) -> CommandResult {
        let root = &self.directory;
        let failed = |error: io::Error| {
            Failure::caused_by(
                Kind::Failed,
                format!("writing to {}", root.display()),
                &error,
            )
        };

        let api = self.client.api()?;
        let mut entries: Vec<ConfigEntry> = Vec::new();
        let mut is_partial = false;
        for kind in EntryKind::ALL {
            let doing = format!("Error listing config entries for kind \"{kind}\"");
            let response = api
                .get(&doing, Target::of("/v1/config/", kind.as_str()))
                .await?;
            is_partial |= response.header(FILTERED_BY_ACLS) == Some("true");
            entries.extend(decode::<Vec<ConfigEntry>>(&doing, &response)?);
        }
        for secret in entries.extract_if(.., |entry| entry.kind() == EntryKind::InlineCertificate) {
            print_note(format!(
                "Skipped inline-certificate/{}: it has a private key; -prune keeps it",
                secret.name()
            ));
        }

        // Earlier files could bring back a deleted entry, or lose their comments.
        fs::create_dir_all(root).map_err(failed)?;
        if has_visible_files(root).map_err(failed)? {
            return Err(Failure::usage(format!("{} is not empty", root.display()))
                .hint("export into another directory, and copy the files that you want"));
        }

        for (position, entry) in entries.iter().enumerate() {
            save(root, entry, position).map_err(failed)?;
        }
        print_line(format!(
            "Config entries saved in {}: {}",
            root.display(),
            entries.len()
        ))?;
        Ok(if is_partial { PARTLY_SEEN } else { 0 })
    }
}

fn has_visible_files(directory: &Path) -> io::Result<bool> {
    for item in fs::read_dir(directory)? {
        if !item?.file_name().as_encoded_bytes().starts_with(b".") {
            return Ok(true);
        }
    }
    Ok(false)
}

fn save(root: &Path, entry: &ConfigEntry, position: usize) -> io::Result<()> {
    let directory = root.join(entry.kind().as_str());
    let path = directory.join(file_name(entry.name(), position));
    fs::create_dir_all(directory)?;

    let mut file = File::create_new(path)?;
    writeln!(file, "{}", serde_json::to_string_pretty(entry)?)
}

/// A name that every system can check out, and that is not hidden. `position` keeps shortened names
/// apart.
fn file_name(name: &str, position: usize) -> String {
    let mut stem = escape(name).to_string();
    if stem.starts_with('.') {
        stem.replace_range(..1, "%2E");
    }
    if stem.len() > STEM_LENGTH {
        stem.replace_range(STEM_LENGTH.., &format!("-{position}"));
    }
    stem + ".json"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_becomes_one_visible_file() {
        assert_eq!(file_name("web-v2.1", 0), "web-v2.1.json");
        assert_eq!(file_name("*", 0), "%2A.json");
        assert_eq!(file_name("../a", 0), "%2E.%2Fa.json");
        assert_eq!(
            file_name(&"ü".repeat(100), 7).len(),
            STEM_LENGTH + "-7.json".len()
        );
    }
}
