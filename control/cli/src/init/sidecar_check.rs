//! Has `callboard-sidecar` check the settings of a unit, because only it knows them all.

use std::io;
use std::process::Command;

use super::variables::Variable;
use crate::error::{Failure, Kind};

const PROGRAM: &str = "callboard-sidecar";
/// Begins the place of one of the sidecar's variables, such as `{sidecar.DB_ADDR}`.
const PLACEHOLDER: &str = "{sidecar.";

/// Refuses the flags, variables and command of an application if the sidecar does. Returns false if
/// this computer has no sidecar.
pub(super) fn check(
    flags: &[String],
    variables: &[Variable],
    application: &[String],
) -> Result<bool, Failure> {
    // The one beside this program is most likely of the same version.
    let beside = std::env::current_exe().map(|own| own.with_file_name(PROGRAM));
    let program = beside.ok().filter(|path| path.is_file());
    let mut command = Command::new(program.unwrap_or_else(|| PROGRAM.into()));
    // The unit has none of the operator's variables.
    command
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));

    for variable in variables {
        if variable.sidecar_setting().is_some() || variable.value.contains(PLACEHOLDER) {
            command.env(&variable.name, &variable.value);
        }
    }

    command.arg("check").args(flags);
    // The command matters only if it has a placeholder for a port.
    if application.iter().any(|word| word.contains(PLACEHOLDER)) {
        command.arg("--").args(application);
    }

    let output = match command.output() {
        Ok(output) if output.status.success() => return Ok(true),
        Ok(output) => output,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => {
            return Err(Failure::caused_by(
                Kind::Failed,
                format!("starting {PROGRAM}"),
                &error,
            ));
        }
    };

    let said = String::from_utf8_lossy(&output.stderr);
    let reason = said
        .lines()
        .next()
        .unwrap_or_default()
        .trim_start_matches("error: ");
    Err(
        Failure::usage(format!("the sidecar refuses its flags: {reason}"))
            .hint("`callboard-sidecar run --help` lists them"),
    )
}
