//! `kv diff`: compares versions, values, or all keys below two prefixes.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;

use super::bulk::read_document;
use super::keys::{missing, one, tree, value, without_leading_slash};
use crate::client::{Api, ClientFlags};
use crate::error::{CommandResult, Failure, PROBLEMS_FOUND};
use crate::history::{History, Span};
use crate::input::data;
use crate::unified_diff::{self, Compared};

/// Compare two versions of a key, or a key with another key or a file; exit with 8 if they differ
#[derive(Debug, Args)]
pub(super) struct Diff {
    /// Compare all keys with a prefix with those of another prefix, or of a file from `kv export`
    #[arg(long, requires = "other")]
    recurse: bool,
    #[command(flatten)]
    span: Span,
    #[command(flatten)]
    client: ClientFlags,
    /// Key or prefix
    key: String,
    /// Key or prefix; `@FILE` is a file, `-` standard input [default: compare versions]
    #[arg(conflicts_with_all = ["from", "to"])]
    other: Option<String>,
}

/// Values, and flags where they are known, by the part of the key after the prefix.
type Side = BTreeMap<String, Compared>;

/// Runs `kv diff`: compares a key with another key or a file, or else two of its own versions. The
/// exit code tells whether they differ.
pub(super) async fn run(diff: Diff) -> CommandResult {
    let api = diff.client.api()?;
    let key = without_leading_slash(&diff.key);
    let Some(given) = &diff.other else {
        return History::of_key(api, key).diff(&diff.span).await;
    };

    // The other side is in the registry, or is a file: one value, or with `-recurse` an export.
    // A side has values and flags by the part of the key after its prefix, so that equal names are
    // compared. A single value has the empty name, and no flags if it comes from a file.
    let other = without_leading_slash(given);
    let old = stored(&api, key, diff.recurse).await?;
    let (new, other) = match (given.starts_with('@') || given == "-", diff.recurse) {
        (false, recurse) => (stored(&api, other, recurse).await?, other.to_owned()),
        (true, false) => (
            Side::from([(String::new(), (data(other)?, None))]),
            other.to_owned(),
        ),
        (true, true) => {
            let rows = read_document(other)?.into_iter();
            let below = rows.filter_map(|(row, value)| {
                Some((
                    row.key.strip_prefix(key)?.to_owned(),
                    (value, Some(row.flags)),
                ))
            });
            (below.collect(), format!("{other}:{key}"))
        }
    };
    if old.is_empty() && new.is_empty() {
        return Err(missing(key, true));
    }

    let mut code = 0;
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        if unified_diff::print(
            (&format!("{key}{name}"), old.get(name)),
            (&format!("{other}{name}"), new.get(name)),
        )? {
            code = PROBLEMS_FOUND;
        }
    }
    Ok(code)
}

async fn stored(api: &Api, key: &str, recurse: bool) -> Result<Side, Failure> {
    let rows = if recurse {
        tree(api, key).await?
    } else {
        vec![one(api, key).await?.ok_or_else(|| missing(key, false))?]
    };
    let name = |whole: &str| whole.strip_prefix(key).unwrap_or(whole).to_owned();
    rows.iter()
        .map(|row| Ok((name(&row.key), (value(row)?, Some(row.flags)))))
        .collect()
}
