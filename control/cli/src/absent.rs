//! Commands of Consul that this binary does not have: the error says why, instead of calling them
//! unknown.

use std::ffi::OsString;

use crate::error::Failure;

/// Each command's name, why it is unsupported, and the alternative.
const COMMANDS: [(&[&str], &str, &str); 12] = [
    (
        &["peering"],
        NO_PEERING,
        "`callboard export` and `callboard import` copy the contents of a registry",
    ),
    (
        &["troubleshoot"],
        "it examines Envoy and the ports of Consul's servers",
        "`callboard doctor` examines this cluster",
    ),
    (
        &["resource"],
        "Consul's experimental resources are not supported",
        "use `callboard config`",
    ),
    (&["namespace"], ENTERPRISE, ""),
    (&["partition"], ENTERPRISE, ""),
    (&["license"], "no license is needed", ""),
    (
        &["connect", "proxy"],
        "the built-in proxy is a separate binary",
        SIDECAR,
    ),
    (&["connect", "expose"], "gateways are not supported", ""),
    (
        &["connect", "redirect-traffic"],
        "transparent proxies are not supported",
        SIDECAR,
    ),
    (
        &["snapshot", "agent"],
        ENTERPRISE,
        "run `callboard snapshot save` on a schedule",
    ),
    (
        &["snapshot", "decode"],
        "snapshots have a format of their own",
        "`callboard export` prints the contents as JSON",
    ),
    (&["operator", "area"], ENTERPRISE, ""),
];

const ENTERPRISE: &str = "it belongs to Consul Enterprise";
const NO_PEERING: &str = "clusters cannot be peered";
const SIDECAR: &str = "`callboard-sidecar` is the proxy";

/// Returns the error for an unsupported command; `None` for any other command line.
pub(crate) fn failure(arguments: &[OsString]) -> Option<Failure> {
    let words: Vec<&str> = arguments
        .iter()
        .skip(1)
        .map_while(|word| word.to_str())
        .collect();
    let (command, reason, hint) = COMMANDS
        .iter()
        .find(|(command, ..)| words.starts_with(command))?;
    let mut failure = Failure::usage(format!(
        "Consul's command `{}` is not available",
        command.join(" ")
    ));
    failure.causes.push((*reason).to_owned());
    Some(if hint.is_empty() {
        failure
    } else {
        failure.hint(*hint)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_absent_commands_are_named() {
        let of = |line: &str| {
            failure(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).map(|it| it.text)
        };
        let named = |command: &str| Some(format!("Consul's command `{command}` is not available"));
        assert_eq!(of("consul peering list"), named("peering"));
        assert_eq!(
            of("callboard connect proxy -sidecar-for web"),
            named("connect proxy")
        );
        assert_eq!(of("callboard connect ca"), None);
        assert_eq!(of("callboard nope"), None);
    }
}
