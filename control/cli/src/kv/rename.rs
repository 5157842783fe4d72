//! `kv move`: gives keys another name. No key is overwritten, and no write of another client is
//! lost.

use std::collections::BTreeSet;

use callboard_proto::api::kv::KvShown;
use callboard_proto::api::txn::OPS_MAX;
use callboard_proto::kv::VALUE_MAX;
use clap::Args;
use serde_json::{Value, json};

use super::keys::{missing, one, put_if_unchanged, tree, value, without_leading_slash};
use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

/// Rename a key, or all keys with a prefix
#[derive(Debug, Args)]
pub(super) struct Move {
    /// Move all keys with this prefix
    #[arg(long)]
    recurse: bool,
    /// Only show what would be moved
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Key or prefix
    key: String,
    /// New key or prefix
    other: String,
}

/// A key and its new name.
struct Step {
    row: KvShown,
    to: String,
}

impl Step {
    /// The operations of a transaction: create the new key, delete the old one.
    fn operations(&self) -> [Value; 2] {
        let Step { row, to } = self;
        let value = row.value.as_deref().unwrap_or_default();
        [
            json!({
                "KV": {"Verb": "cas", "Key": to, "Index": 0, "Value": value, "Flags": row.flags},
            }),
            json!({"KV": {"Verb": "delete-cas", "Key": row.key, "Index": row.modify_index}}),
        ]
    }
}

/// Runs `kv move`.
pub(super) async fn run(flags: Move) -> CommandResult {
    let api = flags.client.api()?;
    let steps = plan(&api, &flags).await?;
    let mut done = 0;
    while !flags.dry_run && done < steps.len() {
        match move_some(&api, &steps[done..]).await {
            Ok(count) => done += count,
            Err(failure) if done == 0 => return Err(failure),
            Err(failure) => {
                let hint = format!(
                    "{done} of {} keys were moved; run the command again for the rest",
                    steps.len()
                );
                return Err(Failure {
                    kind: Kind::Partial,
                    ..failure
                }
                .hint(hint));
            }
        }
    }
    // Print only after moving, because a closed pipe ends the command.
    let verb = if flags.dry_run { "Would move" } else { "Moved" };
    steps
        .iter()
        .try_for_each(|step| print_line(format!("{verb}: {} -> {}", step.row.key, step.to)))?;
    Ok(0)
}

/// Plans the renaming of a key, or with `-recurse` of all keys below a prefix: one step for each
/// key. A move that is certain to fail is rejected here, before anything changes.
async fn plan(api: &Api, flags: &Move) -> Result<Vec<Step>, Failure> {
    let from = without_leading_slash(&flags.key);
    let to = without_leading_slash(&flags.other);
    if from.ends_with('/') != to.ends_with('/') {
        let failure = Failure::usage(format!("only one of {from:?} and {to:?} ends with a slash"));
        return Err(failure.hint("name two keys, or two directories such as old/ and new/"));
    }
    if flags.recurse && to.starts_with(from) {
        let failure = Failure::usage(format!("{from:?} cannot be moved into itself"));
        return Err(failure.hint("move it to another prefix first"));
    }

    let read = async |key| {
        if flags.recurse {
            tree(api, key).await
        } else {
            one(api, key).await.map(Vec::from_iter)
        }
    };
    let rows = read(from).await?;
    if rows.is_empty() {
        return Err(missing(from, flags.recurse));
    }
    let taken: BTreeSet<String> = read(to)
        .await?
        .iter()
        .map(|row| row.key.to_string())
        .collect();

    let mut steps = Vec::new();
    for row in rows {
        let to = row.key.replacen(from, to, 1);
        check_movable(&row, &to, &taken)?;
        steps.push(Step { row, to });
    }
    Ok(steps)
}

/// Refuses to move a locked key, which would lose its holder, and to overwrite a `taken` name.
fn check_movable(row: &KvShown, to: &str, taken: &BTreeSet<String>) -> Result<(), Failure> {
    let KvShown { key, session, .. } = row;
    if !session.is_empty() {
        let text = format!("{key} is locked by the session {session}; nothing was moved");
        let hint = "`callboard session list` shows its holder";
        return Err(Failure::new(Kind::Conflict, text).hint(hint));
    }

    if taken.contains(to) {
        let text = format!("{to} exists; nothing was moved");
        let hint = format!("compare them with `callboard kv diff {key} {to}`, and delete one");
        return Err(Failure::new(Kind::Conflict, text).hint(hint));
    }
    Ok(())
}

/// Moves as many of the first keys as one transaction takes, and returns their number.
async fn move_some(api: &Api, steps: &[Step]) -> Result<usize, Failure> {
    // Each key takes two operations. The size counts their JSON, in which values are base64.
    let mut bytes = 0;
    let fits = |pair: &[Value; 2]| {
        bytes += json!(pair).to_string().len();
        bytes <= VALUE_MAX
    };
    let mut operations: Vec<Value> = steps
        .iter()
        .take(OPS_MAX / 2)
        .map(Step::operations)
        .take_while(fits)
        .flatten()
        .collect();

    let mut doing = "moving keys".to_owned();
    if operations.is_empty() {
        // As base64, this value is too large for a transaction.
        let Step { row, to } = &steps[0];
        put_if_unchanged(api, to, 0, row.flags, value(row)?).await?;
        let [_, delete] = steps[0].operations();
        operations.push(delete);
        doing = format!("deleting {} after it was copied to {to}", row.key);
    }
    let count = operations.len().div_ceil(2);
    api.put_json(&doing, Target::new("/v1/txn"), &operations.into())
        .await?;
    Ok(count)
}
