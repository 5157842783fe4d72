//! The log targets of earlier releases, which `CALLBOARD_LOG` may still name.

/// The crate that all targets of release 0.3.0 begin with.
const RELEASED_CRATE: &str = "callboard_control";
/// The modules of that crate, and the targets that their events have.
const MOVED: [(&str, &str); 24] = [
    ("acl", "callboard_cluster::acl"),
    ("change_log", "callboard_node::change_log"),
    ("check", "callboard_node::health::check"),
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
    ("reload", "callboard_control::server::reload"),
    (
        "service_manager",
        "callboard_control::server::service_manager",
    ),
    ("session", "callboard_node::health::session"),
    ("telemetry", "callboard_node::telemetry"),
    ("tls", "callboard_cluster::tls"),
    ("traffic", "callboard_diagnosis::traffic"),
    ("traffic", "callboard_node::traffic"),
    ("watch", "callboard_cluster::watch"),
    ("watch_handler", "callboard_control::server::watches"),
    ("xds", "callboard_xds"),
];

/// The crate whose modules are in directories, or in the crate of the diagnosis.
const NODE_CRATE: &str = "callboard_node";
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
    ("presence", "callboard_node::health::presence"),
    ("presence_loss", "callboard_node::health::presence_loss"),
    ("replication", "callboard_node::datacenters::replication"),
    ("session", "callboard_node::health::session"),
    ("traffic", "callboard_diagnosis::traffic"),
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

/// Translates a directive for a target of an earlier release to the targets that replace it.
pub(crate) fn log_aliases(directive: &str) -> Vec<String> {
    if let Some(rest) = directive.strip_prefix(NODE_CRATE) {
        return match rest.strip_prefix("::") {
            Some(path) => moved_targets(&MOVED_IN_NODE, path),
            None => vec![format!("callboard_diagnosis{rest}")],
        };
    }
    if let Some(path) = directive.strip_prefix(CLUSTER_CRATE) {
        return moved_targets(&MOVED_IN_CLUSTER, path);
    }

    let Some(rest) = directive.strip_prefix(RELEASED_CRATE) else {
        return Vec::new();
    };
    let Some(path) = rest.strip_prefix("::") else {
        return ["api", "cli", "cluster", "diagnosis", "node", "xds"]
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
