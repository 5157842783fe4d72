//! The keys that a service or an edge has besides the settings of its sidecar. Their comments go
//! into the schema.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::site::{Settings, Unit, UnitKind};
use schemars::JsonSchema;
use serde::Deserialize;

use super::names::{check_variable, is_word};

/// What is wrong, and the path of its key in the table of the service.
pub(super) type Fault = (Vec<String>, String);

/// The settings of the sidecar that follow from the name of the service and from its unit.
pub const DERIVED_SETTINGS: [&str; 7] = [
    "name",
    "service",
    "token_file",
    "cache_dir",
    "hosts_file",
    "pod",
    "edge",
];
/// The settings that also apply to a program with the SDK.
const SDK_SETTINGS: [&str; 3] = ["port", "id", "upstreams"];
/// Words that only a shell would understand.
const SHELL_OPERATORS: [&str; 9] = ["&&", "||", "|", ";", "&", "<", ">", ">>", "2>&1"];

/// A program that runs as a service.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct ServiceKeys {
    /// The hosts that run it.
    hosts: BTreeSet<String>,
    /// Keys that differ on one of these hosts, such as `on.h2.version = "2"`.
    #[serde(default, rename = "on")]
    _on: BTreeMap<String, Settings>,
    /// The program and its arguments, as one text or as a list. No shell runs it.
    command: Command,
    /// Whether the program has the SDK, and so gets no sidecar. Default: false.
    #[serde(default)]
    sdk: bool,
    /// The directory in which it runs. Default: `/var/lib/callboard-app-NAME`.
    workdir: Option<String>,
    /// A user that the host lists in `/etc/callboard/users`. Default: a user of its own, in a
    /// sandbox.
    user: Option<String>,
    /// Its variables, without secrets.
    #[serde(default)]
    env: BTreeMap<String, Scalar>,
    /// The names of the variables that each host has in `/etc/callboard/services/NAME.env`.
    #[serde(default)]
    secrets: BTreeSet<String>,
    /// Its version, for `callboard release`. It replaces `{version}` in `command`, `workdir` and
    /// `env`.
    version: Option<Scalar>,
    /// The signal that stops the application, such as `QUIT` for nginx. Default: `TERM`.
    stop_signal: Option<String>,
    /// Signals of the sidecar that it passes on to the application too, such as `HUP`.
    #[serde(default)]
    forward_signal: Vec<String>,
    #[serde(flatten)]
    #[schemars(skip)]
    settings: Settings,
}

/// A sidecar that accepts traffic from outside.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct EdgeKeys {
    /// The hosts that run it.
    hosts: BTreeSet<String>,
    /// Keys that differ on one of these hosts.
    #[serde(default, rename = "on")]
    _on: BTreeMap<String, Settings>,
    #[serde(flatten)]
    #[schemars(skip)]
    settings: Settings,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a text, or a list of texts")]
#[schemars(inline)]
enum Command {
    Line(String),
    Words(Vec<String>),
}

/// A value that is used as text. A fraction is refused, because `1.10` would become `1.1`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a text in quotes")]
#[schemars(inline)]
enum Scalar {
    Text(String),
    Number(i64),
    Boolean(bool),
}

impl Scalar {
    fn into_text(self) -> String {
        match self {
            Scalar::Text(text) => text,
            Scalar::Number(number) => number.to_string(),
            Scalar::Boolean(value) => value.to_string(),
        }
    }
}

impl Command {
    fn into_words(self) -> Result<Vec<String>, String> {
        let line = match self {
            Command::Words(words) => return Ok(words),
            Command::Line(line) => line,
        };

        let words = shlex::split(&line).ok_or("a quote is not closed")?;
        let needs_shell = |word: &&String| {
            let variable = word.strip_prefix('$');
            SHELL_OPERATORS.contains(&word.as_str())
                || variable.is_some_and(|name| is_word(name, "_{}"))
        };
        match words.iter().find(needs_shell) {
            Some(word) => Err(format!(
                "no shell runs the command, so {word} would be an argument; use sh -c '…', or a \
                 list if that is meant"
            )),
            None => Ok(words),
        }
    }
}

impl ServiceKeys {
    pub(super) fn into_unit(self) -> Result<(BTreeSet<String>, Unit), Fault> {
        let version = self.version.map(Scalar::into_text);
        let filled = |text: String| match &version {
            Some(version) => text.replace("{version}", version),
            None => text,
        };

        let command = self.command.into_words();
        let command = command.map_err(|reason| fault("command", reason))?;
        let env = self.env.into_iter();
        let unit = Unit {
            kind: if self.sdk {
                UnitKind::Sdk
            } else {
                UnitKind::Sidecar
            },
            command: command.into_iter().map(filled).collect(),
            workdir: self.workdir.map(filled),
            user: self.user,
            env: env
                .map(|(name, value)| (name, filled(value.into_text())))
                .collect(),
            secrets: self.secrets,
            version: version.clone(),
            stop_signal: self.stop_signal,
            forward_signal: self.forward_signal,
            settings: self.settings,
        };

        check_texts(&unit)?;
        check_variables(&unit)?;
        check_settings(&unit)?;
        Ok((self.hosts, unit))
    }
}

impl EdgeKeys {
    pub(super) fn into_unit(self) -> Result<(BTreeSet<String>, Unit), Fault> {
        let unit = Unit {
            kind: UnitKind::Edge,
            settings: self.settings,
            ..Unit::default()
        };
        check_settings(&unit)?;
        Ok((self.hosts, unit))
    }
}

pub(super) fn fault(key: &str, reason: impl Into<String>) -> Fault {
    (vec![key.to_owned()], reason.into())
}

/// These texts go into a unit of systemd, where a line break would begin another setting.
fn check_texts(unit: &Unit) -> Result<(), Fault> {
    let has_control = |text: &String| text.contains(char::is_control);
    let program = unit.command.first().filter(|it| !it.is_empty());
    let program = program.ok_or_else(|| fault("command", "it is empty"))?;
    if unit.command.iter().any(has_control) {
        let reason = "it has a control character; put a command of several lines into a script";
        return Err(fault("command", reason));
    }
    if program.contains('=') && !program.starts_with('/') {
        return Err(fault("command", "variables belong in `env`"));
    }

    if let Some(workdir) = &unit.workdir {
        if !workdir.starts_with('/') || has_control(workdir) {
            return Err(fault("workdir", "expected a path that begins with /"));
        }
        if workdir.contains("{version}") {
            return Err(fault("workdir", "{version} needs the key `version`"));
        }
    }

    if unit.user.as_ref().is_some_and(|it| !is_word(it, "._-@")) {
        let reason = "expected the name or the number of a user, such as www-data";
        return Err(fault("user", reason));
    }
    let mut signals = unit.stop_signal.iter().chain(&unit.forward_signal);
    if let Some(signal) = signals.find(|it| !is_word(it, "")) {
        let is_stop = unit.stop_signal.as_ref() == Some(signal);
        let key = if is_stop {
            "stop_signal"
        } else {
            "forward_signal"
        };
        return Err(fault(key, "expected the name of a signal, such as QUIT"));
    }
    let is_version = |text: &String| is_word(text, "._-+:~/@") && text.len() <= 200;
    if !unit.version.iter().all(is_version) {
        let reason = "expected up to 200 letters, digits and ._-+:~/@, such as 2.1.0";
        return Err(fault("version", reason));
    }
    Ok(())
}

fn check_variables(unit: &Unit) -> Result<(), Fault> {
    for (name, value) in &unit.env {
        let at = |reason: &str| (vec!["env".to_owned(), name.clone()], reason.to_owned());
        check_variable(name, value).map_err(at)?;
        if unit.secrets.contains(name) {
            return Err(at("it is in `secrets` too"));
        }
    }
    for name in &unit.secrets {
        check_variable(name, "").map_err(|reason| fault("secrets", reason))?;
    }
    Ok(())
}

fn check_settings(unit: &Unit) -> Result<(), Fault> {
    let mut keys = unit.settings.keys().map(String::as_str);
    if unit.kind == UnitKind::Sdk {
        return check_sdk_settings(unit);
    }

    match keys.find(|key| DERIVED_SETTINGS.contains(key)) {
        None => Ok(()),
        Some("service") => Err(fault("service", "write its keys without this table")),
        Some("edge") => Err(fault("edge", "write its keys in a table [edges.NAME]")),
        Some(key) => Err(fault(key, "the unit of the service sets this")),
    }
}

fn check_sdk_settings(unit: &Unit) -> Result<(), Fault> {
    let signals = [
        unit.stop_signal.as_ref().map(|_| "stop_signal"),
        unit.forward_signal.first().map(|_| "forward_signal"),
    ];
    let keys = unit.settings.keys().map(String::as_str);
    let mut keys = keys.chain(signals.into_iter().flatten());
    if let Some(key) = keys.find(|key| !SDK_SETTINGS.contains(key)) {
        return Err(fault(key, "a program with the SDK has no such key"));
    }

    for (key, value) in &unit.settings {
        let is_name = |it: &serde_json::Value| it.as_str().is_some_and(|it| is_word(it, "._-"));
        let is_port = value.as_u64().is_some_and(|it| (1..=65_535).contains(&it));
        let (is_valid, expected) = match key.as_str() {
            "port" => (is_port || value == "auto", "a number, or \"auto\""),
            "id" => (is_name(value), "a name"),
            _ => (
                value.as_array().is_some_and(|it| it.iter().all(is_name)),
                "a list of the names of services",
            ),
        };
        if !is_valid {
            return Err(fault(key, format!("expected {expected}")));
        }
    }
    Ok(())
}
