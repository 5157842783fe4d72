//! `init -client`: the files and tokens of a host with a client agent, and a sidecar if it runs a
//! service.

use std::net::SocketAddr;

use callboard_common::tls::issue::Role;

use serde_json::json;

use super::addition::Addition;
use super::directory::{Directory, NODE_PORTS, Node};
use super::files::NodeFiles;
use super::names::Names;
use super::tokens::Holder;
use super::{intentions, joining};
use crate::error::{CommandResult, Failure};
use crate::output::print_line;

const ADMIN_PORT: u16 = 9102;
const INBOUND_PORT: u16 = 21000;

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
    /// Adds a host with a client agent, and perhaps a sidecar, to a running cluster. Creates its
    /// files, its tokens and, with `allow`, the intentions for its upstreams. Prints the next
    /// steps.
    pub(super) async fn add(&self, cluster: &Directory, allow: bool) -> CommandResult {
        joining::check_address(cluster, &self.node)?;
        self.check_ports()?;
        let Node { name, address } = &self.node;
        let mut addition = Addition::begin(cluster, name).await?;
        let api = addition.api.clone();
        joining::check_catalog(&api, &self.node).await?;

        let mut files = self.agent_files(cluster, &mut addition).await?;
        let mut parts = "a client agent".to_owned();
        let mut units = "callboard";
        if let Some(service) = &self.service {
            let sidecar_files = self.sidecar_files(service, cluster, &mut addition);
            files.extend(sidecar_files.map(|(name, text)| (name.to_owned(), text)));
            parts += &format!(" and a sidecar for {}", service.name);
            units = "callboard callboard-sidecar";
        }

        // Up to here nothing has changed, so a refused check leaves no token behind.
        let created = addition.create(&files).await?;
        print_line(format!(
            "\
Created {}: {parts}, with tokens for this host.
Copy the directory to {address}, and run there:
  sudo sh {name}/install.sh
  sudo systemctl enable --now {units}",
            created.display()
        ))?;

        if let Some(service) = &self.service {
            let called = self.upstreams.iter().map(|upstream| &*upstream.name);
            intentions::allow_or_suggest(&api, &service.name, called.collect(), allow).await?;
        }
        Ok(0)
    }

    fn check_ports(&self) -> Result<(), Failure> {
        let own = [&NODE_PORTS[..], &[ADMIN_PORT, INBOUND_PORT]].concat();
        let mut taken = own.clone();
        for Service { name, port } in self.service.iter().chain(&self.upstreams) {
            if taken.contains(port) {
                let failure = Failure::usage(format!(
                    "{name}={port}: the port has another use on this host"
                ));
                let own: Vec<_> = own.iter().map(u16::to_string).collect();
                return Err(failure.hint(format!(
                    "each service needs a port of its own, other than {}",
                    own.join(", ")
                )));
            }
            taken.push(*port);
        }
        Ok(())
    }

    async fn agent_files(
        &self,
        cluster: &Directory,
        addition: &mut Addition,
    ) -> Result<Vec<(String, String)>, Failure> {
        let name = &self.node.name;
        let datacenter = &cluster.datacenter;
        let identity = json!({"NodeIdentities": [{"NodeName": name, "Datacenter": datacenter}]});
        let agent_token = addition.token(Holder::Agent.description(name, datacenter), identity);
        let dns_token = joining::dns_token(cluster, &self.node, addition);

        let files = NodeFiles {
            node: &self.node,
            names: &Names::default(),
            role: Role::Client,
            datacenter,
            join: cluster.addresses.clone(),
            gossip_key: &joining::gossip_key(&addition.api).await?,
            server: String::new(),
            token: &format!("agent              = \"{agent_token}\""),
            dns_token: &dns_token,
        };
        files.make(&cluster.ca, self.days)
    }

    /// The names and contents of the sidecar's files. Its token is only noted in `addition`, which
    /// creates it later.
    fn sidecar_files(
        &self,
        service: &Service,
        cluster: &Directory,
        addition: &mut Addition,
    ) -> [(&str, String); 4] {
        let description =
            Holder::Sidecar(&service.name).description(&self.node.name, &cluster.datacenter);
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
