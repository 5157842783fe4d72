//! `members`: lists the cluster members that an agent knows.

use clap::Args;
use regex::Regex;
use serde_json::Value;

use crate::client::{ClientFlags, Target, rows};
use crate::error::{CommandResult, Failure};
use crate::flags::ListFlag;
use crate::output::{cells, pairs, table, text, write};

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

/// Prints one line per member.
pub(crate) async fn run(members: Members) -> CommandResult {
    // The expression must match the whole status, as in Consul.
    let status = Regex::new(&format!("^(?:{})$", members.status));
    let status = status
        .map_err(|error| Failure::usage(format!("Failed to compile status regexp: {error}")))?;
    let target = Target::new("/v1/agent/members")
        .parameter_if("wan", "1", members.wan)
        .maybe("segment", members.segment.as_deref())
        .maybe("filter", members.filter.as_deref());
    let mut found = rows(
        members
            .client
            .api()?
            .json("Error retrieving members", target)
            .await?,
    );
    found.retain(|member| status.is_match(status_word(member)));
    if found.is_empty() {
        return Ok(NO_MATCH);
    }
    found.sort_by_key(|member| (text(&member["Tags"], "segment"), text(member, "Name")));
    if members.shape.is_data() {
        members
            .shape
            .print(&found, found.iter().map(|row| text(row, "Name")))?;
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

/// The status of a row of `/v1/agent/members`.
pub(crate) fn status_word(member: &Value) -> &'static str {
    match member["Status"].as_u64() {
        Some(1) => "alive",
        Some(2) => "leaving",
        Some(3) => "left",
        Some(4) => "failed",
        _ => "none",
    }
}

fn line(member: &Value, detailed: bool) -> Vec<String> {
    let tags = &member["Tags"];
    let host = text(member, "Addr");
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let begin = [
        text(member, "Name"),
        format!("{host}:{}", text(member, "Port")),
        status_word(member).to_owned(),
    ];
    if detailed {
        return [begin.to_vec(), vec![pairs(tags)]].concat();
    }
    let server = text(tags, "role") == "consul";
    let build = text(tags, "build");
    let filled = |text: String, otherwise: &str| {
        if text.is_empty() {
            otherwise.to_owned()
        } else {
            text
        }
    };
    let end = [
        if server { "server" } else { "client" }.to_owned(),
        filled(
            build.split(':').next().unwrap_or_default().to_owned(),
            "< 0.3",
        ),
        text(tags, "vsn"),
        text(tags, "dc"),
        filled(text(tags, "ap"), "default"),
        if server {
            "<all>".to_owned()
        } else {
            filled(text(tags, "segment"), "<default>")
        },
    ];
    [begin.to_vec(), end.to_vec()].concat()
}

#[cfg(test)]
mod tests {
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
            line(&member, false).join(" "),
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
            line(&member, false).join(" "),
            "n2 [::1]:1 failed client < 0.3 2  default <default>"
        );
        assert_eq!(
            line(&member, true).join(" "),
            "n2 [::1]:1 failed role=node,vsn=2"
        );
    }
}
