//! Which events the log contains: by the level in the settings, or by target in the variable
//! `CALLBOARD_LOG`.

use tracing_subscriber::EnvFilter;

use crate::error::Error;

/// The variable that sets levels by target.
const VARIABLE: &str = "CALLBOARD_LOG";

/// The filter for a level of the settings.
pub(crate) fn of_level(level: &str) -> EnvFilter {
    // The Raft engine logs every step at info, and other libraries below info. `CALLBOARD_LOG`
    // selects them by target.
    match level {
        "debug" | "trace" => EnvFilter::new(format!("info,callboard={level},openraft=error")),
        level => EnvFilter::new(format!("{level},openraft=error")),
    }
}

/// The filter that the variable describes; `None` if it is unset or empty.
///
/// # Errors
/// If it is malformed.
pub(crate) fn from_environment() -> Result<Option<EnvFilter>, Error> {
    let text = std::env::var_os(VARIABLE).unwrap_or_default();
    (!text.is_empty())
        .then(|| parse(&text.to_string_lossy()))
        .transpose()
}

fn parse(text: &str) -> Result<EnvFilter, Error> {
    let filter = EnvFilter::builder().parse(text);
    filter.map_err(|error| Error::LogFilter {
        text: text.to_owned(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_filter_is_an_error_that_names_it() {
        for text in ["callboard=loud", "info,openraft=debug=1", "callboard[=info"] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(VARIABLE) && error.contains(text), "{error}");
        }
    }
}
