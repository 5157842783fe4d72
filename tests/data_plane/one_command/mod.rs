//! A service that is started by one command: the ports that `run` chooses, what it checks and
//! declares, its calls to outside services, and a start that has to wait.

mod container;
mod declared;
mod exec;
mod log;
mod outside;
mod ports;
mod reach;
mod variables;
mod waiting;

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::Value;

use crate::sidecar::LIMIT;

/// Prints its argument and its environment, and ends with 3 on SIGTERM. The test itself listens on
/// the port that it gets.
const APPLICATION: &str = "trap 'exit 3' TERM; echo ARGUMENT=$0; env; echo STARTED=yes; while kill \
                           -0 $PPID; do sleep 0.05; done";

/// `callboard-sidecar run` with [`APPLICATION`].
struct Run {
    process: Process,
}

impl Run {
    fn start(control: SocketAddr, flags: &str) -> Run {
        Run::start_with(control, flags, &[])
    }

    fn start_with(control: SocketAddr, flags: &str, variables: &[(&str, &str)]) -> Run {
        let mut command = Command::new(binaries::sidecar());
        command
            .args(["run", "--settle", "200ms", "--check-interval", "100ms"])
            .args(["--control", &format!("http://{control}")])
            .args(flags.split(' '))
            .args(["--", "sh", "-c", APPLICATION, "--port={port}"])
            .env_clear()
            .env("PATH", std::env::var_os("PATH").expect("PATH is set"))
            .envs(variables.iter().copied());

        let process = Process::start(&mut command);
        wait::until_true("the application to start", LIMIT, || {
            process.stdout().contains("STARTED=yes")
        });
        Run { process }
    }

    /// Returns a variable of the application.
    fn variable(&self, name: &str) -> Option<String> {
        let printed = self.process.stdout();
        let mut lines = printed.lines();
        lines.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    }

    /// Returns where the application is meant to listen.
    fn application(&self) -> SocketAddr {
        let port = self.variable("PORT").expect("the application has PORT");
        (Ipv4Addr::LOCALHOST, port.parse().expect("PORT is a number")).into()
    }

    /// Serves `body` at the port of the application.
    fn serve(&self, body: &str) -> Backend {
        Backend::start_at(self.application(), body)
    }

    /// Returns the local port of an upstream, by the prefix of its variables.
    fn upstream(&self, prefix: &str) -> Http {
        let address = self.variable(&format!("{prefix}_ADDR"));
        let address = address.expect("the upstream has a variable");
        Http::new(address.parse().expect("the variable is an address"))
    }

    fn admin(&self) -> Http {
        let printed = self.process.stdout();
        let first = printed.lines().next().expect("the addresses are printed");
        let addresses: Value = serde_json::from_str(first).expect("the first line is JSON");
        let admin = addresses["admin"].as_str().expect("there is an admin port");
        Http::new(admin.parse().expect("it is an address"))
    }

    fn until_logged(&self, text: &str) {
        wait::until_true(&format!("{text:?} in the log"), LIMIT, || {
            self.process.stderr().contains(text)
        });
    }
}

/// Waits until a service has this number of passing instances, and returns them.
fn until_passing(control: &Http, service: &str, count: usize) -> Vec<Value> {
    wait::until(&format!("{count} instances of {service}"), LIMIT, || {
        let reply = control.get(&format!("/v1/health/service/{service}?passing"));
        let instances = reply.json().as_array().cloned();
        instances.filter(|instances| instances.len() == count)
    })
}

/// Runs a command of the control node's command line, and returns what it prints.
fn callboard(control: &Http, line: &str) -> String {
    let mut command = Command::new(binaries::control());
    command
        .args(line.split(' '))
        .env("CALLBOARD_HTTP_ADDR", control.address.to_string());
    if let Some(token) = control.token {
        command.env("CALLBOARD_HTTP_TOKEN", token);
    }
    let output = command.output().expect("the command starts");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
