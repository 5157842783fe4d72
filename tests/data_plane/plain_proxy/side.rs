//! The processes of one side: its instances, the proxy of its clients, and the clients.

use std::io::Write;
use std::path::Path;
use std::process::{ChildStdin, Command};
use std::time::{Duration, Instant};

use callboard_tests::lan::Lan;
use callboard_tests::member::LONG;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, needs, wait};
use serde_json::Value;

use super::layout::{Instance, Side};
use super::role::Role;
use super::tally::Tally;
use super::world::{CLIENTS_HOST, Check, Deployment, HOSTS, World};
use super::{application, clients, registry, settings};

/// What all processes of a world are started with.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) world: &'a World,
    pub(super) lan: &'a Lan,
    pub(super) directory: &'a Path,
}

/// An application, with the sidecar that runs it if it has one.
pub(super) struct Unit {
    pub(super) name: String,
    pub(super) deployment: Option<Deployment>,
    command: Command,
    process: Process,
    /// The log from before its deployment.
    earlier_log: String,
}

/// The clients of a side, with their sidecar or HAProxy.
pub(super) struct Callers {
    pub(super) proxy: Process,
    clients: Process,
    input: ChildStdin,
}

impl Site<'_> {
    pub(super) fn start_units(self, side: Side) -> Vec<Unit> {
        let mut units = Vec::new();
        for (position, service) in self.world.services.iter().enumerate() {
            for number in 0..service.hosts.len() {
                units.push(self.start_unit(Instance {
                    side,
                    service: position,
                    number,
                }));
            }
        }
        units
    }

    fn start_unit(self, instance: Instance) -> Unit {
        let service = &self.world.services[instance.service];
        let name = format!("{}-{}", service.name, instance.number);
        let host = service.hosts[instance.number];
        let address = self.lan.address(host);

        let mut command = self.lan.host(host).inside(Path::new("env"));
        match (instance.side, service.check) {
            (Side::Plain, _) => {}
            (Side::Ours, Check::TcpByNode) => {
                let registration = settings::registration(self.world, instance, &address);
                let node = registry::api(&address);
                let _confirmed = node
                    .put_json("/v1/agent/service/register", &registration)
                    .ok();
            }
            (Side::Ours, Check::Tcp | Check::Http) => {
                let settings = settings::sidecar_of_instance(self.world, instance, &address);
                command = self.sidecar(host, &["run"], &name, &settings);
                command.arg("--");
            }
        }
        Role::Application(instance).append_to(&mut command, self.world.seed, &self.addresses());

        Unit {
            name,
            deployment: service.deployment.filter(|_| instance.number == 0),
            process: Process::start(&mut command),
            command,
            earlier_log: String::new(),
        }
    }

    pub(super) fn start_callers(self, side: Side) -> Callers {
        let host = self.lan.host(CLIENTS_HOST);
        let mut proxy = match side {
            Side::Ours => {
                let settings = settings::sidecar_of_clients(self.world);
                self.sidecar(CLIENTS_HOST, &[], "clients", &settings)
            }
            Side::Plain => self.haproxy(),
        };

        let mut clients = host.inside(Path::new("env"));
        Role::Clients(side).append_to(&mut clients, self.world.seed, &self.addresses());
        let (clients, input) = Process::with_input(&mut clients);
        Callers {
            proxy: Process::start(&mut proxy),
            clients,
            input,
        }
    }

    fn sidecar(self, host: usize, arguments: &[&str], name: &str, settings: &Value) -> Command {
        let file = self.directory.join(format!("{name}.json"));
        std::fs::write(&file, settings.to_string()).unwrap();
        let mut command = self.lan.host(host).inside(&binaries::sidecar());
        command.args(arguments).arg("--config").arg(file);
        command
    }

    fn haproxy(self) -> Command {
        let file = self.directory.join("haproxy.cfg");
        std::fs::write(&file, settings::haproxy(self.world, &self.addresses())).unwrap();
        let program = needs::program("haproxy");
        succeed(Command::new(&program).args(["-c", "-f"]).arg(&file));

        let mut command = self.lan.host(CLIENTS_HOST).inside(&program);
        command.args(["-db", "-f"]).arg(file);
        command
    }

    fn addresses(self) -> Vec<String> {
        (0..HOSTS).map(|host| self.lan.address(host)).collect()
    }
}

impl Unit {
    pub(super) fn wait_until_listening(&self) {
        wait_for_line(&self.process, application::LISTENING, LONG);
    }

    /// Restarts it as a service manager does. A stop that outlasts the world is left unfinished,
    /// and the clients report what it has cost.
    pub(super) fn restart(&mut self, away: Duration, end_of_world: Instant) {
        self.process.terminate();
        let limit = end_of_world.saturating_duration_since(Instant::now());
        if wait::within(limit, || (!self.process.is_alive()).then_some(())).is_none() {
            return;
        }

        std::thread::sleep(away);
        self.earlier_log = self.process.stderr();
        self.process = Process::start(&mut self.command);
    }

    /// An application that has crashed would make its side look worse than it is.
    pub(super) fn assert_alive(&mut self) {
        let is_still_stopping = self.deployment.is_some() && self.earlier_log.is_empty();
        let has_panicked = self.log().contains("panicked");
        assert!(
            !has_panicked && (self.process.is_alive() || is_still_stopping),
            "{} has ended",
            self.name
        );
    }

    pub(super) fn log(&self) -> String {
        self.earlier_log.clone() + &self.process.stderr()
    }
}

impl Callers {
    pub(super) fn wait_until_ready(&self) {
        wait_for_line(&self.clients, clients::READY, 2 * LONG);
    }

    pub(super) fn begin(&mut self) {
        writeln!(self.input).unwrap();
    }

    /// Waits for the tally of each client, in the order of the world.
    pub(super) fn tallies(&self) -> Vec<Tally> {
        let line = wait_for_line(&self.clients, clients::TALLIES, 4 * LONG);
        let tallies: Vec<Value> = serde_json::from_str(&line).unwrap();
        tallies.iter().map(Tally::from_json).collect()
    }
}

/// Returns the rest of the line. The sidecar and the test runner print lines of their own.
fn wait_for_line(process: &Process, prefix: &str, limit: Duration) -> String {
    loop {
        if let Some(rest) = process.line(limit).strip_prefix(prefix) {
            return rest.to_owned();
        }
    }
}
