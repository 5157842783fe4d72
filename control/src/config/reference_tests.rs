//! Makes the reference of the configuration from the table of keys, and checks the defaults that it
//! states.

use super::file::FileConfig;
use super::flags::AgentFlags;
use super::schema::{Key, Shape, Shaped as _};
use super::settings::Config;
use crate::generated_page::{check_page, table_cell};

const OPENING: &str = "# Configuration

Every key of a control node's configuration, made from the table that the node checks files with.

Files are HCL, JSON or TOML, with Consul's keys; `acl.enabled` stands for `acl { enabled = true \
                       }`. The node reads `-config-file`, the
files of `-config-dir` by name, `CONSUL_LOCAL_CONFIG`, `-hcl`, other variables and [the flags](commands.md#agent), in \
                       this order. A later value replaces an
earlier one, and lists are appended. An unknown key is an error. Durations are strings such as \
                       `\"1m30s\"`.

Types are loose: one block or string may stand for a list, numbers and booleans may be in quotes, \
                       and an empty string is an absent value.
A size beyond its maximum, and an ignored key on which an installation may depend, are named in a \
                       warning.

`callboard validate DIRECTORY` checks files, and the certificates that they name; a certificate \
                       that it cannot read is only a warning.
`callboard reload` or SIGHUP applies services, checks, watches, the log level, node metadata,
limits and the agent's tokens; the log names changed keys that need a restart.
";

/// All keys with their paths. The keys of a TLS interface are listed once.
fn keys(shape: &'static Shape, prefix: &str) -> Vec<(String, &'static Key)> {
    let Shape::Table(table) = shape else {
        return Vec::new();
    };
    let with_inner = |key: &'static Key| {
        let path = format!("{prefix}{}", key.name);
        let repeats = prefix == "tls." && key.name != "defaults";
        let inner = if repeats {
            Vec::new()
        } else {
            keys(&key.shape, &format!("{path}."))
        };
        [(path, key)].into_iter().chain(inner)
    };
    table.iter().flat_map(with_inner).collect()
}

/// The description of a key, and the default with which it ends.
fn described(key: &Key) -> (&str, &str) {
    key.about
        .split_once(" Default: ")
        .map_or((key.about, ""), |(about, default)| {
            (about, default.trim_end_matches('.'))
        })
}

#[test]
fn the_reference_is_up_to_date() {
    const HEAD: &str = "| Key | Type | Default | Meaning |\n| --- | --- | --- | --- |\n";
    let mut top = String::new();
    let mut sections = String::new();
    let mut ignored = String::new();
    for (path, key) in keys(&FileConfig::SHAPE, "") {
        let (about, default) = described(key);
        let kind = match key.shape {
            Shape::Unneeded(reason) => {
                ignored += &format!("| `{path}` | {reason} |\n");
                continue;
            }
            _ if about.is_empty() => panic!("the key {path} needs a doc comment"),
            Shape::Table(_) if !path.contains('.') => {
                sections += &format!("\n## {path}\n\n{}\n\n{HEAD}", about.trim());
                continue;
            }
            Shape::Text => "string",
            Shape::Flag => "boolean",
            Shape::Whole | Shape::Count | Shape::Small => "integer",
            Shape::Decimal => "number",
            Shape::Duration => "duration",
            Shape::List(_) => "list",
            Shape::Map(_) | Shape::Table(_) | Shape::Any => "object",
        };
        let part = if path.contains('.') {
            &mut sections
        } else {
            &mut top
        };
        *part += &format!(
            "| `{path}` | {kind} | {default} | {} |\n",
            table_cell(about)
        );
    }
    let rest = "## Keys without effect\n\nThese keys of Consul are accepted; the node logs the \
                reason when it starts.";
    let page = format!(
        "{OPENING}\n## Top level\n\n{HEAD}{top}{sections}\n{rest}\n\n| Key | Reason |\n| --- | \
         --- |\n{ignored}"
    );
    check_page("configuration.md", &page);
}

#[test]
fn a_stated_default_changes_nothing() {
    let load = |text: String| {
        let base = r#"data_dir = "data" node_name = "n1" advertise_addr = "127.0.0.1" encrypt = "AAAAAAAAAAAAAAAAAAAAAA==" log_file = "node.log"
            audit_log { path = "audit.json" } snapshots { directory = "snapshots" }"#;
        let flags = AgentFlags {
            hcl: vec![base.to_owned(), text],
            ..AgentFlags::default()
        };
        format!("{:?}", Config::load(&flags).unwrap())
    };
    let unset = load(String::new());
    let mut count = 0;
    // The DNS server applies the defaults of its section itself.
    for (path, key) in keys(&FileConfig::SHAPE, "")
        .iter()
        .filter(|(path, _)| !path.starts_with("dns_config."))
    {
        let ["", value, ""] = described(key).1.split('`').collect::<Vec<_>>()[..] else {
            continue;
        };
        let text = path.rsplit('.').fold(value.to_owned(), |inner, name| {
            format!("{{\"{name}\": {inner}}}")
        });
        assert!(load(text) == unset, "the default of {path} is not {value}");
        count += 1;
    }
    assert!(count > 50, "only {count} defaults were found");
}
