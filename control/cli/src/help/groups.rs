//! Lists the commands by job in the main help. Clap has only one heading for all subcommands.

use clap::Command;

/// Each heading, and the names of its commands with the most common first. The first group is all
/// that a newcomer needs to read.
const GROUPS: [(&str, &str); 9] = [
    (
        "Daily work",
        "status services top doctor kv config release site",
    ),
    ("Set up and run", "agent init validate reload healthcheck"),
    (
        "Look closer",
        "resolve calls checks nodes events monitor debug",
    ),
    ("Service mesh", "intention connect grpc"),
    ("Coordination", "lock session watch"),
    ("Security", "acl login logout tls keygen keyring"),
    (
        "Cluster and data",
        "members join leave force-leave operator snapshot data-dir import export bridge",
    ),
    (
        "Further commands of Consul",
        "catalog maint info rtt event exec",
    ),
    ("This binary", "version completion man"),
];

/// Replaces the list of commands in the help of `root`.
pub(crate) fn with_groups(root: Command) -> Command {
    let width = root
        .get_subcommands()
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or_default();

    let mut list = String::new();
    for (heading, names) in GROUPS {
        list += &format!("{heading}:\n");
        for command in names
            .split(' ')
            .filter_map(|name| root.find_subcommand(name))
        {
            list += &format!(
                "  {:width$}  {}\n",
                command.get_name(),
                command.get_about().unwrap_or_default()
            );
        }
        list.push('\n');
    }

    let more = "`callboard help COMMAND` or `callboard COMMAND -help` describes a command.";
    root.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}{more}{{after-help}}"
    ))
}
