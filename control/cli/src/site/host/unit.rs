//! The files with which systemd runs a service, and what this host refuses to run.
//!
//! A deploy token decides the description, and must not get root by it. So no text of the
//! description becomes a path that systemd reads as root, or the beginning of `ExecStart`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_common::site_file::names::unit_name;
use callboard_common::site_file::{application_ports, has_fixed_names, has_privileged_port};
use callboard_proto::duration::GoDuration;
use callboard_proto::site::UnitKind;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::disk::{self, Paths};
use super::inbound_ports::InboundPorts;
use super::node::CA_FILE;
use super::systemd::{self, CERTIFICATE_GROUP, CLOSED_PORT, command_line};
use super::variables;
use crate::error::{Failure, Kind};
use crate::site::sidecar::{Files, Placed, SETTING_PREFIX, Sidecar, hosts_file};

/// The sidecar's default of `timeouts.drain`.
const DRAIN: Duration = Duration::from_secs(30);
/// What a stop may take beyond the drain.
const STOP_MARGIN: Duration = Duration::from_secs(15);

/// The contents of the files of a service.
pub(super) struct UnitFiles {
    unit: String,
    variables: String,
    /// The settings of its sidecar; null with the SDK.
    settings: Value,
}

impl UnitFiles {
    /// Makes the files, unless the service could not start or may not run on this host.
    pub(super) fn of(
        placed: Placed<'_>,
        sidecar: &Sidecar,
        ports: &mut InboundPorts,
    ) -> Result<UnitFiles, Failure> {
        check_user(placed)?;
        check_workdir(placed)?;
        let variables = variables_of(placed)?;

        let mut settings = Value::Null;
        if placed.unit.kind != UnitKind::Sdk {
            systemd::prepare_certificates(placed.unit)?;
            if let Some(reason) = sidecar.refusal(placed, &variables, Files::Here)? {
                return Err(Failure::usage(reason));
            }
            settings = sidecar.settings(placed);
            ports.set(placed, &mut settings)?;
        }

        Ok(UnitFiles {
            unit: unit_text(placed, &sidecar.path),
            variables: variables::for_systemd(&variables),
            settings,
        })
    }

    /// Returns whether the unit has changed, which systemd must be told.
    pub(super) fn write(&self, service: &str) -> Result<bool, Failure> {
        let paths = Paths::of(service);
        disk::write(&paths.variables, &self.variables, disk::PRIVATE)?;
        if !self.settings.is_null() {
            let text = format!("{:#}\n", self.settings);
            disk::write(&paths.settings, &text, disk::PUBLIC)?;
        }
        disk::write(&paths.unit, &self.unit, disk::PUBLIC)
    }

    /// A digest of everything that the service is started with.
    pub(super) fn digest(&self, token: &str) -> String {
        format!(
            "with its routes {}",
            self.digest_with(&self.settings, token)
        )
    }

    /// The same without the routes of an edge, which follows their changes while it runs.
    pub(super) fn digest_at_start(&self, token: &str) -> String {
        let mut settings = self.settings.clone();
        if let Some(edge) = settings.get_mut("edge").and_then(Value::as_object_mut) {
            edge.remove("routes");
            edge.remove("redirects");
        }
        self.digest_with(&settings, token)
    }

    fn digest_with(&self, settings: &Value, token: &str) -> String {
        let all = json!([self.unit, self.variables, settings, token]).to_string();
        format!("{:?}\n", digest(&SHA256, all.as_bytes()))
    }
}

fn check_user(placed: Placed<'_>) -> Result<(), Failure> {
    let Some(user) = &placed.unit.user else {
        return Ok(());
    };

    let allowed = disk::read(Path::new(disk::USERS))?.unwrap_or_default();
    if !allowed.lines().any(|line| line.trim() == user) {
        let text = format!(
            "this host lets no service run as {user}. To let every deploy token act as that user: \
             echo {user} | sudo tee -a {}",
            disk::USERS
        );
        return Err(Failure::new(Kind::Denied, text));
    }

    let found = systemd::succeed(Command::new("getent").args(["passwd", user]));
    let missing = format!("the user {user} does not exist on this host");
    found.map_err(|_not_found| Failure::new(Kind::NotFound, missing))?;
    Ok(())
}

/// The running version stays if the code of the next has not arrived.
fn check_workdir(placed: Placed<'_>) -> Result<(), Failure> {
    let state = state_directory(placed.service);
    match &placed.unit.workdir {
        Some(path) if !Path::new(path).is_dir() && *path != state => Err(Failure::new(
            Kind::NotFound,
            format!("its workdir {path} does not exist on this host"),
        )),
        _ => Ok(()),
    }
}

/// All variables: those that Callboard offers, then the host's secrets, then the description's.
fn variables_of(placed: Placed<'_>) -> Result<BTreeMap<String, String>, Failure> {
    let path = Paths::of(placed.service).secrets;
    let text = disk::read(&path)?.unwrap_or_default();
    let path = path.display();
    let secrets = variables::parse_file(&text);
    let secrets = secrets.map_err(|reason| Failure::usage(format!("{path}, {reason}")))?;

    let mut needed = placed.unit.secrets.iter();
    if let Some(name) = needed.find(|name| !secrets.contains_key(*name)) {
        let text = format!("its secret {name} is not in {path}");
        return Err(Failure::new(Kind::NotFound, text));
    }

    let offered = offered_variables(placed).into_iter();
    let mut all: BTreeMap<_, _> = offered.map(|(name, it)| (name.to_owned(), it)).collect();
    all.extend(secrets);
    all.extend(placed.unit.env.clone());
    all.extend(
        placed
            .fixed_port()
            .map(|it| ("PORT".into(), it.to_string())),
    );

    if all.contains_key(&format!("{SETTING_PREFIX}CONFIG")) {
        return Err(Failure::usage(format!(
            "{SETTING_PREFIX}CONFIG would have no effect; move the settings of that file into the \
             site, and remove the variable"
        )));
    }
    Ok(all)
}

fn offered_variables(placed: Placed<'_>) -> Vec<(&'static str, String)> {
    let Placed { service, unit, .. } = placed;
    let name = unit_name(service);
    let credentials = format!("/run/credentials/{name}.service");

    let mut offered = Vec::new();
    if unit.user.is_none() {
        offered.push(("HOME", state_directory(service)));
    }
    match unit.kind {
        UnitKind::Edge => {}
        // A Consul client in the application finds the address, the token and the CA.
        UnitKind::Sidecar => offered.extend([
            ("CALLBOARD_SIDECAR_CONSUL_ENV", "true".to_owned()),
            ("CONSUL_CACERT", format!("{credentials}/ca.pem")),
            (
                "CALLBOARD_SIDECAR_NOTIFY_PASSING",
                unit.is_instance().to_string(),
            ),
        ]),
        UnitKind::Sdk => {
            offered.extend([
                ("CALLBOARD_HTTP_TOKEN_FILE", format!("{credentials}/token")),
                ("CALLBOARD_CALLER", service.to_owned()),
                ("CALLBOARD_APP_CACHE_DIR", format!("/var/cache/{name}")),
                ("CALLBOARD_APP_ID", placed.id()),
            ]);
            let version = unit.version.as_ref();
            offered.extend(version.map(|it| ("CALLBOARD_APP_META", format!("version={it}"))));
        }
    }
    offered
}

fn state_directory(service: &str) -> String {
    format!("/var/lib/{}", unit_name(service))
}

fn unit_text(placed: Placed<'_>, sidecar: &Path) -> String {
    let Placed { service, unit, .. } = placed;
    let name = unit_name(service);
    let paths = Paths::of(service);

    // Each service has a user of its own, so that it cannot read the token or the key of another.
    let mut settings = vec![match &unit.user {
        Some(user) => format!("User={user}"),
        None => "DynamicUser=yes".to_owned(),
    }];
    settings.extend(start_settings(placed, sidecar, &paths));

    // The last slash keeps systemd from reading a final backslash as the continuation of the line.
    let workdir = unit.workdir.clone().unwrap_or(state_directory(service));
    settings.push(format!("WorkingDirectory={}/", workdir.replace('%', "%%")));

    // An edge may get a route for any port while it runs.
    if has_privileged_port(unit) || unit.kind == UnitKind::Edge {
        settings.push("AmbientCapabilities=CAP_NET_BIND_SERVICE".to_owned());
    }
    if unit.kind == UnitKind::Edge && unit.settings.contains_key("cert_dir") {
        settings.push(format!("SupplementaryGroups={CERTIFICATE_GROUP}"));
    }
    for port in application_ports(unit) {
        settings.push(format!("{CLOSED_PORT}{port}"));
    }

    // The unit has an /etc/hosts of its own, to which the sidecar adds the names of its upstreams.
    if has_fixed_names(unit) {
        let file = hosts_file(service);
        settings.push(format!("RuntimeDirectory={name}"));
        settings.push(format!("ExecStartPre=cp /etc/hosts {file}"));
        settings.push(format!("BindReadOnlyPaths=-{file}:/etc/hosts"));
    }

    let drain = unit.settings.get("timeouts").map(|it| &it["drain"]);
    let drain = drain.and_then(|it| GoDuration::parse(it.as_str()?).ok()?.positive());
    format!(
        include_str!("templates/unit.service"),
        service = service,
        unit = name,
        settings = settings.join("\n"),
        stop_seconds = (drain.unwrap_or(DRAIN).max(DRAIN) + STOP_MARGIN).as_secs(),
        variables = paths.variables.display(),
        token = paths.token.display(),
        ca_file = CA_FILE,
    )
}

fn start_settings(placed: Placed<'_>, sidecar: &Path, paths: &Paths) -> Vec<String> {
    const TOKEN: &str = "--token-file=${CREDENTIALS_DIRECTORY}/token";
    let sidecar = command_line(&[sidecar.display().to_string()]);
    let settings = paths.settings.display();

    match placed.unit.kind {
        // systemd runs a program as root if its name begins with `+`, so `env` comes first.
        UnitKind::Sdk => vec![
            "Type=exec".to_owned(),
            format!(
                "ExecStart=/usr/bin/env -- {}",
                command_line(&placed.command())
            ),
        ],
        UnitKind::Edge => vec![
            "Type=notify".to_owned(),
            format!("ExecStart={sidecar} {TOKEN} --config={settings}"),
        ],
        // The sidecar gets a copy of its settings, so that they stay while it drains. Only it gets
        // SIGTERM, and stops the application after its last request.
        UnitKind::Sidecar => vec![
            "Type=notify".to_owned(),
            format!("LoadCredential=sidecar.json:{settings}"),
            format!(
                "ExecStart={sidecar} run {TOKEN} --config=${{CREDENTIALS_DIRECTORY}}/sidecar.json {}",
                command_line(&placed.run_arguments())
            ),
            "KillMode=mixed".to_owned(),
            "SuccessExitStatus=143".to_owned(),
        ],
    }
}
