//! The control node of this host: its name, and the way to the servers with the host's own token.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use callboard_common::responses::site::{HostPart, HostReport};
use callboard_proto::api::health::ServiceEntry;
use serde_json::{Value, json};

use super::disk;
use crate::client::{Api, ClientFlags, Secret, Target, decode};
use crate::error::{Failure, Kind};
use crate::input::file_text;
use crate::{definition_file, init};

const SETTINGS: &str = "/etc/callboard/control/callboard.hcl";
pub(super) const CA_FILE: &str = "/etc/callboard/control/ca.pem";
/// The token of a host whose node has none of its own, as a server has not.
const HOST_TOKEN: &str = "/etc/callboard/host.token";
/// For a request to the node of this host, which may be down.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// This host, as a member of its cluster.
pub(super) struct ThisHost {
    pub(super) name: String,
    pub(super) address: IpAddr,
    datacenter: String,
    api: Api,
}

pub(in crate::site) fn require_root() -> Result<(), Failure> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err(Failure::new(Kind::Denied, "only root can install services").hint("use sudo"))
}

/// A client that sends its token only to a server. A service could listen on the port of the node of
/// this host while that is down.
pub(in crate::site) fn servers_api(
    addresses: &[IpAddr],
    datacenter: &str,
    ca_file: PathBuf,
    token: Secret,
) -> Result<Api, Failure> {
    let urls = init::urls(addresses.iter().copied());
    let name = format!("server.{datacenter}.consul");
    ClientFlags::api_at(urls, ca_file, Some(name), token)
}

/// The addresses of the present servers.
pub(in crate::site) async fn server_addresses(api: &Api) -> Result<Vec<IpAddr>, Failure> {
    let target = Target::new("/v1/status/peers");
    let peers: Vec<SocketAddr> = api.json("listing the servers", target).await?;
    Ok(peers.iter().map(SocketAddr::ip).collect())
}

/// Waits until the node of this host reaches a leader.
pub(in crate::site) async fn until_ready(limit: Duration) -> Result<(), Failure> {
    let api = ClientFlags::local_api()?;
    let end = Instant::now() + limit;
    loop {
        let target = Target::new("/v1/status/ready");
        match api.get("waiting for the node of this host", target).await {
            Ok(_) => return Ok(()),
            Err(failure) if Instant::now() > end => {
                return Err(failure.hint(
                    "`journalctl -u callboard` has the reason; then run `callboard site sync`",
                ));
            }
            Err(_not_yet) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

impl ThisHost {
    /// Reads the settings of the node. `given` is a file with a token that replaces the host's own.
    pub(super) async fn connect(given: Option<&Path>) -> Result<ThisHost, Failure> {
        let settings = definition_file::read(SETTINGS, SETTINGS).map_err(|failure| {
            failure.hint("a host joins with the command that `callboard site invite` prints")
        })?;
        let text = |key: &str| {
            let missing = || Failure::usage(format!("{SETTINGS} has no {key}"));
            settings[key].as_str().ok_or_else(missing)
        };
        let name = text("node_name")?.to_ascii_lowercase();
        let datacenter = text("datacenter")?.to_ascii_lowercase();
        let address: IpAddr = text("bind_addr")?.parse().map_err(|error| {
            Failure::caused_by(Kind::Usage, format!("{SETTINGS}: bind_addr"), &error)
        })?;

        let servers = servers(&settings, address).await?;
        let api = |token| servers_api(&servers, &datacenter, CA_FILE.into(), Secret(token));
        let tokens = &settings["acl"]["tokens"];
        let token = match (given, tokens["agent"].as_str()) {
            (Some(path), _) => file_text(&path.to_string_lossy())?,
            (None, Some(token)) => token.to_owned(),
            (None, None) => match disk::read(Path::new(HOST_TOKEN))? {
                Some(token) => token,
                None => create_token(&api(managing_token(tokens)?)?, &name, &datacenter).await?,
            },
        };

        Ok(ThisHost {
            api: api(token.trim().to_owned())?,
            name,
            address,
            datacenter,
        })
    }

    fn target(&self) -> Target {
        Target::of("/v1/site/host/", &self.datacenter).parameter("host", &self.name)
    }

    pub(super) async fn part(&self) -> Result<HostPart, Failure> {
        let part = self.api.json("reading the site", self.target()).await;
        part.map_err(|failure| match failure.kind {
            Kind::NotFound => failure.hint("apply a file that has this host: callboard site apply"),
            Kind::Denied => failure.hint(self.token_hint()),
            _ => failure.hint("nothing was changed, and the services go on as they are"),
        })
    }

    fn token_hint(&self) -> String {
        format!(
            "this host needs the token of `callboard acl token create -node-identity {}:{}`: as \
             acl.tokens.agent of a client agent, or in {HOST_TOKEN} on a server",
            self.name, self.datacenter
        )
    }

    /// Tells the cluster what this host has, and stores the tokens that it gets for that.
    pub(super) async fn report(&self, report: &HostReport) -> Result<(), Failure> {
        let doing = "reporting the services of this host";
        let response = self
            .api
            .put_json(doing, self.target(), &json!(report))
            .await?;
        let secrets: std::collections::BTreeMap<String, String> = decode(doing, &response)?;
        for (service, secret) in secrets {
            disk::write_token(&service, &secret)?;
        }
        Ok(())
    }

    /// Whether an instance of a service on this host passes its checks.
    pub(super) async fn is_passing(&self, service: &str) -> Result<bool, Failure> {
        let target = Target::of("/v1/health/service/", service).flag("passing", true);
        let passing: Vec<ServiceEntry> = self.api.json("reading the instances", target).await?;
        Ok(passing.iter().any(|it| it.node.node.as_str() == self.name))
    }
}

/// The servers that the node knows now. While it is down, those of its settings must do.
async fn servers(settings: &Value, own: IpAddr) -> Result<Vec<IpAddr>, Failure> {
    let local = ClientFlags::local_api()?;
    let present = tokio::time::timeout(LOCAL_TIMEOUT, server_addresses(&local)).await;
    let present = present.ok().and_then(Result::ok).unwrap_or_default();

    let joined = settings["retry_join"].as_array().into_iter().flatten();
    let joined = joined.filter_map(|it| it.as_str()?.parse::<SocketAddr>().ok());
    let itself = (settings["server"] == true).then_some(own);

    let mut servers = Vec::new();
    for address in itself
        .into_iter()
        .chain(present)
        .chain(joined.map(|it| it.ip()))
    {
        if !servers.contains(&address) {
            servers.push(address);
        }
    }
    Ok(servers)
}

/// A token in the settings of a server that may create others.
fn managing_token(tokens: &Value) -> Result<String, Failure> {
    let token = tokens
        .get("initial_management")
        .or(tokens.get("replication"));
    let token = token.and_then(Value::as_str).map(str::to_owned);
    token.ok_or_else(|| without_token(Failure::new(Kind::Denied, "this host has no token")))
}

fn without_token(failure: Failure) -> Failure {
    failure.hint(format!(
        "put the secret of `callboard acl token create -node-identity HOST:DATACENTER` into \
         {HOST_TOKEN}, with the mode 600"
    ))
}

/// Gives a server a token of its own, so that it needs the management token only once.
async fn create_token(api: &Api, host: &str, datacenter: &str) -> Result<String, Failure> {
    let request = json!({
        "Description": format!("Agent of {host}.{datacenter}"),
        "NodeIdentities": [{"NodeName": host, "Datacenter": datacenter}],
    });
    let doing = "creating the token of this host";
    let response = api
        .put_json(doing, Target::new("/v1/acl/token"), &request)
        .await;
    let response = response.map_err(|failure| match failure.kind {
        Kind::Denied => without_token(failure),
        _ => failure,
    })?;

    let token: Value = decode(doing, &response)?;
    let secret = token["SecretID"].as_str().unwrap_or_default().to_owned();
    disk::write(Path::new(HOST_TOKEN), &format!("{secret}\n"), disk::PRIVATE)?;
    Ok(secret)
}
