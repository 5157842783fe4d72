//! `members`: lists the cluster members that an agent knows.

use clap::Args;
use regex::Regex;

use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure};
use crate::flags::ListFlag;
use crate::output::{cells, joined_pairs, table, write};
use crate::responses::{Member, WithJson};

/// The exit code if no member matches the filters.
const NO_MATCH: u8 = 2;

/// List the members of the cluster
#[derive(Debug, Args)]
pub(crate) struct Members {
    /// Include all tags
    #[arg(long)]
    detailed: bool,
    /// List the servers of the wide-area pool
    #[arg(long)]
    wan: bool,
    /// List only members whose status matches this regular expression, for example alive
    #[arg(long, default_value = ".*", value_name = "REGEX")]
    status: String,
    /// List only members of this network segment
    #[arg(long)]
    segment: Option<String>,
    /// List only members that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `members`: prints one line for each member whose status matches `-status`.
pub(crate) async fn run(members: Members) -> CommandResult {
    // The expression must match the whole status, as in Consul.
    let status = Regex::new(&format!("^(?:{})$", members.status));
    let status = status
        .map_err(|error| Failure::usage(format!("Failed to compile status regexp: {error}")))?;

    let target = Target::new("/v1/agent/members")
        .parameter_if("wan", "1", members.wan)
        .maybe("segment", members.segment.as_deref())
        .maybe("filter", members.filter.as_deref());
    let api = members.client.api()?;
    let mut found: Vec<WithJson<Member>> = api.list("Error retrieving members", target).await?;

    found.retain(|member| status.is_match(member.status_word()));
    if found.is_empty() {
        return Ok(NO_MATCH);
    }
    found.sort_by_key(|member| (member.tag("segment").to_owned(), member.name.clone()));
    if members.shape.is_data() {
        members
            .shape
            .print(&found, found.iter().map(|row| &row.name))?;
        return Ok(0);
    }

    let detailed = members.detailed || members.shape.is_wide();
    let lines: Vec<Vec<String>> = found.iter().map(|member| line(member, detailed)).collect();
    let head = if detailed {
        cells(["Node", "Address", "Status", "Tags"])
    } else {
        cells([
            "Node",
            "Address",
            "Status",
            "Type",
            "Build",
            "Protocol",
            "DC",
            "Partition",
            "Segment",
        ])
    };
    write(table(&[vec![head], lines].concat()).as_bytes())?;
    Ok(0)
}

/// The columns of a member, with the words that `consul members` prints for missing tags.
fn line(member: &Member, detailed: bool) -> Vec<String> {
    let Member {
        name, addr, port, ..
    } = member;
    let address = if addr.contains(':') {
        format!("[{addr}]:{port}")
    } else {
        format!("{addr}:{port}")
    };
    let mut line = cells([name, &address, member.status_word()]);
    if detailed {
        line.push(joined_pairs(&member.tags));
        return line;
    }

    let is_server = member.tag("role") == "consul";
    // The tag is VERSION:REVISION.
    let version = member.tag("build").split(':').next().unwrap_or_default();
    let segment = if is_server {
        "<all>"
    } else {
        filled_or(member.tag("segment"), "<default>")
    };
    line.extend(cells([
        if is_server { "server" } else { "client" },
        filled_or(version, "< 0.3"),
        member.tag("vsn"),
        member.tag("dc"),
        filled_or(member.tag("ap"), "default"),
        segment,
    ]));
    line
}

fn filled_or<'a>(text: &'a str, otherwise: &'a str) -> &'a str {
    if text.is_empty() { otherwise } else { text }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_line_has_the_columns_that_scripts_parse() {
        let tags = json!({
            "role": "consul",
            "build": "1.22.0:abc",
            "vsn": "2",
            "dc": "dc1",
            "segment": "",
        });
        let member =
            json!({"Name": "n1", "Addr": "127.0.0.1", "Port": 8301, "Status": 1, "Tags": tags});
        assert_eq!(
            line(&Member::deserialize(&member).unwrap(), false).join(" "),
            "n1 127.0.0.1:8301 alive server 1.22.0 2 dc1 default <all>"
        );
        let member = json!({
            "Name": "n2",
            "Addr": "::1",
            "Port": 1,
            "Status": 4,
            "Tags": {"role": "node", "vsn": "2"},
        });
        assert_eq!(
            line(&Member::deserialize(&member).unwrap(), false).join(" "),
            "n2 [::1]:1 failed client < 0.3 2  default <default>"
        );
        assert_eq!(
            line(&Member::deserialize(&member).unwrap(), true).join(" "),
            "n2 [::1]:1 failed role=node,vsn=2"
        );
    }
}
