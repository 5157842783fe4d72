//! A container as the engine describes it, as far as its registration needs that.

use std::collections::BTreeMap;
use std::time::SystemTime;

use callboard_proto::rfc3339;
use rustix::process::Signal;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use super::signals::Signals;

/// The response to `GET /containers/ID/json`. Go writes empty lists and maps as null.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Container {
    name: String,
    pub(super) state: State,
    pub(super) config: Config,
    pub(super) network_settings: NetworkSettings,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    status: String,
    #[serde(deserialize_with = "timestamp")]
    pub(super) started_at: SystemTime,
    health: Option<Health>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    status: String,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Config {
    image: String,
    pub(super) env: Option<Vec<String>>,
    pub(super) labels: Option<BTreeMap<String, String>>,
    /// By a port such as `80/tcp`.
    pub(super) exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    stop_signal: Option<String>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    pub(super) ports: Option<BTreeMap<String, Option<Vec<Binding>>>>,
    pub(super) networks: Option<BTreeMap<String, Attachment>>,
}

/// Where a port is published.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Binding {
    pub(super) host_ip: String,
    pub(super) host_port: String,
}

/// The addresses in one network; each may be empty.
#[derive(PartialEq, Deserialize)]
pub(super) struct Attachment {
    #[serde(rename = "IPAddress", default)]
    pub(super) ipv4: String,
    #[serde(rename = "GlobalIPv6Address", default)]
    pub(super) ipv6: String,
}

/// What the engine says about the health of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Running,
    /// With the reason.
    Unfit(&'static str),
    /// It has got its stop signal.
    Stopping,
}

impl Container {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Such as `web` for `example.com:5000/shop/web:2`.
    pub(super) fn image_name(&self) -> &str {
        let last = self.config.image.rsplit('/').next().unwrap_or_default();
        last.split([':', '@']).next().unwrap_or_default()
    }

    /// The engine also lists a container that waits for its restart.
    pub(super) fn has_process(&self) -> bool {
        matches!(self.state.status.as_str(), "running" | "paused")
    }

    /// Whether `docker compose run` has started it, with the labels of its service.
    pub(super) fn is_one_off(&self) -> bool {
        let mut labels = self.config.labels.iter().flatten();
        labels.any(|(key, value)| key == "com.docker.compose.oneoff" && value == "True")
    }

    pub(super) fn has_health_check(&self) -> bool {
        self.state.health.is_some()
    }

    /// `signals` are those that the engine has sent it.
    pub(super) fn condition(&self, signals: Option<&Signals>) -> Condition {
        let of_run = signals.map(|it| it.of_run(self.state.started_at, SystemTime::now()));
        if of_run.is_some_and(|mut signals| signals.any(|signal| self.stops_at(signal))) {
            return Condition::Stopping;
        }
        if self.state.status == "paused" {
            return Condition::Unfit("the container is paused");
        }

        match self.state.health.as_ref().map(|health| &*health.status) {
            Some("starting") => {
                Condition::Unfit("the HEALTHCHECK of the container has not passed yet")
            }
            Some("unhealthy") => Condition::Unfit("the HEALTHCHECK of the container fails"),
            _ => Condition::Running,
        }
    }

    /// `docker kill` also sends signals for a reload.
    fn stops_at(&self, signal: i32) -> bool {
        let own = self.config.stop_signal.as_deref().and_then(signal_number);
        own == Some(signal) || [Signal::TERM.as_raw(), Signal::KILL.as_raw()].contains(&signal)
    }
}

/// The numbers are those of Linux, where the engine runs.
fn signal_number(name: &str) -> Option<i32> {
    match name.to_ascii_uppercase().trim_start_matches("SIG") {
        "HUP" => Some(1),
        "INT" => Some(2),
        "QUIT" => Some(3),
        "USR1" => Some(10),
        "USR2" => Some(12),
        "WINCH" => Some(28),
        "PWR" => Some(30),
        "RTMIN+3" => Some(37),
        number => number.parse().ok(),
    }
}

fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SystemTime, D::Error> {
    let time = rfc3339::parse(&String::deserialize(deserializer)?);
    time.map(SystemTime::from).map_err(serde::de::Error::custom)
}
