//! Asks `callboard-sidecar` about its settings, because only it declares them, and turns a unit into
//! the settings file and the arguments that it takes.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Output};

use callboard_common::site_file::has_fixed_names;
use callboard_common::site_file::names::unit_name;
use callboard_proto::site::{Settings, Unit, UnitKind};
use serde_json::{Value, json};

use crate::error::{Failure, Kind};

const PROGRAM: &str = "callboard-sidecar";
/// Begins the variables that are settings of the sidecar.
pub(super) const SETTING_PREFIX: &str = "CALLBOARD_SIDECAR_";
/// Begins the place of one of the sidecar's variables, such as `{sidecar.DB_ADDR}`.
const PLACEHOLDER: &str = "{sidecar.";

/// The binary on this computer.
pub(super) struct Sidecar {
    pub(super) path: PathBuf,
    /// The JSON schema of its settings file.
    pub(super) schema: Value,
}

/// A service on a host.
#[derive(Clone, Copy)]
pub(super) struct Placed<'a> {
    pub(super) service: &'a str,
    pub(super) host: &'a str,
    pub(super) address: IpAddr,
    pub(super) unit: &'a Unit,
}

/// Whether the files that settings name are on this computer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Files {
    Here,
    Elsewhere,
}

impl Placed<'_> {
    /// The id of its instance. With a lasting one, its maintenance, its slot and its history outlast
    /// a restart.
    pub(super) fn id(&self) -> String {
        let given = self.unit.settings.get("id").and_then(Value::as_str);
        given.map_or_else(|| format!("{}-{}", self.service, self.host), str::to_owned)
    }

    /// The port of the application, unless the sidecar or the program chooses it.
    pub(super) fn fixed_port(&self) -> Option<u16> {
        match self.unit.settings.get("port")? {
            Value::String(text) => text.parse().ok(),
            number => number.as_u64()?.try_into().ok(),
        }
    }

    /// The command. The sidecar replaces `{port}` only by a port that it has chosen.
    pub(super) fn command(&self) -> Vec<String> {
        let Some(port) = self.fixed_port() else {
            return self.unit.command.clone();
        };
        let words = self.unit.command.iter();
        words
            .map(|word| word.replace("{port}", &port.to_string()))
            .collect()
    }

    /// The arguments of `run` that its settings file has no keys for.
    pub(super) fn run_arguments(&self) -> Vec<String> {
        let stop = self.unit.stop_signal.iter();
        let forwarded = self.unit.forward_signal.iter();

        let mut words = Vec::from_iter(stop.map(|it| format!("--stop-signal={it}")));
        words.extend(forwarded.map(|it| format!("--forward-signal={it}")));
        words.push("--".to_owned());
        words.extend(self.command());
        words
    }
}

impl Sidecar {
    /// Finds the binary in the `PATH`, or else beside this one.
    pub(super) fn find() -> Result<Sidecar, Failure> {
        let in_path = std::env::var_os("PATH").unwrap_or_default();
        let in_path = std::env::split_paths(&in_path).map(|directory| directory.join(PROGRAM));
        let beside = std::env::current_exe().map(|own| own.with_file_name(PROGRAM));
        let mut candidates = in_path.chain(beside);
        let Some(path) = candidates.find(|it| it.is_absolute() && it.is_file()) else {
            let text = format!("{PROGRAM} is not in the PATH");
            return Err(Failure::new(Kind::NotFound, text)
                .hint("install it on this computer too; it checks the settings in the file"));
        };

        let printed = output_of(Command::new(&path).arg("schema"))?.stdout;
        let schema = serde_json::from_slice(&printed).map_err(|error| {
            let text = format!("reading the schema of {}", path.display());
            Failure::caused_by(Kind::Failed, text, &error)
        })?;
        Ok(Sidecar { path, schema })
    }

    /// The schemas of the keys at the top of its settings file.
    pub(super) fn general_keys(&self) -> Settings {
        let keys = self.schema["properties"].as_object();
        keys.cloned().unwrap_or_default()
    }

    /// The schemas of the keys that a unit has without their table, `service` or `edge`.
    pub(super) fn lifted_keys(&self, kind: UnitKind) -> Settings {
        // The schema of an optional table is the first of two alternatives.
        let table = &self.schema["properties"][lifted_table(kind)];
        let reference = table.get("$ref").unwrap_or(&table["anyOf"][0]["$ref"]);
        let pointer = reference.as_str().unwrap_or_default().trim_matches('#');
        let keys = self.schema.pointer(&format!("{pointer}/properties"));
        keys.and_then(Value::as_object).cloned().unwrap_or_default()
    }

    /// The settings file of a unit.
    pub(super) fn settings(&self, placed: Placed<'_>) -> Value {
        let Placed { service, unit, .. } = placed;
        let lifted = self.lifted_keys(unit.kind);
        let table = lifted_table(unit.kind);

        let mut file = json!({"service": {"name": service}});
        file[table] = file.get(table).cloned().unwrap_or(json!({}));
        for (key, value) in &unit.settings {
            if lifted.contains_key(key) {
                file[table][key] = value.clone();
            } else {
                file[key] = value.clone();
            }
        }

        file["cache_dir"] = format!("/var/cache/{}", unit_name(service)).into();
        if has_fixed_names(unit) {
            file["hosts_file"] = hosts_file(service).into();
        }
        if unit.kind == UnitKind::Sidecar {
            add_defaults(&mut file, placed);
        }
        file
    }

    /// Returns why the sidecar refuses a unit with these variables, if it does.
    pub(super) fn refusal(
        &self,
        placed: Placed<'_>,
        variables: &BTreeMap<String, String>,
        files: Files,
    ) -> Result<Option<String>, Failure> {
        let unwritable = |error| Failure::caused_by(Kind::Failed, "writing a draft", &error);
        let draft = tempfile::Builder::new().suffix(".json").tempfile();
        let mut draft = draft.map_err(unwritable)?;
        write!(draft, "{}", self.settings(placed)).map_err(unwritable)?;

        let mut command = Command::new(&self.path);
        command.arg("check").arg("--config").arg(draft.path());
        if files == Files::Elsewhere {
            command.arg("--without-files");
        }
        command.args(placed.run_arguments()).env_clear();
        for (name, value) in variables {
            if name.starts_with(SETTING_PREFIX) {
                command.env(name, value);
            } else if value.contains(PLACEHOLDER) {
                // Root runs this check, so a name such as LD_PRELOAD must have no effect.
                command.env(format!("env.{name}"), value);
            }
        }

        let output = output_of(&mut command)?;
        let said = String::from_utf8_lossy(&output.stderr);
        let draft = draft.path().display().to_string();
        Ok((!output.status.success()).then(|| without_draft(&said, &draft)))
    }
}

/// The file that a unit with fixed names has in place of `/etc/hosts`.
pub(super) fn hosts_file(service: &str) -> String {
    format!("/run/{}/hosts", unit_name(service))
}

fn lifted_table(kind: UnitKind) -> &'static str {
    match kind {
        UnitKind::Edge => "edge",
        UnitKind::Sidecar | UnitKind::Sdk => "service",
    }
}

fn add_defaults(file: &mut Value, placed: Placed<'_>) {
    let admin = SocketAddr::new(placed.address, 0);
    set_if_absent(file, &["admin"], admin.to_string().into());
    set_if_absent(file, &["inbound", "mesh"], true.into());

    if placed.unit.is_instance() {
        set_if_absent(file, &["service", "id"], placed.id().into());
        if let Some(version) = &placed.unit.version {
            set_if_absent(file, &["service", "meta", "version"], json!(version));
        }
    } else if placed.unit.upstreams().is_empty() {
        // A sidecar with nothing to do would refuse to start.
        set_if_absent(file, &["outbound"], "auto".into());
    }
}

/// A value of the wrong type stays, so that the sidecar names it.
fn set_if_absent(table: &mut Value, path: &[&str], value: Value) {
    let (Some(table), [key, inner @ ..]) = (table.as_object_mut(), path) else {
        return;
    };
    if inner.is_empty() {
        table.entry(*key).or_insert(value);
    } else {
        set_if_absent(table.entry(*key).or_insert(json!({})), inner, value);
    }
}

fn output_of(command: &mut Command) -> Result<Output, Failure> {
    let failed = |error| Failure::caused_by(Kind::Failed, format!("starting {PROGRAM}"), &error);
    command.output().map_err(failed)
}

/// The sidecar's message in one line, without the name of the draft and positions in it.
fn without_draft(said: &str, draft: &str) -> String {
    let said = said
        .replace(&format!(" (in {draft}, the environment or the flags)"), "")
        .replace(&format!("{draft}: "), "");

    let mut parts = Vec::new();
    for line in said.lines().take_while(|line| !line.is_empty()) {
        let line = line.split(" at line 1 column ").next().unwrap_or(line);
        let labels = ["error: ", "cause: ", "hint: "];
        let text = labels.iter().find_map(|label| line.strip_prefix(label));
        parts.push(text.unwrap_or(line).trim());
    }
    parts.join("; ")
}
