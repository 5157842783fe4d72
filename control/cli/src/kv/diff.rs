//! `kv diff`: compares values, or all keys below two prefixes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use callboard_node::text::printable;
use clap::Args;
use similar::TextDiff;

use super::bulk::read_document;
use super::keys::{missing, one, tree, value, without_leading_slash};
use crate::client::{Api, ClientFlags};
use crate::error::{CommandResult, Failure, PROBLEMS_FOUND};
use crate::input::data;
use crate::output::write;
use crate::terminal::{Terminal, Tone};

/// After this time, the comparison settles for a diff that may not be minimal.
const SEARCH_MAX: Duration = Duration::from_secs(2);
/// The largest value whose lines are compared, in bytes. No key can hold more.
const COMPARED_MAX: usize = 2 << 20;

/// Compare a key with another key or a file; exit with 8 if they differ
#[derive(Debug, Args)]
pub(super) struct Diff {
    /// Compare all keys with a prefix with those of another prefix, or of a file from `kv export`
    #[arg(long)]
    recurse: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Key or prefix
    key: String,
    /// Key or prefix; `@FILE` is a file, `-` standard input
    other: String,
}

/// Values, and flags where they are known, by the part of the key after the prefix.
type Side = BTreeMap<String, (Vec<u8>, Option<u64>)>;

/// Runs `kv diff`.
pub(super) async fn run(diff: Diff) -> CommandResult {
    let api = diff.client.api()?;
    let (key, other) = (without_leading_slash(&diff.key), without_leading_slash(&diff.other));
    let old = stored(&api, key, diff.recurse).await?;
    let (new, other) = match (diff.other.starts_with('@') || diff.other == "-", diff.recurse) {
        (false, recurse) => (stored(&api, other, recurse).await?, other.to_owned()),
        (true, false) => (Side::from([(String::new(), (data(other)?, None))]), other.to_owned()),
        (true, true) => {
            let rows = read_document(other)?.into_iter();
            let below =
                rows.filter_map(|(row, value)| Some((row.key.strip_prefix(key)?.to_owned(), (value, Some(row.flags)))));
            (below.collect(), format!("{other}:{key}"))
        }
    };
    if old.is_empty() && new.is_empty() {
        return Err(missing(key, true));
    }
    let (terminal, mut code) = (Terminal::of_stdout(), 0);
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let Some(body) = difference(old.get(name), new.get(name)) else { continue };
        let label = |side: &Side, prefix: &str| match side.contains_key(name) {
            true => format!("{prefix}{name}"),
            false => "/dev/null".to_owned(),
        };
        let text = format!("--- {}\n+++ {}\n{body}", label(&old, key), label(&new, &other));
        for line in printable::lines(&text).lines() {
            let tone = match line.chars().next() {
                Some('+') => Tone::Good,
                Some('-') => Tone::Bad,
                _ => Tone::Plain,
            };
            write(format!("{}\n", terminal.paint(tone, line)).as_bytes())?;
        }
        code = PROBLEMS_FOUND;
    }
    Ok(code)
}

async fn stored(api: &Api, key: &str, recurse: bool) -> Result<Side, Failure> {
    let rows = match recurse {
        true => tree(api, key).await?,
        false => vec![one(api, key).await?.ok_or_else(|| missing(key, false))?],
    };
    let name = |whole: &str| whole.strip_prefix(key).unwrap_or(whole).to_owned();
    rows.iter().map(|row| Ok((name(&row.key), (value(row)?, Some(row.flags))))).collect()
}

/// The lines of a unified diff; none if both are equal.
fn difference(old: Option<&(Vec<u8>, Option<u64>)>, new: Option<&(Vec<u8>, Option<u64>)>) -> Option<String> {
    let [before, after] = [old, new].map(|side| side.map_or(&[][..], |(value, _)| value));
    let mut text = match (std::str::from_utf8(before), std::str::from_utf8(after)) {
        _ if before == after => String::new(),
        _ if after.len() > COMPARED_MAX => format!("Values differ: {} and {} bytes\n", before.len(), after.len()),
        (Ok(before), Ok(after)) => {
            // Most values have no final line break: note its absence only if the two values differ in that.
            let is_noted = old.is_some() && new.is_some() && before.ends_with('\n') != after.ends_with('\n');
            let lines = TextDiff::configure().timeout(SEARCH_MAX).diff_lines(before, after);
            lines.unified_diff().missing_newline_hint(is_noted).to_string()
        }
        _ => format!("Binary values differ: {} and {} bytes\n", before.len(), after.len()),
    };
    if let (Some((_, Some(before))), Some((_, Some(after)))) = (old, new)
        && before != after
    {
        text.push_str(&format!("Flags differ: {before} and {after}\n"));
    }
    (!text.is_empty() || old.is_none() || new.is_none()).then_some(text)
}
