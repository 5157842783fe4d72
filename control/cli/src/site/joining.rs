//! `site invite` and `site join`: a further host gets its client agent by one pasted command.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use callboard::internal::config::variable_in_use;
use callboard_common::responses::site::{Invitation, NodeTokens};
use clap::Args;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::host::{self, Sync};
use super::show;
use crate::client::{Api, ClientFlags, Secret, Target, decode};
use crate::error::{CommandResult, Failure, Kind};
use crate::init::{self, InvitedNode, Node};
use crate::input::file_text;
use crate::output::print_line;
use crate::responses::Member;

const DATA_DIRECTORY: &str = "/var/lib/callboard";
/// How long a new client agent may take to get its certificate and to reach a server.
const READY_TIME: Duration = Duration::from_secs(90);

#[derive(Debug, Args)]
pub(crate) struct Invite {
    #[command(flatten)]
    client: ClientFlags,
    /// Name of the host in the applied file
    host: String,
}

#[derive(Debug, Args)]
pub(crate) struct Join {
    /// The text that `callboard site invite` has printed
    invitation: Secret,
}

/// What a new host must know. Only the token is secret.
#[derive(Serialize, Deserialize)]
struct Ticket {
    datacenter: String,
    host: String,
    address: IpAddr,
    servers: Vec<IpAddr>,
    ca: String,
    token: String,
}

impl Invite {
    pub(super) async fn run(self) -> CommandResult {
        let api = self.client.api()?.current();
        let datacenter = api.asked_datacenter().await?;
        let host = self.host.to_ascii_lowercase();
        let site = show::read(&api, &datacenter).await?;
        let Some(&address) = site.description.hosts.get(&host) else {
            let failure = Failure::new(Kind::NotFound, format!("the site has no host {host}"));
            return Err(failure.hint("add it to [hosts] in the file, and apply that"));
        };

        let ca = self.authority()?;
        check_cluster(&api, &host).await?;
        let servers = host::server_addresses(&api).await?;

        let doing = "creating the invitation";
        let target = Target::of("/v1/site/invitation/", &datacenter).parameter("host", &host);
        let response = api.send(doing, Method::POST, target, "").await;
        let hint = "a host gets the gossip key, so this needs the management token";
        let invitation: Invitation = decode(doing, &response.map_err(|it| it.hint(hint))?)?;

        let minutes = invitation.lifetime_seconds / 60;
        print_line(format!(
            "Run this on {host}. It works once, within {minutes} minutes:"
        ))?;
        let ticket = Ticket {
            datacenter,
            host,
            address,
            servers,
            ca,
            token: invitation.token,
        };
        let text = URL_SAFE_NO_PAD.encode(json!(ticket).to_string());
        print_line(format!("sudo callboard site join {text}")).map(|()| 0)
    }

    /// The certificate by which this command trusts the servers, and so will the host.
    fn authority(&self) -> Result<String, Failure> {
        let of_environment = || std::env::var_os(variable_in_use("CACERT")?).map(Into::into);
        let path = self.client.tls().ca_file.or_else(of_environment);
        let path = path.ok_or_else(|| {
            Failure::usage("the host needs the CA of the servers")
                .hint("read env.sh in the directory of the cluster, or name the file with -ca-file")
        })?;
        file_text(&path.to_string_lossy())
    }
}

/// Refuses an invitation that could not work.
async fn check_cluster(api: &Api, host: &str) -> Result<(), Failure> {
    let target = Target::new("/v1/agent/members");
    let members: Vec<Member> = api.json("listing the members", target).await?;
    let is_running = |it: &Member| it.name == host && it.status_word() == "alive";
    if members.iter().any(is_running) {
        return Err(
            Failure::new(Kind::Conflict, format!("{host} is a member already"))
                .hint("to start its services, run there: sudo callboard site sync"),
        );
    }

    let target = Target::new("/v1/agent/self");
    let node: Value = api
        .json("reading the settings of the server", target)
        .await?;
    if node["Config"]["Server"] == true && node["DebugConfig"]["AutoEncryptAllowTLS"] == false {
        let text = "the servers issue no certificates to client agents";
        return Err(Failure::new(Kind::Failed, text).hint(
            "add `auto_encrypt { allow_tls = true }` to /etc/callboard/control/callboard.hcl on \
             each, and restart one after the other",
        ));
    }
    Ok(())
}

impl Join {
    pub(super) async fn run(self) -> CommandResult {
        let bytes = URL_SAFE_NO_PAD.decode(self.invitation.0.trim()).ok();
        let ticket = bytes.and_then(|bytes| serde_json::from_slice::<Ticket>(&bytes).ok());
        let ticket = ticket.ok_or_else(|| {
            Failure::usage("this is no invitation")
                .hint("paste the whole line that `callboard site invite` has printed")
        })?;
        check_host(&ticket)?;

        let unwritable = |error| Failure::caused_by(Kind::Failed, "writing a draft", &error);
        let draft = tempfile::tempdir().map_err(unwritable)?;
        let ca_file = draft.path().join("ca.pem");
        std::fs::write(&ca_file, &ticket.ca).map_err(unwritable)?;
        let token = Secret(ticket.token.clone());
        let api = host::servers_api(&ticket.servers, &ticket.datacenter, ca_file, token)?;

        let hint = "an invitation works once, and ends after an hour or with the next one; \
                    `callboard site invite` makes another";
        let files = node_files(&api, &ticket).await.map_err(|failure| {
            if failure.kind == Kind::Denied {
                failure.hint(hint)
            } else {
                failure
            }
        })?;
        let part = draft.path().join("part");
        init::write_part(&part, &files)?;
        host::succeed(Command::new("sh").arg(part.join("install.sh")))?;

        host::until_ready(READY_TIME).await?;
        print_line(format!("{} has joined {}", ticket.host, ticket.datacenter))?;
        Sync::default().run().await
    }
}

/// Refuses a host on which the installation would fail, before that uses the invitation up.
fn check_host(ticket: &Ticket) -> Result<(), Failure> {
    host::require_root()?;
    super::sidecar::Sidecar::find()?;

    let Ticket { host, address, .. } = ticket;
    if let Err(error) = TcpListener::bind(SocketAddr::new(*address, 0)) {
        let text = format!("the invitation is for {host} at {address}, which is not this host");
        return Err(Failure::caused_by(Kind::Usage, text, &error));
    }

    let mut data = Path::new(DATA_DIRECTORY).read_dir().into_iter().flatten();
    if data.next().is_some() {
        let text = format!("{DATA_DIRECTORY} has the data of a cluster");
        return Err(Failure::new(Kind::Conflict, text).hint(
            "if this host has joined already, run `callboard site sync`. Otherwise stop its node, \
             and move that directory away",
        ));
    }
    Ok(())
}

/// Exchanges the invitation for the files of a client agent.
async fn node_files(api: &Api, ticket: &Ticket) -> Result<Vec<(String, String)>, Failure> {
    let gossip_key = init::gossip_key(api).await?;
    let doing = "joining";
    let target = Target::of("/v1/site/join/", &ticket.datacenter).parameter("host", &ticket.host);
    let tokens: NodeTokens = decode(doing, &api.send(doing, Method::POST, target, "").await?)?;

    let node = InvitedNode {
        node: Node {
            name: ticket.host.clone(),
            address: ticket.address,
        },
        datacenter: &ticket.datacenter,
        servers: &ticket.servers,
        gossip_key: &gossip_key,
        tokens: &tokens,
    };
    Ok(node.files(&ticket.ca))
}
