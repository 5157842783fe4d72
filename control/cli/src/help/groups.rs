//! Lists the commands by job in the main help. Clap has only one heading for all subcommands.

use clap::Command;

/// Each heading, and the names of its commands with the most common first.
const GROUPS: [(&str, &str); 10] = [
    (
        "Set up and run",
        "agent init site validate reload healthcheck",
    ),
    (
        "Inspect and diagnose",
        "status doctor top calls events monitor info rtt debug",
    ),
    ("Services and nodes", "services checks nodes catalog maint"),
    (
        "Traffic and service mesh",
        "release config resolve intention connect grpc",
    ),
    ("Keys and coordination", "kv lock session watch event exec"),
    ("Security", "acl login logout tls keygen keyring"),
    ("Cluster", "members join leave force-leave operator"),
    ("Back up and recover", "snapshot data-dir"),
    ("Migrate", "import export bridge"),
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
