//! `init -prometheus`: the configuration with which Prometheus scrapes a cluster, and its token.

use std::net::{IpAddr, SocketAddr};

use serde_json::json;

use super::addition::Addition;
use super::directory::{Directory, HTTPS_PORT};
use crate::client::Target;
use crate::error::Failure;

const POLICY: &str = "callboard-prometheus";
const RULES: &str = r#"agent_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
"#;

/// Adds a subdirectory with the configuration of Prometheus to a cluster's directory, and creates
/// the policy and the token that it scrapes with. Returns the text with the next steps.
pub(super) async fn add(cluster: &Directory) -> Result<String, Failure> {
    let mut addition = Addition::begin(cluster, "prometheus").await?;

    let name = format!("{POLICY}-{}", cluster.datacenter);
    let policy = json!({"Name": name, "Rules": RULES, "Datacenters": [cluster.datacenter]});
    addition.policy(policy).await?;

    // A host that was invited has its certificate from the CA of the mesh.
    let target = Target::new("/v1/connect/ca/roots").parameter("pem", true);
    let roots = addition
        .api
        .get("reading the CA of the mesh", target)
        .await?;
    let authorities = cluster.ca.certificate.clone() + &String::from_utf8_lossy(&roots.body);

    let token = addition.token(
        format!("Prometheus of {}", cluster.datacenter),
        json!({"Policies": [{"Name": name}]}),
    );
    let files = [
        ("prometheus.yml", configuration(&cluster.addresses)),
        (
            "alerts.yml",
            include_str!("templates/alerts.yml").to_owned(),
        ),
        ("callboard-ca.pem", authorities),
        ("callboard.token", token + "\n"),
    ];

    Ok(format!(
        "\
Created {}, with a token that may read metrics and the catalog.
Copy the directory to the host of Prometheus, and run there:
  prometheus --config.file prometheus/prometheus.yml --storage.tsdb.path prometheus/data",
        addition.create(&files).await?.display()
    ))
}

/// The shipped file has lines for three example servers. Those of the first are repeated for each
/// real one.
pub(super) fn configuration(servers: &[IpAddr]) -> String {
    const FIRST: &str = "10.0.0.1:8501";
    let mut text = String::new();
    for line in include_str!("templates/prometheus.yml").split_inclusive('\n') {
        if line.contains(FIRST) {
            text.extend(
                servers
                    .iter()
                    .map(|ip| line.replace(FIRST, &SocketAddr::new(*ip, HTTPS_PORT).to_string())),
            );
        } else if !line.contains("10.0.0.") {
            text += line;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_replace_the_examples() {
        let examples = [1, 2, 3].map(|host| IpAddr::from([10, 0, 0, host]));
        assert_eq!(
            configuration(&examples),
            include_str!("templates/prometheus.yml")
        );
        let text = configuration(&["fd00::1".parse().unwrap()]);
        assert!(
            text.matches("[fd00::1]:8501").count() == 4 && !text.contains("10.0."),
            "{text}"
        );
    }
}
