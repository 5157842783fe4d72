//! Gives hosts a service that runs as a systemd unit: an `application` or an `edge`. Both get a
//! token for each host, and intentions for their calls.

use std::fmt;

use serde_json::json;

use super::addition::Addition;
use super::directory::{Directory, NODE_PORTS, Node};
use super::tokens::Holder;
use super::units::{self, UnitFiles, Units, Uses, unit_name};
use super::variables::Variable;
use super::{intentions, neighbours};
use crate::client::{Api, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{print_line, print_note};

/// A service that the user asked for.
pub(super) trait UnitService {
    fn name(&self) -> &str;

    /// The services that it calls.
    fn upstreams(&self) -> Vec<&Upstream>;

    /// The fixed ports on which it listens.
    fn ports(&self) -> Vec<u16>;

    fn variables(&self) -> &[Variable];

    /// Refuses what could not work, before anything is changed.
    fn check(&self) -> Result<(), Failure>;

    /// The text of its unit on a host.
    fn unit(&self, host: &Node) -> String;
}

/// A value of the sidecar's `--upstream`.
#[derive(Debug, Clone)]
pub(super) struct Upstream {
    pub(super) name: String,
    /// The host name that the application has in its code. It comes with a port.
    pub(super) fixed_name: Option<String>,
    pub(super) port: Option<u16>,
    /// Only the sidecar knows them all, so they are passed on.
    pub(super) settings: Vec<String>,
}

impl Upstream {
    /// The variables that the sidecar usually sets for it.
    pub(super) fn variables(&self) -> [String; 4] {
        let prefix = self.name.to_ascii_uppercase().replace('-', "_");
        ["ADDR", "HOST", "PORT", "URL"].map(|form| format!("{prefix}_{form}"))
    }

    /// An outside service has no sidecar that would ask for an intention.
    fn is_outside(&self) -> bool {
        let is_tls = |setting: &String| setting == "tls" || setting.starts_with("tls-");
        self.settings.iter().any(is_tls)
    }
}

impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        match (&self.fixed_name, self.port) {
            (Some(host), Some(port)) => write!(f, "={host}:{port}")?,
            (None, Some(port)) => write!(f, "={port}")?,
            (_, None) => {}
        }
        for setting in &self.settings {
            write!(f, ",{setting}")?;
        }
        Ok(())
    }
}

/// Adds a service to the hosts, or replaces it there. With `allow`, creates its intentions. Prints
/// the next steps.
pub(super) async fn add(
    service: &impl UnitService,
    cluster: &Directory,
    hosts: &[Node],
    allow: bool,
) -> CommandResult {
    service.check()?;
    check_ports(service.ports())?;
    let name = service.name();
    let uses = Uses {
        ports: service.ports().into_iter().collect(),
        upstreams: service
            .upstreams()
            .iter()
            .map(|it| it.name.clone())
            .collect(),
        variables: service
            .variables()
            .iter()
            .map(|it| it.name.clone())
            .collect(),
    };
    neighbours::check_ports(cluster, hosts, name, &uses)?;

    let api = cluster.connect().await?;
    let called_before = neighbours::called_by(cluster, name)?;
    for host in hosts {
        add_to(service, &uses, cluster, host, &api).await?;
    }
    neighbours::note_unknown(cluster, &api, &uses).await?;

    let upstreams = service.upstreams().into_iter();
    let inside = upstreams.filter(|it| !it.is_outside());
    let called = inside.map(|upstream| upstream.name.as_str()).collect();
    intentions::allow_or_suggest(&api, name, called, allow).await?;
    for dropped in called_before.difference(&neighbours::called_by(cluster, name)?) {
        intentions::name_unused(&api, name, dropped).await?;
    }

    print_line(units::next_steps(cluster, hosts)).map(|()| 0)
}

async fn add_to(
    service: &impl UnitService,
    uses: &Uses,
    cluster: &Directory,
    host: &Node,
    api: &Api,
) -> Result<(), Failure> {
    let name = service.name();
    let units = Units::of(cluster, host);
    let is_new = !units.services()?.iter().any(|it| it == name);
    let mut addition = Addition::to(api.clone(), cluster.part(&host.name));

    // The running instance needs its token until the host has the new files.
    let token = match units.token(name)? {
        Some(token) if is_known(cluster, &token).await? => token,
        _ => addition.token(
            Holder::Application(name).description(&host.name, &cluster.datacenter),
            json!({"ServiceIdentities": [{"ServiceName": name}]}),
        ),
    };

    for lost in units.uses(name)?.variables.difference(&uses.variables) {
        print_note(format!(
            "note: {name} on {} no longer gets {lost}",
            host.name
        ));
    }
    let files = UnitFiles {
        unit: &service.unit(host),
        token: &token,
        variables: service.variables(),
        uses,
    };
    addition.commit(|_| units.write(name, &files)).await?;

    let verb = if is_new { "Added" } else { "Updated" };
    let unit = unit_name(name);
    print_line(format!("{verb} {name} on {}: the unit {unit}", host.name))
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

/// Refuses a text with a line break, which would begin another setting of the unit.
pub(super) fn check_texts<'a>(mut texts: impl Iterator<Item = &'a String>) -> Result<(), Failure> {
    match texts.find(|text| text.contains(char::is_control)) {
        Some(text) => Err(Failure::usage(format!("{text:?} has a control character"))
            .hint("put a command of several lines into a script")),
        None => Ok(()),
    }
}

/// Refuses a port that is given twice, or that the control node has.
fn check_ports(ports: Vec<u16>) -> Result<(), Failure> {
    let mut taken = Vec::from(NODE_PORTS);
    for port in ports {
        if taken.contains(&port) {
            let text = format!("the port {port} has another use on this host");
            return Err(Failure::usage(text));
        }
        taken.push(port);
    }
    Ok(())
}

/// Words of `ExecStart`, which systemd passes on unchanged. systemd.service(5) has the rules.
pub(super) fn command_line(words: &[String]) -> String {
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
