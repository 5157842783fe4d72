//! Decodes the text of a file. Editors and shells write UTF-8 or UTF-16, some with a byte-order
//! mark, which is no part of the text.

use std::io;

/// The character with which a file may begin to tell its encoding.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// The bytes of a text after its byte-order mark.
pub(crate) enum Encoded<'a> {
    Utf8(&'a [u8]),
    /// With the function that reads a code unit in their byte order.
    Utf16(&'a [u8], fn([u8; 2]) -> u16),
}

impl Encoded<'_> {
    /// Bytes without a mark are UTF-8.
    pub(crate) fn of(bytes: &[u8]) -> Encoded<'_> {
        match bytes {
            [0xff, 0xfe, rest @ ..] => Encoded::Utf16(rest, u16::from_le_bytes),
            [0xfe, 0xff, rest @ ..] => Encoded::Utf16(rest, u16::from_be_bytes),
            [0xef, 0xbb, 0xbf, rest @ ..] | rest => Encoded::Utf8(rest),
        }
    }
}

/// Returns a text that is already decoded without its byte-order mark.
#[must_use]
pub fn without_mark(text: &str) -> &str {
    text.trim_start_matches(BYTE_ORDER_MARK)
}

/// Returns the text of a file.
///
/// # Errors
/// When the bytes are neither UTF-8 nor UTF-16 with a byte-order mark.
pub fn decode(bytes: impl AsRef<[u8]>) -> io::Result<String> {
    let decoded = match Encoded::of(bytes.as_ref()) {
        Encoded::Utf8(bytes) => decode_utf8(bytes),
        Encoded::Utf16(bytes, unit) => decode_utf16(bytes, unit),
    };
    decoded.map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))
}

fn decode_utf8(bytes: &[u8]) -> Result<String, String> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let valid = &bytes[..error.valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        format!("line {line} is not UTF-8 text")
    })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, odd_byte) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    match String::from_utf16(&units) {
        Ok(text) if odd_byte.is_empty() => Ok(text),
        Ok(_) | Err(_) => Err("the file is not UTF-16 text".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_no_part_of_the_text() {
        let utf16 = |mark: u16, bytes: fn(u16) -> [u8; 2]| {
            std::iter::once(mark)
                .chain("é=1".encode_utf16())
                .flat_map(bytes)
                .collect::<Vec<u8>>()
        };
        for bytes in [
            "é=1".as_bytes().to_vec(),
            "\u{feff}é=1".as_bytes().to_vec(),
            utf16(0xfeff, u16::to_le_bytes),
            utf16(0xfeff, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), "é=1", "{bytes:?}");
        }
        let refused = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(refused(b"a\nb\xe9"), "line 2 is not UTF-8 text");
        assert_eq!(refused(b"\xff\xfea"), "the file is not UTF-16 text");
    }
}
