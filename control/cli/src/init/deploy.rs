//! `init -deploy`: a directory for daily work, so that the secrets of the cluster can be locked away.

use serde_json::json;

use super::addition::Addition;
use super::directory::{CA, Directory, urls};
use super::files::environment;
use crate::error::Failure;

pub(super) const PART: &str = "deploy";
const TOKEN: &str = "deploy.token";
const POLICY: &str = "callboard-deploy";
/// A release needs the right to write its service. The right to the site includes that anyway,
/// because it decides which program gets the token of a service.
const RULES: &str = r#"site = "write"
service_prefix "" { policy = "write", intentions = "read" }
node_prefix "" { policy = "read" }
agent_prefix "" { policy = "read" }
operator = "read"
"#;

/// Adds the directory and its token. Returns the text with the next steps.
pub(super) async fn add(cluster: &Directory) -> Result<String, Failure> {
    let mut addition = Addition::begin(cluster, PART).await?;
    addition
        .policy(json!({"Name": POLICY, "Rules": RULES}))
        .await?;
    let token = addition.token(
        format!("Deployments to {}", cluster.datacenter),
        json!({"Policies": [{"Name": POLICY}]}),
    );

    let urls = urls(cluster.addresses.iter().copied());
    let files = [
        ("env.sh", environment(&urls, TOKEN)),
        (CA, cluster.ca.certificate.clone()),
        (TOKEN, token + "\n"),
    ];
    Ok(format!(
        "Created {}, with a token that may apply the site and release its services.",
        addition.create(&files).await?.display()
    ))
}
