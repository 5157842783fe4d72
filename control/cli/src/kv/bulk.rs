//! `kv export` and `kv import`: all keys with a prefix as a JSON document in Consul's format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::{Deserialize, Serialize};

use super::keys::{tree, value, without_leading_slash};
use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::{argument_text, check_rows};
use crate::output::{pretty, print_line};

/// Print keys as JSON
#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    client: ClientFlags,
    /// Export only keys with this prefix
    prefix: Option<String>,
}

/// Import keys from a JSON document: an export, or a response of `/v1/kv/`
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Prefix to add to each key
    #[arg(long, default_value = "")]
    prefix: String,
    #[command(flatten)]
    client: ClientFlags,
    /// Document; `-` reads standard input, `@FILE` or FILE a file
    #[arg(allow_hyphen_values = true)]
    data: String,
}

/// A key in the document.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exported {
    #[serde(alias = "Key")]
    pub(super) key: String,
    #[serde(default, alias = "Flags")]
    pub(super) flags: u64,
    /// Null for an empty value, in a response of the HTTP API.
    #[serde(default, alias = "Value")]
    value: Option<String>,
}

/// Runs `kv export`.
pub(crate) async fn export(export: Export) -> CommandResult {
    let api = export.client.api()?;
    let found = tree(
        &api,
        without_leading_slash(export.prefix.as_deref().unwrap_or_default()),
    )
    .await?;
    let mut rows = Vec::with_capacity(found.len());
    for row in &found {
        rows.push(Exported {
            key: row.key.to_string(),
            flags: row.flags,
            value: Some(STANDARD.encode(value(row)?)),
        });
    }
    print_line(tabbed(&pretty(&rows)?))?;
    Ok(0)
}

/// Indents with tabs, like `consul kv export`.
fn tabbed(text: &str) -> String {
    let line = |line: &str| {
        let rest = line.trim_start_matches(' ');
        format!("{}{rest}", "\t".repeat((line.len() - rest.len()) / 4))
    };
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// Runs `kv import`.
pub(crate) async fn import(import: Import) -> CommandResult {
    let api = import.client.api()?;
    let rows = read_document(&import.data)?;
    let count = rows.len();
    for (done, (row, value)) in rows.into_iter().enumerate() {
        let key = format!("{}{}", import.prefix, row.key);
        let target = Target::of("/v1/kv/", without_leading_slash(&key)).parameter_if(
            "flags",
            &row.flags.to_string(),
            row.flags > 0,
        );
        let doing = format!("Error! Failed writing data for key {key}");
        if let Err(mut failure) = api.put(&doing, target, value).await {
            if done > 0 {
                failure.kind = Kind::Partial;
                failure.hint = Some(format!(
                    "{done} of {count} keys were written; run the import again to write all"
                ));
            }
            return Err(failure);
        }
        print_line(format!("Imported: {}", without_leading_slash(&key)))?;
    }
    Ok(0)
}

/// The keys of a document, each with its decoded value.
pub(super) fn read_document(word: &str) -> Result<Vec<(Exported, Vec<u8>)>, Failure> {
    let text = document(word)?;
    check_rows(&text, 1)?;
    let rows: Vec<Exported> = serde_json::from_str(&text).map_err(|error| {
        let wanted =
            r#"Cannot unmarshal data; expected [{"key": …, "flags": …, "value": base64}, …]"#;
        Failure::caused_by(Kind::Usage, format!("Error! {wanted}"), &error)
    })?;
    drop(text);

    // All values are decoded before the first key is written.
    let mut values = Vec::with_capacity(rows.len());
    for row in &rows {
        let wrong = |error| {
            Failure::caused_by(
                Kind::Usage,
                format!("Error! The value of {} is not base64", row.key),
                &error,
            )
        };
        values.push(
            callboard_proto::api::kv::decode_base64(row.value.as_deref().unwrap_or_default())
                .map_err(wrong)?,
        );
    }
    Ok(rows.into_iter().zip(values).collect())
}

/// Reads the document from an argument, a file or standard input.
fn document(word: &str) -> Result<String, Failure> {
    let is_text = word.trim_start().starts_with(['[', '{']);
    let word = if is_text || word == "-" || word.starts_with('@') {
        word
    } else {
        &format!("@{word}")
    };
    argument_text(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_has_consuls_format() {
        let rows = [Exported {
            key: "a".into(),
            flags: 7,
            value: Some("Yg==".into()),
        }];
        let text = tabbed(&pretty(&rows).unwrap());
        assert_eq!(
            text,
            "[\n\t{\n\t\t\"key\": \"a\",\n\t\t\"flags\": 7,\n\t\t\"value\": \"Yg==\"\n\t}\n]"
        );
        assert_eq!(serde_json::from_str::<Vec<Exported>>(&text).unwrap(), rows);
        assert_eq!(document("[1]").unwrap(), "[1]");
        let response = r#"[{"LockIndex":0,"Key":"a","Flags":7,"Value":"Yg==","CreateIndex":1},{"Key":"b","Value":null}]"#;
        let read: Vec<Exported> = serde_json::from_str(response).unwrap();
        assert_eq!((&read[0], &read[1].value), (&rows[0], &None));
    }
}
