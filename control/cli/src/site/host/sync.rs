//! The steps of `site sync`. A service that this host refuses stays as it is, and holds up no other.
//!
//! Every step can be repeated, so a run that is cut short is finished by the next.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use callboard_common::responses::site::{HostPart, HostReport, UnitReport};
use callboard_common::site_file::names::unit_name;
use callboard_proto::site::{Stage, UnitKind};
use clap::Args;

use super::disk::{self, Paths};
use super::inbound_ports::InboundPorts;
use super::node::{POLL_INTERVAL, ThisHost, require_root};
use super::systemd::{self, SETTLE_TIME, State, systemctl};
use super::unit::UnitFiles;
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{self, print_line, print_note};
use crate::site::sidecar::{Placed, Sidecar};
use crate::site::stored;

/// How long the services may take to pass their checks. systemd goes on waiting after that.
const START_TIME: Duration = Duration::from_secs(120);

#[derive(Debug, Default, Args)]
pub(crate) struct Sync {
    /// File with a token that replaces the host's own, such as the management token
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

/// One pass over a revision.
struct Pass<'a> {
    host: &'a ThisHost,
    part: &'a HostPart,
    /// Why services do not run as described.
    faults: Vec<String>,
}

/// A service that can run here.
struct Accepted<'a> {
    placed: Placed<'a>,
    files: UnitFiles,
}

/// What is done with an accepted service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Keep,
    /// It gets other routes while it runs.
    Update,
    /// An earlier run has started it, and it has not passed its checks yet.
    Await,
    Start,
    Restart,
}

impl Sync {
    pub(in crate::site) async fn run(self) -> CommandResult {
        require_root()?;
        let _lock = disk::lock()?;
        let host = ThisHost::connect(self.token_file.as_deref()).await?;

        let mut part = host.part().await?;
        loop {
            let mut pass = Pass {
                host: &host,
                part: &part,
                faults: Vec::new(),
            };
            let failure = match pass.follow().await {
                Ok(()) => return pass.conclude(),
                Err(failure) if failure.kind == Kind::Conflict => failure,
                Err(failure) => return Err(failure),
            };

            // A file may have been applied while the services started.
            let later = host.part().await?;
            if later.revision == part.revision {
                return Err(failure);
            }
            part = later;
        }
    }
}

impl<'a> Pass<'a> {
    async fn follow(&mut self) -> Result<(), Failure> {
        self.check_part()?;
        disk::create_directories()?;
        let accepted = self.accept()?;

        // The tokens come first: without the registry, nothing has changed.
        let mut present = disk::installed()?;
        present.extend(accepted.keys().map(|name| (*name).to_owned()));
        let tokens_before = self.report(&present, &BTreeMap::new()).await?;

        // A removed service may have a port that a new one needs.
        self.remove_retired(&present)?;
        let steps = install(&accepted, &tokens_before, &self.part.failed)?;
        let installed = disk::installed()?;
        output::write(systemd::close_ports(&installed)?.as_bytes())?;

        start(&accepted, &steps)?;
        let stages = self.await_starts(&accepted, &steps).await?;
        self.report(&installed, &stages).await.map(drop)
    }

    fn check_part(&self) -> Result<(), Failure> {
        if self.part.is_restored {
            let text = "the site comes from a snapshot, and may be older than what this host runs";
            return Err(Failure::new(Kind::Conflict, text)
                .hint("apply the newest file first: callboard site apply"));
        }

        let ThisHost { name, address, .. } = self.host;
        match self.part.address {
            Some(described) if described != *address => Err(Failure::usage(format!(
                "the site has {name} at {described}, but its node has {address}"
            ))),
            _ => Ok(()),
        }
    }

    fn accept(&mut self) -> Result<BTreeMap<&'a str, Accepted<'a>>, Failure> {
        let mut accepted = BTreeMap::new();
        if self.part.units.is_empty() {
            return Ok(accepted);
        }

        let sidecar = Sidecar::find()?;
        let mut ports = InboundPorts::read(self.part)?;
        for (service, unit) in &self.part.units {
            let placed = Placed {
                service,
                host: &self.host.name,
                address: self.host.address,
                unit,
            };
            let files = self
                .check_other_hosts(service)
                .and_then(|()| UnitFiles::of(placed, &sidecar, &mut ports));
            match files {
                Ok(files) => drop(accepted.insert(service.as_str(), Accepted { placed, files })),
                Err(failure) => {
                    let outcome = if Paths::of(service).unit.exists() {
                        "stays as it is"
                    } else {
                        "is not started"
                    };
                    let reason = failure.line();
                    self.faults.push(format!("{service} {outcome}: {reason}"));
                }
            }
        }
        Ok(accepted)
    }

    /// Keeps a broken change from replacing the instances that work, one host after the other.
    fn check_other_hosts(&self, service: &str) -> Result<(), Failure> {
        match self.part.failed_elsewhere.get(service) {
            Some(other) if systemd::state(service)? != State::Down => Err(Failure::new(
                Kind::Conflict,
                format!("its change has failed on {other}. Mend it there, or undo it in the file"),
            )),
            _ => Ok(()),
        }
    }

    /// Reports these services, and returns the tokens that they had until then.
    async fn report(
        &self,
        services: &BTreeSet<String>,
        stages: &BTreeMap<&str, Stage>,
    ) -> Result<BTreeMap<String, UnitReport>, Failure> {
        let mut report = HostReport {
            revision: self.part.revision,
            units: BTreeMap::new(),
        };
        for service in services {
            let unit = UnitReport {
                token: disk::token(service)?,
                stage: stages.get(service.as_str()).copied(),
            };
            report.units.insert(service.clone(), unit);
        }
        self.host.report(&report).await?;
        Ok(report.units)
    }

    /// Removes only what the cluster knows to have been removed. A cluster that has lost its data,
    /// or has got its first file from an old copy, knows too little.
    fn remove_retired(&self, present: &BTreeSet<String>) -> Result<(), Failure> {
        for service in present {
            if self.part.units.contains_key(service) {
                continue;
            }
            if self.part.moving.contains(service) {
                print_line(format!(
                    "Kept {service}. Run this again when another host has started it"
                ))?;
            } else if self.part.retired.contains(service) {
                systemctl(&["disable", "--now"], &[service])?;
                disk::remove(service)?;
                systemd::reload()?;
                print_line(format!("Removed {service}"))?;
            } else {
                print_note(format!(
                    "warning: kept {service}, which the site has never had here. Add it to the \
                     file, or remove it: systemctl disable --now {}; rm {}",
                    unit_name(service),
                    Paths::of(service).unit.display()
                ));
            }
        }
        Ok(())
    }

    async fn await_starts(
        &mut self,
        accepted: &BTreeMap<&'a str, Accepted<'a>>,
        steps: &BTreeMap<&'a str, Step>,
    ) -> Result<BTreeMap<&'a str, Stage>, Failure> {
        let end = Instant::now() + START_TIME;
        let is_awaited = |service: &str| !matches!(steps[service], Step::Keep | Step::Update);
        for (_, Accepted { placed, .. }) in accepted.iter().filter(|it| is_awaited(it.0)) {
            while self.state(*placed).await? == State::Starting && Instant::now() < end {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        if steps.keys().any(|service| is_awaited(service)) {
            tokio::time::sleep(SETTLE_TIME).await;
        }

        let mut stages = BTreeMap::new();
        for (&service, step) in steps {
            let state = if is_awaited(service) {
                self.state(accepted[service].placed).await?
            } else {
                State::Running
            };
            let fault = match state {
                State::Running => {
                    print_line(format!("{} {service}", step.done()))?;
                    stages.insert(service, Stage::Started);
                    continue;
                }
                State::Starting => "does not pass its checks yet",
                State::Down => "has ended right after its start, and systemd keeps trying",
            };
            let unit = unit_name(service);
            self.faults
                .push(format!("{service} {fault}: journalctl -u {unit}"));
            stages.insert(service, Stage::Failed);
        }
        Ok(stages)
    }

    /// A sidecar tells systemd when its instance passes. For the SDK, only the registry knows.
    async fn state(&self, placed: Placed<'_>) -> Result<State, Failure> {
        let state = systemd::state(placed.service)?;
        let registers_itself = placed.unit.kind == UnitKind::Sdk && placed.unit.is_instance();
        if state == State::Running
            && registers_itself
            && !self.host.is_passing(placed.service).await?
        {
            return Ok(State::Starting);
        }
        Ok(state)
    }

    fn conclude(self) -> CommandResult {
        let name = &self.host.name;
        let revision = self.part.revision;
        if self.faults.is_empty() {
            let moving = self.part.moving.iter();
            let rest: String = moving.map(|it| format!(", and still {it}")).collect();
            return print_line(format!("{name} has revision {revision}{rest}")).map(|()| 0);
        }
        Err(Failure {
            causes: self.faults,
            ..Failure::new(
                Kind::Failed,
                format!("{name} differs from revision {revision}"),
            )
        })
    }
}

impl Step {
    fn done(self) -> &'static str {
        match self {
            Step::Keep => "Kept",
            Step::Update => "Updated",
            Step::Await | Step::Start => "Started",
            Step::Restart => "Restarted",
        }
    }
}

/// Writes the files of the services, and decides what each needs.
fn install<'a>(
    accepted: &BTreeMap<&'a str, Accepted<'_>>,
    tokens_before: &BTreeMap<String, UnitReport>,
    failed: &BTreeSet<String>,
) -> Result<BTreeMap<&'a str, Step>, Failure> {
    let mut steps = BTreeMap::new();
    let mut unknown_to_systemd = Vec::new();

    for (&service, Accepted { placed, files }) in accepted {
        let paths = Paths::of(service);
        let token = disk::token(service)?;
        let former_unit = disk::read(&paths.unit)?.unwrap_or_default();
        if tokens_before[service].token == token && stored::runs_as(&former_unit, *placed) {
            disk::write(&paths.started, &files.digest(&token), disk::PRIVATE)?;
        }

        let started = disk::read(&paths.started)?.unwrap_or_default();
        let is_current = [files.digest(&token), files.digest_at_start(&token)].contains(&started);
        let former_settings = disk::read(&paths.settings)?;
        if files.write(service)? || !systemd::is_set_up(service)? {
            unknown_to_systemd.push(service);
        }
        let is_updated =
            former_settings.is_some() && former_settings != disk::read(&paths.settings)?;

        let step = match systemd::state(service)? {
            State::Down => Step::Start,
            _ if !is_current => Step::Restart,
            State::Starting => Step::Await,
            State::Running if failed.contains(service) => Step::Await,
            State::Running if is_updated => Step::Update,
            State::Running => Step::Keep,
        };
        steps.insert(service, step);
    }

    if !unknown_to_systemd.is_empty() {
        systemctl(&["--no-reload", "enable"], &unknown_to_systemd)?;
        systemd::reload()?;
    }
    Ok(steps)
}

/// An application may need another service of this host to pass its check, so all start together.
fn start(
    accepted: &BTreeMap<&str, Accepted<'_>>,
    steps: &BTreeMap<&str, Step>,
) -> Result<(), Failure> {
    let mut services: Vec<&str> = steps.keys().copied().collect();
    services.retain(|service| matches!(steps[service], Step::Start | Step::Restart));
    systemctl(&["--no-block", "restart"], &services)?;

    for service in services {
        let digest = accepted[service]
            .files
            .digest_at_start(&disk::token(service)?);
        disk::write(&Paths::of(service).started, &digest, disk::PRIVATE)?;
    }
    Ok(())
}
