//! What an HTTP check asks: a path of the application, or a URL of its own.

use callboard_proto::conceal;
use http::Uri;

use crate::error::Error;

/// Returns whether the target of a check is a path of the application. Otherwise it is a URL.
pub(crate) fn is_path(target: &str) -> bool {
    target.starts_with('/')
}

/// Checks the value of the setting `key`.
pub(super) fn validate(key: &str, target: &str) -> Result<(), Error> {
    if is_path(target) {
        return Ok(());
    }

    let url = target.parse::<Uri>().ok();
    let authority = url
        .as_ref()
        .filter(|url| matches!(url.scheme_str(), Some("http" | "https")))
        .and_then(Uri::authority)
        .filter(|authority| !authority.host().is_empty());
    match authority {
        // The admin port shows the settings without authentication.
        Some(authority) if authority.as_str().contains('@') => Err(Error::usage(format!(
            "{key} must be a URL without a user and a password"
        ))),
        Some(_) => Ok(()),
        None => Err(Error::usage(format!(
            "{key} must be a path such as /health, or a URL such as \
             http://127.0.0.1:8008/health, not {:?}",
            conceal::url(target)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_path_or_a_url_without_a_login() {
        for valid in ["/", "http://127.0.0.1:8008/health?a=1", "https://[::1]"] {
            assert!(validate("check_http", valid).is_ok(), "{valid}");
        }
        for invalid in [
            "",
            "health",
            "127.0.0.1:8008/health",
            "http://:8008/",
            "tcp://127.0.0.1:1",
            "http://me:secret@127.0.0.1/",
            "ftp://me:secret@127.0.0.1/",
        ] {
            let error = validate("check_http", invalid).unwrap_err().to_string();
            assert!(error.contains("check_http"), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
