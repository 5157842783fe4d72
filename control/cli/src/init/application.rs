//! `init -host -service`: the token of a service on a host, and the systemd unit that starts its
//! command with `callboard-sidecar run`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde_json::json;

use super::addition::Addition;
use super::directory::{Directory, NODE_PORTS, Node};
use super::intentions;
use super::tokens::Holder;
use super::units::{self, Units, unit_name};
use crate::client::{Api, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

/// How callers reach an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// At a free port, with mutual TLS.
    Mesh,
    /// At this port, without a certificate.
    Public(u16),
    /// Not at all: it is a worker.
    Absent,
}

/// A value of the sidecar's `--upstream`.
#[derive(Debug, Clone)]
pub(super) struct Upstream {
    pub(super) name: String,
    pub(super) port: Option<u16>,
    /// Only the sidecar knows them all, so they are passed on unchecked.
    pub(super) settings: Vec<String>,
}

impl Upstream {
    /// An outside service has no sidecar that would ask for an intention.
    fn is_outside(&self) -> bool {
        let is_tls = |setting: &String| setting == "tls" || setting.starts_with("tls-");
        self.settings.iter().any(is_tls)
    }
}

impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if let Some(port) = self.port {
            write!(f, "={port}")?;
        }
        for setting in &self.settings {
            write!(f, ",{setting}")?;
        }
        Ok(())
    }
}

/// The service that the user asked for.
pub(super) struct Application {
    pub(super) name: String,
    pub(super) port: Port,
    pub(super) protocol: Option<String>,
    pub(super) check_http: Option<String>,
    pub(super) upstreams: Vec<Upstream>,
    pub(super) workdir: Option<String>,
    pub(super) command: Vec<String>,
}

impl Application {
    /// Adds the service to the hosts, or replaces it there. With `allow`, creates its intentions.
    /// Prints the next steps.
    pub(super) async fn add(
        &self,
        cluster: &Directory,
        hosts: &[Node],
        allow: bool,
    ) -> CommandResult {
        self.check()?;
        let api = cluster.connect().await?;
        for host in hosts {
            self.add_to(cluster, host, &api).await?;
        }

        let inside = self.upstreams.iter().filter(|it| !it.is_outside());
        let called = inside.map(|upstream| upstream.name.as_str()).collect();
        intentions::allow_or_suggest(&api, &self.name, called, allow).await?;
        print_line(units::next_steps(cluster, hosts)).map(|()| 0)
    }

    fn check(&self) -> Result<(), Failure> {
        // A line break would begin another setting of the unit.
        let settings = self.upstreams.iter().flat_map(|it| &it.settings);
        let mut texts = settings
            .chain(&self.command)
            .chain(&self.check_http)
            .chain(&self.workdir);
        if let Some(text) = texts.find(|text| text.contains(char::is_control)) {
            let failure = Failure::usage(format!("{text:?} has a control character"));
            return Err(failure.hint("put a command of several lines into a script"));
        }

        let public = match self.port {
            Port::Public(port) => Some(port),
            Port::Mesh | Port::Absent => None,
        };
        let mut taken = Vec::from(NODE_PORTS);
        for port in self.upstreams.iter().filter_map(|it| it.port).chain(public) {
            if taken.contains(&port) {
                let text = format!("the port {port} has another use on this host");
                return Err(Failure::usage(text));
            }
            taken.push(port);
        }
        Ok(())
    }

    async fn add_to(&self, cluster: &Directory, host: &Node, api: &Api) -> Result<(), Failure> {
        let name = &self.name;
        let units = Units::of(cluster, host);
        let is_new = !units.services()?.contains(name);
        let mut addition = Addition::to(api.clone(), cluster.part(&host.name));

        // The running instance needs its token until the host has the new files.
        let token = match units.token(name)? {
            Some(token) if is_known(cluster, &token).await? => token,
            _ => addition.token(
                Holder::Application(name).description(&host.name, &cluster.datacenter),
                json!({"ServiceIdentities": [{"ServiceName": name}]}),
            ),
        };
        let unit = self.unit(host.address);
        addition
            .commit(|_| units.write(name, &unit, &token))
            .await?;

        let verb = if is_new { "Added" } else { "Updated" };
        let unit = unit_name(name);
        print_line(format!("{verb} {name} on {}: the unit {unit}", host.name))
    }

    fn unit(&self, address: IpAddr) -> String {
        let unit = unit_name(&self.name);
        let state = format!("/var/lib/{unit}");
        let workdir = self.workdir.as_ref().unwrap_or(&state);
        let capabilities = match self.port {
            Port::Public(..1024) => "AmbientCapabilities=CAP_NET_BIND_SERVICE\n",
            _ => "",
        };
        format!(
            include_str!("templates/application.service"),
            name = self.name,
            unit = unit,
            flags = command_line(&self.flags(address)),
            command = command_line(&self.command),
            workdir = workdir.replace('%', "%%"),
            capabilities = capabilities,
        )
    }

    /// The sidecar's flags that depend on the user's.
    fn flags(&self, address: IpAddr) -> Vec<String> {
        let mut flags = vec![format!("--admin={}", SocketAddr::new(address, 0))];
        if self.port != Port::Absent {
            flags.push("--port=auto".to_owned());
        }
        if let Port::Public(port) = self.port {
            let all: IpAddr = match address {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            flags.push(format!("--inbound={}", SocketAddr::new(all, port)));
        } else {
            flags.push("--mesh".to_owned());
        }

        flags.extend(self.protocol.iter().map(|it| format!("--protocol={it}")));
        flags.extend(
            self.check_http
                .iter()
                .map(|it| format!("--check-http={it}")),
        );
        flags.extend(self.upstreams.iter().map(|it| format!("--upstream={it}")));
        flags
    }
}

/// Whether the cluster has the token. It may have been deleted, or lost in a restore.
async fn is_known(cluster: &Directory, secret: &str) -> Result<bool, Failure> {
    if secret.is_empty() {
        return Ok(false);
    }
    let api = cluster.api_with(&cluster.addresses, secret)?;
    let target = Target::new("/v1/acl/token/self");
    match api.get("checking the token of the service", target).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.kind == Kind::Denied => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Words of `ExecStart`, which systemd passes on unchanged. systemd.service(5) has the rules.
fn command_line(words: &[String]) -> String {
    let quoted: Vec<_> = words.iter().map(|word| quote(word)).collect();
    quoted.join(" ")
}

fn quote(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:=,@+".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        return word.to_owned();
    }
    let escaped = word
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('%', "%%")
        .replace('$', "$$");
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_expands_nothing_in_a_command() {
        let words = ["sh", "-c", r#"echo "$PORT" 5% \n"#, "", ";", "{port}"].map(str::to_owned);
        assert_eq!(
            command_line(&words),
            r#"sh -c "echo \"$$PORT\" 5%% \\n" "" ";" "{port}""#
        );
    }
}
