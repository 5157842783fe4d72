//! `init -client`: the files and tokens of a host with a client agent, and a sidecar if it runs a
//! service.

use std::net::SocketAddr;

use callboard_cluster::tls::issue::Role;
use callboard_proto::api::catalog::CatalogNode;
use serde_json::{Value, json};

use super::addition::Addition;
use super::directory::{Directory, GOSSIP_PORT, HTTPS_PORT, Node};
use super::files::issue;
use crate::client::{Api, Target};
use crate::error::{Failure, Kind};

const ADMIN_PORT: u16 = 9102;
const INBOUND_PORT: u16 = 21000;
/// The ports on which the agent and the sidecar listen by themselves.
const OWN_PORTS: [u16; 7] = [
    8300,
    GOSSIP_PORT,
    8500,
    HTTPS_PORT,
    8600,
    ADMIN_PORT,
    INBOUND_PORT,
];

/// A service, and its port on the loopback address of the host.
#[derive(Debug, Clone)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) port: u16,
}

/// The host that the user asked for.
pub(super) struct Host {
    pub(super) node: Node,
    pub(super) service: Option<Service>,
    pub(super) upstreams: Vec<Service>,
    /// The lifetime of the agent's certificate.
    pub(super) days: u32,
}

impl Host {
    /// Creates the files and the tokens, and returns the next steps.
    pub(super) async fn add(&self, cluster: &Directory) -> Result<String, Failure> {
        self.check(cluster)?;
        let Node { name, address } = &self.node;
        let mut addition = Addition::begin(cluster, name).await?;
        self.check_catalog(&addition.api).await?;
        let mut files = self.agent_files(cluster, &mut addition).await?;
        let mut parts = "a client agent".to_owned();
        let mut units = "callboard";
        if let Some(service) = &self.service {
            files.extend(self.sidecar_files(service, cluster, &mut addition));
            parts += &format!(" and a sidecar for {}", service.name);
            units = "callboard callboard-sidecar";
        }
        let mut steps = format!(
            "\
Created {}: {parts}, with tokens for this host.
Copy the directory to {address}, and run there:
  sudo sh {name}/install.sh
  sudo systemctl enable --now {units}",
            addition.create(&files).await?.display()
        );
        if let Some(service) = self.service.as_ref().filter(|_| !self.upstreams.is_empty()) {
            steps += "\nAllow its calls, unless intentions do already:";
            for upstream in &self.upstreams {
                steps += &format!(
                    "\n  callboard intention create -allow {} {}",
                    service.name, upstream.name
                );
            }
        }
        Ok(steps)
    }

    fn check(&self, cluster: &Directory) -> Result<(), Failure> {
        let address = self.node.address;
        if let Some(other) = cluster.nodes.iter().find(|other| other.address == address) {
            let failure = Failure::new(
                Kind::Conflict,
                format!("{address} is the address of {}", other.name),
            );
            return Err(failure.hint("each control node needs a host of its own"));
        }
        if let Some(local) = cluster
            .addresses
            .iter()
            .chain([&address])
            .find(|address| address.is_loopback())
        {
            let failure = Failure::usage(format!(
                "other hosts cannot reach the loopback address {local}"
            ));
            return Err(failure
                .hint("for several hosts, -server and -client need addresses in their network"));
        }
        if cluster
            .addresses
            .iter()
            .any(|server| server.is_ipv4() != address.is_ipv4())
        {
            return Err(Failure::usage(format!(
                "{address} has another IP version than the addresses of the servers"
            )));
        }
        let mut taken = Vec::from(OWN_PORTS);
        for Service { name, port } in self.service.iter().chain(&self.upstreams) {
            if taken.contains(port) {
                let failure = Failure::usage(format!(
                    "{name}={port}: the port has another use on this host"
                ));
                let own = OWN_PORTS.map(|port| port.to_string()).join(", ");
                return Err(failure.hint(format!(
                    "each service needs a port of its own, other than {own}"
                )));
            }
            if self
                .upstreams
                .iter()
                .filter(|other| other.name == *name)
                .count()
                > 1
            {
                return Err(Failure::usage(format!("-upstream names {name} twice")));
            }
            taken.push(*port);
        }
        Ok(())
    }

    /// The token of the agent would let it overwrite a node of that name that the directory does
    /// not know.
    async fn check_catalog(&self, api: &Api) -> Result<(), Failure> {
        let Node { name, address } = &self.node;
        let known: Option<CatalogNode> = api
            .json("reading the catalog", Target::of("/v1/catalog/node/", name))
            .await?;
        match known
            .map(|known| known.node.address)
            .filter(|other| other.parse() != Ok(*address))
        {
            Some(other) => Err(Failure::new(
                Kind::Conflict,
                format!("the cluster has a node {name} at {other}"),
            )
            .hint("choose another name, or remove that node first")),
            None => Ok(()),
        }
    }

    async fn agent_files(
        &self,
        cluster: &Directory,
        addition: &mut Addition,
    ) -> Result<Vec<(&str, String)>, Failure> {
        let Node { name, address } = &self.node;
        let datacenter = &cluster.datacenter;
        let issued = issue(
            &self.node,
            Role::Client,
            datacenter,
            self.days,
            &cluster.ca,
            None,
        )?;
        let identity = json!({"NodeIdentities": [{"NodeName": name, "Datacenter": datacenter}]});
        let agent_token = addition.token(format!("Agent of {name}.{datacenter}"), identity);
        let template = json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]});
        let dns_token = addition.token(format!("DNS of {name}.{datacenter}"), template);
        let servers: Vec<_> = cluster
            .addresses
            .iter()
            .map(|server| SocketAddr::new(*server, GOSSIP_PORT))
            .collect();
        let gossip_key = gossip_key(&addition.api).await?;
        let configuration = format!(
            include_str!("templates/callboard.hcl"),
            name = name,
            address = address,
            datacenter = datacenter,
            role = "client",
            others = json!(servers),
            https_port = HTTPS_PORT,
            gossip_key = gossip_key,
            server = "",
            token = format_args!("agent              = \"{agent_token}\""),
            dns_token = dns_token,
        );
        Ok(vec![
            ("callboard.hcl", configuration),
            ("ca.pem", cluster.ca.certificate.clone()),
            ("client.pem", issued.certificate),
            ("client-key.pem", issued.key),
            (
                "callboard.service",
                include_str!("templates/callboard.service").to_owned(),
            ),
            (
                "install.sh",
                include_str!("templates/install.sh").to_owned(),
            ),
        ])
    }

    fn sidecar_files(
        &self,
        service: &Service,
        cluster: &Directory,
        addition: &mut Addition,
    ) -> [(&str, String); 4] {
        let description = format!(
            "Sidecar for {} of {}.{}",
            service.name, self.node.name, cluster.datacenter
        );
        let token = addition.token(
            description,
            json!({"ServiceIdentities": [{"ServiceName": service.name}]}),
        );
        let upstream = |Service { name, port }: &Service| {
            format!("\n[[upstreams]]\nservice = \"{name}\"\nlisten = \"127.0.0.1:{port}\"\n")
        };
        let configuration = format!(
            include_str!("templates/sidecar.toml"),
            admin = SocketAddr::new(self.node.address, ADMIN_PORT),
            inbound = SocketAddr::new(self.node.address, INBOUND_PORT),
            name = service.name,
            node = self.node.name,
            port = service.port,
            upstreams = self.upstreams.iter().map(upstream).collect::<String>(),
        );
        [
            ("sidecar.toml", configuration),
            ("sidecar.token", token + "\n"),
            (
                "token.conf",
                include_str!("templates/token.conf").to_owned(),
            ),
            (
                "callboard-sidecar.service",
                include_str!("templates/callboard-sidecar.service").to_owned(),
            ),
        ]
    }
}

/// The key that most members encrypt with. The one in the directory is outdated after a rotation.
async fn gossip_key(api: &Api) -> Result<String, Failure> {
    let target = Target::new("/v1/operator/keyring").maybe("local-only", Some("true"));
    let rings: Vec<Value> = api.json("reading the gossip key", target).await?;
    let keys = rings
        .iter()
        .filter(|ring| ring["WAN"] != true)
        .filter_map(|ring| ring["PrimaryKeys"].as_object());
    let key = keys
        .flatten()
        .max_by_key(|(_, members)| members.as_u64())
        .map(|(key, _)| key.clone());
    key.ok_or_else(|| Failure::new(Kind::Failed, "the cluster has no gossip key"))
}
