//! Finds the line of a key, so that a mistake is named with it.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};

/// A mistake in the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {text}")]
pub struct Mistake {
    /// Its line, from 1.
    pub line: usize,
    /// What is wrong.
    pub text: String,
}

/// The lines of all keys, by their paths.
#[derive(Debug, Default)]
pub struct Lines(BTreeMap<Vec<String>, usize>);

impl Lines {
    /// Reads the keys of a text.
    pub(super) fn of(text: &str) -> Result<Lines, Mistake> {
        let breaks: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let table = DeTable::parse(text).map_err(|error| Mistake {
            line: line_at(&breaks, error.span().unwrap_or_default().start),
            text: error.message().to_owned(),
        })?;

        let mut lines = Lines::default();
        lines.add(&[], table.get_ref(), &breaks);
        Ok(lines)
    }

    fn add(&mut self, parent: &[String], table: &DeTable<'_>, breaks: &[usize]) {
        for (key, value) in table {
            let path = [parent, &[key.get_ref().to_string()]].concat();
            if let DeValue::Table(inner) = value.get_ref() {
                self.add(&path, inner, breaks);
            }
            self.0.insert(path, line_at(breaks, key.span().start));
        }
    }

    /// A mistake at the key with this path, or else at the nearest table around it.
    #[must_use]
    pub fn mistake(&self, path: &[impl AsRef<str>], reason: &str) -> Mistake {
        let path: Vec<String> = path.iter().map(|key| key.as_ref().to_owned()).collect();
        let mut around = (1..=path.len()).rev().map(|length| &path[..length]);
        Mistake {
            line: around.find_map(|it| self.0.get(it)).map_or(1, |line| *line),
            text: format!("{}: {reason}", path.join(".")),
        }
    }

    /// A mistake at a key of a service or an edge, as it applies to one host.
    #[must_use]
    pub fn mistake_on(&self, table: [&str; 2], host: &str, key: &[String], why: &str) -> Mistake {
        let table = table.map(str::to_owned);
        let of_host = [&table[..], &["on".to_owned(), host.to_owned()], key].concat();
        if !key.is_empty() && self.0.contains_key(&of_host) {
            self.mistake(&of_host, why)
        } else {
            self.mistake(&[&table[..], key].concat(), why)
        }
    }
}

fn line_at(breaks: &[usize], offset: usize) -> usize {
    breaks.partition_point(|at| *at < offset) + 1
}
