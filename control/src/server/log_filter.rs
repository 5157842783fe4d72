//! Which events the log contains: by the level in the settings, or by target in the variable
//! `CALLBOARD_LOG`.

use tracing_subscriber::EnvFilter;

use crate::compat::log_aliases;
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
    // First, so that a directive for the present name of a target replaces its alias.
    let directives: Vec<String> = text
        .split(',')
        .flat_map(log_aliases)
        .chain([text.to_owned()])
        .collect();
    let filter = EnvFilter::builder().parse(directives.join(","));
    filter.map_err(|error| Error::LogFilter {
        text: text.to_owned(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directives(text: &str) -> Vec<String> {
        parse(text)
            .unwrap()
            .to_string()
            .split(',')
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn released_targets_select_the_same_events() {
        for (text, expected) in [
            ("warn,callboard_control=debug", "callboard_cluster=debug"),
            (
                "callboard_control::cluster::gossip=trace",
                "callboard_cluster::gossip=trace",
            ),
            (
                "callboard_node::check::alias=debug",
                "callboard_node::health::check::alias=debug",
            ),
            (
                "callboard_cluster::rpc=off",
                "callboard_cluster::refusals=off",
            ),
            (
                "callboard_node::traffic=off",
                "callboard_diagnosis::traffic=off",
            ),
            ("callboard_node=debug", "callboard_diagnosis=debug"),
            ("callboard_control::http", "callboard_api=trace"),
            (
                "callboard_control=debug,callboard_xds=error",
                "callboard_xds=error",
            ),
        ] {
            assert!(
                directives(text)
                    .iter()
                    .any(|directive| directive == expected),
                "{text}: {:?}",
                directives(text)
            );
        }
        assert_eq!(directives("openraft=info"), ["openraft=info"]);
    }

    #[test]
    fn a_malformed_filter_is_an_error_that_names_it() {
        for text in ["callboard=loud", "info,openraft=debug=1", "callboard[=info"] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(VARIABLE) && error.contains(text), "{error}");
        }
    }
}
