//! Reads files whose paths a user gives: settings, tokens and certificates. A wrong path, such as
//! that of a log or of `/dev/zero`, must not use up the memory.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use callboard_proto::encoding;

/// The maximum size of a file with a token, in bytes.
const TOKEN_FILE_MAX: u64 = 64 * 1024;

/// Reads a file, a pipe or a device.
///
/// # Errors
/// If it cannot be read, or has more than `bytes_max` bytes.
pub fn read_bounded(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    // The length in the metadata is 0 for pipes and devices, so only reading tells.
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(bytes_max + 1);
    if file.read_to_end(&mut bytes)? as u64 > bytes_max {
        let reason = format!("it is larger than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

/// Reads the text of a file with a token, without the white space around it.
///
/// # Errors
/// If it cannot be read, is too large, or is no text.
pub fn read_token(path: &Path) -> io::Result<String> {
    let text = encoding::decode(read_bounded(path, TOKEN_FILE_MAX)?)?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_have_the_maximum_size_and_no_more() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "four").unwrap();
        assert_eq!(read_bounded(file.path(), 4).unwrap(), b"four");
        let error = read_bounded(file.path(), 3).unwrap_err();
        assert_eq!(error.to_string(), "it is larger than 3 bytes");
    }
}
