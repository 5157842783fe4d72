//! `kv edit`: changes a value in the user's editor, unless another client changes it meanwhile.

use std::io::Write as _;
use std::path::Path;

use clap::Args;

use super::keys::{one, put_if_unchanged, value, without_leading_slash};
use crate::client::ClientFlags;
use crate::error::{CommandResult, Failure, Kind};
use crate::input::data;
use crate::output::{print_line, print_note};

/// Change the value of a key in the editor that VISUAL or EDITOR names
#[derive(Debug, Args)]
pub(super) struct Edit {
    #[command(flatten)]
    client: ClientFlags,
    /// Key; created if it does not exist
    key: String,
}

/// Runs `kv edit`: opens the value in the user's editor, and writes it back if it has changed.
pub(super) async fn run(edit: Edit) -> CommandResult {
    let api = edit.client.api()?;
    let key = without_leading_slash(&edit.key);
    let row = one(&api, key).await?;
    let before = row.as_ref().map(value).transpose()?.unwrap_or_default();

    // Editors choose the syntax by the extension.
    let extension = Path::new(key).extension().and_then(|text| text.to_str());
    let extension =
        extension.filter(|text| text.len() <= 16 && text.chars().all(char::is_alphanumeric));
    let suffix = format!(".{}", extension.unwrap_or("txt"));
    let failed = |error| Failure::caused_by(Kind::Failed, "writing a temporary file", &error);
    let mut file = tempfile::Builder::new()
        .prefix("callboard-")
        .suffix(&suffix)
        .tempfile()
        .map_err(failed)?;
    file.write_all(&before).map_err(failed)?;

    open_editor(file.path()).await?;
    let mut after = data(&format!("@{}", file.path().display()))?;
    // Editors append a line break; a value such as a number must not get that line break.
    if !before.ends_with(b"\n") && after.ends_with(b"\n") {
        after.pop();
        // The line break may be CRLF. A value that ended with CR keeps it.
        if !before.ends_with(b"\r") && after.ends_with(b"\r") {
            after.pop();
        }
    }
    if after == before {
        print_note("The value is unchanged; nothing was written");
        return Ok(0);
    }

    // The write is conditional, so that it undoes no change made during the edit. Index 0 requires
    // that the key still does not exist.
    let (index, flags) = row.map_or((0, 0), |row| (row.modify_index.0, row.flags));
    if let Err(failure) = put_if_unchanged(&api, key, index, flags, after).await {
        file.disable_cleanup(true);
        let path = file.path().display();
        return Err(failure.hint(format!(
            "your text is kept; compare it: callboard kv diff {key} @{path}"
        )));
    }
    print_line(format!("Success! Data written to: {key}"))?;
    Ok(0)
}

async fn open_editor(path: &Path) -> Result<(), Failure> {
    let set = |name| {
        std::env::var(name)
            .ok()
            .filter(|text| !text.trim().is_empty())
    };
    let editor = set("VISUAL")
        .or_else(|| set("EDITOR"))
        .unwrap_or_else(|| "vi".to_owned());

    // The variable may contain arguments.
    let mut shell = tokio::process::Command::new("sh");
    let status = shell
        .arg("-c")
        .arg(format!("{editor} \"$1\""))
        .arg("sh")
        .arg(path)
        .status()
        .await;
    let status =
        status.map_err(|error| Failure::caused_by(Kind::Failed, "starting the editor", &error))?;

    if status.success() {
        return Ok(());
    }
    let failure = Failure::new(
        Kind::Failed,
        format!("the editor {editor:?} ended with {status}; nothing was written"),
    );
    Err(failure.hint("VISUAL or EDITOR names the editor"))
}
