//! `kv export` and `kv import`: all keys with a prefix as a JSON document in Consul's format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use super::keys::{fits_path, tree, value, without_leading_slash};
use super::writable::{OPERATIONS_MAX, check_writable};
use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::document_text;
use crate::output::{pretty, print_line};

/// The maximum size of the keys and values in one transaction. In base64, they stay below the
/// default limit of 512 KiB.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// A key with its decoded value.
type Row = (Exported, Vec<u8>);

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
    #[serde(alias = "Key", deserialize_with = "key_name")]
    pub(super) key: String,
    #[serde(default, alias = "Flags")]
    pub(super) flags: u64,
    /// Null for an empty value, in a response of the HTTP API.
    #[serde(default, alias = "Value")]
    value: Option<String>,
}

fn key_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let key = String::deserialize(deserializer)?;
    if key.is_empty() {
        return Err(D::Error::custom("Missing key name"));
    }
    Ok(key)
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
    let mut rows = read_document(&import.data)?;
    // A key of the document stays as it is: a transaction can write one that begins with a slash.
    let prefix = without_leading_slash(&import.prefix);
    for (row, _) in &mut rows {
        row.key.insert_str(0, prefix);
    }
    let sizes = rows.iter().map(|(row, value)| (&*row.key, value.len()));
    check_writable(&api, sizes.collect()).await?;

    let count = rows.len();
    let mut done = 0;
    for batch in batches(&rows) {
        // A transaction does not tell every reason by key, and its size may be limited. So after a
        // failure, its keys are written singly.
        let is_written = batch.len() > 1 && write_together(&api, "importing", batch).await.is_ok();
        for row @ (Exported { key, .. }, _) in batch {
            if !is_written && let Err(mut failure) = write_one(&api, row).await {
                if done > 0 {
                    failure.kind = Kind::Partial;
                    failure.hint = Some(format!(
                        "{done} of {count} keys were written; run the import again to write all"
                    ));
                }
                return Err(failure);
            }
            print_line(format!("Imported: {key}"))?;
            done += 1;
        }
    }
    Ok(0)
}

/// Splits rows into transactions. A row that is too large for one stands alone.
fn batches(mut rows: &[Row]) -> impl Iterator<Item = &[Row]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rows.iter().take(OPERATIONS_MAX).take_while(|(row, value)| {
            bytes += row.key.len() + value.len();
            bytes <= BATCH_BYTES_MAX
        });
        let length = fitting.count().max(1);
        rows.split_off(..length)
    })
}

async fn write_one(api: &Api, row: &Row) -> Result<(), Failure> {
    let (Exported { key, flags, .. }, value) = row;
    let doing = format!("Error! Failed writing data for key {key}");
    if !fits_path(key) {
        return write_together(api, &doing, std::slice::from_ref(row)).await;
    }

    let target = Target::of("/v1/kv/", key).parameter_if("flags", &flags.to_string(), *flags > 0);
    api.put(&doing, target, value.clone()).await.map(drop)
}

async fn write_together(api: &Api, doing: &str, rows: &[Row]) -> Result<(), Failure> {
    let operations = rows.iter().map(|(Exported { key, flags, .. }, value)| {
        let value = STANDARD.encode(value);
        json!({"KV": {"Verb": "set", "Key": key, "Flags": flags, "Value": value}})
    });
    let operations: Value = operations.collect();
    api.put_json(doing, Target::new("/v1/txn"), &operations)
        .await
        .map(drop)
}

/// The keys of a document, each with its decoded value.
pub(super) fn read_document(word: &str) -> Result<Vec<Row>, Failure> {
    let text = document(word)?;
    let mut rows: Vec<Exported> = serde_json::from_str(&text).map_err(|error| {
        let wanted =
            r#"Cannot unmarshal data; expected [{"key": …, "flags": …, "value": base64}, …]"#;
        Failure::caused_by(Kind::Usage, format!("Error! {wanted}"), &error)
    })?;
    drop(text);

    // All values are decoded before the first key is written.
    let mut values = Vec::with_capacity(rows.len());
    for row in &mut rows {
        let encoded = row.value.take().unwrap_or_default();
        let wrong = |error| {
            Failure::caused_by(
                Kind::Usage,
                format!("Error! The value of {} is not base64", row.key),
                &error,
            )
        };
        values.push(callboard_proto::api::kv::decode_base64(&encoded).map_err(wrong)?);
    }
    Ok(rows.into_iter().zip(values).collect())
}

/// Reads the document from an argument, a file or standard input.
fn document(word: &str) -> Result<String, Failure> {
    if word.trim_start().starts_with(['[', '{']) {
        return Ok(word.to_owned());
    }
    document_text(word.strip_prefix('@').unwrap_or(word), 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_by_keys_and_by_bytes() {
        let row = |size: usize| {
            let key = Exported {
                key: String::new(),
                flags: 0,
                value: None,
            };
            (key, vec![0; size])
        };
        let half = BATCH_BYTES_MAX / 2;
        for (sizes, lengths) in [
            (vec![], vec![]),
            (vec![1; 130], vec![64, 64, 2]),
            (vec![half, half, 1, 4 * half, 1], vec![2, 1, 1, 1]),
        ] {
            let rows: Vec<Row> = sizes.into_iter().map(row).collect();
            let found: Vec<usize> = batches(&rows).map(<[Row]>::len).collect();
            assert_eq!(found, lengths);
        }
    }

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
