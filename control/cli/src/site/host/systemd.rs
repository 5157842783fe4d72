//! Starts and stops units, and closes the ports of their applications.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use callboard_common::site_file::names::unit_name;
use callboard_proto::site::{Unit, UnitKind};

use super::disk::{self, Paths};
use crate::error::{Failure, Kind};

/// The group that may read the certificates of an edge.
pub(super) const CERTIFICATE_GROUP: &str = "callboard-certs";
/// The only directory for certificates that is created here, because the description names it.
const CERTIFICATES: &str = "/etc/certs";
/// Begins a line of a unit with a fixed port of its application.
pub(super) const CLOSED_PORT: &str = "X-ClosedPort=";

/// What systemd knows of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It runs, or has ended well and is about to run again.
    Running,
    /// It runs, and has not passed its checks yet.
    Starting,
    Down,
}

/// Runs a program, and returns what it prints. Its messages go to the user.
pub(in crate::site) fn succeed(command: &mut Command) -> Result<String, Failure> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit());
    let output = output
        .output()
        .map_err(|error| Failure::caused_by(Kind::Failed, format!("starting {program}"), &error))?;

    if !output.status.success() {
        let text = format!("{program} has failed: {}", output.status);
        return Err(Failure::new(Kind::Failed, text));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs `systemctl` with these arguments for the units of services, if there are any.
pub(super) fn systemctl(arguments: &[&str], services: &[&str]) -> Result<(), Failure> {
    if services.is_empty() {
        return Ok(());
    }
    let mut command = Command::new("systemctl");
    command.arg("--quiet").args(arguments);
    succeed(command.args(services.iter().map(|it| unit_name(it)))).map(drop)
}

pub(super) fn reload() -> Result<(), Failure> {
    succeed(Command::new("systemctl").arg("daemon-reload")).map(drop)
}

fn properties(service: &str) -> Result<BTreeSet<String>, Failure> {
    const NAMES: &str = "--property=SubState,ExecMainStatus,Job,UnitFileState,NeedDaemonReload";
    let shown = succeed(Command::new("systemctl").args(["show", NAMES, &unit_name(service)]))?;
    Ok(shown.lines().map(str::to_owned).collect())
}

pub(super) fn state(service: &str) -> Result<State, Failure> {
    let shown = properties(service)?;
    let has_ended_well =
        shown.contains("SubState=auto-restart") && shown.contains("ExecMainStatus=0");

    Ok(
        if !shown.contains("Job=") || shown.contains("SubState=start") {
            State::Starting
        } else if shown.contains("SubState=running") || has_ended_well {
            State::Running
        } else {
            State::Down
        },
    )
}

/// Whether systemd has read the present file of a unit, and starts it at a boot.
pub(super) fn is_set_up(service: &str) -> Result<bool, Failure> {
    let shown = properties(service)?;
    Ok(shown.contains("UnitFileState=enabled") && shown.contains("NeedDaemonReload=no"))
}

/// The time in which an application that fails at once has done so. A worker has no check, and
/// another may open its port before it fails. systemd waits three seconds for the next try.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Gives an edge with `cert_dir` the group that may read its certificates.
pub(super) fn prepare_certificates(unit: &Unit) -> Result<(), Failure> {
    let directory = unit.settings.get("cert_dir").and_then(|it| it.as_str());
    let Some(directory) = directory.filter(|_| unit.kind == UnitKind::Edge) else {
        return Ok(());
    };
    succeed(Command::new("groupadd").args(["--system", "--force", CERTIFICATE_GROUP]))?;

    let create = ["-d", "-g", CERTIFICATE_GROUP, "-m", "2750", directory];
    match Path::new(directory) {
        path if path.is_dir() => Ok(()),
        path if path == Path::new(CERTIFICATES) => {
            succeed(Command::new("install").args(create)).map(drop)
        }
        _ => Err(Failure::new(
            Kind::NotFound,
            format!(
                "its cert_dir does not exist on this host: sudo install {}",
                shlex::try_join(create).unwrap_or_default()
            ),
        )),
    }
}

/// Closes the ports of the installed applications to other hosts. Returns what has changed.
pub(super) fn close_ports(services: &BTreeSet<String>) -> Result<String, Failure> {
    let mut ports = Vec::new();
    for service in services {
        let unit = disk::read(&Paths::of(service).unit)?.unwrap_or_default();
        let named = unit.lines().filter_map(|it| it.strip_prefix(CLOSED_PORT));
        ports.extend(named.map(str::to_owned));
    }

    let script = |text: &str| {
        let mut shell = Command::new("sh");
        succeed(shell.args(["-c", text, "sh"]).args(&ports))
    };
    let mut said = String::new();
    if !services.is_empty() {
        said += &script(include_str!("templates/ports.sh"))?;
    }
    Ok(said + &script(include_str!("templates/fixed-ports.sh"))?)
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
