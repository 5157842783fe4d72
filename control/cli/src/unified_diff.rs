//! Prints how two values differ.

use std::time::Duration;

use callboard_common::text::printable;

use similar::TextDiff;

use crate::error::Failure;
use crate::output::write;
use crate::terminal::{Terminal, Tone};

/// After this time, the comparison settles for a diff that may not be minimal.
const SEARCH_MAX: Duration = Duration::from_secs(2);
/// The largest value whose lines are compared, in bytes. No key can hold more.
const COMPARED_MAX: usize = 2 << 20;

/// A value, and its flags where they are known.
pub(crate) type Compared = (Vec<u8>, Option<u64>);

/// Prints a unified diff of two values with their labels. Returns whether they differ.
pub(crate) fn print(
    old: (&str, Option<&Compared>),
    new: (&str, Option<&Compared>),
) -> Result<bool, Failure> {
    let Some(body) = difference(old.1, new.1) else {
        return Ok(false);
    };
    let [old, new] =
        [old, new].map(|(label, value)| if value.is_some() { label } else { "/dev/null" });
    let text = format!("--- {old}\n+++ {new}\n{body}");
    let terminal = Terminal::of_stdout();
    for line in printable::lines(&text).lines() {
        let tone = match line.chars().next() {
            Some('+') => Tone::Good,
            Some('-') => Tone::Bad,
            _ => Tone::Plain,
        };
        write(format!("{}\n", terminal.paint(tone, line)).as_bytes())?;
    }
    Ok(true)
}

/// Compares two values of a key or config entry, and returns the lines of a unified diff, or a
/// summary for large or binary values. `None` if they are equal. A side that is `None` does not
/// exist.
fn difference(old: Option<&Compared>, new: Option<&Compared>) -> Option<String> {
    let [before, after] = [old, new].map(|side| side.map_or(&[][..], |(value, _)| value));
    let mut text = match (std::str::from_utf8(before), std::str::from_utf8(after)) {
        _ if before == after => String::new(),
        _ if after.len() > COMPARED_MAX => format!(
            "Values differ: {} and {} bytes\n",
            before.len(),
            after.len()
        ),
        (Ok(before), Ok(after)) => {
            // Most values have no final line break: note its absence only if the two values differ
            // in that.
            let is_noted =
                old.is_some() && new.is_some() && before.ends_with('\n') != after.ends_with('\n');
            let lines = TextDiff::configure()
                .timeout(SEARCH_MAX)
                .diff_lines(before, after);
            lines
                .unified_diff()
                .missing_newline_hint(is_noted)
                .to_string()
        }
        _ => format!(
            "Binary values differ: {} and {} bytes\n",
            before.len(),
            after.len()
        ),
    };

    if let (Some((_, Some(before))), Some((_, Some(after)))) = (old, new)
        && before != after
    {
        text.push_str(&format!("Flags differ: {before} and {after}\n"));
    }
    // An empty value differs from a missing one, although there are no lines.
    (!text.is_empty() || old.is_none() || new.is_none()).then_some(text)
}
