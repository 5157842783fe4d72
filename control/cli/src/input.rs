//! Reads the input of a command: arguments, files and standard input. The size is bounded.

use std::io::{BufRead, BufReader, Read as _};

use callboard_proto::encoding::decode;
use callboard_proto::hcl::{CONTAINERS_MAX, check_json_size};
use serde_json::Value;

use crate::error::{Failure, Kind};

/// The maximum size of the input, in bytes. In a document of rows, it applies to each value.
const INPUT_MAX: u64 = 64 << 20;

/// Resolves an argument: `@FILE` reads the file, `-` reads standard input, and anything else is
/// literal.
pub(crate) fn data(word: &str) -> Result<Vec<u8>, Failure> {
    match word.strip_prefix('@') {
        Some(path) => read_file(path),
        None if word == "-" => read_all("standard input", std::io::stdin().lock()),
        None => Ok(word.as_bytes().to_vec()),
    }
}

/// Reads a text file, or standard input for `-`.
pub fn file_text(path: &str) -> Result<String, Failure> {
    text(
        path,
        if path == "-" {
            data(path)?
        } else {
            read_file(path)?
        },
    )
}

/// The text that an argument stands for, as with [`data`].
pub(crate) fn argument_text(word: &str) -> Result<String, Failure> {
    text(
        if word.starts_with('@') || word == "-" {
            word
        } else {
            "the argument"
        },
        data(word)?,
    )
}

/// Parses JSON with a bounded number of values. `doing` begins the message of an error.
pub(crate) fn parse_json(doing: &str, text: &str) -> Result<Value, Failure> {
    check_json_size(text).map_err(|error| Failure::caused_by(Kind::Usage, doing, &error))?;
    serde_json::from_str(text).map_err(|error| Failure::caused_by(Kind::Usage, doing, &error))
}

/// Reads a JSON document of rows from a file, or from standard input for `-`. The rows are the
/// elements that lie within `depth` lists and objects.
///
/// An export is as long as its registry, so only the size of a row is limited.
pub fn document_text(path: &str, depth: usize) -> Result<String, Failure> {
    let bytes = if path == "-" {
        read_document("standard input", std::io::stdin().lock())?
    } else {
        let file = std::fs::File::open(path)
            .map_err(|error| Failure::caused_by(Kind::Usage, format!("reading {path}"), &error))?;
        read_document(path, BufReader::new(file))?
    };
    let text = text(path, bytes)?;
    check_rows(&text, depth)?;
    Ok(text)
}

/// Reads from comma to comma, so that an endless input that is no document is refused.
fn read_document(what: &str, mut from: impl BufRead) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    loop {
        let read = (&mut from).take(INPUT_MAX + 1).read_until(b',', &mut bytes);
        let length = read
            .map_err(|error| Failure::caused_by(Kind::Failed, format!("reading {what}"), &error))?;
        if length == 0 {
            return Ok(bytes);
        }
        if length as u64 > INPUT_MAX {
            return Err(too_long(&format!("a value in {what}")));
        }
    }
}

/// Refuses a JSON document with a row that would take too much memory to parse.
fn check_rows(text: &str, depth: usize) -> Result<(), Failure> {
    let check = |row: &str| {
        // A short row cannot hold too many lists and objects, so it needs no scan.
        if row.len() > CONTAINERS_MAX {
            check_json_size(row)
                .map_err(|error| Failure::caused_by(Kind::Usage, "reading a row", &error))
        } else {
            Ok(())
        }
    };

    // Only the structure is scanned: a comma at `depth`, outside a string, ends a row.
    let mut level = 0_usize;
    let mut start = 0;
    let mut is_quoted = false;
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' => _ = bytes.next(),
            _ if is_quoted => {}
            b'[' | b'{' => level += 1,
            b']' | b'}' => level = level.saturating_sub(1),
            b',' if level == depth => {
                check(&text[start..at])?;
                start = at;
            }
            _ => {}
        }
    }
    check(&text[start..])
}

fn text(what: &str, bytes: Vec<u8>) -> Result<String, Failure> {
    decode(bytes)
        .map_err(|error| Failure::caused_by(Kind::Usage, format!("reading {what}"), &error))
}

fn read_file(path: &str) -> Result<Vec<u8>, Failure> {
    let failed = |error| Failure::caused_by(Kind::Usage, format!("reading {path}"), &error);
    let file = std::fs::File::open(path).map_err(failed)?;
    // Refuse a large file before it is read. A pipe has no length.
    if file.metadata().map_err(failed)?.len() > INPUT_MAX {
        return Err(too_long(path));
    }
    read_all(path, file)
}

fn read_all(what: &str, from: impl std::io::Read) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let mut from = std::io::Read::take(from, INPUT_MAX + 1);
    let read = std::io::Read::read_to_end(&mut from, &mut bytes);
    read.map_err(|error| Failure::caused_by(Kind::Failed, format!("reading {what}"), &error))?;
    if bytes.len() as u64 > INPUT_MAX {
        return Err(too_long(what));
    }
    Ok(bytes)
}

fn too_long(what: &str) -> Failure {
    Failure::usage(format!("{what} is longer than {INPUT_MAX} bytes"))
}
