//! The terminal that a report is written to: its width, and whether it shows colour.
//!
//! Only a terminal gets colour, and lines that are cut to its width; a pipe gets whole lines of
//! plain text. Widths are columns of the screen, of which a character takes none, one or two.

use std::io::{self, IsTerminal as _};

use callboard_common::text::printable::one_line;
use textwrap::{Options, WordSplitter};
use unicode_truncate::UnicodeTruncateStr as _;
use unicode_width::UnicodeWidthStr as _;

/// The narrowest column that is worth reading; no column is cut below it.
const COLUMN_MIN: usize = 8;

/// How a text is emphasized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// No emphasis.
    Plain,
    /// A heading.
    Strong,
    /// Healthy.
    Good,
    /// Needs attention.
    Warning,
    /// Failed.
    Bad,
    /// Less important.
    Faint,
}

/// A cell of a table.
#[derive(Debug, Clone)]
pub(crate) struct Cell {
    tone: Tone,
    text: String,
}

impl Cell {
    /// A text with an emphasis.
    pub(crate) fn new(tone: Tone, text: impl Into<String>) -> Self {
        Self {
            tone,
            text: text.into(),
        }
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(Tone::Plain, text)
    }
}

/// The capabilities of standard output.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terminal {
    /// The width in columns; `None` if unlimited.
    width: Option<usize>,
    colour: bool,
}

impl Terminal {
    /// Whole lines without colour.
    pub(crate) const PLAIN: Self = Self {
        width: None,
        colour: false,
    };

    /// Inspects standard output. `NO_COLOR` (no-color.org) and `TERM=dumb` turn colour off.
    pub(crate) fn of_stdout() -> Self {
        let out = io::stdout();
        if !out.is_terminal() {
            return Self::PLAIN;
        }
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_none_or(|name| name == "dumb");
        // A terminal that does not know its size reports 0.
        let columns =
            rustix::termios::tcgetwinsize(&out).map_or(0, |size| usize::from(size.ws_col));
        Self {
            width: (columns > 0).then_some(columns),
            colour: !is_set("NO_COLOR") && !is_dumb,
        }
    }

    /// Whether standard output is a screen that can be erased.
    pub(crate) fn can_redraw() -> bool {
        io::stdout().is_terminal() && std::env::var_os("TERM").is_some_and(|name| name != "dumb")
    }

    /// The same terminal with lines of any length, if `wanted`.
    pub(crate) fn unlimited_if(mut self, wanted: bool) -> Self {
        self.width = self.width.filter(|_| !wanted);
        self
    }

    /// Emphasizes a text.
    pub(crate) fn paint(&self, tone: Tone, text: &str) -> String {
        let code = match tone {
            Tone::Strong => "1",
            Tone::Good => "32",
            Tone::Warning => "33",
            Tone::Bad => "31",
            Tone::Faint => "2",
            Tone::Plain => return text.to_owned(),
        };
        if self.colour && !text.is_empty() {
            format!("\u{1b}[{code}m{text}\u{1b}[0m")
        } else {
            text.to_owned()
        }
    }

    /// Formats rows in columns, separated by two spaces. The widest columns become narrower until
    /// the rows fit: the last one is broken into lines, because reasons are there and end with
    /// the cause, and the others are cut.
    pub(crate) fn table(&self, indent: usize, rows: &[Vec<Cell>]) -> String {
        let texts: Vec<Vec<String>> = rows
            .iter()
            .map(|row| {
                row.iter()
                    .map(|cell| one_line(&cell.text).into_owned())
                    .collect()
            })
            .collect();
        let widths = self.column_widths(indent, &texts);

        let mut out = String::new();
        for (row, texts) in rows.iter().zip(&texts) {
            out.push_str(self.row(indent, row, texts, &widths).trim_end());
            out.push('\n');
        }
        out
    }

    /// The width of each column: that of its longest text, or less if the rows would not fit.
    fn column_widths(&self, indent: usize, texts: &[Vec<String>]) -> Vec<usize> {
        let columns = texts.iter().map(Vec::len).max().unwrap_or_default();
        let mut widths = vec![0; columns];
        for row in texts {
            for (width, text) in widths.iter_mut().zip(row) {
                *width = text.width().max(*width);
            }
        }

        let gaps = 2 * columns.saturating_sub(1);
        let room = self
            .width
            .map_or(usize::MAX, |width| width.saturating_sub(indent + gaps));
        while widths.iter().sum::<usize>() > room {
            match widths.iter_mut().filter(|width| **width > COLUMN_MIN).max() {
                Some(widest) => *widest -= 1,
                None => break,
            }
        }
        widths
    }

    /// Formats one row, which takes several lines if its last cell is broken. `texts` are the
    /// printable texts of its cells.
    fn row(&self, indent: usize, row: &[Cell], texts: &[String], widths: &[usize]) -> String {
        let mut line = " ".repeat(indent);
        // The spaces that are owed before the next text, and the position of the present column.
        let mut gap = 0;
        let mut start = indent;

        for (column, ((cell, text), width)) in row.iter().zip(texts).zip(widths).enumerate() {
            let is_last = column + 1 == widths.len();
            let lines = if is_last {
                broken(text, *width)
            } else {
                vec![cut(text, *width)]
            };
            for (nth, text) in lines
                .iter()
                .enumerate()
                .filter(|(_, text)| !text.is_empty())
            {
                // The gap before a cell is written with it, so that no line ends with spaces.
                match nth {
                    0 => line.extend(std::iter::repeat_n(' ', gap)),
                    _ => line.push_str(&format!("\n{}", " ".repeat(start))),
                }
                line.push_str(&self.paint(cell.tone, text));
                gap = 0;
            }
            let used = lines.last().map_or(0, |text| text.width());
            gap += width.saturating_sub(used) + 2;
            start += width + 2;
        }
        line
    }

    /// Breaks a text between words into lines that fit behind the indentation.
    pub(crate) fn wrap(&self, indent: usize, text: &str) -> String {
        let room = self.width.map_or(usize::MAX, |width| {
            width.saturating_sub(indent).max(COLUMN_MIN)
        });
        broken(&one_line(text), room).join(&format!("\n{}", " ".repeat(indent)))
    }
}

/// Breaks a text between words, and within words that are too long.
fn broken(text: &str, width: usize) -> Vec<String> {
    // `textwrap` adds up single characters, and so overrates an emoji that is made of several.
    if text.width() <= width {
        return vec![text.to_owned()];
    }

    // A name such as `web-1` stays in one piece.
    let options = Options::new(width).word_splitter(WordSplitter::NoHyphenation);
    let lines = textwrap::wrap(text, options);
    lines.into_iter().map(String::from).collect()
}

fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let (kept, _columns) = text.unicode_truncate(width.saturating_sub(1));
    format!("{kept}…")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_gets_whole_lines_without_colour() {
        let pipe = Terminal::PLAIN;
        let rows = [
            vec!["NAME".into(), "STATUS".into()],
            vec!["a".repeat(90).into(), Cell::new(Tone::Bad, "failed")],
        ];
        let out = pipe.table(0, &rows);
        assert!(
            out.contains(&"a".repeat(90)) && out.ends_with("  failed\n") && !out.contains('\u{1b}'),
            "{out}"
        );
        assert_eq!(pipe.wrap(2, "a b"), "a b");
    }

    #[test]
    fn a_terminal_gets_lines_of_its_width() {
        let narrow = Terminal {
            width: Some(20),
            colour: true,
        };
        let rows = [vec![
            "n1".into(),
            "x".repeat(40).into(),
            Cell::new(Tone::Good, "ok"),
        ]];
        assert_eq!(
            narrow.table(2, &rows),
            format!("  n1  {}…  \u{1b}[32mok\u{1b}[0m\n", "x".repeat(9))
        );
        let rows = [
            vec!["n1".into(), "no route to host".into()],
            vec!["n2".into(), "x".repeat(20).into()],
        ];
        assert_eq!(
            narrow.table(0, &rows),
            format!("n1  no route to host\nn2  {}\n    xxxx\n", "x".repeat(16))
        );
        assert_eq!(
            narrow.wrap(4, "one two three four five"),
            "one two three\n    four five"
        );
    }

    #[test]
    fn wide_and_combining_characters_keep_the_columns() {
        let rows = [
            vec!["東京都庁".into(), "a".into()],
            vec!["cafe\u{301}".into(), "b".into()],
        ];
        assert_eq!(
            Terminal::PLAIN.table(0, &rows),
            "東京都庁  a\ncafe\u{301}      b\n"
        );

        let narrow = Terminal {
            width: Some(18),
            colour: false,
        };
        let rows = [vec!["東京都庁第一".into(), "新宿区西新宿".into()]];
        assert_eq!(
            narrow.table(0, &rows),
            "東京都…   新宿区西\n          新宿\n"
        );
    }

    #[test]
    fn cells_of_users_cannot_control_the_terminal() {
        let pipe = Terminal::PLAIN;
        assert_eq!(
            pipe.table(0, &[vec!["a\u{1b}[2J".into(), "".into()]]),
            "a\\u001b[2J\n"
        );
    }
}
