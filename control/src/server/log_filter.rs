//! Which events the log contains: by the level in the settings, or by target in the variable
//! `CALLBOARD_LOG`.

use tracing_subscriber::EnvFilter;

use crate::error::Error;

/// The variable that sets levels by target.
const VARIABLE: &str = "CALLBOARD_LOG";
/// The crate that all targets of release 0.3.0 begin with.
const RELEASED_CRATE: &str = "callboard_control";
/// The modules of that crate, and the targets that their events have.
const MOVED: [(&str, &str); 25] = [
    ("acl", "callboard_cluster::acl"),
    ("change_log", "callboard_node::change_log"),
    ("check", "callboard_node::health::check"),
    ("child_process", "callboard_node::host::child_process"),
    ("cli", "callboard_cli"),
    ("cluster", "callboard_cluster"),
    (
        "config_services",
        "callboard_node::definitions::config_services",
    ),
    ("connect", "callboard_node::connect"),
    ("dns", "callboard_node::dns"),
    ("event", "callboard_node::event"),
    ("exec", "callboard_node::exec"),
    ("http", "callboard_api"),
    ("listen", "callboard_control::server::listen"),
    ("local_state", "callboard_node::local_state"),
    ("log_file", "callboard_control::server::log_file"),
    ("private_files", "callboard_cluster::private_files"),
    ("reload", "callboard_control::server::reload"),
    (
        "service_manager",
        "callboard_control::server::service_manager",
    ),
    ("session", "callboard_node::health::session"),
    ("telemetry", "callboard_node::telemetry"),
    ("tls", "callboard_cluster::tls"),
    ("traffic", "callboard_node::traffic"),
    ("watch", "callboard_cluster::watch"),
    ("watch_handler", "callboard_control::server::watches"),
    ("xds", "callboard_xds"),
];

/// The crate whose modules of release 0.6.0 are in directories.
const NODE_CRATE: &str = "callboard_node::";
/// Those modules, and the targets that their events have.
const MOVED_IN_NODE: [(&str, &str); 10] = [
    ("check", "callboard_node::health::check"),
    (
        "config_services",
        "callboard_node::definitions::config_services",
    ),
    ("consul_data", "callboard_node::definitions::consul_data"),
    ("copies", "callboard_node::datacenters::copies"),
    ("jwks", "callboard_node::login::jwks"),
    ("kubernetes", "callboard_node::login::kubernetes"),
    ("presence", "callboard_node::health::presence"),
    ("presence_loss", "callboard_node::health::presence_loss"),
    ("replication", "callboard_node::datacenters::replication"),
    ("session", "callboard_node::health::session"),
];

/// The crate whose modules of release 0.6.0 were sorted into layers.
const CLUSTER_CRATE: &str = "callboard_cluster::";
/// Those modules, and further targets that their events have.
const MOVED_IN_CLUSTER: [(&str, &str); 6] = [
    ("acl", "callboard_cluster::tokens"),
    ("agent", "callboard_cluster::feed"),
    ("read", "callboard_cluster::upkeep::cut_off"),
    ("rpc", "callboard_cluster::refusals"),
    ("rpc", "callboard_cluster::serve"),
    ("write", "callboard_cluster::handle"),
];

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
        .flat_map(aliases)
        .chain([text.to_owned()])
        .collect();
    let filter = EnvFilter::builder().parse(directives.join(","));
    filter.map_err(|error| Error::LogFilter {
        text: text.to_owned(),
        reason: error.to_string(),
    })
}

/// Translates a directive for a target of an earlier release to the targets that replace it.
fn aliases(directive: &str) -> Vec<String> {
    if let Some(path) = directive.strip_prefix(NODE_CRATE) {
        return moved_targets(&MOVED_IN_NODE, path);
    }
    if let Some(path) = directive.strip_prefix(CLUSTER_CRATE) {
        return moved_targets(&MOVED_IN_CLUSTER, path);
    }

    let Some(rest) = directive.strip_prefix(RELEASED_CRATE) else {
        return Vec::new();
    };
    let Some(path) = rest.strip_prefix("::") else {
        return ["api", "cli", "cluster", "node", "xds"]
            .map(|name| format!("callboard_{name}{rest}"))
            .into();
    };
    moved_targets(&MOVED, path)
}

/// `path` is a directive without its crate, such as `check::alias=debug`.
fn moved_targets(moved: &[(&str, &str)], path: &str) -> Vec<String> {
    let (module, rest) = path.split_at(path.find([':', '=', '[']).unwrap_or(path.len()));
    moved
        .iter()
        .filter(|(name, _)| *name == module)
        .map(|(_, target)| format!("{target}{rest}"))
        .collect()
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
