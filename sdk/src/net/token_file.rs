//! Follows a file with an ACL token, so that a new token needs no restart.
//!
//! The file is read at each use. One that is missing, empty or malformed, as while it is being
//! replaced, leaves the previous token in effect.

use std::io;
use std::path::{Path, PathBuf};

use http::HeaderValue;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::bounded_file::read_token;

/// The latest token of a file.
#[derive(Debug)]
pub struct TokenFile {
    path: PathBuf,
    /// False for a pipe, which can be read only once.
    is_followed: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    token: Option<HeaderValue>,
    is_failing: bool,
}

impl TokenFile {
    /// Reads the file for the first time.
    ///
    /// # Errors
    /// A message that names the file, if it cannot be read or holds more than a token.
    pub fn open(path: &Path) -> Result<Self, String> {
        let token = read(path)
            .map_err(|error| format!("reading the token from {}: {error}", path.display()))?;
        Ok(Self {
            path: path.to_owned(),
            is_followed: path.is_file(),
            state: State {
                token,
                is_failing: false,
            }
            .into(),
        })
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the token; none if the file has always been empty.
    pub fn token(&self) -> Option<String> {
        self.header()
            .map(|token| String::from_utf8_lossy(token.as_bytes()).into_owned())
    }

    /// Reads the file again, and returns the latest token as a header value.
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        let mut state = self.state.lock();
        let read = if self.is_followed {
            read(&self.path)
        } else {
            Ok(None)
        };

        // Every request reads the file, so only the first of several failures in a row is logged.
        let was_failing = std::mem::replace(&mut state.is_failing, read.is_err());
        let path = self.path.display();
        match read {
            Ok(token @ Some(_)) if token != state.token => {
                info!(%path, "token file changed; using the new token");
                state.token = token;
            }
            Err(error) if !was_failing => {
                warn!(%path, %error, "could not read the token file; keeping the previous token");
            }
            Ok(_) | Err(_) => {}
        }

        state.token.clone()
    }
}

/// Reads the token of a file; none if the file is empty.
fn read(path: &Path) -> io::Result<Option<HeaderValue>> {
    let secret = read_token(path)?;
    if secret.is_empty() {
        return Ok(None);
    }

    let mut token = HeaderValue::from_bytes(secret.as_bytes()).map_err(|_invalid_character| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "expected one line with the secret of a token",
        )
    })?;
    token.set_sensitive(true);
    Ok(Some(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_usable_file_replaces_the_token() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, "first\n").unwrap();
        let file = TokenFile::open(&path).unwrap();
        for (text, expected) in [
            ("", "first"),
            ("two\nlines", "first"),
            ("\u{feff}second\r\n", "second"),
        ] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(file.token().as_deref(), Some(expected), "{text:?}");
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(file.token().as_deref(), Some("second"));
        assert!(!format!("{file:?}").contains("second"));
    }
}
