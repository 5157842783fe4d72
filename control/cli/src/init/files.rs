//! The files of a new cluster and of its nodes: the templates, filled with new secrets and certificates.

use std::net::{IpAddr, SocketAddr};

use callboard_common::responses::site::NodeTokens;
use callboard_common::tls::issue::{
    AuthorityOptions, CertificateOptions, Issued, Role, authority, certificate, certificate_for,
};
use serde_json::{Value, json};
use time::OffsetDateTime;
use uuid::Uuid;

use super::directory::{
    CA, CA_KEY, Directory, GOSSIP_PORT, HTTPS_PORT, LINK_PORT, MANAGEMENT_TOKEN, Node, urls,
};
use super::names::{self, Names};
use crate::error::{Failure, Kind};
use crate::keygen::gossip_key;

const AUTHORITY_DAYS: u32 = 1825;

/// The cluster that the user asked for.
pub(super) struct Cluster {
    pub(super) servers: Vec<Node>,
    pub(super) datacenter: String,
    /// The datacenter that it is added to.
    pub(super) primary: Option<Directory>,
    /// The lifetime of the servers' certificates.
    pub(super) days: u32,
    pub(super) names: Names,
}

/// The parts of the templates in which a primary and a secondary differ.
struct RoleParts {
    /// The settings of links.
    links: String,
    /// A line of `acl.tokens`.
    token: String,
    /// The first steps of `finish.sh`.
    prepare: String,
}

impl Cluster {
    /// Generates the files of a new cluster's directory, as relative paths with their contents: the
    /// common ones, and a subdirectory for each server. The keys and tokens in them are created
    /// here.
    pub(super) fn files(&self) -> Result<Vec<(String, String)>, Failure> {
        // A secondary shares the CA and the management token with its primary.
        let (ca, management_token) = if let Some(primary) = &self.primary {
            (primary.ca.clone(), primary.management_token.clone())
        } else {
            (new_authority()?, Uuid::new_v4().to_string())
        };
        let gossip_key = gossip_key()?;
        let dns_token = Uuid::new_v4();
        let RoleParts {
            links,
            token,
            prepare,
        } = self.role_parts(&management_token);

        let urls = urls(self.servers.iter().map(|server| server.address));
        let conclude = "[ -e deploy ] || callboard init -deploy \"$PWD\"\n";
        let mut files = common(&ca, &management_token, dns_token, &urls, &prepare, conclude);
        if !self.names.is_empty() {
            files.push((names::FILE.to_owned(), self.names.text()));
        }

        for server in &self.servers {
            let others = self
                .servers
                .iter()
                .filter(|other| other.name != server.name);
            let server_files = NodeFiles {
                node: server,
                role: Role::Server,
                datacenter: &self.datacenter,
                join: others.map(|other| other.address).collect(),
                gossip_key: &gossip_key,
                role_settings: server_settings(Some(self.servers.len()), &links),
                token: &token,
                dns_token: &dns_token.to_string(),
            }
            .make(&ca, &self.names, self.days)?;
            for (name, text) in server_files {
                files.push((format!("{}/{name}", server.name), text));
            }
        }
        Ok(files)
    }

    /// Generates the parts of the files in which a primary and a secondary datacenter differ. A
    /// primary gets the management token in its configuration. A secondary gets a link to the
    /// primary and a replication token, which `finish.sh` creates there.
    fn role_parts(&self, management_token: &str) -> RoleParts {
        let Some(Directory {
            datacenter,
            addresses,
            ..
        }) = &self.primary
        else {
            let token = format!("initial_management = \"{management_token}\"");
            return RoleParts {
                links: String::new(),
                token,
                prepare: String::new(),
            };
        };

        let servers: Vec<_> = addresses
            .iter()
            .map(|address| SocketAddr::new(*address, LINK_PORT))
            .collect();
        let secret = Uuid::new_v4();
        RoleParts {
            links: link_settings(datacenter, &json!(servers)),
            token: replication_setting(&secret.to_string()),
            prepare: format!(
                include_str!("templates/replication.sh"),
                urls = urls(addresses.iter().copied()),
                datacenter = self.datacenter,
                accessor = Uuid::new_v4(),
                secret = secret,
            ),
        }
    }
}

/// What differs between the parts of control nodes.
pub(super) struct NodeFiles<'a> {
    pub(super) node: &'a Node,
    pub(super) role: Role,
    pub(super) datacenter: &'a str,
    /// The servers that it joins.
    pub(super) join: Vec<IpAddr>,
    pub(super) gossip_key: &'a str,
    /// The settings that only a server has, or only an invited host.
    pub(super) role_settings: String,
    /// A line of `acl.tokens`.
    pub(super) token: &'a str,
    pub(super) dns_token: &'a str,
}

impl NodeFiles<'_> {
    /// Generates the files that install one node, as names with their contents. It gets a new key,
    /// and a certificate with these further `names` for `days` days.
    pub(super) fn make(
        &self,
        ca: &Issued,
        names: &Names,
        days: u32,
    ) -> Result<Vec<(String, String)>, Failure> {
        let issued = issue(self.node, names, self.role, self.datacenter, days, ca, None)?;
        let role = self.role.as_str();

        let pair = format!(include_str!("templates/certificate.hcl"), role = role);
        let mut files = self.installation(&ca.certificate, &pair);
        files.push((format!("{role}.pem"), issued.certificate));
        files.push((format!("{role}-key.pem"), issued.key));
        Ok(files)
    }

    /// The configuration with the lines that name its `certificate`, the CA's certificate, a systemd
    /// unit and a script.
    fn installation(&self, ca: &str, certificate: &str) -> Vec<(String, String)> {
        let others: Vec<_> = self
            .join
            .iter()
            .map(|address| SocketAddr::new(*address, GOSSIP_PORT))
            .collect();
        let configuration = format!(
            include_str!("templates/callboard.hcl"),
            name = self.node.name,
            address = self.node.address,
            datacenter = self.datacenter,
            certificate = certificate,
            others = json!(others),
            https_port = HTTPS_PORT,
            gossip_key = self.gossip_key,
            role_settings = self.role_settings,
            token = self.token,
            dns_token = self.dns_token,
        );

        let files = [
            ("callboard.hcl", &*configuration),
            ("ca.pem", ca),
            (
                "callboard.service",
                include_str!("templates/callboard.service"),
            ),
            ("install.sh", include_str!("templates/install.sh")),
        ];
        files.map(|(name, text)| (name.into(), text.into())).into()
    }
}

/// A host that joins with an invitation. Its client agent gets its certificate from the servers, so
/// the key of the CA is not needed.
pub(crate) struct InvitedNode<'a> {
    pub(crate) node: Node,
    pub(crate) datacenter: &'a str,
    pub(crate) servers: &'a [IpAddr],
    pub(crate) gossip_key: &'a str,
    pub(crate) tokens: &'a NodeTokens,
}

impl InvitedNode<'_> {
    /// The files that install it, as names with their contents.
    pub(crate) fn files(&self, ca: &str) -> Vec<(String, String)> {
        let files = NodeFiles {
            node: &self.node,
            role: Role::Client,
            datacenter: self.datacenter,
            join: self.servers.to_vec(),
            gossip_key: self.gossip_key,
            role_settings: format!(include_str!("templates/invited.hcl"), self.node.address),
            token: &agent_setting(&self.tokens.agent),
            dns_token: &self.tokens.dns,
        };
        files.installation(ca, "")
    }
}

/// The line of `acl.tokens` for a client agent.
pub(super) fn agent_setting(secret: &str) -> String {
    format!("agent              = \"{secret}\"")
}

/// The script that points the command line at servers, with the token in a file beside it.
pub(super) fn environment(urls: &str, token_file: &str) -> String {
    format!(
        include_str!("templates/env.sh"),
        urls = urls,
        token_file = token_file
    )
}

/// The settings that only a server has. `founders` is the number of servers that start the cluster
/// together; a later server has none, so that it can never start a cluster of its own.
pub(super) fn server_settings(founders: Option<usize>, links: &str) -> String {
    let bootstrap = founders.map(|count| format!("bootstrap_expect = {count}\n"));
    format!(
        include_str!("templates/server.hcl"),
        bootstrap = bootstrap.unwrap_or_default(),
        links = links
    )
}

/// The settings with which a server of a secondary finds the primary.
pub(super) fn link_settings(primary: &str, servers: &Value) -> String {
    format!(
        include_str!("templates/links.hcl"),
        primary = primary,
        servers = servers
    )
}

/// The line of `acl.tokens` for a server of a secondary.
pub(super) fn replication_setting(secret: &str) -> String {
    format!("replication        = \"{secret}\"")
}

pub(super) fn new_authority() -> Result<Issued, Failure> {
    let options = AuthorityOptions {
        common_name: "Callboard Agent CA".to_owned(),
        days: AUTHORITY_DAYS,
        names: Vec::new(),
    };
    authority(&options, OffsetDateTime::now_utc())
        .map_err(|error| Failure::caused_by(Kind::Failed, "creating the CA", &error))
}

/// The files that stay with the operator. `prepare` has the first steps of `finish.sh`, and
/// `conclude` the last.
pub(super) fn common(
    ca: &Issued,
    management_token: &str,
    dns_token: Uuid,
    urls: &str,
    prepare: &str,
    conclude: &str,
) -> Vec<(String, String)> {
    let finish = format!(
        include_str!("templates/finish.sh"),
        prepare = prepare,
        conclude = conclude,
        accessor = Uuid::new_v4(),
        secret = dns_token
    );
    let files = [
        (CA, ca.certificate.clone()),
        (CA_KEY, ca.key.clone()),
        (MANAGEMENT_TOKEN, format!("{management_token}\n")),
        ("env.sh", environment(urls, MANAGEMENT_TOKEN)),
        ("finish.sh", finish),
    ];
    files.map(|(name, text)| (name.to_owned(), text)).into()
}

/// Issues the certificate of a node, for its `key` or else a new one.
pub(super) fn issue(
    node: &Node,
    names: &Names,
    role: Role,
    datacenter: &str,
    days: u32,
    ca: &Issued,
    key: Option<&str>,
) -> Result<Issued, Failure> {
    let options = CertificateOptions {
        role,
        datacenter: datacenter.to_owned(),
        domain: "consul".to_owned(),
        node: Some(node.name.clone()),
        names: names.dns.clone(),
        addresses: [&[node.address], &names.addresses[..]].concat(),
        days,
        revocation_list: None,
    };
    let issued = match key {
        Some(key) => certificate_for(key, &options, ca, OffsetDateTime::now_utc()),
        None => certificate(&options, ca, OffsetDateTime::now_utc()),
    };
    issued.map_err(|error| Failure::caused_by(Kind::Failed, "signing a certificate", &error))
}
