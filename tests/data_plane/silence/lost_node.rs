//! A node fails or is stopped, on the host of databases whose sidecars know no other node.

use std::thread;

use callboard_tests::member::{Member, bootstrapped, wait_for_voters};
use callboard_tests::wait;
use rustix::process::Signal;
use tempfile::TempDir;

use super::{REMOVAL_LIMIT, WATCHED_FOR, application, is_passing, reached, until_critical};
use crate::upstreams::stage::{LIMIT, Lines, Sidecar};

const CALLER: &str = "upstreams = ['only=0,protocol=tcp', 'paired=0,protocol=tcp']
    timeouts.removed_grace = '1s'";

/// Starts an application with its sidecar at `node`, and waits until `server` lists it as passing.
fn instance(node: &Member, server: &Member, service: &str, id: &'static str) -> Sidecar {
    let port = application(id);
    let settings =
        format!("service = {{ name = '{service}', id = '{id}', port = {port}, ttl = '3s' }}");
    let sidecar = Sidecar::at(node.http.address, &settings, |command| command);
    wait::until_true(id, LIMIT, || {
        is_passing(&server.http, service, id) == Some(true)
    });
    sidecar
}

/// Three servers. The service `only` has one instance. `paired` has a second one on another host.
struct Site {
    servers: [Member; 3],
    caller: Sidecar,
    /// A connection to each instance on the host of the server that fails.
    pooled: [Lines; 2],
    _sidecars: [Sidecar; 3],
    _data: TempDir,
}

impl Site {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let flags = ["-server", "-bootstrap-expect", "3"];
        let servers = ["s1", "s2", "s3"].map(|name| Member::start(name, data.path(), &flags));
        for server in &servers[1..] {
            server.join(&servers[0]);
        }
        wait_for_voters(&servers);

        let serve = |node, service, id| instance(node, &servers[0], service, id);
        let only = serve(&servers[2], "only", "only");
        let paired = serve(&servers[2], "paired", "paired");

        let caller = Sidecar::at(servers[0].http.address, CALLER, |command| command).ready();
        let pooled = ["only", "paired"].map(|name| {
            let mut connection = Lines::open(caller.port(name)).unwrap();
            assert_eq!(connection.ask("?").unwrap(), name);
            connection
        });
        let peer = serve(&servers[1], "paired", "peer");

        Self {
            servers,
            caller,
            pooled,
            _sidecars: [only, paired, peer],
            _data: data,
        }
    }

    fn lose_server(&self, signal: Signal) {
        self.servers[2].process.signal(signal);
        for name in ["only", "paired"] {
            until_critical(&self.servers[0].http, name, name);
        }
    }

    fn assert_unharmed(&mut self) {
        thread::sleep(WATCHED_FOR);
        let pooled = self.pooled.each_mut().map(|it| it.ask("?").ok());
        assert_eq!(pooled, [Some("only".into()), Some("paired".into())]);

        let later = Sidecar::at(self.servers[1].http.address, CALLER, |command| command).ready();
        for caller in [&self.caller, &later] {
            assert_eq!(reached(caller.port("only")).unwrap(), "only");
            assert_eq!(reached(caller.port("paired")).unwrap(), "peer");
        }

        let passing = self.servers[0].http.get("/v1/health/service/only?passing");
        assert_eq!(passing.text().trim(), "[]");
    }
}

fn no_call_fails_after(signal: Signal) {
    let mut site = Site::start();
    site.lose_server(signal);
    site.assert_unharmed();
}

#[test]
fn no_call_fails_when_the_server_is_stopped() {
    no_call_fails_after(Signal::TERM);
}

#[test]
fn no_call_fails_when_the_server_is_paused() {
    no_call_fails_after(Signal::STOP);
}

#[test]
fn a_stopped_agent_stays_until_another_instance_can_take_the_calls() {
    let data = tempfile::tempdir().unwrap();
    let server = bootstrapped("server", data.path());
    let [needed, spare] = ["needed", "spare"].map(|name| {
        let agent = Member::start(name, data.path(), &[]);
        agent.join(&server);
        agent
    });
    let _sidecars = [
        instance(&needed, &server, "only", "only"),
        instance(&spare, &server, "paired", "paired"),
        instance(&server, &server, "paired", "peer"),
    ];
    let until_removed = |service| {
        wait::until_true(&format!("the removal of {service}"), LIMIT, || {
            is_passing(&server.http, service, service).is_none()
        });
    };

    needed.process.signal(Signal::TERM);
    spare.process.signal(Signal::TERM);
    until_removed("paired");
    until_critical(&server.http, "only", "only");
    thread::sleep(WATCHED_FOR);

    let caller = Sidecar::at(server.http.address, CALLER, |command| command).ready();
    assert_eq!(reached(caller.port("only")).unwrap(), "only");

    let _successor = instance(&server, &server, "only", "successor");
    until_removed("only");
}

#[test]
#[ignore = "takes minutes: cargo verify long unheard"]
fn long_no_call_fails_when_the_server_stays_dead() {
    let mut site = Site::start();
    site.lose_server(Signal::KILL);
    site.assert_unharmed();

    wait::until_true("the removal of the one with a peer", REMOVAL_LIMIT, || {
        is_passing(&site.servers[0].http, "paired", "paired").is_none()
    });
    site.assert_unharmed();
}
