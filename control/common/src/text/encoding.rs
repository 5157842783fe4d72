//! Decodes the text of a file. Editors and shells write UTF-8 or UTF-16, some with a byte-order
//! mark, which is no part of the text.

use std::io;

/// The text of a file.
///
/// # Errors
/// When the bytes are neither UTF-8 nor UTF-16 with a byte-order mark.
pub fn decode(mut bytes: Vec<u8>) -> io::Result<String> {
    // The byte-order mark selects the encoding, and is no part of the text.
    let unit: fn([u8; 2]) -> u16 = match bytes.get(..2) {
        Some([0xff, 0xfe]) => u16::from_le_bytes,
        Some([0xfe, 0xff]) => u16::from_be_bytes,
        _ => {
            if bytes.starts_with("\u{feff}".as_bytes()) {
                bytes.drain(..3);
            }
            return String::from_utf8(bytes).map_err(|error| {
                let place = error.utf8_error().valid_up_to();
                let line = error.as_bytes()[..place]
                    .iter()
                    .filter(|byte| **byte == b'\n')
                    .count()
                    + 1;
                io::Error::other(format!("line {line} is not UTF-8 text"))
            });
        }
    };

    let (pairs, rest) = bytes[2..].as_chunks::<2>();
    let text =
        char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect::<Result<String, _>>();
    text.ok()
        .filter(|_| rest.is_empty())
        .ok_or_else(|| io::Error::other("the file is not UTF-16 text"))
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
            assert_eq!(decode(bytes.clone()).unwrap(), "é=1", "{bytes:?}");
        }
        let refused = |bytes: &[u8]| decode(bytes.to_vec()).unwrap_err().to_string();
        assert_eq!(refused(b"a\nb\xe9"), "line 2 is not UTF-8 text");
        assert_eq!(refused(b"\xff\xfea"), "the file is not UTF-16 text");
    }
}
