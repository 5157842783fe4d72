//! The conformance pages, `tests/expected/*.md`: tables with the expected results of tests, never
//! edited by hand.
//!
//! A page has one or more sections. Each section belongs to one test, which produces all of its
//! rows, so the order of tests does not matter. A run whose results differ from the page fails;
//! `CALLBOARD_WRITE_TABLES=1` updates the page instead.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use crate::binaries::workspace;

/// The heading of a section.
const HEADING: &str = "### ";

/// A section, filled by one test.
#[derive(Debug)]
pub struct Section {
    page: &'static str,
    title: String,
    about: String,
    columns: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Section {
    /// Creates a section without rows. Titles are unique within a page and determine the order.
    #[must_use]
    pub fn new(page: &'static str, title: &str, columns: &[&str]) -> Self {
        let columns = columns.iter().map(ToString::to_string).collect();
        Self {
            page,
            title: title.to_owned(),
            about: String::new(),
            columns,
            rows: Vec::new(),
        }
    }

    /// Sets the text between title and table.
    #[must_use]
    pub fn about(mut self, text: &str) -> Self {
        text.clone_into(&mut self.about);
        self
    }

    /// Adds a row with a cell for each column. Rows keep their order.
    ///
    /// # Panics
    /// When the number of cells differs from the number of columns.
    pub fn row<T: Into<String>>(&mut self, cells: impl IntoIterator<Item = T>) {
        let cells: Vec<String> = cells.into_iter().map(Into::into).collect();
        assert_eq!(
            cells.len(),
            self.columns.len(),
            "a row has a cell for each column: {cells:?}"
        );
        self.rows.push(cells);
    }

    /// Asserts that this section of a conformance page matches the results of this run. With
    /// `CALLBOARD_WRITE_TABLES` set, writes the section into the page instead.
    ///
    /// # Panics
    /// When they differ, or writing fails.
    pub fn hold(self) {
        let rendered = self.render();
        let path = path(self.page);

        if std::env::var_os("CALLBOARD_WRITE_TABLES").is_none() {
            let on_page =
                sections(&std::fs::read_to_string(&path).unwrap_or_default()).remove(&self.title);
            assert!(
                on_page.as_deref().map(without_installed) == Some(without_installed(&rendered)),
                "tests/expected/{}.md differs from this run in section {:?}; \
                 CALLBOARD_WRITE_TABLES=1 updates it:
{rendered}",
                self.page,
                self.title
            );
            return;
        }

        // Tests in other threads and processes may write other sections of the same page.
        let page = std::fs::File::options()
            .create(true)
            .append(true)
            .open(&path)
            .expect("opening the page succeeds");
        page.lock().expect("locking the page succeeds");

        let mut all = sections(&std::fs::read_to_string(&path).unwrap_or_default());
        all.insert(self.title, rendered);
        let text = all.into_values().collect::<Vec<_>>().join("\n");
        std::fs::write(&path, text)
            .unwrap_or_else(|error| panic!("writing {}: {error}", path.display()));
    }

    fn render(&self) -> String {
        let line = |cells: &[String]| {
            format!(
                "| {} |\n",
                cells
                    .iter()
                    .map(|cell| escaped(cell))
                    .collect::<Vec<_>>()
                    .join(" | ")
            )
        };

        let mut page = format!("{HEADING}{}\n\n", self.title);
        if !self.about.is_empty() {
            // Writing to a String never fails.
            let _ = writeln!(page, "{}\n", self.about);
        }
        page.push_str(&line(&self.columns));
        page.push_str(&line(&vec!["---".to_owned(); self.columns.len()]));
        self.rows.iter().for_each(|row| page.push_str(&line(row)));
        page
    }
}

/// Reads the rows of a page, by section.
///
/// # Panics
/// When the page does not exist.
#[must_use]
pub fn written(page: &str) -> BTreeMap<String, Vec<Vec<String>>> {
    let path = path(page);
    let text = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let rows = |section: &str| {
        section
            .lines()
            .filter(|line| line.starts_with("| "))
            .skip(2)
            .map(cells)
            .collect()
    };
    sections(&text)
        .into_iter()
        .map(|(title, section)| (title, rows(&section)))
        .collect()
}

/// The beginning of a text that names the version of a program of the machine, which may be another
/// one elsewhere.
pub const INSTALLED: &str = "Tried with version ";

fn without_installed(section: &str) -> String {
    let lines = section
        .split_inclusive('\n')
        .filter(|line| !line.starts_with(INSTALLED) && *line != "\n");
    lines.collect()
}

fn path(page: &str) -> PathBuf {
    workspace()
        .join("tests/expected")
        .join(format!("{page}.md"))
}

/// Splits a page into its sections, by title; each ends with its last row.
fn sections(text: &str) -> BTreeMap<String, String> {
    let mut all: BTreeMap<String, String> = BTreeMap::new();
    let mut title = None;
    for line in text.lines() {
        if let Some(heading) = line.strip_prefix(HEADING) {
            title = Some(heading.to_owned());
        }
        if let Some(title) = &title {
            let section = all.entry(title.clone()).or_default();
            section.push_str(line);
            section.push('\n');
        }
    }
    // Sections are separated by an empty line.
    for section in all.values_mut() {
        section.truncate(section.trim_end().len() + 1);
    }
    all
}

/// Escapes the text of a cell.
fn escaped(text: &str) -> String {
    text.replace('|', "\\|")
        .replace('<', "&lt;")
        .replace('\n', " ")
}

/// Reads the cells of a line.
fn cells(line: &str) -> Vec<String> {
    let inner = line
        .strip_prefix("| ")
        .and_then(|line| line.strip_suffix(" |"))
        .unwrap_or_default();
    inner
        .split(" | ")
        .map(|cell| cell.replace("\\|", "|").replace("&lt;", "<"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_section_is_read_back() {
        let mut section = Section::new("none", "One", &["Asked", "Answer"]).about("Two of them.");
        section.row(["GET /<x>", "a|b"]);
        section.row(["", "d\ne"]);
        let one = section.render();
        assert_eq!(
            one,
            "### One\n\nTwo of them.\n\n| Asked | Answer |\n| --- | --- |\n| GET /&lt;x> | a\\|b \
             |\n|  | d e |\n"
        );
        let other = Section::new("none", "Other", &["Only"]).render();
        let read = sections(&[other.clone(), one.clone()].join("\n"));
        assert_eq!(
            read,
            BTreeMap::from([("One".to_owned(), one.clone()), ("Other".to_owned(), other)])
        );
        let rows: Vec<Vec<String>> = one
            .lines()
            .filter(|line| line.starts_with("| "))
            .skip(2)
            .map(cells)
            .collect();
        assert_eq!(rows[0], ["GET /<x>", "a|b"]);
    }

    #[test]
    #[should_panic(expected = "a cell for each column")]
    fn a_row_needs_a_cell_per_column() {
        Section::new("none", "One", &["Asked", "Answer"]).row(["GET"]);
    }
}
