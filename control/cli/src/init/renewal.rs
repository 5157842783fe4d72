//! `init -renew`: signs the key of every node again, and hands the certificates to the running
//! nodes.

use time::OffsetDateTime;

use callboard_common::tls::issue::Role;

use super::directory::{self, Directory, Node};
use super::files::issue;
use super::names::Names;
use crate::certificate::{Certificate, Validity};
use crate::client::Target;
use crate::error::{CommandResult, Failure, Kind};
use crate::input::file_text;
use crate::output::{print_line, print_note};

/// Renews the certificate of every node of a running cluster for `days` days. A node that fails
/// does not stop the others. The servers' certificates get the `added` names too.
pub(super) async fn run(cluster: &Directory, days: u32, added: Names) -> CommandResult {
    let mut names = Names::read(&cluster.path)?.unwrap_or_default();
    if !added.is_empty() {
        names.add(added);
        names.save(&cluster.path)?;
    }

    // A certificate is of no use beyond the end of its CA.
    let now = OffsetDateTime::now_utc().unix_timestamp();
    let end = now + i64::from(days) * 86_400;
    if let Some(ca) = Certificate::from_pem(&cluster.ca.certificate)
        .filter(|ca| ca.validity(end) == Validity::Ended)
    {
        print_note(format!(
            "warning: the CA expires first, on {}; rotate.md tells how to replace it",
            ca.end(now)
        ));
    }

    let mut failed = Vec::new();
    for node in &cluster.nodes {
        match renew(cluster, node, &names, days).await {
            Ok(()) => print_line(format!("Renewed {} for {days} days", node.name))?,
            Err(failure) => {
                print_note(format!("{}: {}", node.name, failure.line()));
                failed.push(node.name.as_str());
            }
        }
    }

    if failed.is_empty() {
        return Ok(0);
    }
    let hint = "if a node is down or its certificate has expired, copy the new server.pem or \
                client.pem from its directory to /etc/callboard/control on its host";
    Err(Failure::new(Kind::Failed, format!("not renewed: {}", failed.join(", "))).hint(hint))
}

/// Makes a new certificate for the present key of one node, stores it in the node's subdirectory,
/// and sends it to the node.
async fn renew(
    cluster: &Directory,
    node: &Node,
    server_names: &Names,
    days: u32,
) -> Result<(), Failure> {
    let (role, names) = if cluster.is_server(node) {
        (Role::Server, server_names)
    } else {
        (Role::Client, &Names::default())
    };
    let path = |suffix: &str| {
        cluster
            .path
            .join(&node.name)
            .join(format!("{}{suffix}.pem", role.as_str()))
    };

    let key = file_text(&path("-key").to_string_lossy())?;
    let certificate = issue(
        node,
        names,
        role,
        &cluster.datacenter,
        days,
        &cluster.ca,
        Some(&key),
    )?
    .certificate;

    // A renewal must not shorten the validity.
    let end = |pem: &str| Certificate::from_pem(pem).map(|certificate| certificate.not_after);
    if end(&certificate) < end(&file_text(&path("").to_string_lossy())?) {
        return Err(Failure::usage(format!(
            "its certificate is valid for more than {days} days; raise -days"
        )));
    }

    // The file comes first, so that it can be copied to a node that cannot be reached.
    directory::replace(&path(""), &certificate)?;
    let api = cluster.api_at(&[node.address])?;
    api.put(
        "sending the certificate",
        Target::new("/v1/agent/certificate"),
        certificate,
    )
    .await
    .map(drop)
}
