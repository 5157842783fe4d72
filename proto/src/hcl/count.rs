//! Limits the number of values in a text. Its length alone does not bound the memory: parsed, an
//! object of eight bytes takes eighty times as much.

use super::error::Error;

/// The maximum number of values in a text, lists and objects included.
pub const VALUES_MAX: usize = 1_000_000;
/// The maximum number of lists and objects in a text.
pub const CONTAINERS_MAX: usize = 200_000;

/// The number of values that have been read from a text.
#[derive(Default)]
pub(super) struct Count {
    values: usize,
    containers: usize,
}

impl Count {
    /// Counts a list or an object.
    pub(super) fn add_container(&mut self) -> Result<(), Error> {
        self.containers += 1;
        self.add_value()
    }

    /// Counts any other value.
    pub(super) fn add_value(&mut self) -> Result<(), Error> {
        self.values += 1;
        if self.values > VALUES_MAX || self.containers > CONTAINERS_MAX {
            let limits = format!(
                "at most {VALUES_MAX} are accepted, of which {CONTAINERS_MAX} lists and objects"
            );
            return Err(Error::Json(format!("too many values; {limits}")));
        }
        Ok(())
    }
}

/// Counts the values of a JSON text without parsing it.
///
/// # Errors
/// If it has more than [`VALUES_MAX`] values, or more than [`CONTAINERS_MAX`] lists and objects.
pub fn check_json_size(text: &str) -> Result<(), Error> {
    let mut count = Count::default();
    let mut is_quoted = false;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            // The escaped byte is skipped, because it may be a quote.
            b'\\' => _ = bytes.next(),
            // One of these precedes every value but the outermost.
            b',' if !is_quoted => count.add_value()?,
            b'[' | b'{' if !is_quoted => count.add_container()?,
            _ => {}
        }
    }
    Ok(())
}
